/*
 * link.c - lets a link of a union start at once when its agent has changed it.
 *
 * PostgreSQL starts the worker of a subscription at most once in each
 * wal_retrieve_retry_interval.  After a failover in another region, the attempts
 * on its dead primary would therefore delay the first one on its new primary.
 * A shorter interval would fill the log for as long as a region is down.
 */
#include "postgres.h"

#include "replication/logicallauncher.h"
#include "utils/lsyscache.h"

#include "gate.h"

/* The agent gives the subscriptions of links such names. */
#define LINK_PREFIX "regent_from_"

/* Before version 16, that time is in the launcher's own memory. */
void
forget_attempts_of_link(Oid subscription)
{
#if PG_VERSION_NUM >= 160000
	const char *name = get_subscription_name(subscription, true);

	if (name != NULL && strncmp(name, LINK_PREFIX, strlen(LINK_PREFIX)) == 0)
		ApplyLauncherForgetWorkerStartTime(subscription);
#endif
}
