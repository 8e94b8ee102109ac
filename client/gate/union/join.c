/*
 * join.c - joins the states of one part, with the rights that regent.join_N has.
 *
 * The states keep their order: an unusual one goes to regent.join_N on the spot.
 * After any error, such as a locked row or a violated constraint, all of them are
 * rolled back and left to regent.apply_in_sql, which finds the one that has to wait.
 * A large part is first tried again in slices, so that the SQL gets only those that fail.
 */
#include "postgres.h"

#include <limits.h>

#include "access/table.h"
#include "access/xact.h"
#include "commands/sequence.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

#include "context.h"
#include "fallbacks.h"
#include "join.h"
#include "joining.h"
#include "tables.h"
#include "turns.h"

/* As in regent.join_all. */
#define LOCK_TIMEOUT_MS "5"
#define SLICE_STATES 50
/* Bounds of Guessing.after.  Each wrong guess costs an attempt, and makes the session more careful. */
#define FEWEST_NEW_KEYS 2
#define MOST_NEW_KEYS 4096
#define ROW_PRIVILEGES (ACL_SELECT | ACL_INSERT | ACL_UPDATE | ACL_DELETE)

typedef struct Part
{
	int			table_number;
	JsonbContainer *states;
	int			first;			/* the slice that is being joined */
	int			end;
	Layout	   *layout;
	Relation	table;
	const char *obstacle;		/* why the slice is left to the SQL, or NULL */
	Guessing	guessing;
	JsonbValue *waiting;		/* the states that are left to regent.apply_in_sql */
	int			waiting_count;
} Part;

static bool
has_earlier_version(Part *part)
{
	for (int place = part->first; part->layout->version != 0 && place < part->end; place++)
	{
		JsonbValue *version = state_field(state_container(getIthJsonbValueFromContainer(part->states, place), JB_FOBJECT), "s");

		if (!version || state_integer(version) != part->layout->version)
			return true;
	}
	return false;
}

/* Why the whole part is left to the SQL, or NULL. */
static const char *
obstacle_of(Part *part)
{
	Layout	   *layout = part->layout;

	if (SessionReplicationRole != SESSION_REPLICATION_ROLE_REPLICA || XactReadOnly)
		return "not the applier's session";
	if (layout->is_keyless)
		return "table without a key";
	if (layout->has_claims)
		return "unique rule first";
	if (part->table->rd_rel->relkind == RELKIND_RELATION && !table_key(layout, part->table))
		return "unusual index on the key";
	if (has_replica_actions(part->table))
		return "replica trigger or rule";
	if (layout->applies_as_owner && pg_class_aclmask(layout->table, layout->owner, ROW_PRIVILEGES, ACLMASK_ALL) != ROW_PRIVILEGES)
		return "owner lacks a privilege";
	return has_earlier_version(part) ? "written before a schema change" : NULL;
}

/* Returns whether it has needed no SQL. */
static bool
join_one(Part *part, Target *target, JsonbValue *state)
{
	const char *reason = join_row(target, state_container(state, JB_FOBJECT));
	char	   *outcome;

	if (!reason)
		return true;
	outcome = call_join(target, state);
	if (strcmp(outcome, "joined") != 0 && strcmp(outcome, "known") != 0)
		part->waiting[part->waiting_count++] = *state;
	return fall_back(STEP_JOIN, reason);
}

static void
advance(Layout *layout, const char *prefix, int count)
{
	Oid			sequence = count > 0 ? numbered_relation(layout, prefix) : InvalidOid;

	while (count-- > 0)
		nextval_internal(sequence, false);
}

static Datum
join_each(PG_FUNCTION_ARGS)
{
	Part	   *part = (Part *) PG_GETARG_POINTER(0);
	EState	   *executor = CreateExecutorState();
	MemoryContext outer = MemoryContextSwitchTo(executor->es_query_cxt);
	MemoryContext row_memory = AllocSetContextCreate(CurrentMemoryContext, "regent state", ALLOCSET_DEFAULT_SIZES);
	Target	   *target = open_target(part->layout, part->table, executor);
	int			handled = 0;
	ArrivingRow row;

	Invariant(IsSubTransaction() && SessionReplicationRole == SESSION_REPLICATION_ROLE_REPLICA);
	Invariant(part->layout->applies_as_owner ? GetUserId() == part->table->rd_rel->relowner && InSecurityRestrictedOperation() : superuser());
	name_row_in_errors(&row, part->table_number, NULL);
	make_readers(target);
	target->guessing = &part->guessing;
	for (int place = part->first; place < part->end; place++)
	{
		JsonbValue *state;

		CHECK_FOR_INTERRUPTS();
		MemoryContextSwitchTo(row_memory);
		CommandCounterIncrement();
		PushActiveSnapshot(GetTransactionSnapshot());
		executor->es_snapshot = GetActiveSnapshot();
		state = getIthJsonbValueFromContainer(part->states, place);
		row.state = state_container(state, JB_FOBJECT);
		handled += join_one(part, target, state);
		row.state = NULL;
		PopActiveSnapshot();
		MemoryContextSwitchTo(executor->es_query_cxt);
		ResetPerTupleExprContext(executor);
		MemoryContextReset(row_memory);
	}
	CommandCounterIncrement();
	executor->es_snapshot = GetActiveSnapshot();
	close_target(target);
	error_context_stack = row.context.previous;
	advance(part->layout, "joined", target->joined_count);
	advance(part->layout, "conflicts", target->concurrent_count);
	count_handled(STEP_JOIN, handled);
	MemoryContextSwitchTo(outer);
	FreeExecutorState(executor);
	PG_RETURN_VOID();
}

/* As call_as_owner() and call_unguarded() in rights.c.  After an error, the rollback restores the role. */
static void
join_with_rights(Part *part)
{
	LOCAL_FCINFO(call, 1);
	Oid			caller;
	int			context;

	InitFunctionCallInfoData(*call, NULL, 1, InvalidOid, NULL, NULL);
	call->args[0] = (NullableDatum) {PointerGetDatum(part), false};
	GetUserIdAndSecContext(&caller, &context);
	if (part->layout->applies_as_owner)
		SetUserIdAndSecContext(part->table->rd_rel->relowner, context | RESTRICTED_ROLE | SECURITY_NOFORCE_RLS);
	call_with_guard(GUARD_OFF, join_each, call);
	SetUserIdAndSecContext(caller, context);
}

static void
join_part(void *argument)
{
	Part	   *part = argument;
	int			level = use_safe_path();

	part->obstacle = "table has no current layout";
	set_config_option("lock_timeout", LOCK_TIMEOUT_MS, PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
	part->layout = layout_of_number(part->table_number, RowExclusiveLock);
	if (part->layout)
	{
		part->table = table_open(part->layout->table, NoLock);
		part->obstacle = obstacle_of(part);
		if (!part->obstacle)
			join_with_rights(part);
		table_close(part->table, NoLock);
	}
	AtEOXact_GUC(false, level);
}

static const char *
reason_of(int code)
{
	if (code == ERRCODE_LOCK_NOT_AVAILABLE || code == ERRCODE_T_R_DEADLOCK_DETECTED)
		return "locked row";
	return ERRCODE_TO_CATEGORY(code) == ERRCODE_INTEGRITY_CONSTRAINT_VIOLATION ? "violated constraint" : "error";
}

/* Returns NULL, or why nothing was joined. */
static const char *
try_part(Part *part, bool *has_failed)
{
	ErrorData  *error = error_of_attempt(join_part, part);

	/* A failed attempt leaves its executor behind. */
	MemoryContextDeleteChildren(CurrentMemoryContext);
	*has_failed = error != NULL;
	if (!error)
		return part->obstacle;
	if (error->sqlerrcode == ERRCODE_QUERY_CANCELED)
		ReThrowError(error);
	elog(DEBUG1, "states of table %d are joined in SQL: %s", part->table_number, error->message);
	return reason_of(error->sqlerrcode);
}

/* The same, but an error after a guess says nothing about the states. */
static const char *
try_guessing(Part *part, bool *has_failed)
{
	static int	new_keys = FEWEST_NEW_KEYS;
	int			waiting_count = part->waiting_count;
	const char *obstacle;

	part->guessing = (Guessing) {.after = new_keys};
	obstacle = try_part(part, has_failed);
	if (!*has_failed || !part->guessing.has_guessed)
	{
		new_keys = Max(FEWEST_NEW_KEYS, new_keys - 1 - new_keys / 16);
		return obstacle;
	}
	new_keys = Min(MOST_NEW_KEYS, new_keys * 8);
	part->guessing = (Guessing) {.after = INT_MAX};
	part->waiting_count = waiting_count;
	part->layout = NULL;
	return try_part(part, has_failed);
}

static void
join_slice(Part *part, int first, int end)
{
	int			waiting_count = part->waiting_count;
	const char *obstacle;
	bool		has_failed;

	part->first = first;
	part->end = end;
	part->layout = NULL;
	obstacle = try_guessing(part, &has_failed);
	if (!obstacle)
		return;
	part->waiting_count = waiting_count;
	/* Without a layout, the whole table was locked. */
	if (has_failed && part->layout && end - first > SLICE_STATES)
	{
		for (int place = first; place < end; place += SLICE_STATES)
			join_slice(part, place, Min(place + SLICE_STATES, end));
		return;
	}
	count_fallbacks(STEP_JOIN, obstacle, end - first);
	for (int place = first; place < end; place++)
		part->waiting[part->waiting_count++] = *getIthJsonbValueFromContainer(part->states, place);
}

Jsonb *
join_states(int table_number, JsonbValue *states)
{
	Part		part = {.table_number = table_number};
	MemoryContext outer = CurrentMemoryContext;
	MemoryContext memory;
	Jsonb	   *rest;

	if (!fast_paths || !superuser() || states->type != jbvBinary ||
		!JsonContainerIsArray(states->val.binary.data) || JsonContainerIsScalar(states->val.binary.data))
		return JsonbValueToJsonb(states);
	memory = AllocSetContextCreate(outer, "regent join", ALLOCSET_DEFAULT_SIZES);
	MemoryContextSwitchTo(memory);
	part.states = states->val.binary.data;
	part.waiting = palloc(JsonContainerSize(part.states) * sizeof(JsonbValue));
	join_slice(&part, 0, JsonContainerSize(part.states));
	Invariant(part.waiting_count <= JsonContainerSize(part.states));
	MemoryContextSwitchTo(outer);
	rest = part.waiting_count > 0 ? DatumGetJsonbP(build_array(part.waiting, part.waiting_count)) : NULL;
	MemoryContextDelete(memory);
	return rest;
}

static Datum
join_arguments(PG_FUNCTION_ARGS)
{
	JsonbValue	states = json_container(PG_GETARG_DATUM(1));
	Jsonb	   *rest = join_states(PG_GETARG_INT32(0), &states);

	return rest ? JsonbPGetDatum(rest) : build_array(NULL, 0);
}

Datum
join_in_gate(PG_FUNCTION_ARGS)
{
	if (PG_ARGISNULL(0) || PG_ARGISNULL(1))
	{
		fcinfo->isnull = PG_ARGISNULL(1);
		return PG_GETARG_DATUM(1);
	}
	return call_with_guard(GUARD_FUNCTIONS, join_arguments, fcinfo);
}
