/*
 * read_only.c - tells clients that this server takes no writes.
 *
 * An old primary whose agent stays away refuses every commit, while another
 * server is the primary.  A client with a list of hosts must go on to the next
 * one.  It does so if the first says that it is in hot standby, or read-only:
 *
 *	in_hot_standby			reported when a session starts, from PostgreSQL 14 on
 *	transaction_read_only	asked for by other drivers, and by all drivers before 14
 *
 * So the gate changes how these two are shown while there is no lease, and
 * nothing else.  No session is refused or becomes read-only: its commits pass as
 * soon as the lease is back.
 *
 * default_transaction_read_only would be the wrong setting for this.  It belongs
 * to users, and a pooler may carry its value to the next server.
 */
#include "postgres.h"

#include "access/xact.h"
#include "access/xlog.h"
#include "utils/guc_tables.h"

#include "gate.h"

/*
 * For this long a server without a lease is still shown as writable.  A lease may
 * have a short gap, and a server that was just started or promoted gets its first
 * one a moment later.  Commits wait for it, so no client has to go away.
 */
#define GAP_NS (500 * NS_PER_MS)

/* In place of a time in counters->unleased_since: there was a lease. */
#define LEASED PG_UINT64_MAX

/* PostgreSQL's own record of in_hot_standby; absent before version 14. */
static bool *in_hot_standby = NULL;
static GucShowHook show_recovery = NULL;

/* For how long a server that could be the primary has been without a lease; 0 for any other. */
uint64
unleased_ns(void)
{
	uint64		now;
	uint64		ended;
	uint64		since;

	if (!commits_are_gated() || RecoveryInProgress())
		return 0;
	if (!lease_is_open())
		refresh_mapping();
	since = pg_atomic_read_u64(&counters->unleased_since);
	if (lease_is_open())
	{
		if (since != LEASED)
			pg_atomic_write_u64(&counters->unleased_since, LEASED);
		return 0;
	}

	/*
	 * A lease that has run out tells when.  If the agent has closed the gate, or
	 * this server has had no lease yet, the gap begins when it is first noticed.
	 */
	now = boottime_ns();
	ended = lease_deadline();
	if (since == 0 || since == LEASED || since < ended)
	{
		since = since != 0 && ended != 0 ? ended : now;
		pg_atomic_write_u64(&counters->unleased_since, since);
	}
	return now > since ? now - since : 0;
}

/* The proxy finds the primary itself, and would pass these values on to its clients. */
static bool
lacks_lease(void)
{
	return !client.is_proxied() && (unleased_ns() >= GAP_NS || is_closed_to_session());
}

/*
 * Before it waits for a command, PostgreSQL looks whether a server that was in
 * hot standby still is, and reports a change to the client.  Its record is set
 * here, so that it looks again, and reports when there is a lease.
 */
static const char *
show_in_hot_standby_or_unleased(void)
{
	if (!lacks_lease())
		return show_recovery();
	*in_hot_standby = true;
	return "on";
}

static const char *
show_read_only_or_unleased(void)
{
	return XactReadOnly || client.is_read_only() || lacks_lease() ? "on" : "off";
}

/* ---------- start ---------- */

/* Runs in the postmaster; every session inherits the change. */
void
show_hooks(void)
{
	struct config_bool *standby = as_bool_setting(find_setting("in_hot_standby"));
	struct config_bool *read_only = as_bool_setting(find_setting("transaction_read_only"));

	if (standby != NULL)
	{
		in_hot_standby = standby->variable;
		show_recovery = standby->show_hook;
		standby->show_hook = show_in_hot_standby_or_unleased;
	}
	if (read_only != NULL)
		read_only->show_hook = show_read_only_or_unleased;
}
