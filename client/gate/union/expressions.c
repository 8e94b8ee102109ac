/*
 * expressions.c - runs the expressions of a table under the database's settings.
 *
 * The union's sessions fix the time zone and the formats, because rows travel as
 * text.  But checks, generated columns and indexes must give what they gave where
 * the row was written, and so must the triggers that check keys.  So each write to a
 * table of the application gets back the values with which the session began.
 */
#include "postgres.h"

#include "executor/executor.h"
#include "parser/parsetree.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"

#include "ddl.h"
#include "tables.h"

/* What SESSION in client/union/src/database.rs and the functions of the schema fix, and a value can depend on. */
static const char *const FIXED[] = {"timezone", "datestyle", "intervalstyle", "extra_float_digits", "bytea_output", "lc_monetary"};

static ExecutorRun_hook_type next_run = NULL;
static ExecutorFinish_hook_type next_finish = NULL;

int
use_database_settings(void)
{
	int			level = NewGUCNestLevel();

	for (int place = 0; place < lengthof(FIXED); place++)
	{
		const char *own = GetConfigOptionResetString(FIXED[place]);

		if (strcmp(own, GetConfigOption(FIXED[place], false, false)) != 0)
			set_config_option(FIXED[place], own, PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
	}
	return level;
}

/* A replay has the settings of its statement. */
static bool
writes_for_union(PlannedStmt *statement)
{
	Oid			table;

	if (statement->resultRelations == NIL || !is_called_by_union() ||
		SessionReplicationRole != SESSION_REPLICATION_ROLE_REPLICA || is_replaying() || statement->commandType == CMD_SELECT)
		return false;
	table = rt_fetch(linitial_int(statement->resultRelations), statement->rtable)->relid;
	return table >= FirstNormalObjectId && !is_union_schema(get_rel_namespace(table));
}

/* After an error, the rollback restores the settings. */
static void
run_write(RUN_PARAMETERS)
{
	int			level = writes_for_union(query->plannedstmt) ? use_database_settings() : 0;

	next_run(RUN_ARGUMENTS);
	if (level > 0)
		AtEOXact_GUC(true, level);
}

static void
finish_write(QueryDesc *query)
{
	int			level = writes_for_union(query->plannedstmt) ? use_database_settings() : 0;

	next_finish(query);
	if (level > 0)
		AtEOXact_GUC(true, level);
}

void
expressions_hook(void)
{
	next_finish = ExecutorFinish_hook ? ExecutorFinish_hook : standard_ExecutorFinish;
	ExecutorFinish_hook = finish_write;
	next_run = ExecutorRun_hook ? ExecutorRun_hook : standard_ExecutorRun;
	ExecutorRun_hook = run_write;
}
