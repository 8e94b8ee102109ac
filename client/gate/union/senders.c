/*
 * senders.c - keeps the WAL sender of a link from work that sends nothing.
 *
 * A link carries only inserts into the journal.  PostgreSQL would
 *
 *	- buffer the rows of all tables until their commit, and spill them,
 *	- poll its socket after each record, and
 *	- wake the other region at each commit, to say that there is nothing.
 *
 * This file stands before the decoding of heap and transaction records.  It changes
 * nothing that is sent, and leaves every other slot alone.
 */
#include "postgres.h"

#include "access/heapam_xlog.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "access/xlog_internal.h"
#include "catalog/catalog.h"
#include "catalog/namespace.h"
#include "miscadmin.h"
#include "replication/decode.h"
#include "replication/slot.h"
#include "replication/snapbuild.h"
#include "replication/walsender.h"
#include "replication/walsender_private.h"
#include "storage/ipc.h"
#include "utils/hsearch.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

#include "batches.h"
#include "fallbacks.h"
#include "tables.h"

/* SLOT_PREFIX in coordinator/core/src/union/orders.rs */
#define LINK_SLOT_PREFIX "regent_link_"

/* A little over the time between two batches.  A commit that waits for a distant standby rings later than that. */
#define LONGEST_REST_MS 25

/* Between two polls of the socket.  They take under a millisecond. */
#define MOST_RECORDS 1000

typedef void (*Decoder) (LogicalDecodingContext *context, XLogRecordBuffer *buffer);

/* What is known of a table's file. */
typedef struct KnownFile
{
	FileName	name;
	bool		is_needless;
} KnownFile;

static const RmgrId managers[] = {RM_XACT_ID, RM_HEAP_ID, RM_HEAP2_ID};
static Decoder standard_decoders[RM_MAX_BUILTIN_ID + 1];

static HTAB *files = NULL;
static bool are_files_stale = true;

/* A new slot decodes too, while it is created. */
static bool
streams_to_region(void)
{
	return fast_paths && am_db_walsender && MyWalSnd && MyWalSnd->state != WALSNDSTATE_STARTUP && MyReplicationSlot &&
		strncmp(NameStr(MyReplicationSlot->data.name), LINK_SLOT_PREFIX, strlen(LINK_SLOT_PREFIX)) == 0 &&
		!IsTransactionOrTransactionBlock() && !RecoveryInProgress();
}

/* ---------- which rows are needless ---------- */

/* A file gets another table only after the commit that ends its former one, and decoding that commit comes here. */
static void
forget_files(Datum argument, Oid relation)
{
	are_files_stale = true;
}

/*
 * The rows of a catalog give their transaction its snapshot.  The file of an open transaction has no relation
 * yet, and is not the journal's: no transaction that writes the journal rewrites it.
 */
static bool
is_other_table(Oid relation)
{
	Oid			journal = get_relname_relid("journal", get_namespace_oid("regent", true));
	HeapTuple	tuple = SearchSysCache1(RELOID, ObjectIdGetDatum(journal));
	Oid			large_values;

	if (!HeapTupleIsValid(tuple))
		return false;
	large_values = ((Form_pg_class) GETSTRUCT(tuple))->reltoastrelid;
	ReleaseSysCache(tuple);
	return (!OidIsValid(relation) || relation >= FirstNormalObjectId) && relation != journal && relation != large_values;
}

/* Reads the catalog as a transaction would that commits at this place in the WAL. */
static bool
belongs_to_other_table(SnapBuild *builder, FileName name)
{
	MemoryContext memory = CurrentMemoryContext;
	ResourceOwner owner = CurrentResourceOwner;
	volatile bool is_other = false;

	SetupHistoricSnapshot(decoding_snapshot(builder), NULL);
	PG_TRY();
	{
		StartTransactionCommand();
		is_other = is_other_table(relation_of_file(name));
	}
	PG_FINALLY();
	{
		TeardownHistoricSnapshot(false);
	}
	PG_END_TRY();
	AbortCurrentTransaction();
	MemoryContextSwitchTo(memory);
	CurrentResourceOwner = owner;
	return is_other;
}

static bool
is_needless_file(SnapBuild *builder, FileName name)
{
	KnownFile  *file;

	if (are_files_stale)
	{
		HASHCTL		sizes = {.keysize = sizeof(FileName), .entrysize = sizeof(KnownFile)};

		if (!files)
			CacheRegisterRelcacheCallback(forget_files, 0);
		hash_destroy(files);
		files = hash_create("regent files", 64, &sizes, HASH_ELEM | HASH_BLOBS);
		are_files_stale = false;
	}
	file = hash_search(files, &name, HASH_FIND, NULL);
	if (!file)
	{
		bool		is_needless = belongs_to_other_table(builder, name);

		file = hash_search(files, &name, HASH_ENTER, NULL);
		file->is_needless = is_needless;
	}
	return file->is_needless;
}

/* Neither a catalog nor the journal gets such rows.  Their records refer to each other, so all go, whatever is known. */
static bool
is_speculative(XLogReaderState *record, uint8 operation)
{
	return operation == XLOG_HEAP_CONFIRM ||
		(operation == XLOG_HEAP_INSERT && ((xl_heap_insert *) XLogRecGetData(record))->flags & XLH_INSERT_IS_SPECULATIVE) ||
		(operation == XLOG_HEAP_DELETE && ((xl_heap_delete *) XLogRecGetData(record))->flags & XLH_DELETE_IS_SUPER);
}

static bool
is_needless(SnapBuild *builder, XLogReaderState *record)
{
	uint8		operation = XLogRecGetInfo(record) & XLOG_HEAP_OPMASK;
	bool		is_heap = XLogRecGetRmid(record) == RM_HEAP_ID;
	bool		changes_rows = is_heap ?
		operation == XLOG_HEAP_INSERT || operation == XLOG_HEAP_UPDATE || operation == XLOG_HEAP_HOT_UPDATE || operation == XLOG_HEAP_DELETE :
		XLogRecGetRmid(record) == RM_HEAP2_ID && operation == XLOG_HEAP2_MULTI_INSERT;
	FileName	name;

	if (is_heap && is_speculative(record, operation))
		return true;
	if (!changes_rows || SnapBuildCurrentState(builder) != SNAPBUILD_CONSISTENT)
		return false;
	XLogRecGetBlockTag(record, 0, &name, NULL, NULL);
	return database_of_file(name) == MyDatabaseId && is_needless_file(builder, name);
}

/* ---------- reading on, and resting ---------- */

/* From version 16 on, PostgreSQL wakes only the senders that wait for WAL. */
static void
wake_at_each_flush(bool wakes)
{
	set_sender_latch(MyWalSnd, wakes ? MyLatch : NULL);
}

/* A sender that has caught up waits for a commit that writes the journal.  Returns whether it has waited. */
static bool
rest_after(XLogReaderState *record)
{
	/* The commits of these rings end before that position. */
	static uint32 rings = 0;
	static XLogRecPtr flushed = InvalidXLogRecPtr;

	if (XLogRecGetRmid(record) != RM_XACT_ID || MyWalSnd->state != WALSNDSTATE_STREAMING || record->ReadRecPtr < flushed)
		return false;
	wake_at_each_flush(false);
	wait_for_ring(BELL_JOURNAL, rings, LONGEST_REST_MS);
	wake_at_each_flush(true);
	rings = rings_of(BELL_JOURNAL);
	flushed = GetFlushRecPtr(NULL);
	return true;
}

/* The loop of XLogSendLogical(), which notes the position afterwards.  The output of a commit waits for the socket itself. */
static void
read_on(LogicalDecodingContext *context)
{
	XLogReaderState *reader = context->reader;
	XLogRecPtr	flushed = GetFlushRecPtr(NULL);
	char	   *error = NULL;

	for (int count = 0; !rest_after(reader) && count < MOST_RECORDS && reader->EndRecPtr < flushed; count++)
	{
		if (!XLogReadRecord(reader, &error))
			break;
		LogicalDecodingProcessRecord(context, reader);
	}
	if (error)
		elog(ERROR, "could not find record while sending logically-decoded data: %s", error);
}

static void
decode(LogicalDecodingContext *context, XLogRecordBuffer *buffer)
{
	static bool is_reading_on = false;
	XLogReaderState *record = buffer->record;
	bool		is_link = is_reading_on || streams_to_region();

	if (is_link && is_needless(context->snapshot_builder, record))
		ReorderBufferProcessXid(context->reorder, XLogRecGetXid(record), buffer->origptr);
	else
		standard_decoders[XLogRecGetRmid(record)] (context, buffer);
	if (!is_link || is_reading_on)
		return;
	is_reading_on = true;
	PG_TRY();
	{
		read_on(context);
	}
	PG_FINALLY();
	{
		is_reading_on = false;
	}
	PG_END_TRY();
}

void
senders_hook(void)
{
	for (int place = 0; place < lengthof(managers); place++)
	{
		standard_decoders[managers[place]] = RmgrTable[managers[place]].rm_decode;
		RmgrTable[managers[place]].rm_decode = decode;
	}
}
