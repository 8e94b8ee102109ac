/*
 * ddl.c - hands each schema change in a union's database to SQL, in the
 * transaction of the statement.
 *
 * An event trigger cannot do that: it sees the client's whole query string
 * instead of the statement, and nothing of roles.
 */
#include "postgres.h"

#include "access/htup_details.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "catalog/namespace.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_class.h"
#include "catalog/pg_type.h"
#include "commands/defrem.h"
#include "commands/event_trigger.h"
#include "commands/extension.h"
#include "commands/trigger.h"
#include "executor/spi.h"
#include "miscadmin.h"
#include "tcop/utility.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

#include "ddl.h"

static ProcessUtility_hook_type next_ProcessUtility = NULL;

static bool replicates_ddl = true;
static int	union_format = 4;
static bool is_capturing = false;

/* The last transaction of this session that has recorded a schema change. */
static FullTransactionId changed_in;

static void
set_locally(const char *name, const char *value)
{
	set_config_option(name, value, PGC_SUSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
}

/* A refusal is about the client's statement, so its context begins there.  Other errors keep the union's functions. */
static void
rethrow_for_client(MemoryContext memory)
{
	ErrorData  *error;

	MemoryContextSwitchTo(memory);
	error = CopyErrorData();
	if (error->funcname == NULL || strcmp(error->funcname, "exec_stmt_raise") != 0)
		PG_RE_THROW();
	FlushErrorState();
	error->context = NULL;
	ThrowErrorData(error);
}

/* Runs a query for one value as a superuser.  After an error, the rollback restores user and settings. */
static char *
call_as_replica(const char *query, const char *statement, const char *outcome)
{
	Oid			types[] = {TEXTOID, TEXTOID};
	Datum		values[] = {CStringGetTextDatum(statement), CStringGetTextDatum(outcome)};
	int			level = NewGUCNestLevel();
	MemoryContext memory = CurrentMemoryContext;
	char	   *result;
	int			role = SessionReplicationRole;
	Oid			user;
	int			security;

	GetUserIdAndSecContext(&user, &security);
	SetUserIdAndSecContext(BOOTSTRAP_SUPERUSERID, security | SECURITY_LOCAL_USERID_CHANGE);
	set_locally("search_path", "pg_catalog, pg_temp");
	set_locally("standard_conforming_strings", "on");
	set_locally("quote_all_identifiers", "off");
	set_locally("client_min_messages", "warning");
	set_locally("jit", "off");
	set_locally("regent_union.sealed_snapshot", "");
	set_locally("regent_union.sealed_progress", "");

	/*
	 * The query's own DDL must not be captured.  Changing the setting would discard
	 * all cached plans twice for each call, so it is only saved, for a rollback.
	 */
	set_locally("session_replication_role", GetConfigOption("session_replication_role", false, false));
	SessionReplicationRole = SESSION_REPLICATION_ROLE_REPLICA;
	PushActiveSnapshot(GetTransactionSnapshot());
	SPI_connect();
	PG_TRY();
	{
		if (SPI_execute_with_args(query, lengthof(types), types, values, NULL, false, 0) != SPI_OK_SELECT)
			elog(ERROR, "regent gate: could not run \"%s\"", query);
	}
	PG_CATCH();
	{
		rethrow_for_client(memory);
	}
	PG_END_TRY();
	result = SPI_getvalue(SPI_tuptable->vals[0], SPI_tuptable->tupdesc, 1);
	result = MemoryContextStrdup(memory, result ? result : "");
	SPI_finish();
	PopActiveSnapshot();

	SessionReplicationRole = role;
	AtEOXact_GUC(false, level);
	SetUserIdAndSecContext(user, security);
	return result;
}

/* It advances only if something was written. */
static CommandId
next_command(void)
{
	CommandCounterIncrement();
	return GetCurrentCommandId(false);
}

static void
capture(PlannedStmt *pstmt, const char *source, bool readOnlyTree, ProcessUtilityContext context,
		ParamListInfo params, QueryEnvironment *queryEnv, DestReceiver *dest, QueryCompletion *qc)
{
	bool		is_nested = is_capturing;
	bool		commits = is_concurrent(pstmt->utilityStmt);
	bool		had_lock = holds_schema_lock();
	Reach		reach = reach_of(pstmt->utilityStmt);
	char	   *volatile statement = describe_statement(pstmt, source, is_nested);
	StringInfo	outcome = makeStringInfo();
	CommandId	command;
	Watch	   *watch;

	statement = call_as_replica("select regent.before_statement($1::jsonb)", statement, "");
	appendStringInfo(outcome, "{\"conversions\": %s", describe_conversions(pstmt->utilityStmt));
	command = next_command();
	watch = begin_watch(pstmt->utilityStmt);
	is_capturing = true;
	PG_TRY();
	{
		next_ProcessUtility(pstmt, source, readOnlyTree, context, params, queryEnv, dest, qc);
	}
	PG_FINALLY();
	{
		is_capturing = is_nested;
		end_watch(watch);
	}
	PG_END_TRY();

	/* IF EXISTS and IF NOT EXISTS may have left nothing to do.  DROP SCHEMA regent ends the tracking. */
	if ((next_command() == command && !commits) || !is_tracked() ||
		(was_only_temporary(watch) && reach == REACH_UNKNOWN))
	{
		if (!had_lock)
			release_schema_lock();
		return;
	}
	describe_use(outcome, watch);
	appendStringInfoChar(outcome, '}');
	call_as_replica("select regent.after_statement($1::jsonb || $2::jsonb)", statement, outcome->data);
	changed_in = GetTopFullTransactionId();
}

/* The view that a statement fills for the first time, if the schema regent can tell the other regions. */
static Oid
first_refreshed_view(Node *stmt)
{
	RefreshMatViewStmt *refresh = (RefreshMatViewStmt *) stmt;
	HeapTuple	tuple;
	Form_pg_class view;

	if (!IsA(stmt, RefreshMatViewStmt) || refresh->skipData || is_capturing || IsolationUsesXactSnapshot() ||
		!OidIsValid(get_relname_relid("unfilled_view", get_namespace_oid("regent", true))))
		return InvalidOid;
	tuple = SearchSysCacheCopy1(RELOID, ObjectIdGetDatum(RangeVarGetRelid(refresh->relation, NoLock, true)));
	view = HeapTupleIsValid(tuple) ? (Form_pg_class) GETSTRUCT(tuple) : NULL;
	return view && !view->relispopulated ? view->oid : InvalidOid;
}

static void
capture_refresh(PlannedStmt *pstmt, const char *source, bool readOnlyTree, ProcessUtilityContext context,
				ParamListInfo params, QueryEnvironment *queryEnv, DestReceiver *dest, QueryCompletion *qc)
{
	StringInfo	statement = makeStringInfo();
	Watch	   *watch;

	appendStringInfo(statement, "{\"view\": %u", first_refreshed_view(pstmt->utilityStmt));
	watch = begin_watch(pstmt->utilityStmt);
	PG_TRY();
	{
		next_ProcessUtility(pstmt, source, readOnlyTree, context, params, queryEnv, dest, qc);
	}
	PG_FINALLY();
	{
		end_watch(watch);
	}
	PG_END_TRY();
	add_settings(statement);
	add_custom_settings(statement);
	appendStringInfoChar(statement, '}');
	if (strcmp(call_as_replica("select regent.after_first_refresh($1::jsonb)", statement->data, ""), "t") == 0)
		changed_in = GetTopFullTransactionId();
}

/* Revision 5 does not. */
static bool
records_builds(void)
{
	return OidIsValid(get_relname_relid("unfinished_build", get_namespace_oid("regent", true)));
}

static void
run_truncate(PlannedStmt *pstmt, const char *source, bool readOnlyTree, ProcessUtilityContext context,
			 ParamListInfo params, QueryEnvironment *queryEnv, DestReceiver *dest, QueryCompletion *qc)
{
	Truncation *outer = truncation;
	Truncation	own = {CurrentMemoryContext, NIL};

	truncation = &own;
	PG_TRY();
	{
		next_ProcessUtility(pstmt, source, readOnlyTree, context, params, queryEnv, dest, qc);
	}
	PG_CATCH();
	{
		truncation = outer;
		PG_RE_THROW();
	}
	PG_END_TRY();
	truncation = outer;
	if (records_builds())
		call_as_replica("select regent.keep_indexes_invalid()", "", "");
}

static bool
has_changed_schema(void)
{
	return FullTransactionIdIsValid(changed_in) && FullTransactionIdEquals(changed_in, GetTopFullTransactionIdIfAny());
}

/* A copy of the database is dumped without the publications. */
static bool
has_links(void)
{
	return *call_as_replica("select exists (select from pg_publication where pubname ~ '^regent_to_')", "", "") == 't';
}

/*
 * pg_restore --clean begins with the event triggers, and would then replace the
 * tables in this region alone.  It goes on after an error, so the session ends.
 */
static void
protect_event_triggers(DropStmt *drop)
{
	ListCell   *cell;

	if (drop->removeType != OBJECT_EVENT_TRIGGER || SessionReplicationRole == SESSION_REPLICATION_ROLE_REPLICA || !is_tracked())
		return;
	foreach(cell, drop->objects)
		if (strncmp(strVal(lfirst(cell)), "regent_", strlen("regent_")) == 0 && superuser() && has_links())
			ereport(FATAL,
					(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					 errmsg("cannot drop event trigger \"%s\", because the union needs it", strVal(lfirst(cell))),
					 errhint("To restore a dump of the union, see docs/union-tools.md. "
							 "In a copy of the database, run DROP SCHEMA regent CASCADE first.")));
}

/* It would make the index of a failed build valid here alone.  With CONCURRENTLY, it skips that one. */
static void
check_reindex(ReindexStmt *reindex)
{
	const char *query = "select regent.check_reindex($1, $2::oid)";
	ListCell   *cell;

	if (!records_builds())
		return;
	foreach(cell, reindex->params)
		if (strcmp(lfirst_node(DefElem, cell)->defname, "concurrently") == 0 && defGetBoolean(lfirst(cell)))
			return;
	if (reindex->kind == REINDEX_OBJECT_DATABASE)
		call_as_replica(query, "database", "0");
	else if (reindex->kind == REINDEX_OBJECT_SCHEMA)
		call_as_replica(query, "schema", psprintf("%u", get_namespace_oid(reindex->name, true)));
	else if (reindex->kind == REINDEX_OBJECT_TABLE)
		call_as_replica(query, "table", psprintf("%u", RangeVarGetRelid(reindex->relation, NoLock, true)));
}

static bool
is_vacuum_full(Node *stmt)
{
	bool		is_full = false;
	ListCell   *cell;

	foreach(cell, IsA(stmt, VacuumStmt) ? ((VacuumStmt *) stmt)->options : NIL)
		if (strcmp(lfirst_node(DefElem, cell)->defname, "full") == 0)
			is_full = defGetBoolean(lfirst(cell));
	return is_full;
}

/* NULL stands for a command that names no table. */
static void
check_rewrite_of(const char *command, RangeVar *table)
{
	call_as_replica("select regent.check_rewrite($1, nullif($2, '')::oid)", command,
					table ? psprintf("%u", RangeVarGetRelid(table, NoLock, true)) : "");
}

/* CLUSTER and VACUUM FULL rebuild the index of a failed build too, and may commit before they return. */
static void
check_rewrite(Node *stmt)
{
	ListCell   *cell;

	if (SessionReplicationRole == SESSION_REPLICATION_ROLE_REPLICA || !is_tracked() || !records_builds())
		return;
	if (IsA(stmt, ClusterStmt))
		check_rewrite_of("CLUSTER", ((ClusterStmt *) stmt)->relation);
	else if (((VacuumStmt *) stmt)->rels == NIL)
		check_rewrite_of("VACUUM FULL", NULL);
	else
		foreach(cell, ((VacuumStmt *) stmt)->rels)
			check_rewrite_of("VACUUM FULL", lfirst_node(VacuumRelation, cell)->relation);
}

static void
ddl_ProcessUtility(PlannedStmt *pstmt, const char *source, bool readOnlyTree, ProcessUtilityContext context,
				   ParamListInfo params, QueryEnvironment *queryEnv, DestReceiver *dest, QueryCompletion *qc)
{
	Node	   *stmt = pstmt->utilityStmt;
	bool		is_whole = context != PROCESS_UTILITY_SUBCOMMAND && !creating_extension;
	ProcessUtility_hook_type run = next_ProcessUtility;

	if (is_whole)
		watch_utility(stmt);
	if (run_replay_command(stmt))
		return;
	if (IsA(stmt, DropStmt))
		protect_event_triggers((DropStmt *) stmt);
	if (IsA(stmt, TransactionStmt) && ((TransactionStmt *) stmt)->kind == TRANS_STMT_PREPARE &&
		IsTransactionState() && has_changed_schema())
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot prepare a transaction that has changed the schema of a union"),
				 errhint("Commit schema changes directly.")));
	/* PostgreSQL allows REINDEX in a read-only transaction. */
	if (is_whole && (IsA(stmt, ReindexStmt) ? !RecoveryInProgress() : !XactReadOnly && GetCommandLogLevel(stmt) == LOGSTMT_DDL) &&
		(is_tracked() || (IsA(stmt, AlterTableStmt) && is_restoring_region())))
	{
		if (SessionReplicationRole == SESSION_REPLICATION_ROLE_REPLICA)
		{
			pstmt = adapt_for_replay(pstmt, source);
			/* SPI knows only the original statement, and expects a count even if the copy omits the rows. */
			if (qc && IsA(stmt, CreateTableAsStmt) && !((CreateTableAsStmt *) stmt)->into->skipData)
				SetQueryCompletion(qc, CMDTAG_SELECT, 0);
		}
		else if (reach_of(stmt) != REACH_LOCAL)
			run = capture;
		else if (OidIsValid(first_refreshed_view(stmt)))
			run = capture_refresh;
		else if (IsA(stmt, ReindexStmt))
			check_reindex((ReindexStmt *) stmt);
	}
	if (IsA(stmt, ClusterStmt) || is_vacuum_full(stmt))
		check_rewrite(stmt);
	if (IsA(stmt, TruncateStmt) && SessionReplicationRole != SESSION_REPLICATION_ROLE_REPLICA && is_tracked())
		run = run_truncate;
	run(pstmt, source, readOnlyTree, context, params, queryEnv, dest, qc);
}

/*
 * Ends the batch with this transaction, so that the other regions commit where
 * home did: a new enum value, for one, is unusable before that.
 */
void
seal_schema_changes(void)
{
	if (!has_changed_schema() || !is_tracked())
		return;
	/* Revision 5 lacks the checks. */
	if (OidIsValid(get_relname_relid("former_rights", get_namespace_oid("regent", true))))
		call_as_replica("select regent.check_rights(), regent.check_names()", "", "");
	call_as_replica("select regent.seal()", "", "");
}

void
ddl_hooks(void)
{
	DefineCustomBoolVariable("regent.replicates_ddl",
							 "This gate replicates the schema changes of a union.",
							 NULL, &replicates_ddl, true, PGC_INTERNAL,
							 GUC_NO_SHOW_ALL | GUC_NOT_IN_SAMPLE, NULL, NULL, NULL);
	DefineCustomIntVariable("regent.union_format",
							"The highest format of a union that this gate supports.",
							NULL, &union_format, union_format, union_format, union_format, PGC_INTERNAL,
							GUC_NO_SHOW_ALL | GUC_NOT_IN_SAMPLE, NULL, NULL, NULL);
	next_ProcessUtility = ProcessUtility_hook ? ProcessUtility_hook : standard_ProcessUtility;
	ProcessUtility_hook = ddl_ProcessUtility;
}
