/*
 * turns.c - how a second applier works beside one that has a large batch.
 *
 * The two never run at once: the turn is the applier's lock, and the large batch
 * gives it up between its parts.  So that batch meets no lock of the other applier.
 * To the other one it is like the open transaction of a client, except that a batch
 * which meets its rows waits as a whole.  regent.lock_applier has both locks.
 */
#include "postgres.h"

#include "access/xact.h"
#include "utils/guc.h"
#include "utils/resowner.h"
#include "utils/snapmgr.h"

#include "batches.h"
#include "tables.h"
#include "turns.h"

/* The agent ends the session of a second applier after its present call, which lasts no longer. */
#define STAND_IN_MS 1000

static int64 stands_in_until = 0;

static void
set_for_now(const char *setting, const char *value)
{
	set_config_option(setting, value, PGC_SUSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
}

/* Whoever has the turn gives up every wait for a lock, and a deadlock must not end the large batch instead. */
static void
await_turn(void)
{
	int			level = NewGUCNestLevel();

	set_for_now("lock_timeout", "0");
	set_for_now("deadlock_timeout", "1min");
	take_union_lock(queue_id("applied"), 0, ExclusiveLock, true);
	AtEOXact_GUC(false, level);
}

static bool
excludes_large_batches(void)
{
	return take_union_lock(queue_id("batch"), 0, ShareLock, false);
}

Turn
take_turn(void)
{
	if (excludes_large_batches())
		return take_union_lock(queue_id("applied"), 0, ExclusiveLock, false) ? TURN_ALONE : TURN_REFUSED;
	await_turn();
	stands_in_until = monotonic_ms() + STAND_IN_MS;
	return excludes_large_batches() ? TURN_ALONE : TURN_BESIDE;
}

bool
claim_large_batch(void)
{
	return monotonic_ms() >= stands_in_until && take_union_lock(queue_id("batch"), 0, ExclusiveLock, false);
}

void
pass_turn(void)
{
	release_union_lock(queue_id("applied"), 0, ExclusiveLock);
	await_turn();
}

ErrorData *
error_of_attempt(void (*work) (void *argument), void *argument)
{
	MemoryContext memory = CurrentMemoryContext;
	ResourceOwner owner = CurrentResourceOwner;
	ErrorData  *volatile error = NULL;

	BeginInternalSubTransaction(NULL);
	MemoryContextSwitchTo(memory);
	PG_TRY();
	{
		work(argument);
		ReleaseCurrentSubTransaction();
	}
	PG_CATCH();
	{
		MemoryContextSwitchTo(memory);
		error = CopyErrorData();
		FlushErrorState();
		RollbackAndReleaseCurrentSubTransaction();
	}
	PG_END_TRY();
	MemoryContextSwitchTo(memory);
	CurrentResourceOwner = owner;
	return error;
}

typedef struct Work
{
	void		(*function) (void *argument);
	void	   *argument;
} Work;

static void
work_impatiently(void *argument)
{
	Work	   *work = argument;
	int			level = NewGUCNestLevel();

	set_for_now("lock_timeout", "20ms");
	PushActiveSnapshot(GetTransactionSnapshot());
	work->function(work->argument);
	PopActiveSnapshot();
	AtEOXact_GUC(true, level);
}

bool
work_unless_locked(void (*work) (void *argument), void *argument)
{
	ErrorData  *error = error_of_attempt(work_impatiently, &(Work) {work, argument});

	if (error && error->sqlerrcode != ERRCODE_LOCK_NOT_AVAILABLE && error->sqlerrcode != ERRCODE_T_R_DEADLOCK_DETECTED)
		ReThrowError(error);
	return !error;
}
