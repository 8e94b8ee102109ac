/*
 * ddl_writes.c - stops the writes to shared tables after which regions would differ.
 *
 * Nothing captures the writes of a replay, or of an event trigger in a replica's
 * session.  And TRUNCATE removes without a record what a trigger writes after the
 * deletes were captured.  What the checks and other expressions of a table write
 * was captured where the row was written, and must not be repeated where it arrives.
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/partition.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "commands/event_trigger.h"
#include "commands/trigger.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/resowner.h"

#include "ddl.h"
#include "tables.h"

#define ERRCODE_FORBIDDEN_WRITE ERRCODE_S_R_E_MODIFYING_SQL_DATA_NOT_PERMITTED

static ExecutorCheckPerms_hook_type prev_check_permissions = NULL;
static needs_fmgr_hook_type prev_needs_hook = NULL;
static fmgr_hook_type prev_fmgr_hook = NULL;

static bool forbids_writes = false;

/* The innermost TRUNCATE that is running, or NULL. */
Truncation *truncation = NULL;

/* While a BEFORE TRUNCATE trigger runs: the tables whose deletes are captured, and their partitioned ancestors. */
static List *emptied = NIL;

/* From wrap_trigger() until the wrapper begins. */
static PGFunction wrapped = NULL;

/* The function that an expression is about to look up in order to call it. */
static Oid	starting = InvalidOid;

/* Whether call_repeated() is running, and whether its function has written a shared table. */
static bool is_repeating = false;
static bool has_written = false;

static bool
is_shared(Oid relation)
{
	return OidIsValid(get_trigger_oid(relation, "!regent", true));
}

static void
check_write(Oid relation)
{
	if (is_repeating && is_shared(relation))
		has_written = true;
	if (forbids_writes && is_shared(relation))
		ereport(ERROR,
				(errcode(ERRCODE_FORBIDDEN_WRITE),
				 errmsg("a replayed schema change cannot write the shared table %s", get_rel_name(relation))));
	if (list_member_oid(emptied, relation) && is_shared(relation))
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("a BEFORE TRUNCATE trigger cannot write the shared table %s, which is being emptied",
						get_rel_name(relation)),
				 errhint("The other regions would keep those rows. Use an AFTER TRUNCATE trigger, or DELETE.")));
}

/* Every query passes here, and COPY too. */
static bool
check_permissions(CHECK_PARAMETERS)
{
	ListCell   *cell;

	foreach(cell, forbids_writes || is_repeating || emptied != NIL || is_watching() ? range_table : NIL)
	{
		RangeTblEntry *entry = lfirst(cell);

		if (entry->rtekind != RTE_RELATION)
			continue;
		watch_relation(entry->relid, entry->rellockmode == RowExclusiveLock);
		if (entry->rellockmode == RowExclusiveLock)
			check_write(entry->relid);
	}
	return prev_check_permissions == NULL || prev_check_permissions(CHECK_ARGUMENTS);
}

void
note_truncation(Oid relation)
{
	watch_relation(relation, true);
	check_write(relation);
	if (truncation)
	{
		MemoryContext memory = MemoryContextSwitchTo(truncation->memory);

		truncation->tables = lappend_oid(truncation->tables, relation);
		MemoryContextSwitchTo(memory);
	}
}

/* Triggers fire table by table, and then by name. */
static List *
captured_before(TriggerData *event)
{
	List	   *tables = NIL;
	ListCell   *cell;

	foreach(cell, truncation->tables)
	{
		Oid			table = lfirst_oid(cell);
		bool		is_own = table == RelationGetRelid(event->tg_relation);

		if (get_rel_relkind(table) == RELKIND_RELATION && (!is_own || strcmp(event->tg_trigger->tgname, "regent_truncate") > 0))
			tables = list_concat(lappend_oid(tables, table), get_partition_ancestors(table));
		if (is_own)
			break;
	}
	return tables;
}

static Datum
call_trigger(PG_FUNCTION_ARGS)
{
	TriggerData *event = (TriggerData *) fcinfo->context;
	List	   *outer = emptied;
	volatile Datum result = 0;

	fcinfo->flinfo->fn_addr = wrapped;
	if (CALLED_AS_TRIGGER(fcinfo) && TRIGGER_FIRED_BY_TRUNCATE(event->tg_event) && TRIGGER_FIRED_BEFORE(event->tg_event))
		emptied = list_concat(captured_before(event), outer);
	PG_TRY();
	{
		result = FunctionCallInvoke(fcinfo);
	}
	PG_FINALLY();
	{
		emptied = outer;
	}
	PG_END_TRY();
	return result;
}

/* Undoes an event trigger that writes a shared table, or needs more rights than a replay has.  Home's rows arrive instead. */
static void
call_without_writes(FunctionCallInfo call)
{
	MemoryContext memory = CurrentMemoryContext;
	ResourceOwner owner = CurrentResourceOwner;

	BeginInternalSubTransaction(NULL);
	MemoryContextSwitchTo(memory);
	PG_TRY();
	{
		int			level = NewGUCNestLevel();

		forbid_shared_writes();
		FunctionCallInvoke(call);
		AtEOXact_GUC(true, level);
		ReleaseCurrentSubTransaction();
	}
	PG_CATCH();
	{
		ErrorData  *error;

		MemoryContextSwitchTo(memory);
		error = CopyErrorData();
		FlushErrorState();
		RollbackAndReleaseCurrentSubTransaction();
		CurrentResourceOwner = owner;
		if (error->sqlerrcode != ERRCODE_FORBIDDEN_WRITE &&
			!(forbids_writes && error->sqlerrcode == ERRCODE_INSUFFICIENT_PRIVILEGE))
			ReThrowError(error);
		ereport(forbids_writes ? LOG : DEBUG1,
				(errmsg("skipped the event trigger function %s: %s", get_func_name(call->flinfo->fn_oid), error->message)));
	}
	PG_END_TRY();
	MemoryContextSwitchTo(memory);
	CurrentResourceOwner = owner;
}

static Datum
call_event_trigger(PG_FUNCTION_ARGS)
{
	fcinfo->flinfo->fn_addr = wrapped;
	if (!CALLED_AS_EVENT_TRIGGER(fcinfo))
		return FunctionCallInvoke(fcinfo);
	if (SessionReplicationRole != SESSION_REPLICATION_ROLE_REPLICA)
		return call_unwatched(wrapped, fcinfo);
	call_without_writes(fcinfo);
	return (Datum) 0;
}

/* Only a volatile function can write, though any other one can call it. */
static bool
may_repeat_writes(Oid function)
{
	return SessionReplicationRole == SESSION_REPLICATION_ROLE_REPLICA && is_called_by_union() && !is_replaying() &&
		func_volatile(function) == PROVOLATILE_VOLATILE && get_func_namespace(function) != get_namespace_oid("regent", true) &&
		OidIsValid(interpreted_language(function));
}

/* Keeps the result of a function, but rolls it back if it writes a shared table. */
static Datum
call_repeated(PG_FUNCTION_ARGS)
{
	MemoryContext memory = CurrentMemoryContext;
	ResourceOwner owner = CurrentResourceOwner;
	/* A function that returns a set may keep its query open between calls. */
	bool		can_undo = !fcinfo->flinfo->fn_retset;
	volatile bool should_commit = false;
	volatile Datum result = 0;
	ErrorData  *volatile error = NULL;

	fcinfo->flinfo->fn_addr = wrapped;
	if (is_repeating || forbids_writes || IsInParallelMode() || CALLED_AS_TRIGGER(fcinfo))
		return FunctionCallInvoke(fcinfo);
	if (can_undo)
		BeginInternalSubTransaction(NULL);
	MemoryContextSwitchTo(memory);
	is_repeating = true;
	has_written = false;
	PG_TRY();
	{
		result = FunctionCallInvoke(fcinfo);
		should_commit = !has_written;
		if (has_written && !can_undo)
			ereport(ERROR,
					(errcode(ERRCODE_FORBIDDEN_WRITE),
					 errmsg("function %s would write a shared table in this region alone", get_func_name(fcinfo->flinfo->fn_oid)),
					 errhint("Move that write into a trigger.")));
	}
	PG_CATCH();
	{
		MemoryContextSwitchTo(memory);
		error = CopyErrorData();
		FlushErrorState();
	}
	PG_END_TRY();
	is_repeating = false;
	if (can_undo && should_commit)
		ReleaseCurrentSubTransaction();
	else if (can_undo)
		RollbackAndReleaseCurrentSubTransaction();
	MemoryContextSwitchTo(memory);
	CurrentResourceOwner = owner;
	if (error)
		ReThrowError(error);
	return result;
}

void
note_function_start(Oid function)
{
	starting = function;
}

/* What to call in place of a function, or NULL.  rights.c wraps the union's own row triggers. */
static PGFunction
wrapper_of(Oid function)
{
	if ((is_watching() || SessionReplicationRole == SESSION_REPLICATION_ROLE_REPLICA) &&
		get_func_rettype(function) == EVENT_TRIGGEROID && is_tracked())
		return call_event_trigger;
	if (truncation && get_func_rettype(function) == TRIGGEROID && get_func_namespace(function) != get_namespace_oid("regent", true))
		return call_trigger;
	return may_repeat_writes(function) ? call_repeated : NULL;
}

static bool
needs_hook(Oid function)
{
	PGFunction	wrapper = wrapper_of(function);

	/* The planner asks too, and may go on inlining: such a function has no statement that writes. */
	if (wrapper == call_repeated && function != starting)
		wrapper = NULL;
	starting = InvalidOid;
	return (prev_needs_hook && prev_needs_hook(function)) || wrapper != NULL;
}

static void
wrap_trigger(FmgrHookEventType event, FmgrInfo *function, Datum *argument)
{
	PGFunction	wrapper = event == FHET_START ? wrapper_of(function->fn_oid) : NULL;

	if (prev_fmgr_hook)
		prev_fmgr_hook(event, function, argument);
	if (wrapper)
	{
		wrapped = function->fn_addr;
		function->fn_addr = wrapper;
	}
}

void
write_hooks(void)
{
	DefineCustomBoolVariable(FORBIDS_WRITES, "The running code may not write the shared tables of a union.",
							 NULL, &forbids_writes, false, PGC_SUSET,
							 GUC_NO_SHOW_ALL | GUC_NO_RESET_ALL | GUC_NOT_IN_SAMPLE, NULL, NULL, NULL);
	prev_check_permissions = ExecutorCheckPerms_hook;
	ExecutorCheckPerms_hook = check_permissions;
	prev_needs_hook = needs_fmgr_hook;
	needs_fmgr_hook = needs_hook;
	prev_fmgr_hook = fmgr_hook;
	fmgr_hook = wrap_trigger;
}
