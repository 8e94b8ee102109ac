/*
 * ddl_replay.c - runs a statement of the home region in another one.
 *
 * The union's SQL has two commands for that, both for superusers:
 *
 *	SET regent.replay TO 'role', 'statement' [, 'setting', 'value' ...]
 *	SET regent.missing_value TO 'oid of a table', 'column', '{value}'
 *
 * As C functions they would tie every dump of the database to this library.
 */
#include "postgres.h"

#include "access/relation.h"
#include "catalog/heap.h"
#include "catalog/namespace.h"
#include "commands/tablecmds.h"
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

static void
replay(VariableSetStmt *command)
{
	Caller		caller = become(get_role_oid(argument(command, 0), false));

	for (int i = 2; i < list_length(command->args); i += 2)
		set_config_option(argument(command, i), argument(command, i + 1),
						  PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
	SPI_connect();
	replayed = argument(command, 1);
	PG_TRY();
	{
		if (SPI_execute(replayed, false, 0) < 0)
			elog(ERROR, "regent gate: could not replay \"%s\"", argument(command, 1));
	}
	PG_FINALLY();
	{
		replayed = NULL;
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
