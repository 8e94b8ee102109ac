/*
 * hidden.c - a causal transaction waits for the commits that a standby has shown.
 *
 * A standby shows a commit once it has replayed it.  The primary hides it until
 * the synchronous standbys have confirmed it.  So the proxy parses the empty statement
 *
 *	--regent.shown POSITION
 *
 * ahead of a causal transaction, because PostgreSQL has no hook before a snapshot.
 * Without a position, every flushed commit counts.  docs/internals/proxy.md has the
 * argument.
 */
#include "postgres.h"

#include "../gate_port.h"

#include "access/xlog.h"
#include "libpq/libpq.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "postmaster/autovacuum.h"
#include "replication/walsender.h"
#include "storage/condition_variable.h"
#include "storage/ipc.h"
#include "storage/proc.h"
#include "storage/shmem.h"
#include "tcop/tcopprot.h"
#include "utils/inval.h"
#include "utils/timeout.h"

#include "proxy.h"

#define SHOWN "--regent.shown "
#define CANCELLED "canceling statement while it waits for the confirmation of commits that a standby may have shown"

/* Nothing signals that a commit has begun to wait for a lock, or that the client has left. */
#define POLL_MS 20

#define NO_COMMIT PG_UINT64_MAX

/* One for each PGPROC that can run a transaction.  Only that process writes it. */
typedef struct HiddenCommit
{
	pg_atomic_uint64 start;		/* its record begins here or later */
	ConditionVariable ended;
} HiddenCommit;

static HiddenCommit *hidden = NULL;
static HiddenCommit *own_commit = NULL;

/* The wait was cancelled, and the client's transaction has yet to fail. */
static bool is_cancelled = false;

/* A subscription's worker can end before the transaction of its commit has begun. */
static void
at_exit(int code, Datum arg)
{
	note_visible();
}

/* Before the commit record. */
void
note_hidden(void)
{
	static bool is_first = true;

	if (is_first)
		on_shmem_exit(at_exit, 0);
	is_first = false;
	Invariant(MyProc - ProcGlobal->allProcs < MaxBackends);
	own_commit = &hidden[MyProc - ProcGlobal->allProcs];
	pg_atomic_exchange_u64(&own_commit->start, GetXLogInsertRecPtr());
}

/* New transactions see the commit now, or it has failed. */
void
note_visible(void)
{
	if (own_commit == NULL)
		return;
	pg_atomic_exchange_u64(&own_commit->start, NO_COMMIT);
	ConditionVariableBroadcast(&own_commit->ended);
	own_commit = NULL;
}

/* A commit that waits for a lock, as for that of NOTIFY, has no record yet.  It might be waiting for this session. */
static bool
may_hide(int number, XLogRecPtr shown)
{
	if (pg_atomic_read_u64(&hidden[number].start) >= shown)
		return false;
	pg_read_barrier();
	return ((volatile PGPROC *) &ProcGlobal->allProcs[number])->waitLock == NULL;
}

/* A primary has replayed all that it will ever have of earlier timelines. */
static XLogRecPtr
shown_here(const char *text)
{
	Position	shown;

	if (RecoveryInProgress())
		return InvalidXLogRecPtr;
	if (!parse_position(&text, &shown) || shown.timeline > primary_timeline())
		return flushed_here();
	return shown.timeline == primary_timeline() ? Min(shown.lsn, flushed_here()) : InvalidXLogRecPtr;
}

/* Clients that give up and try again would otherwise use up max_connections. */
static void
end_if_abandoned(void)
{
	if (!has_client_left())
		return;
	ClientConnectionLost = true;
	InterruptPending = true;
	CHECK_FOR_INTERRUPTS();
}

/* After an error in a Parse, PostgreSQL would skip the client's Query and wait for a Sync.  So a cancel is put off. */
static void
wait_until_visible(XLogRecPtr shown)
{
	HOLD_CANCEL_INTERRUPTS();
	for (int i = 0; i < MaxBackends && !is_cancelled; i++)
		while (!is_cancelled && may_hide(i, shown))
		{
			if (ConditionVariableTimedSleep(&hidden[i].ended, POLL_MS, PG_WAIT_EXTENSION))
				end_if_abandoned();
			is_cancelled = QueryCancelPending;
		}
	ConditionVariableCancelSleep();
	AcceptInvalidationMessages();
	/* The client's message starts it again. */
	disable_timeout(STATEMENT_TIMEOUT, false);
	is_cancelled |= QueryCancelPending;
	QueryCancelPending = false;
	RESUME_CANCEL_INTERRUPTS();
}

static bool
is_in_wait(void)
{
	return debug_query_string != NULL && strncmp(debug_query_string, SHOWN, strlen(SHOWN)) == 0;
}

/* Sees each message before it is sent.  The proxy cannot know whether a pipelined request is in a transaction block. */
void
hidden_before_message(char type, const char **body, size_t *length)
{
	static const char fields[] = "SERROR\0VERROR\0C57014\0M" CANCELLED "\0"
		"HLook for a slow or lost synchronous standby with \"regent status\".\0";

	if (type == '1' && is_in_wait())
		wait_until_visible(is_in_block ? InvalidXLogRecPtr : shown_here(debug_query_string + strlen(SHOWN)));
	/* The request has been parsed without those commits, so it may have missed a table.  The second field is the severity. */
	if (type == 'E' && is_cancelled && strcmp(*body + strlen(*body) + 1, "VERROR") == 0)
	{
		*body = fields;
		*length = sizeof(fields);
	}
	if (type == 'E' || (type == 'Z' && **body != 'T'))
		is_cancelled = false;
}

/* After an error was sent.  If the Parse has failed in any other way, the client must not wait for its skipped Query. */
void
end_failed_wait(void)
{
	if (!proc_exit_inprogress && is_in_wait())
	{
		pq_flush();
		proc_exit(1);
	}
}

/* Before a function, a commit, and a statement that neither begins nor ends a transaction block. */
void
repeat_cancel(void)
{
	if (is_cancelled && !proc_exit_inprogress)
		ereport(ERROR, (errcode(ERRCODE_QUERY_CANCELED), errmsg(CANCELLED)));
}

/* ---------- start ---------- */

Size
hidden_size(void)
{
	return mul_size(backend_count(), sizeof(HiddenCommit));
}

void
hidden_startup(void)
{
	bool		found;

	hidden = ShmemInitStruct("regent_gate hidden", hidden_size(), &found);
	for (int i = 0; !found && i < MaxBackends; i++)
	{
		pg_atomic_init_u64(&hidden[i].start, NO_COMMIT);
		ConditionVariableInit(&hidden[i].ended);
	}
}
