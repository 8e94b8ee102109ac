/*
 * link.c - lets a link of a union start at once when its agent has changed it, and keeps its texts as they are.
 *
 * PostgreSQL starts the worker of a subscription at most once in each
 * wal_retrieve_retry_interval.  After a failover in another region, the attempts
 * on its dead primary would therefore delay the first one on its new primary.
 * A shorter interval would fill the log for as long as a region is down.
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/objectaccess.h"
#include "catalog/pg_subscription.h"
#include "mb/pg_wchar.h"
#include "replication/logicallauncher.h"
#include "replication/worker_internal.h"
#include "utils/guc.h"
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

/*
 * The sender converts texts to this database's encoding.  A binary subscription would convert them again, from the
 * client_encoding of its worker.  That has read its subscription in its first transaction.
 */
static void
keep_encoding(XactEvent event, void *argument)
{
	static bool is_kept = false;

	if (event == XACT_EVENT_PRE_COMMIT && MySubscription && !is_kept && strncmp(MySubscription->name, LINK_PREFIX, strlen(LINK_PREFIX)) == 0)
	{
		SetConfigOption("client_encoding", GetDatabaseEncodingName(), PGC_USERSET, PGC_S_OVERRIDE);
		is_kept = true;
	}
}

void
link_hook(void)
{
	RegisterXactCallback(keep_encoding, NULL);
	prev_object_access = object_access_hook;
	object_access_hook = forget_attempts_of_link;
}
