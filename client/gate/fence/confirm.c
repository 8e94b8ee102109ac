/*
 * confirm.c - up to where WAL is flushed: at the standbys that the agent asks
 * for, and here.
 */
#include "postgres.h"

#include "access/xlog.h"
#include "replication/walreceiver.h"
#include "replication/walsender.h"
#include "replication/walsender_private.h"
#include "storage/spin.h"

#include "gate.h"

/*
 * The highest position that all standbys of `word` have flushed, or as many of
 * them as `word` requires.  An empty word requires none: no position is too high.
 */
static XLogRecPtr
reached(uint64 word, const XLogRecPtr *by)
{
	uint64		asked = word & ((UINT64CONST(1) << COUNT_SHIFT) - 1);
	uint64		needed = word >> COUNT_SHIFT;
	XLogRecPtr	best = InvalidXLogRecPtr;

	if (word == 0)
		return PG_UINT64_MAX;
	/* The result is always the position of one of these standbys, so only those are tried. */
	for (int place = 0; place <= MOST_PLACES; place++)
	{
		uint64		there = 0;
		uint64		all = 0;

		if ((asked & (UINT64CONST(1) << place)) == 0)
			continue;
		for (int other = 0; other <= MOST_PLACES; other++)
		{
			if ((asked & (UINT64CONST(1) << other)) == 0)
				continue;
			all++;
			there += by[other] >= by[place] ? 1 : 0;
		}
		if (there >= (needed == 0 ? all : needed))
			best = Max(best, by[place]);
	}
	return best;
}

/*
 * Where the WAL of this server's own timeline begins, if it was promoted since its
 * start.  Invalid if it has received no WAL since then: then it was the primary
 * before, or has sent whole records only.
 */
static XLogRecPtr
promoted_at(void)
{
#ifdef REGENT_GATE_MUTANT_OLD_REPORTS
	/* Only the tests build this: they must fail with a gate that counts reports from before a promotion. */
	return InvalidXLogRecPtr;
#endif
	if (XLogRecPtrIsInvalid(GetWalRcvFlushRecPtr(NULL, NULL)))
		return InvalidXLogRecPtr;
	return GetXLogReplayRecPtr(NULL);
}

/*
 * Up to where have the standbys flushed that the agent asks for?
 *
 * PostgreSQL has waited for about the same standbys already, by
 * synchronous_standby_names.  The gate does not rely on that:
 * - the wait may have been cancelled, which PostgreSQL takes for an
 *   acknowledgement;
 * - a process may still use the list from before the last reload;
 * - a standby with WAL of another timeline reports more than was ever sent to
 *   it, until it learns of the other timeline.  Such a report does not count.
 * - a standby that received through this server before its promotion may have
 *   reported the first part of a record that was never completed.  New WAL is in
 *   its place now, and the report stays until the next one.  So until the standby
 *   has replayed a record of the new timeline, only what it has replayed counts.
 *   docs/internals/protocol.md has the argument ("Earlier reports confirm no new commit").
 */
XLogRecPtr
confirmed_by(Asked asked)
{
	/* The last entry is for the bit that no standby has: it never confirms. */
	XLogRecPtr	by[MOST_PLACES + 1] = {InvalidXLogRecPtr};
	XLogRecPtr	promoted;
	XLogRecPtr	first;
	XLogRecPtr	second;

	if (asked.first == 0 && asked.second == 0)
		return PG_UINT64_MAX;
	promoted = promoted_at();
	for (int i = 0; i < max_wal_senders; i++)
	{
		WalSnd	   *sender = &WalSndCtl->walsnds[i];
		XLogRecPtr	flushed = InvalidXLogRecPtr;
		XLogRecPtr	replayed = InvalidXLogRecPtr;
		XLogRecPtr	sent = InvalidXLogRecPtr;
		pid_t		pid = 0;
		int			place;

		SpinLockAcquire(&sender->mutex);
		if (sender->pid != 0)
		{
			flushed = sender->flush;
			replayed = sender->apply;
			sent = sender->sentPtr;
			pid = sender->pid;
		}
		SpinLockRelease(&sender->mutex);
		place = pid == 0 || Max(flushed, replayed) > sent ? MOST_PLACES : place_of(pid);
		if (!XLogRecPtrIsInvalid(promoted) && replayed <= promoted)
			flushed = Min(flushed, replayed);
		Invariant(place >= 0 && place <= MOST_PLACES);
		if (place < MOST_PLACES)
			by[place] = Max(by[place], flushed);
	}
	first = reached(asked.first, by);
	second = reached(asked.second, by);
	return Min(first, second);
}

/* The record of a two-phase command ends here or earlier. */
XLogRecPtr
flushed_here(void)
{
	return flush_position();
}
