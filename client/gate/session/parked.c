/*
 * parked.c - a request waits on a failover candidate, and runs when that holds a lease.
 *
 * The proxy parses the empty statement
 *
 *	--regent.parked DEADLINE [QUESTION]
 *
 * and sends a handover and one request right behind it.  After an error PostgreSQL
 * skips both.  DEADLINE is in milliseconds of this server's clock, and QUESTION is an
 * item of regent.ask about the request's run on the silent primary.
 * docs/internals/parking.md has the argument.
 */
#include "postgres.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/latch.h"
#include "tcop/tcopprot.h"
#include "utils/timeout.h"

#include "proxy.h"

#define PARKED "--regent.parked "

#define POLL_MS 5

/* No statement_timeout applies to the wait. */
#define LONGEST_WAIT_MS 5000

/* As in regent.position. */
static uint64
clock_ms(void)
{
	return boottime_ns() / NS_PER_MS;
}

bool
is_parked(void)
{
	return debug_query_string != NULL && strncmp(debug_query_string, PARKED, strlen(PARKED)) == 0;
}

static void
refuse(const char *reason)
{
	ereport(ERROR,
			(errcode(ERRCODE_CANNOT_CONNECT_NOW),
			 errmsg("a parked request does not run here: %s", reason),
			 errhint("regent-proxy answers it in another way. No action is needed."),
			 errhidestmt(true)));
}

static void
check_permission(uint64 deadline)
{
	if (has_client_left())
		refuse("the proxy has withdrawn it");
	if (clock_ms() >= deadline)
		refuse("this server has not become the primary in time");
}

/* Before ParseComplete.  The deadline is checked last, so there was a lease before it. */
void
await_lease(void)
{
	const char *text = debug_query_string + strlen(PARKED);
	uint64		deadline;

	if (!parse_number(&text, 10, 19, &deadline) || deadline > clock_ms() + LONGEST_WAIT_MS || !(*text == '\0' || parse_char(&text, ' ')))
		ereport(ERROR, (errcode(ERRCODE_PROTOCOL_VIOLATION), errmsg("invalid permission of a parked request")));

	/* A transaction that has begun on a standby could not write. */
	disable_timeout(STATEMENT_TIMEOUT, false);
	CommitTransactionCommand();
	while (!is_leased_primary())
	{
		check_permission(deadline);
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, POLL_MS, PG_WAIT_EXTENSION);
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
	}
	SetCurrentStatementStartTimestamp();
	StartTransactionCommand();
	if (*text != '\0' && !lacks_commit(text))
		refuse("it may have committed on the former primary");
	check_permission(deadline);
}
