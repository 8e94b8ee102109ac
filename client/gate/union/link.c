/*
 * link.c - lets a link of a union start at once when its agent has changed it.
 *
 * PostgreSQL starts the worker of a subscription at most once in each
 * wal_retrieve_retry_interval.  After a failover in another region, the attempts
 * on its dead primary would therefore delay the first one on its new primary.
 * A shorter interval would fill the log for as long as a region is down.
 */
#include "postgres.h"

#include "catalog/objectaccess.h"
#include "catalog/pg_subscription.h"
#include "replication/logicallauncher.h"
#include "utils/lsyscache.h"

#include "tables.h"

/* The agent gives the subscriptions of links such names. */
#define LINK_PREFIX "regent_from_"

static object_access_hook_type prev_object_access = NULL;

static void
forget_attempts_of_link(ObjectAccessType access, Oid catalog, Oid object, int part, void *argument)
{
	const char *name = access == OAT_POST_ALTER && catalog == SubscriptionRelationId ? get_subscription_name(object, true) : NULL;

	if (name != NULL && strncmp(name, LINK_PREFIX, strlen(LINK_PREFIX)) == 0)
		forget_worker_start(object);
	if (prev_object_access)
		prev_object_access(access, catalog, object, part, argument);
}

void
link_hook(void)
{
	prev_object_access = object_access_hook;
	object_access_hook = forget_attempts_of_link;
}
