/*
 * guard.c - keeps the code of ordinary roles from running as a superuser.
 *
 * The union's SQL reads and writes rows as their table's owner.  But PostgreSQL
 * also calls functions where no statement names them: opening a partitioned table
 * evaluates the constants in its key, and parsing a literal can check a domain.
 * So wherever Regent works as a superuser, each function of an ordinary role runs
 * as its owner.  That covers the schema "regent" and the copy of a region, and
 * leaves alone what superusers run themselves.
 */
#include "postgres.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "catalog/objectaccess.h"
#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "commands/copy.h"
#include "executor/functions.h"
#include "miscadmin.h"
#include "parser/parse_relation.h"
#include "tcop/utility.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/regproc.h"
#include "utils/rel.h"
#include "utils/syscache.h"

#include "ddl.h"
#include "tables.h"

/* A guard holds until PostgreSQL or the gate chooses a role, which begins a restricted operation. */
typedef struct Scope
{
	Guard		guard;
	Oid			role;
	bool		is_restricted;
} Scope;

static Scope scope = {GUARD_OFF, InvalidOid, false};

/* The function that an expression is about to look up in order to call it. */
static Oid	starting = InvalidOid;

static Scope
enter_scope(Guard guard)
{
	Scope		outer = scope;

	scope = (Scope) {guard, GetUserId(), InSecurityRestrictedOperation()};
	return outer;
}

bool
has_guard_scope(void)
{
	return scope.role == GetUserId() && scope.is_restricted == InSecurityRestrictedOperation();
}

bool
is_called_by_union(void)
{
	return OidIsValid(scope.role);
}

/* It ignores the role, which a function's SET clause may have changed. */
bool
is_guarded(void)
{
	return scope.guard != GUARD_OFF && scope.is_restricted == InSecurityRestrictedOperation();
}

Datum
call_with_guard(Guard guard, PGFunction function, FunctionCallInfo fcinfo)
{
	Scope		outer = enter_scope(guard);
	volatile Datum result = 0;

	PG_TRY();
	{
		result = function(fcinfo);
	}
	PG_FINALLY();
	{
		scope = outer;
	}
	PG_END_TRY();
	return result;
}

static Oid
function_owner(Oid function)
{
	return GetSysCacheOid1(PROCOID, Anum_pg_proc_proowner, ObjectIdGetDatum(function));
}

Oid
interpreted_language(Oid function)
{
	Oid			language = GetSysCacheOid1(PROCOID, Anum_pg_proc_prolang, ObjectIdGetDatum(function));

	return language == INTERNALlanguageId || language == ClanguageId ? InvalidOid : language;
}

bool
is_untrusted(Oid function)
{
	return is_guarded() && OidIsValid(interpreted_language(function)) && !superuser_arg(function_owner(function));
}

/*
 * The planner does not inline a function that needs the hook.  A restore must let
 * it: an index may use a function that is immutable only when it is inlined.
 */
bool
guard_needs_hook(Oid function)
{
	bool		is_called = function == starting;

	starting = InvalidOid;
	return is_untrusted(function) && (is_called || scope.guard != GUARD_DEFINITION);
}

static PGFunction
handler_of(Oid function)
{
	Oid			language = interpreted_language(function);
	FmgrInfo	handler;

	if (language == SQLlanguageId)
		return fmgr_sql;
	fmgr_info(GetSysCacheOid1(LANGOID, Anum_pg_language_lanplcallfoid, ObjectIdGetDatum(language)), &handler);
	return handler.fn_addr;
}

/* After an error, the rollback restores role and settings. */
Datum
call_untrusted(PG_FUNCTION_ARGS)
{
	Oid			function = fcinfo->flinfo->fn_oid;
	Oid			caller;
	int			context;
	int			level;
	Datum		result;

	/* A cache can keep this wrapper for later calls. */
	if (!is_guarded())
		return handler_of(function) (fcinfo);
	GetUserIdAndSecContext(&caller, &context);
	SetUserIdAndSecContext(function_owner(function), context | RESTRICTED_ROLE);
	level = NewGUCNestLevel();
	result = call_with_guard(GUARD_OFF, handler_of(function), fcinfo);
	AtEOXact_GUC(false, level);
	SetUserIdAndSecContext(caller, context);
	return result;
}

static ProcessUtility_hook_type next_ProcessUtility = NULL;
static object_access_hook_type prev_object_access = NULL;

/* The stable functions that run queries or show other sessions are not parallel safe. */
static bool
only_computes(Oid function)
{
	return func_volatile(function) == PROVOLATILE_IMMUTABLE ||
		(func_volatile(function) == PROVOLATILE_STABLE && func_parallel(function) == PROPARALLEL_SAFE);
}

/* Whether an ordinary role can have written a check.  Each table has a type too. */
static bool
has_untrusted_type(void)
{
	Relation	catalog = table_open(TypeRelationId, AccessShareLock);
	SysScanDesc scan = systable_beginscan(catalog, InvalidOid, false, NULL, 0, NULL);
	bool		is_found = false;
	HeapTuple	tuple;

	while (!is_found && (tuple = systable_getnext(scan)))
		is_found = !superuser_arg(((Form_pg_type) GETSTRUCT(tuple))->typowner);
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
	return is_found;
}

/* The check of a domain can also call a built-in function, which has no ordinary owner to run as. */
static void
guard_object_access(ObjectAccessType access, Oid catalog, Oid object, int part, void *argument)
{
	if (prev_object_access)
		prev_object_access(access, catalog, object, part, argument);
	if (access != OAT_FUNCTION_EXECUTE || scope.guard != GUARD_DEFINITION || !is_guarded())
		return;
	if (!is_untrusted(object) && !only_computes(object) && has_untrusted_type())
		ereport(ERROR,
				(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
				 errmsg("copying the schema would call function %s as a superuser", format_procedure(object)),
				 errhint("At home, move that call from its CHECK constraint into a PL/pgSQL function of an ordinary role.")));
	starting = object;
}

/*
 * COPY FROM STDIN as the table's owner, who needs no privilege for it.  The key of
 * a shadow has the domains of its table, so the same owner loads that.
 */
static uint64
load_as_owner(CopyStmt *copy)
{
	Relation	relation = table_openrv(copy->relation, RowExclusiveLock);
	Oid			table = table_of_shadow(RelationGetRelid(relation));
	ParseState *parser = make_parsestate(NULL);
	int			level = NewGUCNestLevel();
	CopyFromState state;
	uint64		rows;
	Oid			caller;
	int			context;

	PreventCommandIfReadOnly("COPY FROM");
	GetUserIdAndSecContext(&caller, &context);
	SetUserIdAndSecContext(OidIsValid(table) ? relation_owner(table) : relation->rd_rel->relowner, context | RESTRICTED_ROLE);
	addRangeTableEntryForRelation(parser, relation, RowExclusiveLock, NULL, false, false);
	state = BeginCopyFrom(parser, relation, NULL, NULL, false, NULL, copy->attlist, copy->options);
	rows = CopyFrom(state);
	EndCopyFrom(state);
	AtEOXact_GUC(false, level);
	SetUserIdAndSecContext(caller, context);
	table_close(relation, NoLock);
	return rows;
}

static bool
loads_rows(Node *stmt)
{
	CopyStmt   *copy = (CopyStmt *) stmt;

	return IsA(stmt, CopyStmt) && copy->is_from && !copy->filename && !copy->whereClause && is_restoring_region();
}

/* Whether a superuser parses an owner's expressions again: from a dump, or for regent.respelled_shape. */
static bool
repeats_definition(Node *stmt, ProcessUtilityContext context)
{
	const char *schema = IsA(stmt, AlterTableStmt) ? ((AlterTableStmt *) stmt)->relation->schemaname : NULL;

	if (context != PROCESS_UTILITY_TOPLEVEL)
		return is_guarded() && schema && strcmp(schema, "pg_temp") == 0;
	return !IsA(stmt, CreateExtensionStmt) && !IsA(stmt, ExecuteStmt) && GetCommandLogLevel(stmt) == LOGSTMT_DDL &&
		is_restoring_region();
}

static void
guard_ProcessUtility(PlannedStmt *pstmt, const char *source, bool readOnlyTree, ProcessUtilityContext context,
					 ParamListInfo params, QueryEnvironment *queryEnv, DestReceiver *dest, QueryCompletion *qc)
{
	Scope		outer = scope;

	if (qc && loads_rows(pstmt->utilityStmt))
	{
		SetQueryCompletion(qc, CMDTAG_COPY, load_as_owner((CopyStmt *) pstmt->utilityStmt));
		return;
	}
	if (repeats_definition(pstmt->utilityStmt, context))
		enter_scope(GUARD_DEFINITION);
	PG_TRY();
	{
		next_ProcessUtility(pstmt, source, readOnlyTree, context, params, queryEnv, dest, qc);
	}
	PG_FINALLY();
	{
		scope = outer;
	}
	PG_END_TRY();
}

void
guard_hooks(void)
{
	next_ProcessUtility = ProcessUtility_hook ? ProcessUtility_hook : standard_ProcessUtility;
	ProcessUtility_hook = guard_ProcessUtility;
	prev_object_access = object_access_hook;
	object_access_hook = guard_object_access;
}
