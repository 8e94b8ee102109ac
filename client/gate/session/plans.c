/*
 * plans.c - what PostgreSQL has cached reaches another client only under the same role and settings.
 *
 * A plan has the privileges, literals and planner settings of the session that made
 * it, and a compiled PL/pgSQL function has the types of its search path.  PostgreSQL
 * notices few such differences.  So the gate compares the role and every setting
 * that is not listed as harmless, wherever they can change:
 *
 *	- in a handover, and after a reload or a change of roles;
 *	- in SET, and in a statement with set_config();
 *	- between two calls of a function, for SECURITY DEFINER and SET clauses.
 *
 * After a difference, the client uses nothing of former clients, and the next one
 * nothing of this client.  docs/internals/pooling.md lists the caches.
 */
#include "postgres.h"

#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "common/hashfn.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "optimizer/planner.h"
#include "parser/parser.h"
#include "plpgsql.h"
#include "utils/guc_tables.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/plancache.h"
#include "utils/syscache.h"
#include "utils/timestamp.h"

#include "proxy.h"

/* In es_top_eflags, far above PostgreSQL's own flags. */
#define CALLS_SET_CONFIG (1 << 30)

/* Neither the parser nor the planner reads these, nor a function that the planner may run. */
static const char *const harmless_settings[] = {
	"application_name", "client_connection_check_interval", "client_min_messages",
	"default_transaction_deferrable", "default_transaction_isolation", "default_transaction_read_only",
	"idle_in_transaction_session_timeout", "idle_session_timeout", "lock_timeout",
	"regent.after", "regent.consistency", "regent_proxy.pooling",
	"statement_timeout", "synchronous_commit",
	"tcp_keepalives_count", "tcp_keepalives_idle", "tcp_keepalives_interval", "tcp_user_timeout",
	"transaction_timeout"
};

typedef struct Environment
{
	Oid			role;
	uint64		settings;		/* a hash */
} Environment;

typedef struct Call
{
	Oid			function;
	Environment environment;
} Call;

typedef struct Compiled
{
	PLpgSQL_function *function; /* PL/pgSQL never frees this struct */
	uint64		client;			/* the last one that has called it */
} Compiled;

/* What the expressions of a statement call. */
typedef struct Statement
{
	bool		has_set_config;
	bool		has_function;
} Statement;

/* The caches may have entries that must not reach another client. */
static bool is_private = false;

/* They may have entries of former clients. */
static bool is_inherited = false;

/* Counts the changes of client. */
static uint64 present_client = 0;

static HTAB *calls;				/* since the caches were last discarded */
static HTAB *compiled;

static Environment before_set;
static bool is_handing_over = false;
static bool is_planning = false;
static bool may_be_setting = false;

/* NULL outside ExecutorStart(). */
static Statement *starting = NULL;

/* A bit for each value of standard_conforming_strings under which an SQL function was parsed and kept. */
static int	syntaxes = 0;
static int	inherited_syntaxes = 0;

static planner_hook_type next_planner;
static ExecutorStart_hook_type next_start;
static ExecutorRun_hook_type next_run;

static PLpgSQL_plugin **plugin_slot;
static PLpgSQL_plugin *plugin;
static void (*next_setup) (PLpgSQL_execstate *estate, PLpgSQL_function *function);

/* ---------- role and settings ---------- */

/* A custom setting reaches a plan only through a function that wrongly claims to be IMMUTABLE. */
static bool
is_harmless(const struct config_generic *setting)
{
	return (setting->flags & GUC_CUSTOM_PLACEHOLDER) || IS_LISTED(setting->name, harmless_settings);
}

static uint64
hash_text(const char *text, uint64 seed)
{
	return text == NULL ? seed : hash_bytes_extended((const unsigned char *) text, strlen(text), seed);
}

/* Other sources than the session are the same for all clients of a connection, until a reload. */
static Environment
present_environment(void)
{
	Environment present = {.role = GetUserId()};
	const SettingList *own = own_settings();

	if (own == NULL)
		ereport(ERROR, (errcode(ERRCODE_OUT_OF_MEMORY), errmsg("out of memory")));
	for (int i = 0; i < own->count; i++)
		if (!is_harmless(own->items[i]))
			present.settings += hash_text(GetConfigOption(own->items[i]->name, true, false), hash_text(own->items[i]->name, 1));
	return present;
}

static bool
is_same(Environment one, Environment other)
{
	return one.role == other.role && one.settings == other.settings;
}

/* ---------- discarding ---------- */

/* As an invalidation message would, so it is safe wherever the catalog may be read. */
static void
discard_caches(void)
{
	HASH_SEQ_STATUS scan;
	Compiled   *entry;
	Call	   *call;

	ResetPlanCache();
	/* The constraints of domains, and the default text search configuration. */
	CallSyscacheCallbacks(CONSTROID, 0);
	CallSyscacheCallbacks(TSCONFIGOID, 0);
	hash_seq_init(&scan, compiled);
	while ((entry = hash_seq_search(&scan)) != NULL)
	{
		/* PL/pgSQL takes this for CREATE OR REPLACE.  What the client has called, it would have compiled alike. */
		if (entry->client != present_client)
			CACHED(entry->function)->fn_xmin = InvalidTransactionId;
	}
	hash_seq_init(&scan, calls);
	while ((call = hash_seq_search(&scan)) != NULL)
		hash_search(calls, &call->function, HASH_REMOVE, NULL);
	is_inherited = false;
}

/* The role or a setting differs from that of a cached entry, or may do so from now on. */
void
isolate_caches(void)
{
	if (is_inherited)
		discard_caches();
	is_private = true;
}

/* Then no further difference matters. */
static bool
is_isolated(void)
{
	return is_private && !is_inherited;
}

static void
isolate_if_changed(Environment before)
{
	if (!is_same(before, present_environment()))
		isolate_caches();
}

/* PostgreSQL keeps a plan when its role loses a membership. */
static void
note_changed_roles(Datum argument, int cache, uint32 hash)
{
	isolate_caches();
}

static void
isolate_if_reloaded(void)
{
	static TimestampTz reload_time;

	if (reload_time != PgReloadTime)
		isolate_caches();
	reload_time = PgReloadTime;
}

/* ---------- the handover ---------- */

void
plans_before_replay(void)
{
	before_set = present_environment();
	is_handing_over = true;
}

void
plans_after_replay(void)
{
	is_handing_over = false;
	isolate_if_changed(before_set);
}

/* Whether the caches can pass to another client with the present settings as they are. */
bool
has_plain_caches(void)
{
	return !is_private && syntaxes == 0;
}

/* After its settings.  Returns false if the connection has entries that cannot be discarded. */
bool
hand_over_plans(bool is_other_client)
{
	isolate_if_reloaded();
	if (is_other_client)
	{
		present_client++;
		is_inherited = true;
		if (is_private)
			discard_caches();
		is_private = false;
		inherited_syntaxes = syntaxes;
	}
	return (inherited_syntaxes & ~(1 << standard_conforming_strings)) == 0;
}

/* ---------- SET and set_config() ---------- */

static bool
is_watched(NodeTag statement)
{
	return (statement == T_VariableSetStmt || statement == T_DiscardStmt) && !is_handing_over && !is_isolated();
}

void
plans_before_utility(NodeTag statement)
{
	if (is_watched(statement))
		before_set = present_environment();
}

void
plans_after_utility(NodeTag statement)
{
	if (is_watched(statement))
		isolate_if_changed(before_set);
}

/*
 * When an expression is initialized.  No hook follows set_config(), so its effect is
 * known only at the end of a statement that runs no other SQL.  Anywhere else, as in
 * an assignment of PL/pgSQL, it counts as a difference.
 */
void
plans_before_function(Oid function)
{
	if (function == 2078 && starting != NULL)	/* set_config */
		starting->has_set_config = true;
	else if (function == 2078)
		isolate_caches();
	else if (is_planning && function >= FirstNormalObjectId)
		is_private |= func_volatile(function) == PROVOLATILE_IMMUTABLE;
}

static void
start_pooled(QueryDesc *query, int flags)
{
	Statement  *outer = starting;
	Statement	statement = {0};

	if (may_be_setting)
		isolate_caches();
	starting = &statement;
	PG_TRY();
	{
		next_start(query, flags);
	}
	PG_FINALLY();
	{
		starting = outer;
	}
	PG_END_TRY();
	if (statement.has_set_config && statement.has_function)
		isolate_caches();
	if (statement.has_set_config)
		query->estate->es_top_eflags |= CALLS_SET_CONFIG;
}

static void
run_with_set_config(RUN_PARAMETERS)
{
	bool		was_setting = may_be_setting;

	may_be_setting = true;
	PG_TRY();
	{
		next_run(RUN_ARGUMENTS);
	}
	PG_FINALLY();
	{
		may_be_setting = was_setting;
	}
	PG_END_TRY();
}

static void
run_pooled(RUN_PARAMETERS)
{
	/* A cursor that was opened earlier. */
	if (may_be_setting)
		isolate_caches();
	if ((query->estate->es_top_eflags & CALLS_SET_CONFIG) && !is_isolated())
	{
		Environment before = present_environment();

		run_with_set_config(RUN_ARGUMENTS);
		isolate_if_changed(before);
	}
	else
		next_run(RUN_ARGUMENTS);
}

static PlannedStmt *
plan_pooled(Query *query, const char *source, int options, ParamListInfo params)
{
	bool		was_planning = is_planning;
	Query	   *planned = with_carried_lastval(query);
	PlannedStmt *volatile plan = NULL;

	is_planning = true;
	PG_TRY();
	{
		plan = next_planner(planned, source, options, params);
	}
	PG_FINALLY();
	{
		is_planning = was_planning;
	}
	PG_END_TRY();
	return plan;
}

/* ---------- functions ---------- */

/* Before a statement first calls a function that is not written in C, with the function's own role and settings. */
void
plans_before_call(Oid function, Oid language)
{
	Environment present;
	Call	   *call;
	bool		is_known;

	if (starting != NULL)
		starting->has_function = true;
	if (may_be_setting)
		isolate_caches();
	isolate_if_reloaded();
	/* Since version 18, SQL functions keep their parse trees and plans.  The planner asks about those that it inlines. */
	if (language == SQLlanguageId && (!CACHES_SQL_FUNCTIONS || is_planning))
		return;
	if (language == SQLlanguageId)
		syntaxes |= 1 << standard_conforming_strings;
	if (is_isolated())
		return;
	present = present_environment();
	call = hash_search(calls, &function, HASH_ENTER, &is_known);
	if (!is_known)
		call->environment = present;
	else if (!is_same(call->environment, present))
		isolate_caches();
}

/* A DO block has no OID, and is not kept. */
static void
note_compiled(PLpgSQL_execstate *estate, PLpgSQL_function *function)
{
	if (OidIsValid(function->fn_oid))
		((Compiled *) hash_search(compiled, &function, HASH_ENTER, NULL))->client = present_client;
	if (next_setup)
		next_setup(estate, function);
}

/*
 * PL/pgSQL compiles a replaced function into the old struct, which looks valid even if
 * that fails.  A cached FmgrInfo would run it and crash.  A struct that is outdated and
 * in use is neither freed nor used again.
 */
static void
abandon_half_compiled(void)
{
	HASH_SEQ_STATUS scan;
	Compiled   *entry;

	hash_seq_init(&scan, compiled);
	while ((entry = hash_seq_search(&scan)) != NULL)
	{
		if (CACHED(entry->function)->fn_hashkey != NULL || CACHED(entry->function)->use_count > 0)
			continue;
		CACHED(entry->function)->fn_xmin = InvalidTransactionId;
		CACHED(entry->function)->use_count = 1;
		hash_search(compiled, &entry->function, HASH_REMOVE, NULL);
	}
}

static void
at_transaction_event(XactEvent event, void *argument)
{
	if (event == XACT_EVENT_ABORT)
		abandon_half_compiled();
}

static void
at_subtransaction_event(SubXactEvent event, SubTransactionId own, SubTransactionId parent, void *argument)
{
	if (event == SUBXACT_EVENT_ABORT_SUB)
		abandon_half_compiled();
}

/* Not after a debugger has replaced the plugin. */
bool
knows_compiled_functions(void)
{
	return *plugin_slot == plugin;
}

/* PL/pgSQL has room for one plugin, so the gate joins one that is there. */
static void
watch_compiled_functions(void)
{
	static PLpgSQL_plugin own;

	plugin_slot = (PLpgSQL_plugin **) find_rendezvous_variable("PLpgSQL_plugin");
	if (*plugin_slot == NULL)
		*plugin_slot = &own;
	plugin = *plugin_slot;
	next_setup = plugin->func_setup;
	plugin->func_setup = note_compiled;
	RegisterXactCallback(at_transaction_event, NULL);
	RegisterSubXactCallback(at_subtransaction_event, NULL);
}

/* ---------- start ---------- */

static HTAB *
create_table(const char *name, Size key_size, Size entry_size)
{
	HASHCTL		control = {.keysize = key_size,.entrysize = entry_size};

	return hash_create(name, 16, &control, HASH_ELEM | HASH_BLOBS);
}

/* Only pooled backends pay for the hooks. */
void
watch_plans(void)
{
	calls = create_table("regent calls", sizeof(Oid), sizeof(Call));
	compiled = create_table("regent compiled functions", sizeof(PLpgSQL_function *), sizeof(Compiled));
	watch_compiled_functions();
	CacheRegisterSyscacheCallback(AUTHOID, note_changed_roles, 0);
	CacheRegisterSyscacheCallback(AUTHMEMROLEMEM, note_changed_roles, 0);
	next_planner = planner_hook ? planner_hook : standard_planner;
	planner_hook = plan_pooled;
	next_start = ExecutorStart_hook ? ExecutorStart_hook : standard_ExecutorStart;
	ExecutorStart_hook = start_pooled;
	next_run = ExecutorRun_hook ? ExecutorRun_hook : standard_ExecutorRun;
	ExecutorRun_hook = run_pooled;
}
