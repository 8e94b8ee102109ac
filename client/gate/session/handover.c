/*
 * handover.c - a pooled connection passes from one client of the proxy to the next.
 *
 * The proxy parses the empty statement
 *
 *	--regent.handover CLIENT LASTVAL APPLICATION SETTINGS
 *
 * and sends the client's request right behind it.  Where nothing differs, it only closes
 * the unnamed statement.  docs/internals/pooling.md says why nothing of the former client
 * remains.
 */
#include "postgres.h"

#include "../gate_port.h"

#include "access/htup_details.h"
#include "access/xact.h"
#include "catalog/pg_database.h"
#include "commands/dbcommands.h"
#include "commands/defrem.h"
#include "commands/prepare.h"
#include "libpq/libpq.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "storage/ipc.h"
#include "tcop/tcopprot.h"
#include "utils/acl.h"
#include "utils/guc_tables.h"
#include "utils/memutils.h"
#include "utils/portal.h"
#include "utils/syscache.h"
#include "utils/timeout.h"

#include "proxy.h"

#define HANDOVER "--regent.handover "

/* In place of CLIENT: the one that has had the connection last. */
#define SAME_CLIENT "="

/* The proxy wants to pool this connection, and the session agrees. */
static bool is_offered = false;
static bool allows_pooling = true;

/* No message was answered since a ReadyForQuery outside a transaction. */
static bool is_at_rest = false;

/* At its last rest, it would have been the same to its client to lose it and get it back. */
static bool is_plain = false;

/* As a handover has named it.  Empty before the first. */
static char present_client[SESSION_DIGITS + 1];

/* It has state that no handover can undo. */
static bool is_spoiled = false;

/* The names of cursors WITH HOLD.  One that has failed is no pin, but exists until it is closed. */
static List *cursors = NIL;

/* A former client has allocated the buffers for temporary tables. */
static bool has_inherited_buffers = false;

static GucIntCheckHook check_temp_buffers_itself;

/* The size has no effect on this connection, so the next handover replaces it. */
static bool
check_buffers(int *value, void **extra, GucSource source)
{
	return has_inherited_buffers || check_temp_buffers_itself(value, extra, source);
}

static void
watch_buffers(void)
{
	struct config_int *setting = as_int_setting(find_setting("temp_buffers"));

	check_temp_buffers_itself = setting->check_hook;
	setting->check_hook = check_buffers;
}

/* At the end of the login.  Returns the value of regent.pool, or NULL. */
const char *
join_pool(void)
{
	static char text[40];

	is_pooled = is_offered && allows_pooling && !has_login_triggers();
	if (!is_pooled)
		return NULL;
	/* Otherwise one connection would accept any setting with this prefix, and the next refuse it. */
	load_file("$libdir/plpgsql", false);
	watch_plans();
	watch_functions();
	watch_buffers();
	snprintf(text, sizeof(text), "%u/%u/%u", GetSessionUserId(), GetOuterUserId(), MyDatabaseId);
	return text;
}

static bool
has_cursors(void)
{
	while (cursors != NIL && GetPortalByName(llast(cursors)) == NULL)
	{
		pfree(llast(cursors));
		cursors = list_delete_last(cursors);
	}
	return cursors != NIL;
}

/* Between transactions.  Returns the value of regent.held, or NULL if it is as last reported. */
const char *
come_to_rest(void)
{
	static char reported[sizeof("private ") + NAMEDATALEN] = "off";
	char		present[sizeof(reported)];
	bool		is_held = has_cursors() || is_spoiled || !allows_pooling || has_privileged_settings() || holds_resource();
	bool		is_free = !is_held && !has_pins();

	Invariant(is_pooled && !IsTransactionOrTransactionBlock());
	is_at_rest = true;
	if (is_free)
		note_resting(true);
	/* A proxy of 1.1.0 always sends a handover. */
	is_plain = is_free && longest_settings > 0 && present_client[0] != '\0' &&
		unknown_state() == NULL && !has_sequence_state() && NLocBuffer == 0 && has_plain_caches();
	if (is_plain)
		strcpy(present, "off plain");
	else if (is_held || unknown_state() == NULL)
		strcpy(present, is_held ? "on" : "off");
	else
		snprintf(present, sizeof(present), "private %s", unknown_state());
	return strcmp(present, reported) == 0 ? NULL : strcpy(reported, present);
}

void
pool_before_function(Oid function)
{
	is_spoiled |= function == 1599; /* setseed */
	lastval_before_function(function);
	plans_before_function(function);
	classify_built_in(function);
	/* An extension may change a setting without SET. */
	if (function >= FirstNormalObjectId)
		note_set();
}

static const char *
option_named(List *options, const char *name, const char *fallback)
{
	ListCell   *cell;

	foreach(cell, options)
		if (strcmp(lfirst_node(DefElem, cell)->defname, name) == 0 && lfirst_node(DefElem, cell)->arg != NULL)
			return defGetString(lfirst(cell));
	return fallback;
}

void
pool_before_utility(Node *stmt, bool is_top_level)
{
	plans_before_utility(nodeTag(stmt));
	if (IsA(stmt, DoStmt))
		classify_language(option_named(((DoStmt *) stmt)->args, "language", "plpgsql"));
	if (IsA(stmt, DeclareCursorStmt) && (((DeclareCursorStmt *) stmt)->options & CURSOR_OPT_HOLD))
	{
		MemoryContext memory = MemoryContextSwitchTo(TopMemoryContext);

		cursors = lappend(cursors, pstrdup(((DeclareCursorStmt *) stmt)->portalname));
		MemoryContextSwitchTo(memory);
	}
	/* The proxy follows only the DEALLOCATE of the client itself. */
	if (IsA(stmt, DeallocateStmt) && !is_top_level)
	{
		const char *name = ((DeallocateStmt *) stmt)->name;
		PreparedStatement *statement = name ? FetchPreparedStatement(name, false) : NULL;

		is_spoiled |= name == NULL || (statement != NULL && !statement->from_sql);
	}
	if (IsA(stmt, DiscardStmt) && (((DiscardStmt *) stmt)->target == DISCARD_ALL || ((DiscardStmt *) stmt)->target == DISCARD_SEQUENCES))
		forget_lastval();
}

/* ---------- the handover ---------- */

static bool
is_in_handover(void)
{
	return is_at_rest && debug_query_string != NULL && strncmp(debug_query_string, HANDOVER, strlen(HANDOVER)) == 0;
}

/* As in a startup packet, so that RESET returns to it. */
static bool
take_application(char *assignment)
{
	static char present[4 * NAMEDATALEN];

	if (*assignment == '\0' || strcmp(assignment, present) == 0)
		return false;
	strlcpy(present, assignment, sizeof(present));
	SetConfigOption("application_name", ((Assignment *) linitial(parse_assignments(assignment)))->value, PGC_USERSET, PGC_S_CLIENT);
	return true;
}

/* The proxy sends the request to another connection. */
static void
retire(const char *reason)
{
	ereport(FATAL, (errcode(ERRCODE_ADMIN_SHUTDOWN), errmsg("terminating a pooled connection %s", reason)));
}

static void
leave_rest(void)
{
	if (!note_resting(false))
		retire("to free its database");
}

static void
pass_plans_on(bool is_other)
{
	if (!hand_over_plans(is_other))
		retire("because it has parsed functions under another standard_conforming_strings");
}

/* To any client with the same settings.  That may be the present one, whose pipeline has a Close of its own. */
static void
pass_on(void)
{
	leave_rest();
	strcpy(present_client, "?");
	take_lastval("", true);
	pass_plans_on(true);
	restart_reports(false);
}

static void
hand_over(void)
{
	char	   *settings = pstrdup(debug_query_string + strlen(HANDOVER));
	char	   *client = strsep(&settings, " ");
	char	   *last_value = strsep(&settings, " ");
	char	   *application = strsep(&settings, " ");
	bool		is_other = strcmp(client, SAME_CLIENT) != 0 && strcmp(client, present_client) != 0;
	bool		is_used = present_client[0] != '\0';
	bool		has_changed;

	/* Nothing of a former client's transaction or role is in force. */
	Invariant(is_pooled && !is_in_block && !IsSubTransaction() && !TransactionIdIsValid(GetTopTransactionIdIfAny()));
	Invariant(!InLocalUserIdChange() && !InSecurityRestrictedOperation() && !has_unsent_refusal());
	if (settings == NULL)
		ereport(ERROR, (errcode(ERRCODE_PROTOCOL_VIOLATION), errmsg("invalid handover of a pooled connection")));
	leave_rest();
	/* A proxy of 1.1.0 lends it to anyone, and could not send a long request again. */
	if (is_other && unknown_state() != NULL && longest_settings > 0)
		retire(psprintf("because \"%s\" may have left state of another client in it", unknown_state()));
	has_inherited_buffers |= is_other && NLocBuffer != 0;
	if (is_other)
		strlcpy(present_client, client, sizeof(present_client));
	take_lastval(last_value, is_other);
	has_changed = take_application(application);
	if (!are_present_settings(settings))
	{
		/* The former client's timeout has begun with this message. */
		disable_timeout(STATEMENT_TIMEOUT, false);
		plans_before_replay();
		take_settings(settings, is_used);
		plans_after_replay();
		has_changed = true;
	}
	if (NLocBuffer != 0 && NLocBuffer != num_temp_buffers)
		retire("because it has another size of temp_buffers than its client");
	pass_plans_on(is_other);
	restart_reports(has_changed);
}

/* Sees each message before it is sent.  Returns whether it acknowledges a handover, or starts a parked request. */
bool
handover_before_message(char type)
{
	bool		is_handover = type == '1' && is_in_handover();

	/* Its handover follows. */
	if (type == '1' && is_at_rest && is_parked())
	{
		await_lease();
		return true;
	}
	if (is_handover)
		hand_over();
	if (type == '3' && is_at_rest && is_plain)
		pass_on();
	if (type != 'S' && type != 'N' && type != 'E')
		is_at_rest = false;
	return is_handover;
}

/*
 * After an error was sent.  PostgreSQL would go on at the next Sync, as the former
 * client.  Only a lack of memory can fail a handover before its text is known.
 */
void
end_failed_handover(void)
{
	if (!proc_exit_inprogress && (is_in_handover() || (is_at_rest && debug_query_string == NULL && geterrcode() == ERRCODE_OUT_OF_MEMORY)))
	{
		pq_flush();
		proc_exit(1);
	}
}

/* ---------- statements that need a database without connections ---------- */

static const char *
database_needed_alone(Node *stmt)
{
	if (IsA(stmt, DropdbStmt))
		return ((DropdbStmt *) stmt)->dbname;
	if (IsA(stmt, CreatedbStmt))
		return option_named(((CreatedbStmt *) stmt)->options, "template", "template1");
	if (IsA(stmt, RenameStmt) && ((RenameStmt *) stmt)->renameType == OBJECT_DATABASE)
		return ((RenameStmt *) stmt)->subname;
	if (IsA(stmt, AlterDatabaseStmt) && option_named(((AlterDatabaseStmt *) stmt)->options, "tablespace", NULL))
		return ((AlterDatabaseStmt *) stmt)->dbname;
	return NULL;
}

/* For every client.  PostgreSQL then waits for the backends to exit. */
void
free_database(Node *stmt)
{
	const char *name = database_needed_alone(stmt);
	HeapTuple	tuple = name ? SearchSysCacheCopy1(DATABASEOID, ObjectIdGetDatum(get_database_oid(name, true))) : NULL;
	Form_pg_database database = tuple ? (Form_pg_database) GETSTRUCT(tuple) : NULL;

	if (database && (database->datistemplate || has_privs_of_role(GetUserId(), database->datdba)))
		terminate_resting(database->oid);
}

/* ---------- start ---------- */

static GucRealAssignHook assign_seed;

static void
note_seed(double value, void *extra)
{
	is_spoiled |= is_pooled;
	assign_seed(value, extra);
}

static bool
check_offer(bool *value, void **extra, GucSource source)
{
	return is_from_login(source);
}

void
define_handover(void)
{
	struct config_real *seed = as_real_setting(find_setting("seed"));

	assign_seed = seed->assign_hook;
	seed->assign_hook = note_seed;
	DefineCustomBoolVariable("regent_proxy.offer", "regent-proxy wants to pool this connection.",
							 NULL, &is_offered, false, PGC_BACKEND, UNLISTED, check_offer, NULL, NULL);
	DefineCustomBoolVariable("regent_proxy.pooling", "Lets regent-proxy lend this session's connection to other clients.",
							 NULL, &allows_pooling, true, PGC_USERSET, UNLISTED, NULL, NULL, NULL);
	define_lastval();
	define_functions();
}
