/*
 * position.c - where this server is in the WAL, and whether it is the primary.
 *
 * These are settings with a show hook.  Functions would need CREATE EXTENSION in
 * each database, and a snapshot.
 */
#include "postgres.h"

#include "access/timeline.h"
#include "access/xlog.h"
#include "lib/stringinfo.h"

#include "proxy.h"

/* Valid once RecoveryInProgress() has returned false in this process. */
TimeLineID
primary_timeline(void)
{
	return insertion_timeline();
}

static Position
current_position(void)
{
	Position	at;

	if (!RecoveryInProgress())
		return (Position) {primary_timeline(), flushed_here()};
	at.lsn = GetXLogReplayRecPtr(&at.timeline);
	return at;
}

/* A commit becomes visible on a standby before its record counts as replayed. */
Position
visible_position(void)
{
	if (RecoveryInProgress())
	{
		Position	at;

		at.lsn = replay_in_progress(&at.timeline);
		return at;
	}
	return current_position();
}

/* The agent sets cluster_name to NAME, or to the first 54 bytes of NAME and ":LIFE". */
const char *
instance_name(void)
{
	static char name[NAMEDATALEN];

	strlcpy(name, cluster_name, sizeof(name));
	name[strcspn(name, ": ")] = '\0';
	return name;
}

bool
is_leased_primary(void)
{
	if (!lease_is_open())
		refresh_mapping();
	return !restored && !RecoveryInProgress() && lease_is_open();
}

static const char *
show_position(void)
{
	uint64		epoch;
	bool		is_moving;
	bool		is_open;
	bool		is_standby;
	Position	at;

	register_if_control();

	/*
	 * The gate of one epoch must not be shown with the number of another.  The
	 * agent ends "moving" after it has closed the gate, so that is read first.
	 */
	do
	{
		epoch = lease_epoch();
		is_moving = lease_is_moving() || takes_last_commits();
		is_open = is_leased_primary() && !is_closed_to_clients();
	} while (epoch != lease_epoch());
	is_standby = RecoveryInProgress();
	at = current_position();
	return psprintf("system=" UINT64_FORMAT " instance=%s role=%s gate=%s epoch=" UINT64_FORMAT " moving=%d clock=" UINT64_FORMAT " at=" POSITION_FORMAT,
					GetSystemIdentifier(), instance_name(), is_standby ? "standby" : "primary",
					restored ? "restored" : is_open ? "open" : "closed",
					epoch, is_moving, boottime_ns() / NS_PER_MS, POSITION_ARGS(at));
}

static const char *
show_lineage(void)
{
	TimeLineID	timeline = current_position().timeline;
	List	   *newest_first = readTimeLineHistory(timeline);
	StringInfoData text;

	initStringInfo(&text);
	for (int i = list_length(newest_first) - 1; i > 0; i--)
	{
		TimeLineHistoryEntry *ancestor = list_nth(newest_first, i);
		Position	end = {ancestor->tli, ancestor->end};

		appendStringInfo(&text, POSITION_FORMAT " ", POSITION_ARGS(end));
	}
	appendStringInfo(&text, "%u", timeline);
	return text.data;
}

void
define_position(void)
{
	static char *position;
	static char *lineage;

	DefineCustomStringVariable("regent.position", "The identity, role, gate and WAL position of this server.",
							   NULL, &position, "", PGC_INTERNAL, UNLISTED, NULL, NULL, show_position);
	DefineCustomStringVariable("regent.lineage", "Where each ancestor timeline ended, and the current timeline.",
							   NULL, &lineage, "", PGC_INTERNAL, UNLISTED, NULL, NULL, show_lineage);
}
