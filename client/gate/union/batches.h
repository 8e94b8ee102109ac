/*
 * batches.h - the files that move batches without PL/pgSQL.
 *
 *	workers.c	the two loops of the agent, and the list of replaced functions
 *	bells.c		wakes those loops when a transaction commits
 *	seal.c		moves the outbox into a batch
 *	repeats.c	finds the rows that have several states in it
 *	parts.c		packs its entries into parts
 *	packing.c	turns a part into the bytes that travel, and back
 *	senders.c	keeps the WAL sender of a link from work that sends nothing
 *	store.c		keeps what a link brings
 *	apply.c		applies batches in causal order
 *	turns.c		lets a second applier work beside a large batch
 *	progress.c	what is applied, what is stored, and who expects it
 *	queues.c	reads and writes the tables of the schema "regent"
 *
 * client/union/sql/batches defines every step, and does whatever is unusual.
 */
#ifndef REGENT_BATCHES_H
#define REGENT_BATCHES_H

#include "access/genam.h"
#include "fmgr.h"
#include "utils/jsonb.h"
#include "utils/timestamp.h"

#include "../compat.h"

#pragma GCC visibility push(hidden)

#define BATCH_FORMAT 2

/* The columns of two tables, from 0. */
enum
{
	BATCH_WRITER, BATCH_NUMBER, BATCH_VIA, BATCH_PART, BATCH_FORMAT_NUMBER, BATCH_SEEN, BATCH_TABLE, BATCH_IS_COPY,
	BATCH_CONTENT, BATCH_STORED_AT, BATCH_COLUMNS
};
enum
{
	JOURNAL_SENDER, JOURNAL_RECIPIENT, JOURNAL_FORMAT, JOURNAL_KIND, JOURNAL_WRITER, JOURNAL_WRITTEN_AT, JOURNAL_TABLE,
	JOURNAL_CONTENT, JOURNAL_PLACE, JOURNAL_TRANSACTION, JOURNAL_IS_COPY, JOURNAL_PACKED, JOURNAL_COLUMNS
};

/* A row of regent.batch. */
typedef struct Part
{
	Datum		values[BATCH_COLUMNS];
	bool		nulls[BATCH_COLUMNS];
} Part;

/* ---------- queues.c ---------- */

/* Whether C may move batches in this transaction.  Everything below needs that, and an active snapshot. */
extern bool can_move_batches(void);
extern bool has_revision(int wanted);
extern int	local_region(void);
extern const char *local_writer(void);
extern Oid	queue_id(const char *name);

/* A scan of a primary key.  It sees the active snapshot. */
typedef struct Reader
{
	Relation	table;
	Relation	index;
	SysScanDesc scan;
	HeapTuple	row;
} Reader;

/* `column` counts from 1. */
extern ScanKeyData condition_on(AttrNumber column, StrategyNumber strategy, RegProcedure comparison, Datum value);
extern Reader begin_reading(const char *table, int key_count, ScanKey keys);
extern bool read_next(Reader *reader);
extern bool read_previous(Reader *reader);
extern void end_reading(Reader *reader);

/* Of the present row, until the next one is read.  A null is 0. */
extern Datum read_column(Reader *reader, const char *name);
extern bool has_row_where(const char *table, int key_count, ScanKey keys);
extern bool has_misfits(void);

/* An earlier revision may lack the last column, if that is null. */
extern void append_row(const char *table, int column_count, Datum *values, bool *nulls);

/* Replaces the active snapshot, as the next statement would. */
extern void renew_snapshot(void);

/* Calls a function of the schema.  No argument is null, and a null result is 0. */
extern Datum call_sql(const char *name, int count, const Datum *arguments);

/* NULL if the key is missing, or if that is no object. */
extern JsonbValue *member_of(JsonbContainer *object, const char *key);
extern bool is_text(JsonbValue *value, const char *text);
extern int64 integer_or_zero(JsonbValue *value);

/* ---------- progress.c ---------- */

typedef struct Position
{
	char	   *writer;
	int64		number;
} Position;

/* The highest Position of each writer in regent.applied or regent.batch. */
extern List *highest_numbers(const char *table);
extern int64 number_in(List *progress, const char *writer);
extern List *with_number(List *progress, const char *writer, int64 number);
extern bool progress_covers(List *progress, JsonbContainer *needed);

/* `sealed` is 0 for the batch of another writer. */
extern void note_applied(const char *writer, int64 number, Datum sealed);

/* The two halves of regent.forward. */
extern List *recipients_of(const char *writer);
extern void publish_part(List *recipients, Part *part);

/* ---------- the steps ---------- */

/* Both return false, without any change, if the SQL has to do it. */
extern bool seal_outbox(bool *has_sealed);
extern bool store_message(Relation journal, HeapTuple message);

typedef enum Applied
{
	APPLIED_NOTHING,
	APPLIER_LOCKED,				/* another session has the applier's lock */
	APPLIED_ALL,
	APPLIED_ALL_BUT_HELD,		/* a batch waits for something that rings no bell, such as a migration */
	APPLIED_SOME				/* more may be ready */
} Applied;

extern Applied apply_ready_batches(bool reads_acknowledgements);

/* ---------- bells.c ---------- */

typedef enum Bell
{
	BELL_OUTBOX,
	BELL_JOURNAL,
	BELL_ARRIVAL,
	BELL_URGENT,				/* a commit waits for its receipt */
	BELL_COUNT
} Bell;

extern void ring_at_commit(Bell bell);

/* For the sealer, whose own commit brings it no work. */
extern void commit_silently(void);

/* Read it before taking the snapshot that looks for work. */
extern uint32 rings_of(Bell bell);
extern void wait_for_ring(Bell bell, uint32 known_rings, long timeout_ms);

/* Unlike the time of day, it is never set back. */
extern int64 monotonic_ms(void);

/* ---------- senders.c ---------- */

extern void senders_hook(void);

#pragma GCC visibility pop

#endif
