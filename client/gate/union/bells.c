/*
 * bells.c - wakes the sealer, the links and the applier when a commit brings them work.
 *
 * A bell counts its rings.  A transaction rings after it has become visible, which
 * is after any wait for a standby.  A loop reads the count before it takes its
 * snapshot, and sleeps only while the count stays.  So no wake-up is lost.
 *
 * Databases may share a bell.  That only costs them a needless look.
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/namespace.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "portability/instr_time.h"
#include "replication/logicalworker.h"
#include "storage/condition_variable.h"
#include "storage/lock.h"
#include "storage/shmem.h"
#include "utils/lsyscache.h"

#include "batches.h"
#include "tables.h"

#define DATABASE_BUCKETS 31

typedef struct SharedBell
{
	pg_atomic_uint32 rings;
	ConditionVariable sleepers;
} SharedBell;

static SharedBell *bells = NULL;

/* Both are for the present transaction. */
static bool is_due[BELL_COUNT];
static bool is_silent = false;

static SharedBell *
shared_bell(Bell bell)
{
	return &bells[MyDatabaseId % DATABASE_BUCKETS * BELL_COUNT + bell];
}

static void
ring(Bell bell)
{
	pg_atomic_fetch_add_u32(&shared_bell(bell)->rings, 1);
	ConditionVariableBroadcast(&shared_bell(bell)->sleepers);
}

void
wake_sealer(void)
{
	ring(BELL_OUTBOX);
}

void
ring_at_commit(Bell bell)
{
	is_due[bell] = true;
}

void
commit_silently(void)
{
	is_silent = true;
}

uint32
rings_of(Bell bell)
{
	/* Unlike a plain read, this is a memory barrier. */
	return pg_atomic_fetch_add_u32(&shared_bell(bell)->rings, 0);
}

void
wait_for_ring(Bell bell, uint32 known_rings, long timeout_ms)
{
	ConditionVariablePrepareToSleep(&shared_bell(bell)->sleepers);
	if (timeout_ms > 0 && rings_of(bell) == known_rings)
		ConditionVariableTimedSleep(&shared_bell(bell)->sleepers, timeout_ms, PG_WAIT_EXTENSION);
	ConditionVariableCancelSleep();
}

int64
monotonic_ms(void)
{
	instr_time	now;

	INSTR_TIME_SET_CURRENT(now);
	return (int64) INSTR_TIME_GET_MILLISEC(now);
}

/* The lock shows every writer, in C or in SQL. */
bool
has_written_queue(const char *table)
{
	Oid			schema;
	LOCKTAG		tag;

	if (!OidIsValid(MyDatabaseId) || !TransactionIdIsValid(GetTopTransactionIdIfAny()))
		return false;
	schema = get_namespace_oid("regent", true);
	if (!OidIsValid(schema))
		return false;
	SET_LOCKTAG_RELATION(tag, MyDatabaseId, get_relname_relid(table, schema));
	return holds_lock(&tag, RowExclusiveLock);
}

bool
note_due_bells(void)
{
	is_due[BELL_OUTBOX] = !is_silent && has_written_queue("outbox");
	/* What a link inserts there is not sent on, except for a receipt. */
	is_due[BELL_JOURNAL] |= !IsLogicalWorker() && has_written_queue("journal");
	return is_due[BELL_OUTBOX];
}

static void
at_transaction_event(XactEvent event, void *argument)
{
	if (event == XACT_EVENT_PRE_COMMIT)
		return;
	for (Bell bell = 0; bell < BELL_COUNT; bell++)
	{
		if (event == XACT_EVENT_COMMIT && is_due[bell])
			ring(bell);
		is_due[bell] = false;
	}
	is_silent = false;
}

Size
bells_size(void)
{
	return DATABASE_BUCKETS * BELL_COUNT * sizeof(SharedBell);
}

void
bells_startup(void)
{
	bool		is_found;

	bells = ShmemInitStruct("regent_gate bells", bells_size(), &is_found);
	for (int place = 0; !is_found && place < DATABASE_BUCKETS * BELL_COUNT; place++)
	{
		pg_atomic_init_u32(&bells[place].rings, 0);
		ConditionVariableInit(&bells[place].sleepers);
	}
}

void
bells_hook(void)
{
	RegisterXactCallback(at_transaction_event, NULL);
}
