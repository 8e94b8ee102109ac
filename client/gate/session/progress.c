/*
 * progress.c - the part of the agent's observation that changes all the time.
 *
 * The agent observes the server every 50 ms.  Its statement reads several views
 * and copies the status of every backend, although usually only positions have
 * moved.  SHOW regent.progress returns these from shared memory, as JSON.  Its
 * "state" is an opaque text that changes with the rest of the statement's answer,
 * and tells the agent to run the statement again.
 *
 * The other side is client/agent/src/postgres/server/progress.rs.
 */
#include "postgres.h"

#include <unistd.h>

#include "access/xlog.h"
#include "access/xlog_internal.h"
#include "lib/stringinfo.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "replication/syncrep.h"
#include "replication/walreceiver.h"
#include "replication/walsender.h"
#include "replication/walsender_private.h"
#include "storage/proc.h"
#include "storage/spin.h"
#include "utils/json.h"
#include "utils/timestamp.h"

#include "proxy.h"

/* Only the startup process has these wait events.  Auxiliary processes follow the backends. */
static bool
replay_waits_for_wal(void)
{
	for (int i = MaxBackends; i < ProcGlobal->allProcCount; i++)
	{
		volatile PGPROC *process = &ProcGlobal->allProcs[i];
		uint32		event = process->wait_event_info;

		if (process->pid != 0 &&
			(event == WAIT_EVENT_RECOVERY_WAL_STREAM || event == WAIT_EVENT_RECOVERY_RETRIEVE_RETRY_INTERVAL))
			return true;
	}
	return false;
}

/* Returns false unless the standby streams, and knows of no later timeline. */
static bool
describe_receiver(StringInfo state)
{
	char		next_history[MAXPGPATH];
	bool		is_streaming;
	TimeLineID	timeline;
	pid_t		pid;

	SpinLockAcquire(&WalRcv->mutex);
	is_streaming = WalRcv->walRcvState == WALRCV_STREAMING && WalRcv->ready_to_display;
	timeline = WalRcv->receivedTLI;
	pid = WalRcv->pid;
	SpinLockRelease(&WalRcv->mutex);

	appendStringInfo(state, " receiver %d:%u", (int) pid, timeline);
	TLHistoryFilePath(next_history, timeline + 1);
	return is_streaming && access(next_history, F_OK) != 0 && errno == ENOENT;
}

static void
describe_senders(StringInfo json, StringInfo state)
{
	const char *separator = "";

	appendStringInfoString(json, "\"senders\":[");
	for (int i = 0; i < max_wal_senders; i++)
	{
		WalSnd	   *shared = &WalSndCtl->walsnds[i];
		WalSnd		sender;

		SpinLockAcquire(&shared->mutex);
		sender = *shared;
		SpinLockRelease(&shared->mutex);
		if (sender.pid == 0)
			continue;
		/* Together with the configuration, these decide pg_stat_replication.sync_state. */
		appendStringInfo(state, " %d:%d:%d:%d", (int) sender.pid, (int) sender.state,
						 sender.sync_standby_priority, XLogRecPtrIsInvalid(sender.flush));
		appendStringInfo(json, "%s[%d,[" UINT64_FORMAT "," UINT64_FORMAT "," UINT64_FORMAT "," UINT64_FORMAT "]]",
						 separator, (int) sender.pid, sender.sentPtr, sender.write, sender.flush, sender.apply);
		separator = ",";
	}
	appendStringInfoString(json, "],");
}

/* With this, the agent can open the gate of a promoted server without its statement. */
static void
describe_promotion(StringInfo json)
{
	TimeLineID	timeline = insertion_timeline();

	appendStringInfo(json, "\"promoted\":{\"timeline\":%u,\"at\":" UINT64_FORMAT ",\"synchronous\":",
					 timeline, GetXLogReplayRecPtr(NULL));
	escape_json(json, SyncRepStandbyNames);
	appendStringInfoString(json, "},");
}

static const char *
show_progress(void)
{
	bool		is_standby = RecoveryInProgress();
	XLogRecPtr	replayed;
	XLogRecPtr	flushed;
	XLogRecPtr	written;
	StringInfoData json;
	StringInfoData state;

	/* Read before the state: positions of a later timeline must not appear with the state of an earlier one. */
	if (is_standby)
	{
		replayed = GetXLogReplayRecPtr(NULL);
		flushed = GetWalRcvFlushRecPtr(NULL, NULL);
		written = flushed = Max(flushed, replayed);
	}
	else
	{
		replayed = flushed = flushed_here();
		written = GetXLogWriteRecPtr();
	}
	initStringInfo(&state);
	appendStringInfo(&state, INT64_FORMAT, PgReloadTime);
	if (is_standby && !describe_receiver(&state))
		return "null";

	initStringInfo(&json);
	appendStringInfo(&json, "{\"positions\":[" UINT64_FORMAT "," UINT64_FORMAT "," UINT64_FORMAT "],",
					 written, flushed, replayed);
	describe_senders(&json, &state);
	if (!is_standby && !XLogRecPtrIsInvalid(GetWalRcvFlushRecPtr(NULL, NULL)))
		describe_promotion(&json);
	appendStringInfo(&json, "\"asks\":%s,\"proxied\":\"%s\",\"draining\":\"%s\",\"state\":\"%s\"}",
					 is_standby && replay_waits_for_wal() ? "true" : "false",
					 show_proxied(), show_draining(), state.data);
	return json.data;
}

void
define_progress(void)
{
	static char *progress;

	DefineCustomStringVariable("regent.progress", "The WAL positions of this server and its standbys, for the agent.",
							   NULL, &progress, "", PGC_INTERNAL, UNLISTED | GUC_SUPERUSER_ONLY,
							   NULL, NULL, show_progress);
}
