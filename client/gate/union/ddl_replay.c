/*
 * ddl_replay.c - runs a statement of the home region in another one.
 *
 * The union's SQL has two commands for that, both for superusers:
 *
 *	SET regent.replay TO 'role', 'statement' [, 'setting', 'value' ...]
 *	SET regent.missing_value TO 'oid of a table', 'column', '{value}'
 *
 * From format 3 on, these options can stand among the settings:
 *
 *	clock				when home's transaction and statement began
 *	without writes		writing a shared table is an error
 *	without data		a new materialized view stays unpopulated
 *	without settings	a function's SET clauses are left out
 *
 * As C functions they would tie every dump of the database to this library.
 */
#include "postgres.h"

#include "access/parallel.h"
#include "access/relation.h"
#include "access/xact.h"
#include "catalog/heap.h"
#include "catalog/namespace.h"
#include "commands/tablecmds.h"
#include "commands/tablespace.h"
#include "commands/trigger.h"
#include "executor/spi.h"
#include "miscadmin.h"
#include "parser/parse_utilcmd.h"
#include "utils/acl.h"
#include "utils/guc.h"
#include "utils/rel.h"

#include "ddl.h"

/* The text that is being replayed, or NULL. */
static const char *replayed = NULL;
static bool omits_data = false;
static bool omits_settings = false;

typedef struct Caller
{
	Oid			user;
	int			security;
	int			settings_level;
} Caller;

/* Code of that role can neither leave it, nor leave anything behind in this session. */
static Caller
become(Oid role)
{
	Caller		caller;

	GetUserIdAndSecContext(&caller.user, &caller.security);
	SetUserIdAndSecContext(role, caller.security | SECURITY_LOCAL_USERID_CHANGE | SECURITY_RESTRICTED_OPERATION);
	caller.settings_level = NewGUCNestLevel();
	return caller;
}

static void
return_to(Caller caller)
{
	AtEOXact_GUC(false, caller.settings_level);
	SetUserIdAndSecContext(caller.user, caller.security);
}

static char *
argument(VariableSetStmt *command, int place)
{
	A_Const    *value = place < list_length(command->args) ? list_nth(command->args, place) : NULL;

	if (value == NULL || !IsA(value, A_Const) || !IsA(&value->val, String))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("value %d of %s must be a string", place + 1, command->name)));
	return strVal(&value->val);
}

/* Until the end of the present level of settings. */
void
forbid_shared_writes(void)
{
	set_config_option(FORBIDS_WRITES, "on", PGC_SUSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
}

/* PostgreSQL offers this only to a parallel worker, which takes over the times of its leader in the same way. */
static void
set_clock(TimestampTz transaction_start, TimestampTz statement_start)
{
	int			worker = ParallelWorkerNumber;

	ParallelWorkerNumber = 0;
	SetParallelStartTimestamps(transaction_start, statement_start);
	ParallelWorkerNumber = worker;
}

static void
take_option(const char *name, char *value)
{
	/* These may name a dropped object, or what this server lacks.  Most statements do not need them. */
	bool		is_optional = strncmp(name, "default_", 8) == 0 || strncmp(name, "lc_", 3) == 0 || strchr(name, '.');

	if (strcmp(name, "clock") == 0)
	{
		TimestampTz transaction_start = strtoll(value, &value, 10);

		set_clock(transaction_start, strtoll(value, NULL, 10));
	}
	else if (strcmp(name, "without writes") == 0)
		forbid_shared_writes();
	else if (strcmp(name, "without data") == 0)
		omits_data = true;
	else if (strcmp(name, "without settings") == 0)
		omits_settings = true;
	else
		set_config_option(name, value, PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, is_optional ? LOG : ERROR, false);
}

static void
replay(VariableSetStmt *command)
{
	Caller		caller = become(get_role_oid(argument(command, 0), false));
	TimestampTz transaction_start = GetCurrentTransactionStartTimestamp();
	TimestampTz statement_start = GetCurrentStatementStartTimestamp();

	SPI_connect();
	replayed = argument(command, 1);
	PG_TRY();
	{
		for (int i = 2; i < list_length(command->args); i += 2)
			take_option(argument(command, i), argument(command, i + 1));
		if (SPI_execute(replayed, false, 0) < 0)
			elog(ERROR, "regent gate: could not replay \"%s\"", argument(command, 1));
	}
	PG_FINALLY();
	{
		replayed = NULL;
		omits_data = false;
		omits_settings = false;
		set_clock(transaction_start, statement_start);
	}
	PG_END_TRY();
	SPI_finish();
	return_to(caller);
}

static Oid
lock_and_get_owner(Oid oid, LOCKMODE mode)
{
	Relation	relation = relation_open(oid, mode);
	Oid			owner = relation->rd_rel->relowner;

	relation_close(relation, NoLock);
	return owner;
}

/* Reading the value may run the checks of a domain. */
static void
set_missing_value(VariableSetStmt *command)
{
	Oid			relation = atooid(argument(command, 0));
	Caller		caller = become(lock_and_get_owner(relation, AccessExclusiveLock));

	SetAttrMissing(relation, argument(command, 1), argument(command, 2));
	return_to(caller);
}

bool
is_replaying(void)
{
	return replayed != NULL;
}

/* Returns whether the statement was one of the two commands. */
bool
run_replay_command(Node *stmt)
{
	VariableSetStmt *command = (VariableSetStmt *) stmt;

	if (!IsA(stmt, VariableSetStmt) || command->kind != VAR_SET_VALUE)
		return false;
	if (strcmp(command->name, "regent.replay") == 0 && superuser())
		replay(command);
	else if (strcmp(command->name, "regent.missing_value") == 0 && superuser())
		set_missing_value(command);
	else
		return false;
	return true;
}

/* Home has validated its rows, and will judge those that it has not seen yet. */
static void
trust_foreign_keys(Node *definition)
{
	ListCell   *cell;

	if (definition && IsA(definition, Constraint) && ((Constraint *) definition)->contype == CONSTR_FOREIGN)
		((Constraint *) definition)->skip_validation = true;
	if (definition && IsA(definition, ColumnDef))
		foreach(cell, ((ColumnDef *) definition)->constraints)
			trust_foreign_keys(lfirst(cell));
}

/*
 * The agent builds an index concurrently as a superuser.  PostgreSQL switches to
 * the table's owner only after it has read the constants in the expressions.
 */
static Node *
analyze_as_owner(IndexStmt *index, const char *source)
{
	Oid			table = RangeVarGetRelid(index->relation, ShareUpdateExclusiveLock, false);
	Caller		caller = become(lock_and_get_owner(table, NoLock));

	index = transformIndexStmt(table, index, source);
	return_to(caller);
	return (Node *) index;
}

/* Whether this session restores the dump of another region, which may have a child without its parent. */
bool
is_restoring_region(void)
{
	const char *setting = GetConfigOption("regent_union.is_restoring", true, false);

	return SessionReplicationRole == SESSION_REPLICATION_ROLE_REPLICA && setting && strcmp(setting, "on") == 0 && superuser();
}

static bool
lacks_tablespace(const char *name)
{
	return name != NULL && !OidIsValid(get_tablespace_oid(name, true));
}

static void
omit_if_missing(char **tablespace)
{
	if (lacks_tablespace(*tablespace))
		*tablespace = NULL;
}

/* Each server has its own tablespaces.  Without the one that home has named, an object stays in its usual place. */
static void
omit_missing_tablespaces(void *node)
{
	ListCell   *cell;

	switch (node ? nodeTag(node) : T_Invalid)
	{
		case T_List:
			foreach(cell, (List *) node)
				omit_missing_tablespaces(lfirst(cell));
			break;
		case T_CreateSchemaStmt:
			omit_missing_tablespaces(((CreateSchemaStmt *) node)->schemaElts);
			break;
		case T_CreateStmt:
			omit_if_missing(&((CreateStmt *) node)->tablespacename);
			omit_missing_tablespaces(((CreateStmt *) node)->tableElts);
			break;
		case T_ColumnDef:
			omit_missing_tablespaces(((ColumnDef *) node)->constraints);
			break;
		case T_Constraint:
			omit_if_missing(&((Constraint *) node)->indexspace);
			break;
		case T_IndexStmt:
			omit_if_missing(&((IndexStmt *) node)->tableSpace);
			break;
		case T_CreateTableAsStmt:
			omit_if_missing(&((CreateTableAsStmt *) node)->into->tableSpaceName);
			break;
		case T_AlterTableStmt:
			foreach(cell, ((AlterTableStmt *) node)->cmds)
			{
				AlterTableStmt *alter = node;
				AlterTableCmd *command = lfirst(cell);

				omit_missing_tablespaces(command->def);
				if (command->subtype == AT_SetTableSpace && lacks_tablespace(command->name))
					alter->cmds = foreach_delete_current(alter->cmds, cell);
			}
			break;
		case T_AlterTableMoveAllStmt:
			{
				AlterTableMoveAllStmt *move = node;

				if (lacks_tablespace(move->orig_tablespacename) || lacks_tablespace(move->new_tablespacename))
					move->orig_tablespacename = move->new_tablespacename = get_tablespace_name(MyDatabaseTableSpace);
				break;
			}
		default:
			break;
	}
}

/* Where a statement keeps the clauses of a function, or NULL. */
List	  **
function_options(Node *stmt)
{
	if (IsA(stmt, CreateFunctionStmt))
		return &((CreateFunctionStmt *) stmt)->options;
	return IsA(stmt, AlterFunctionStmt) ? &((AlterFunctionStmt *) stmt)->actions : NULL;
}

/* Such a script is trusted, and may need temporary tables. */
bool
is_script_of_superuser(Node *stmt)
{
	return (IsA(stmt, CreateExtensionStmt) || IsA(stmt, AlterExtensionStmt)) && superuser();
}

static void
adapt_to_this_session(Node *stmt)
{
	List	  **options = function_options(stmt);
	ListCell   *cell;

	omit_missing_tablespaces(stmt);
	if (omits_data && IsA(stmt, CreateTableAsStmt))
		((CreateTableAsStmt *) stmt)->into->skipData = true;
	foreach(cell, omits_settings && options ? *options : NIL)
		if (strcmp(lfirst_node(DefElem, cell)->defname, "set") == 0)
			*options = foreach_delete_current(*options, cell);
	if (is_script_of_superuser(stmt))
		SetUserIdAndSecContext(GetUserId(), SECURITY_LOCAL_USERID_CHANGE);
}

/* For each DDL statement of a replica's session in a union. */
PlannedStmt *
adapt_for_replay(PlannedStmt *pstmt, const char *source)
{
	Node	   *stmt = pstmt->utilityStmt;
	bool		is_build = IsA(stmt, IndexStmt) && ((IndexStmt *) stmt)->concurrent && superuser();
	ListCell   *cell;

	if (!is_build && !is_restoring_region() && (replayed == NULL || strcmp(replayed, source) != 0))
		return pstmt;
	pstmt = copyObject(pstmt);
	stmt = pstmt->utilityStmt;
	if (replayed != NULL)
		adapt_to_this_session(stmt);
	if (is_build)
		pstmt->utilityStmt = analyze_as_owner((IndexStmt *) stmt, source);
	if (IsA(stmt, AlterTableStmt))
		foreach(cell, ((AlterTableStmt *) stmt)->cmds)
			trust_foreign_keys(lfirst_node(AlterTableCmd, cell)->def);
	if (IsA(stmt, DropStmt) && ((DropStmt *) stmt)->removeType == OBJECT_INDEX)
	{
		/* Only home has the invalid index of a failed build. */
		((DropStmt *) stmt)->missing_ok = true;
		((DropStmt *) stmt)->concurrent = false;
	}
	return pstmt;
}
