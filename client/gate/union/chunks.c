/*
 * chunks.c - writes the states of a statement into few rows of the outbox.
 *
 * regent.entries_in in client/union/sql/batches/progress.sql defines a chunk.  States
 * wait in memory only while the triggers of their statement fire.  Another trigger can
 * begin a subtransaction meanwhile, which writes them and is then rolled back.  So they
 * stay until they are written for good at their own level.
 */
#include "postgres.h"

#include "access/table.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "utils/builtins.h"
#include "utils/datum.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/xid8.h"

#include "chunks.h"
#include "json.h"
#include "packing.h"

/* Of all unwritten states.  After a larger chunk, malloc() would give its memory back, and fault it in again. */
#define MOST_BYTES ((Size) 32 * 1024)

/* The first revision of the schema that reads chunks. */
#define REVISION_WITH_CHUNKS 8

/* The columns of regent.outbox. */
enum { TRANSACTION, PLACE, SENDER, RECIPIENT, KIND, WRITER, TABLE_NUMBER, CONTENT, IS_COPY, OUTBOX_COLUMNS };

typedef struct Placed
{
	int64		place;
	Datum		state;
} Placed;

typedef struct Chunk
{
	MemoryContext memory;
	Layout	   *layout;
	int			level;			/* of the subtransaction whose states it has */
	int			written_level;	/* of the one that has written it, or 0 */
	List	   *states;
} Chunk;

/* The oldest first.  Only the last chunk of a table grows, so the places of two never overlap. */
static List *chunks = NIL;
static Size unwritten_bytes = 0;

int64
next_place(void)
{
	return (int64) GetXLogInsertRecPtr() + 1;
}

static void
write_row(Layout *layout, int64 place, Datum content)
{
	Relation	outbox = table_open(layout->outbox, NoLock);
	bool		nulls[OUTBOX_COLUMNS] = {false};
	Datum		values[OUTBOX_COLUMNS] = {
		[TRANSACTION] = FullTransactionIdGetDatum(GetTopFullTransactionId()),
		[PLACE] = Int64GetDatum(place),
		[SENDER] = Int16GetDatum(layout->region),
		[RECIPIENT] = Int16GetDatum(0),
		[KIND] = CStringGetTextDatum("state"),
		[WRITER] = CStringGetTextDatum(layout->writer),
		[TABLE_NUMBER] = Int32GetDatum(layout->number),
		[CONTENT] = content,
		[IS_COPY] = BoolGetDatum(false)
	};

	insert_plain(outbox, values, nulls);
	table_close(outbox, NoLock);
}

static Datum
pairs_of(List *states)
{
	JsonbValue *pairs = palloc(list_length(states) * sizeof(JsonbValue));

	for (int index = 0; index < list_length(states); index++)
	{
		Placed	   *placed = list_nth(states, index);

		pairs[index] = json_container(build_array((JsonbValue[]) {json_number(placed->place), json_container(placed->state)}, 2));
	}
	return build_array(pairs, list_length(states));
}

static void
write_chunk(Chunk *chunk)
{
	MemoryContext outer = MemoryContextSwitchTo(AllocSetContextCreate(CurrentMemoryContext, "regent row", ALLOCSET_DEFAULT_SIZES));
	Placed	   *last = llast(chunk->states);

	if (list_length(chunk->states) == 1)
		write_row(chunk->layout, last->place, last->state);
	else
		write_row(chunk->layout, -last->place, compressed_content(DatumGetJsonbP(pairs_of(chunk->states))));
	chunk->written_level = GetCurrentTransactionNestLevel();
	MemoryContextDelete(MemoryContextSwitchTo(outer));
}

/* Also those of a level that has been rolled back. */
static void
forget_written(int highest_level)
{
	ListCell   *cell;

	foreach(cell, chunks)
	{
		Chunk	   *chunk = lfirst(cell);

		if (chunk->level == chunk->written_level || chunk->level > highest_level)
		{
			chunks = foreach_delete_current(chunks, cell);
			MemoryContextDelete(chunk->memory);
		}
	}
}

void
write_chunks(void)
{
	bool		lacks_snapshot;
	ListCell   *cell;

	if (chunks == NIL || !IsTransactionState())
		return;
	lacks_snapshot = !ActiveSnapshotSet();
	if (lacks_snapshot)
		PushActiveSnapshot(GetTransactionSnapshot());
	foreach(cell, chunks)
		if (((Chunk *) lfirst(cell))->written_level == 0)
			write_chunk(lfirst(cell));
	if (lacks_snapshot)
		PopActiveSnapshot();
	unwritten_bytes = 0;
	forget_written(GetCurrentTransactionNestLevel());
	CommandCounterIncrement();
}

static Chunk *
open_chunk(Layout *layout)
{
	int			level = GetCurrentTransactionNestLevel();
	Chunk	   *chunk = NULL;
	MemoryContext memory;
	MemoryContext outer;
	ListCell   *cell;

	foreach(cell, chunks)
		if (((Chunk *) lfirst(cell))->layout->number == layout->number)
			chunk = lfirst(cell);
	if (chunk && chunk->level == level && chunk->written_level == 0)
		return chunk;
	memory = AllocSetContextCreate(TopTransactionContext, "regent chunk", ALLOCSET_DEFAULT_SIZES);
	chunk = MemoryContextAlloc(memory, sizeof(Chunk));
	*chunk = (Chunk) {.memory = memory, .layout = layout, .level = level};
	outer = MemoryContextSwitchTo(TopTransactionContext);
	chunks = lappend(chunks, chunk);
	MemoryContextSwitchTo(outer);
	return chunk;
}

void
append_state(Layout *layout, int64 place, Datum state)
{
	Size		bytes = VARSIZE(DatumGetPointer(state));
	MemoryContext outer;
	Chunk	   *chunk;
	Placed	   *placed;

	if (unwritten_bytes + bytes > MOST_BYTES)
		write_chunks();
	if (bytes > MOST_BYTES || layout->revision < REVISION_WITH_CHUNKS)
	{
		write_row(layout, place, state);
		return;
	}
	chunk = open_chunk(layout);
	Invariant(chunk->states == NIL || ((Placed *) llast(chunk->states))->place < place);
	outer = MemoryContextSwitchTo(chunk->memory);
	placed = palloc(sizeof(Placed));
	*placed = (Placed) {place, datumCopy(state, false, -1)};
	chunk->states = lappend(chunk->states, placed);
	MemoryContextSwitchTo(outer);
	unwritten_bytes += bytes;
}

static void
at_subtransaction_event(SubXactEvent event, SubTransactionId own, SubTransactionId parent, void *argument)
{
	int			level = GetCurrentTransactionNestLevel();
	ListCell   *cell;

	if (event != SUBXACT_EVENT_COMMIT_SUB && event != SUBXACT_EVENT_ABORT_SUB)
		return;
	foreach(cell, chunks)
	{
		Chunk	   *chunk = lfirst(cell);

		if (chunk->written_level == level)
		{
			chunk->written_level = event == SUBXACT_EVENT_COMMIT_SUB ? level - 1 : 0;
			/* It must not grow, or the trigger of each row would write all earlier states again. */
			unwritten_bytes = MOST_BYTES;
		}
		if (chunk->level == level && event == SUBXACT_EVENT_COMMIT_SUB)
			chunk->level = level - 1;
	}
	forget_written(level - 1);
}

/* The worker of an application's subscription fires triggers without a statement. */
static void
at_transaction_event(XactEvent event, void *argument)
{
	if (event == XACT_EVENT_PRE_COMMIT || event == XACT_EVENT_PRE_PREPARE)
		write_chunks();
	Invariant(chunks == NIL || event == XACT_EVENT_ABORT);
	chunks = NIL;
	unwritten_bytes = 0;
}

void
chunks_hooks(void)
{
	RegisterSubXactCallback(at_subtransaction_event, NULL);
	RegisterXactCallback(at_transaction_event, NULL);
}
