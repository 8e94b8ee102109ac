/*
 * reports.c - ParameterStatus messages for the proxy.  A position precedes whatever
 * tells the client of it.  The others come just before ReadyForQuery.
 *
 * PostgreSQL has no hook there, so the gate wraps the function that sends
 * messages.  A report must never turn a commit into an error: nothing on this
 * path calls palloc() or reads the catalog.
 */
#include "postgres.h"

#include "../gate_port.h"

#include "access/xact.h"
#include "access/xlog.h"
#include "libpq/libpq.h"
#include "storage/ipc.h"

#include "proxy.h"

static const PQcommMethods *socket_methods = NULL;

static Position last_commit;
static bool has_committed = false;	/* since the last message */
static bool has_read = false;	/* likewise, and since last_commit */

void
note_read(void)
{
	has_read = true;
}

/*
 * `end` is invalid for a commit that no standby needs.  The proxy must still learn
 * that it cannot repeat the message, so it gets the previous position again, or an
 * empty value.
 */
void
note_commit(XLogRecPtr end)
{
	if (!serves_proxy())
		return;
	has_committed = true;
	if (XLogRecPtrIsInvalid(end))
		return;
	last_commit = (Position) {primary_timeline(), end};
	has_read = false;
}

/* If sending fails, so does the message that follows. */
static void
report_bytes(const char *name, const char *value, size_t length)
{
	static char body[NAMEDATALEN + LONGEST_REPORT];
	char	   *start = stpcpy(body, name) + 1;

	Invariant(start - body + length < sizeof(body));
	memcpy(start, value, length);
	start[length] = '\0';
	(void) socket_methods->putmessage('S', body, start - body + length + 1);
}

/* A NULL value means no change. */
static void
report(const char *name, const char *value)
{
	if (value != NULL)
		report_bytes(name, value, strlen(value));
}

/* Only a proxy that joins the parts allows a longer value than one of them. */
static void
report_in_parts(const char *settings)
{
	for (; settings != NULL && strnlen(settings, LONGEST_REPORT + 1) > LONGEST_REPORT; settings += LONGEST_REPORT)
		report_bytes("regent.settings_part", settings, LONGEST_REPORT);
	report("regent.settings", settings);
}

void
report_answer(const char *value)
{
	report("regent.answer", value);
}

static void
report_position(const char *name, Position at)
{
	char		text[POSITION_SIZE];

	snprintf(text, sizeof(text), POSITION_FORMAT, POSITION_ARGS(at));
	report(name, XLogRecPtrIsInvalid(at.lsn) ? "" : text);
}

static void
report_server(void)
{
	char		text[2 * NAMEDATALEN];

	snprintf(text, sizeof(text), UINT64_FORMAT " %s%s", GetSystemIdentifier(), instance_name(), restored ? " restored" : "");
	report("regent.server", text);
}

/* In a union the proxy takes regent.seen for a write, so strong reads have their own name. */
static void
report_seen(void)
{
	static Position reported;
	Position	seen = visible_position();

	if (seen.lsn != reported.lsn || seen.timeline != reported.timeline)
		report_position(session_tier() == TIER_CAUSAL ? "regent.seen" : "regent.learned", seen);
	reported = seen;
}

static void
report_settings(bool is_login, bool is_idle)
{
	static Tier tier = TIER_NONE;
	static bool is_serializable = false;
	static char after[POSITION_SIZE];

	if (tier != session_tier())
	{
		tier = session_tier();
		report("regent.tier", tier_name(tier));
	}
	if (is_serializable != (DefaultXactIsoLevel == XACT_SERIALIZABLE))
	{
		is_serializable = !is_serializable;
		report("regent.serializable", is_serializable ? "on" : "off");
	}
	if (is_login || strcmp(after, read_after) != 0)
	{
		strlcpy(after, read_after, sizeof(after));
		report("regent.after", after);
	}
	if (is_idle)
		report_in_parts(changed_settings(is_login));
}

/* At the end of a handover.  From here on, reports tell what the new client changes. */
void
restart_reports(bool has_new_settings)
{
	last_commit = (Position) {0};
	/* Also what a reload has changed, but a proxy of 1.1.0 would drop that here. */
	if (has_new_settings || longest_settings > 0)
		report_changed_settings();
	if (has_new_settings)
		report_settings(false, true);
}

static void
before_ready(bool is_idle)
{
	bool		is_login = ready_count++ == 0;

	if (is_login)
	{
		register_session();
		report_server();
		report("regent.checks", "descriptions");
		report("regent.defaults", login_defaults);
		report("regent.pool", has_pins() ? NULL : join_pool());
		note_set();				/* for login triggers */
	}
	report_settings(is_login, is_idle);
	report("regent.bound", changed_pins(is_idle));
	if (is_pooled && is_idle)
	{
		report("regent.lastval", changed_lastval());
		report("regent.held", come_to_rest());
	}
	note_busy(!is_idle);
	is_in_block = !is_idle;
	if (is_idle)
		forget_refusal();
	watch_refusals();
}

static int
put_message(char type, const char *body, size_t length)
{
	/* Notifications, errors, notices and parsed statements also tell of other sessions' commits. */
	bool		is_news = has_read || type == 'A' || type == 'E' || type == 'N' || type == '1';
	int			result;

	if (is_pooled && handover_before_message(type))
		return socket_methods->putmessage(type, body, length);
	if ((type == 'D' || type == 'd') && has_unsent_refusal())
		return 0;
	hidden_before_message(type, &body, &length);
	check_description(type, body, length);
	answer_before_message(type, body, length);
	if (has_committed)
		report_position("regent.commit", last_commit);
	if (is_news && (session_tier() == TIER_STRONG || session_tier() == TIER_CAUSAL))
		report_seen();
	has_committed = false;
	has_read = false;
	if (type == 'E')
		replace_by_refusal(&body, &length);
	if (type == 'Z')
		before_ready(length == 1 && body[0] == 'I');
	result = socket_methods->putmessage(type, body, length);
	if (is_pooled && type == 'E')
		end_failed_handover();
	if (type == 'E')
		end_failed_wait();
	return result;
}

void
start_reports(void)
{
	static PQcommMethods methods;

	if (socket_methods != NULL)
		return;
	socket_methods = PqCommMethods;
	methods = *socket_methods;
	methods.putmessage = put_message;
	PqCommMethods = &methods;
	has_reports = true;
}
