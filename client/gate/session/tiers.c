/*
 * tiers.c - the consistency tier of a proxied session, and what it refuses.
 *
 * The proxy names its port in regent.report.  Users choose with
 * regent.consistency, which wins.  They are two settings because a startup
 * parameter would override ALTER ROLE.
 */
#include "postgres.h"

#include "catalog/pg_class.h"
#include "miscadmin.h"
#include "replication/walsender.h"
#include "utils/fmgrtab.h"

#include "proxy.h"

static const struct config_enum_entry port_tiers[] = {
	{"off", TIER_NONE, false},
	{"strong", TIER_STRONG, false},
	{"causal", TIER_CAUSAL, false},
	{"eventual", TIER_EVENTUAL, false},
	{NULL, 0, false}
};

static const struct config_enum_entry chosen_tiers[] = {
	{"port", TIER_NONE, false},
	{"strong", TIER_STRONG, false},
	{"causal", TIER_CAUSAL, false},
	{"eventual", TIER_EVENTUAL, false},
	{NULL, 0, false}
};

static void (*at_login) (void) = NULL;

static int	port_tier = TIER_NONE;
static int	chosen_tier = TIER_NONE;

/* regent.read_only: the proxy repeats the statements of this connection without asking for their outcome. */
static bool is_for_reads = false;

/* regent.after.  The gate only validates and reports it; the proxy waits. */
char	   *read_after = NULL;

Tier
session_tier(void)
{
	if (!serves_proxy())
		return TIER_NONE;
	return chosen_tier == TIER_NONE ? port_tier : chosen_tier;
}

const char *
tier_name(Tier tier)
{
	return port_tiers[tier].name;
}

/* The proxy checks no position for a causal read that it sends to the primary. */
bool
reads_need_primary(void)
{
	return session_tier() == TIER_STRONG || (session_tier() == TIER_CAUSAL && !is_for_reads);
}

bool
is_causal_reader(void)
{
	return session_tier() == TIER_CAUSAL && is_for_reads;
}

static void
refuse_on_read_connection(const char *what)
{
	ereport(ERROR,
			(errcode(ERRCODE_READ_ONLY_SQL_TRANSACTION),
			 errmsg("cannot %s on a connection that the proxy uses for reads", what),
			 errhint("Run the statement outside a read-only transaction, so that the proxy can send it to the primary.")));
}

/* Also on the primary: a statement must not work only while no standby is usable. */
void
refuse_if_read_only(const char *what)
{
	if (session_tier() == TIER_EVENTUAL)
		ereport(ERROR,
				(errcode(ERRCODE_READ_ONLY_SQL_TRANSACTION),
				 errmsg("cannot %s in a session with eventual consistency", what),
				 errhint("Use the strong or causal port of the proxy, or set regent.consistency.")));
	if (is_for_reads && serves_proxy())
		refuse_on_read_connection(what);
}

/* The next statement of a causal session may go to another server. */
void
refuse_causal_pin(const char *what)
{
	if (is_causal_reader())
		refuse_on_read_connection(what);
}

/*
 * What is not replicated must come from the primary, where the session writes.  A
 * transaction block cannot be sent on, so it gets the standby's answer.
 */
void
refuse_local_function(Oid function)
{
	/* Beginnings of the names in C, which are the same for all overloads. */
	static const char *const names[] = {
		"currval", "lastval", "pg_backend_pid", "pg_blocking_pids", "pg_cancel_backend", "pg_get_replication_slots",
		"pg_lock_status", "pg_reload_conf", "pg_sequence_last_value", "pg_stat_", "pg_terminate_backend"
	};

	if (!is_causal_reader() || is_in_block || function > fmgr_last_builtin_oid ||
		fmgr_builtin_oid_index[function] == InvalidOidBuiltinMapping)
		return;
	for (int i = 0; i < lengthof(names); i++)
		if (strncmp(fmgr_builtins[fmgr_builtin_oid_index[function]].funcName, names[i], strlen(names[i])) == 0)
			refuse_on_read_connection("use the state of the server");
}

/* A standby has sequences up to 32 values ahead. */
void
refuse_local_tables(List *range_table)
{
	ListCell   *cell;

	if (!is_causal_reader() || is_in_block)
		return;
	foreach(cell, range_table)
		if (lfirst_node(RangeTblEntry, cell)->relkind == RELKIND_SEQUENCE)
			refuse_on_read_connection("read a sequence");
}

/* For check hooks.  A value in a configuration file would apply to every client. */
bool
is_from_login(GucSource source)
{
	if (source == PGC_S_DEFAULT || source == PGC_S_CLIENT)
		return true;
	GUC_check_errdetail("Only regent-proxy sets this parameter, when it connects.");
	return false;
}

static bool
check_report(int *value, void **extra, GucSource source)
{
	return is_from_login(source);
}

static void
assign_report(int value, void *extra)
{
	if (value != TIER_NONE && MyProcPort != NULL && !am_walsender)
		at_login();
}

static bool
check_after(char **value, void **extra, GucSource source)
{
	const char *text = *value;
	Position	position;

	if (*text == '\0' || (parse_position(&text, &position) && *text == '\0'))
		return true;
	GUC_check_errdetail("A position is a timeline and an LSN, such as \"5:0/3A01F28\".");
	GUC_check_errhint("Use a value of regent.commit, or an empty string.");
	return false;
}

void
define_tiers(void (*at_proxy_login) (void))
{
	at_login = at_proxy_login;
	DefineCustomEnumVariable("regent.report", "The port of regent-proxy through which this session came.",
							 NULL, &port_tier, TIER_NONE, port_tiers, PGC_BACKEND, UNLISTED, check_report, assign_report, NULL);
	DefineCustomBoolVariable("regent.read_only", "regent-proxy has opened this connection for reads.",
							 NULL, &is_for_reads, false, PGC_BACKEND, UNLISTED, NULL, NULL, NULL);
	DefineCustomEnumVariable("regent.consistency", "How fresh reads through regent-proxy must be.",
							 NULL, &chosen_tier, TIER_NONE, chosen_tiers, PGC_USERSET, UNLISTED, NULL, NULL, NULL);
	DefineCustomStringVariable("regent.after", "A position that reads through regent-proxy must include.",
							   NULL, &read_after, "", PGC_USERSET, UNLISTED, check_after, NULL, NULL);
}
