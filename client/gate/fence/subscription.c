/*
 * subscription.c - what this server, as a subscriber, reports to its publishers.
 *
 * An apply worker reports to its publisher up to where it has flushed, and the
 * publisher never sends that again.  If this server is lost then, its successor
 * must have those rows.  But the worker counts only its own disk, and its commits
 * do not wait for standbys: synchronous_commit is off in it.  After a restart it
 * reports what an earlier worker committed, without a commit of its own.
 *
 * So the worker's messages pass through here.  Each position is held back until
 * the standbys have flushed all WAL that existed when the worker reported it.
 * This needs no knowledge of transactions: all that the worker claims is in that
 * WAL.
 */
#include "postgres.h"

#include "access/xact.h"
#include "access/xlog.h"
#include "port/pg_bswap.h"
#include "replication/logicalworker.h"
#include "replication/walreceiver.h"

#include "gate.h"

/* A standby status update: 'r', written, flushed, applied, time, reply requested. */
#define STATUS_UPDATE 'r'
#define FLUSHED_AT 9
#define STATUS_LENGTH 34

/* Data from the publisher: 'w', start, end, time, and the kind of change. */
#define WAL_DATA 'w'
#define CHANGE_AT 25
#define COMMIT_PREPARED 'K'

/* A position of the publisher, and the local WAL that must be confirmed before it is reported. */
typedef struct Claim
{
	XLogRecPtr	remote;
	XLogRecPtr	local;
} Claim;

#define MOST_CLAIMS 64

/* Oldest first.  All are for one publisher: a worker has only one. */
static Claim claims[MOST_CLAIMS];
static int	claim_count = 0;
static XLogRecPtr told = InvalidXLogRecPtr;

static WalReceiverFunctionsType gated_functions;
static walrcv_send_fn send_ungated = NULL;
static walrcv_receive_fn receive_ungated = NULL;

/* The worker claims to have flushed all that the publisher sent up to `remote`. */
static void
note_claim(XLogRecPtr remote)
{
	XLogRecPtr	newest = claim_count > 0 ? claims[claim_count - 1].remote : told;

	if (remote <= newest)
		return;
	/* With a full list the last claim is replaced: it covers more and is reported later. */
	if (claim_count < MOST_CLAIMS)
		claim_count++;
	claims[claim_count - 1].remote = remote;
	claims[claim_count - 1].local = GetXLogInsertRecPtr();
}

/*
 * Up to where may the publisher forget what it has sent?
 *
 * An invalid position reports nothing new.  The last position would do the same,
 * but would delay a publisher that shuts down: it waits until the reported
 * position is the end of its WAL.
 */
static XLogRecPtr
may_be_told(void)
{
	XLogRecPtr	confirmed;
	int			done = 0;

	/*
	 * Another server may have replaced this one if there is no lease: then
	 * nothing new is reported.  The first check also maps the lease file, which
	 * names the standbys.
	 */
	if (!lease_is_open())
		return InvalidXLogRecPtr;
	confirmed = confirmed_by(lease_asked());
	if (!lease_is_open())
		return InvalidXLogRecPtr;
	while (done < claim_count && claims[done].local <= confirmed)
		told = claims[done++].remote;
	claim_count -= done;
	memmove(claims, claims + done, claim_count * sizeof(Claim));
	return done == 0 && claim_count > 0 ? InvalidXLogRecPtr : told;
}

static void
gate_send(WalReceiverConn *conn, const char *buffer, int nbytes)
{
	char		gated[STATUS_LENGTH];
	uint64		flushed;

	if (nbytes != STATUS_LENGTH || buffer[0] != STATUS_UPDATE)
	{
		send_ungated(conn, buffer, nbytes);
		return;
	}
	memcpy(gated, buffer, STATUS_LENGTH);
	memcpy(&flushed, gated + FLUSHED_AT, sizeof(flushed));
	note_claim(pg_ntoh64(flushed));
	flushed = pg_hton64(may_be_told());
	memcpy(gated + FLUSHED_AT, &flushed, sizeof(flushed));
	send_ungated(conn, gated, STATUS_LENGTH);
}

/* No hook precedes a worker's COMMIT PREPARED.  What it receives inside a transaction may be the rows of a COPY. */
static int
gate_receive(WalReceiverConn *conn, char **buffer, pgsocket *wait_fd)
{
	int			length = receive_ungated(conn, buffer, wait_fd);

	if (length > CHANGE_AT && !IsTransactionState() && **buffer == WAL_DATA && (*buffer)[CHANGE_AT] == COMMIT_PREPARED)
		TELL_LISTENERS(before_prepared_record);
	return length;
}

/*
 * Make an apply worker's messages pass through here.
 *
 * This runs at the events of transactions, which is early enough: the worker
 * loads its functions for the publisher before its first transaction, and that
 * transaction ends before the worker connects.
 */
void
gate_subscription(void)
{
	if (send_ungated != NULL || WalReceiverFunctions == NULL || !IsLogicalWorker() || restored)
		return;
#ifdef REGENT_GATE_MUTANT_SUBSCRIPTION
	/* Only the tests build this: they must fail with a worker that is not held back. */
	return;
#endif
	gated_functions = *WalReceiverFunctions;
	send_ungated = gated_functions.walrcv_send;
	gated_functions.walrcv_send = gate_send;
	receive_ungated = gated_functions.walrcv_receive;
	gated_functions.walrcv_receive = gate_receive;
	WalReceiverFunctions = &gated_functions;
}
