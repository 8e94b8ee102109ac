/*
 * promotion.c - shortens a promotion, and the wait for the first standby after it.
 *
 * Neither the startup process nor a replication command calls any hook but that
 * for log messages.  Without those messages, a failover only takes longer.
 */
#include "postgres.h"

#include <unistd.h>

#include "access/xlog.h"
#include "access/xlog_internal.h"
#include "miscadmin.h"
#include "replication/walsender.h"
#include "tcop/tcopprot.h"
#include "utils/guc.h"

#include "gate.h"
#include "../gate_port.h"

#define POLL_US 2000
#define LONGEST_WAIT_US 1000000

static emit_log_hook_type prev_emit_log = NULL;
static ClientAuthentication_hook_type prev_ClientAuthentication = NULL;

/* This WAL sender logs its commands so that the hook sees them. */
static bool is_watched = false;

/* Before version 15, a connection that was made to a standby streams nothing after its promotion. */
static void
watch_sender(Port *port, int status)
{
	if (prev_ClientAuthentication)
		prev_ClientAuthentication(port, status);
	if (STREAMS_AFTER_PROMOTION && am_walsender && !am_db_walsender && RecoveryInProgress())
		is_watched = log_replication_commands = true;
}

static bool
command_is(const char *prefix)
{
	return debug_query_string != NULL && strncmp(debug_query_string, prefix, strlen(prefix)) == 0;
}

static void
await_promotion(void)
{
	if (access(PROMOTE_SIGNAL_FILE, F_OK) != 0 && !PromoteIsTriggered())
		return;
	for (int waited = 0; waited < LONGEST_WAIT_US && RecoveryInProgress() && !InterruptPending; waited += POLL_US)
		pg_usleep(POLL_US);
}

/*
 * The relay of another standby requests the new timeline during the promotion.
 * PostgreSQL would refuse that, and each further attempt costs a round trip.
 */
static void
before_command(ErrorData *edata)
{
	bool		is_logged = strcmp(GetConfigOptionResetString("log_replication_commands"), "on") == 0;

	edata->output_to_server = is_logged;
	if (command_is("TIMELINE_HISTORY") || command_is("START_REPLICATION PHYSICAL"))
		await_promotion();
	else if (!command_is("IDENTIFY_SYSTEM"))
	{
		/* This is no relay, and the setting would also log its use of slots. */
		is_watched = false;
		log_replication_commands = is_logged;
	}
}

static void
see_message(ErrorData *edata)
{
	/*
	 * If the last WAL segment is three quarters full, a promotion fills the next one with
	 * zeros and flushes it before it accepts writes.  With wal_init_zero off, the file is
	 * sparse instead.  The startup process creates no other empty segment, and all other
	 * processes keep the setting.
	 */
	if (AmStartupProcess() && ArchiveRecoveryRequested)
	{
		wal_init_zero = false;
		unlogged_at_message(edata);
	}
	if (is_watched && edata->message_id != NULL && strcmp(edata->message_id, "received replication command: %s") == 0)
		before_command(edata);
	if (prev_emit_log && edata->output_to_server)
		prev_emit_log(edata);
}

void
assist_promotions(void)
{
	prev_emit_log = emit_log_hook;
	emit_log_hook = see_message;
	prev_ClientAuthentication = ClientAuthentication_hook;
	ClientAuthentication_hook = watch_sender;
}
