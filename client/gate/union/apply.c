/*
 * apply.c - applies the stored batches in causal order, as regent.apply_batches does.
 *
 * It looks only at each writer's next batch, so a backlog slows nothing down.  It
 * calls the SQL for schema changes, and for the parts that are not states.
 */
#include "postgres.h"

#include "access/detoast.h"
#include "access/htup_details.h"
#include "access/xact.h"
#include "funcapi.h"
#include "utils/builtins.h"
#include "utils/datum.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/typcache.h"

#include "batches.h"
#include "context.h"
#include "fallbacks.h"
#include "join.h"
#include "tables.h"
#include "turns.h"

/* Clients may wait for the rows of the first batch until the last one is committed.  Fewer commits catch up sooner. */
#define TRANSACTION_MS 20
#define BACKLOG_TRANSACTION_MS 100
#define BACKLOG_AGE_MS 200

/* Such a batch takes a few tenths of a second. */
#define LARGE_BATCH_BYTES ((Size) 8 * 1024 * 1024)

/* From this revision on, the SQL takes the lock of a large batch together with the applier's. */
#define REVISION_WITH_TURNS 8

/* After a batch has met the rows of a large one.  Each attempt takes time from that. */
#define COLLISION_PAUSE_MS 500

/* For each region, the time until which its batches are not tried beside a large one. */
static int64 paused_until[KEY_STEP];

typedef struct Batch
{
	const char *writer;
	int64		number;
	List	   *parts;			/* large contents are still in their TOAST table */
	bool		passes_turn;
} Batch;

/* The parts have the writer, the number, the link and `seen` in common.  The first three are also arguments for the SQL. */
static Datum *
header_of(Batch *batch)
{
	return ((Part *) linitial(batch->parts))->values;
}

static TimestampTz
stored_at(Batch *batch)
{
	return DatumGetTimestampTz(header_of(batch)[BATCH_STORED_AT]);
}

/* Adds the writer's next batch, if it is stored.  Of two links that have brought it, one counts. */
static List *
with_next_batch(List *heads, List *progress, const char *writer)
{
	Batch	   *batch = palloc(sizeof(Batch));
	ScanKeyData keys[2];
	Reader		reader;

	*batch = (Batch) {.writer = writer, .number = number_in(progress, writer) + 1};
	keys[0] = condition_on(1, BTEqualStrategyNumber, F_TEXTEQ, CStringGetTextDatum(writer));
	keys[1] = condition_on(2, BTEqualStrategyNumber, F_INT8EQ, Int64GetDatum(batch->number));
	reader = begin_reading("batch", lengthof(keys), keys);
	while (read_next(&reader))
	{
		Part	   *part = palloc(sizeof(Part));
		HeapTuple	row = heap_copytuple(reader.row);

		for (int column = 0; column < BATCH_COLUMNS; column++)
			part->values[column] = heap_getattr(row, column + 1, reader.table->rd_att, &part->nulls[column]);
		if (batch->parts ? part->values[BATCH_VIA] == header_of(batch)[BATCH_VIA] :
			DatumGetInt32(part->values[BATCH_PART]) == 1 && DatumGetInt16(part->values[BATCH_VIA]) != local_region())
			batch->parts = lappend(batch->parts, part);
	}
	end_reading(&reader);
	return batch->parts ? lappend(heads, batch) : heads;
}

/* The oldest batch whose causes are applied, or NULL. */
static Batch *
first_ready(List *heads, List *progress)
{
	Batch	   *first = NULL;
	ListCell   *cell;

	foreach(cell, heads)
	{
		Batch	   *batch = lfirst(cell);

		if ((!first || stored_at(batch) < stored_at(first)) && progress_covers(progress, &DatumGetJsonbP(header_of(batch)[BATCH_SEEN])->root))
			first = batch;
	}
	return first;
}

static bool
changes_schema(Batch *batch)
{
	bool		is_found = false;
	ListCell   *cell;

	foreach(cell, batch->parts)
	{
		Part	   *part = lfirst(cell);
		Jsonb	   *content;

		if (is_found || !part->nulls[BATCH_TABLE])
			continue;
		content = DatumGetJsonbPCopy(part->values[BATCH_CONTENT]);
		is_found = is_text(member_of(&content->root, "kind"), "schema");
		pfree(content);
	}
	return is_found;
}

static bool
is_large(Batch *batch)
{
	Size		bytes = 0;
	ListCell   *cell;

	foreach(cell, batch->parts)
		bytes += toast_raw_datum_size(((Part *) lfirst(cell))->values[BATCH_CONTENT]);
	return bytes > LARGE_BATCH_BYTES;
}

/* regent.reserve_tables */
static bool
reserve_tables(Batch *batch)
{
	ListCell   *cell;

	foreach(cell, batch->parts)
	{
		Part	   *part = lfirst(cell);

		if (!part->nulls[BATCH_TABLE] && !take_union_lock(queue_id("applied"), DatumGetInt32(part->values[BATCH_TABLE]), ShareLock, false))
			return false;
	}
	return true;
}

static Datum
as_argument(Part *part)
{
	return HeapTupleGetDatum(heap_form_tuple(lookup_rowtype_tupdesc_copy(get_rel_type_id(queue_id("batch")), -1), part->values, part->nulls));
}

static void
apply_states(Part part, JsonbValue *states)
{
	Jsonb	   *rest = join_states(DatumGetInt32(part.values[BATCH_TABLE]), states);
	Datum		arguments[2];

	if (!rest)
		return;
	part.nulls[BATCH_CONTENT] = true;
	arguments[0] = as_argument(&part);
	arguments[1] = JsonbPGetDatum(rest);
	arguments[1] = call_sql("translate_states", 2, arguments);
	/* Translated states get another try in C. */
	call_sql(datum_image_eq(arguments[1], JsonbPGetDatum(rest), false, -1) ? "apply_in_sql" : "apply_states", 2, arguments);
}

static void
apply_part(Part *part)
{
	JsonbContainer *content = &DatumGetJsonbP(part->values[BATCH_CONTENT])->root;
	JsonbValue *entries = member_of(content, "entries");

	if (DatumGetInt16(part->values[BATCH_FORMAT_NUMBER]) == BATCH_FORMAT && is_text(member_of(content, "kind"), "state") &&
		!part->nulls[BATCH_TABLE] && entries && entries->type == jbvBinary && JsonContainerIsArray(entries->val.binary.data))
		apply_states(*part, entries);
	else
		call_sql("apply_part", 1, (Datum[]) {as_argument(part)});
}

/* regent.apply_batch */
static void
apply_batch(void *argument)
{
	Batch	   *batch = argument;
	List	   *recipients = recipients_of(batch->writer);
	MemoryContext memory = AllocSetContextCreate(CurrentMemoryContext, "regent part", ALLOCSET_DEFAULT_SIZES);
	MemoryContext outer = MemoryContextSwitchTo(memory);
	ArrivingBatch arriving;
	ListCell   *cell;

	name_batch_in_errors(&arriving, batch->writer, batch->number);
	renew_snapshot();
	foreach(cell, batch->parts)
	{
		apply_part(lfirst(cell));
		publish_part(recipients, lfirst(cell));
		if (batch->passes_turn)
			pass_turn();
		renew_snapshot();
		MemoryContextReset(memory);
	}
	if (has_row_where("former_table", 0, NULL))
		call_sql("carry_late_writes", 0, NULL);
	note_applied(batch->writer, batch->number, 0);
	if (has_misfits())
		call_sql("settle_after", 2, header_of(batch));
	error_context_stack = arriving.context.previous;
	MemoryContextDelete(MemoryContextSwitchTo(outer));
	count_handled(STEP_APPLY, 1);
}

/* Returns false if the batch has to wait for the large one of another session, which is itself among the heads. */
static bool
apply_beside(Batch *batch)
{
	int64	   *pause = &paused_until[(uint32) atoi(batch->writer) % KEY_STEP];

	if (monotonic_ms() < *pause || is_large(batch) || changes_schema(batch) || !reserve_tables(batch))
		return false;
	if (work_unless_locked(apply_batch, batch))
		return true;
	*pause = monotonic_ms() + COLLISION_PAUSE_MS;
	return false;
}

static List *
find_heads(List *progress)
{
	List	   *stored = highest_numbers("batch");
	List	   *heads = NIL;
	ListCell   *cell;

	foreach(cell, stored)
	{
		Position   *highest = lfirst(cell);

		if (highest->number > number_in(progress, highest->writer))
			heads = with_next_batch(heads, progress, highest->writer);
	}
	return heads;
}

static bool
has_written(void)
{
	return TransactionIdIsValid(GetTopTransactionIdIfAny());
}

/* `began_clean` if the transaction had written nothing before the caller. */
static Applied
apply_in_order(Turn turn, bool began_clean)
{
	int64		began = monotonic_ms();
	TimestampTz backlog_before = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), -BACKLOG_AGE_MS);
	List	   *progress = highest_numbers("applied");
	List	   *heads = find_heads(progress);
	Applied		result = APPLIED_NOTHING;
	bool		is_held = false;
	Batch	   *batch;

	while ((batch = first_ready(heads, progress)))
	{
		bool		is_migration = turn == TURN_ALONE && changes_schema(batch);

		if (result != APPLIED_NOTHING && monotonic_ms() - began > (stored_at(batch) < backlog_before ? BACKLOG_TRANSACTION_MS : TRANSACTION_MS))
			return APPLIED_SOME;
		heads = list_delete_ptr(heads, batch);
		Invariant(batch->number == number_in(progress, batch->writer) + 1);
		if (turn == TURN_BESIDE ? !apply_beside(batch) :
			is_migration ? !DatumGetBool(call_sql("may_apply", 2, header_of(batch))) : !reserve_tables(batch))
		{
			is_held = true;
			continue;
		}
		if (is_migration)
		{
			/* It gets a transaction of its own, as at home. */
			if (result == APPLIED_NOTHING)
			{
				fall_back(STEP_APPLY, "schema change");
				call_sql("try_schema_batch", 3, header_of(batch));
			}
			return APPLIED_SOME;
		}
		if (turn == TURN_ALONE && began_clean && has_revision(REVISION_WITH_TURNS) && is_large(batch))
		{
			/* So does this one: a second applier has to see all that was applied before it. */
			if (has_written())
				return APPLIED_SOME;
			if (!claim_large_batch())
			{
				is_held = true;
				continue;
			}
			batch->passes_turn = true;
			apply_batch(batch);
			return APPLIED_SOME;
		}
		if (turn == TURN_ALONE)
			apply_batch(batch);
		progress = with_number(progress, batch->writer, batch->number);
		heads = with_next_batch(heads, progress, batch->writer);
		result = APPLIED_ALL;
	}
	return is_held ? APPLIED_ALL_BUT_HELD : result;
}

Applied
apply_ready_batches(bool reads_acknowledgements)
{
	bool		began_clean = !has_written();
	Turn		turn = take_turn();

	/* An upgrade of the schema may have had the lock. */
	if (turn == TURN_REFUSED || !can_move_batches())
		return APPLIER_LOCKED;
	renew_snapshot();
	if (turn == TURN_ALONE && reads_acknowledgements && DatumGetBool(call_sql("read_acknowledgements", 0, NULL)))
		return APPLIED_SOME;
	return apply_in_order(turn, began_clean);
}
