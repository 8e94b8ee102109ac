/*
 * senders.c - lets the WAL sender of a link rest between two batches.
 *
 * PostgreSQL wakes it at every commit.  It finds nothing to publish, and tells the
 * other region so, whose worker wakes up and answers.  That costs more than the
 * batches do.  So a sender that has caught up waits for a commit that writes the
 * journal.  The wait is short in any case, and changes nothing that is sent.
 */
#include "postgres.h"

#include "access/xlog.h"
#include "miscadmin.h"
#include "replication/slot.h"
#include "replication/walsender.h"
#include "replication/walsender_private.h"
#include "storage/ipc.h"

#include "batches.h"
#include "fallbacks.h"

/* SLOT_PREFIX in coordinator/core/src/union/orders.rs */
#define LINK_SLOT_PREFIX "regent_link_"

/* A little over the time between two batches.  A commit that waits for a distant standby rings later than that. */
#define LONGEST_REST_MS 25

static bool
streams_to_region(void)
{
	return am_db_walsender && !proc_exit_inprogress && MyWalSnd && MyWalSnd->state == WALSNDSTATE_STREAMING && MyReplicationSlot &&
		strncmp(NameStr(MyReplicationSlot->data.name), LINK_SLOT_PREFIX, strlen(LINK_SLOT_PREFIX)) == 0 && !RecoveryInProgress();
}

/* From version 16 on, PostgreSQL wakes only the senders that wait for WAL. */
static void
wake_at_each_flush(bool wakes)
{
	set_sender_latch(MyWalSnd, wakes ? MyLatch : NULL);
}

void
rest_if_link_sender(void)
{
	/* The commits of these rings end before that position. */
	static uint32 rings = 0;
	static XLogRecPtr flushed = InvalidXLogRecPtr;

	if (!fast_paths || !streams_to_region() || MyWalSnd->sentPtr < flushed)
		return;
	wake_at_each_flush(false);
	wait_for_ring(BELL_JOURNAL, rings, LONGEST_REST_MS);
	wake_at_each_flush(true);
	rings = rings_of(BELL_JOURNAL);
	flushed = GetFlushRecPtr(NULL);
}
