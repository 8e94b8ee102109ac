/*
 * functions.c - which functions may leave state in a pooled backend.
 *
 * The gate cannot see the memory of an extension or an interpreter.  So it lists what
 * is known to leave nothing, and after any other volatile C function, or a function
 * in another language than SQL and PL/pgSQL, the connection serves no other client.
 */
#include "postgres.h"

#include "access/htup_details.h"
#include "access/xlog.h"
#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "replication/origin.h"
#include "replication/slot.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"
#include "utils/varlena.h"

#include "builtins.h"
#include "proxy.h"

/* postgres_fdw keeps connections, but for each user mapping, and only for SQL of its own. */
static const char *const stateless_libraries[] = {
	"autoinc", "file_fdw", "insert_username", "lo", "moddatetime", "pg_buffercache", "pg_cron", "pg_stat_statements",
	"pg_trgm", "pgaudit", "pgcrypto", "pgstattuple", "postgis-3", "postgres_fdw", "regent_gate", "tcn", "uuid-ossp"
};

/* regent_proxy.stateless */
static char *stateless_names = NULL;

/* What may have left state, in ASCII.  Empty if nothing has. */
static char cause[NAMEDATALEN];

static bool may_hold_resource = false;

static needs_fmgr_hook_type prev_needs_hook = NULL;
static fmgr_hook_type prev_fmgr_hook = NULL;

static bool
is_declared_stateless(const char *name)
{
	char	   *text = pstrdup(stateless_names);
	bool		is_declared = false;
	List	   *names;
	ListCell   *cell;

	(void) SplitGUCList(text, ',', &names);
	foreach(cell, names)
		is_declared |= strcmp(lfirst(cell), name) == 0;
	list_free(names);
	pfree(text);
	return is_declared;
}

/* Unknown code may also change the role or a setting. */
static void
note_unknown_state(const char *name)
{
	isolate_caches();
	if (cause[0] != '\0')
		return;
	strlcpy(cause, name[0] != '\0' ? name : "?", sizeof(cause));
	for (char *byte = cause; *byte != '\0'; byte++)
		if (*byte < ' ' || *byte > '~')
			*byte = '?';
}

/* IMMUTABLE functions of PostGIS copy this setting, with its credentials, into GDAL, where no RESET reaches it. */
void
classify_setting(const char *name)
{
	if (cause[0] == '\0' && pg_strcasecmp(name, "postgis.gdal_vsi_options") == 0)
		strlcpy(cause, "postgis_raster", sizeof(cause));
}

/* Why the connection must go to no other client, or NULL. */
const char *
unknown_state(void)
{
	if (cause[0] != '\0')
		return cause;
	return knows_compiled_functions() ? NULL : "plpgsql";
}

/* ---------- built-in functions ---------- */

/* When an expression is initialized. */
void
classify_built_in(Oid function)
{
	static bool is_stateless[FirstNormalObjectId];
	const char *name;

	if (function >= FirstNormalObjectId || is_stateless[function])
		return;
	name = func_volatile(function) == PROVOLATILE_VOLATILE ? get_func_name(function) : NULL;
	if (name == NULL || IS_LISTED(name, stateless_built_ins) || IS_LISTED(name, followed_built_ins))
		is_stateless[function] = true;
	else if (IS_LISTED(name, resource_built_ins))
		may_hold_resource = true;
	else if (IS_LISTED(name, opaque_built_ins) || !is_declared_stateless(name))
		note_unknown_state(name);
}

/* Only this process writes its own id into a slot, so no lock is needed. */
static bool
has_temporary_slot(void)
{
	for (int i = 0; ReplicationSlotCtl != NULL && i < max_replication_slots; i++)
		if (ReplicationSlotCtl->replication_slots[i].active_pid == MyProcPid)
			return true;
	return false;
}

/* Between transactions: whether the client has something that it would miss on another connection. */
bool
holds_resource(void)
{
	may_hold_resource = may_hold_resource &&
		(replorigin_session_origin != InvalidRepOriginId || get_backup_status() == BACKUP_OF_SESSION ||
		 has_temporary_slot());
	return may_hold_resource;
}

/* ---------- other functions ---------- */

void
classify_language(const char *name)
{
	if (strcmp(name, "plpgsql") != 0 && !is_declared_stateless(name))
		note_unknown_state(name);
}

/* SQL cannot call the support functions of an index, a type or an aggregate.  Few declare their volatility. */
static bool
is_support_function(Form_pg_proc function)
{
	for (int i = 0; i < function->pronargs; i++)
		if (function->proargtypes.values[i] == INTERNALOID)
			return true;
	return false;
}

/* PL/pgSQL is not listed: plans.c does not learn of a function that its validator has compiled. */
static void
classify_library(HeapTuple function)
{
	bool		is_null;
	Datum		file = SysCacheGetAttr(PROCOID, function, Anum_pg_proc_probin, &is_null);
	char	   *path = is_null ? pstrdup("internal") : TextDatumGetCString(file);
	char	   *library = last_dir_separator(path) ? last_dir_separator(path) + 1 : path;
	size_t		length = strlen(library);

	if (length > strlen(".so") && strcmp(library + length - strlen(".so"), ".so") == 0)
		library[length - strlen(".so")] = '\0';
	if (!IS_LISTED(library, stateless_libraries) && !is_declared_stateless(library) &&
		!is_declared_stateless(NameStr(((Form_pg_proc) GETSTRUCT(function))->proname)))
		note_unknown_state(library);
	pfree(path);
}

static void
classify_interpreted(Form_pg_proc function)
{
	char	   *language = get_language_name(function->prolang, false);

	if (strcmp(language, "plpgsql") != 0 && !is_declared_stateless(NameStr(function->proname)))
		classify_language(language);
	pfree(language);
}

/* Unlike the hook for expressions, this sees triggers and the handlers of foreign tables. */
static void
before_first_call(Oid oid)
{
	HeapTuple	tuple = SearchSysCache1(PROCOID, ObjectIdGetDatum(oid));
	Form_pg_proc function;

	if (!HeapTupleIsValid(tuple))
		return;
	function = (Form_pg_proc) GETSTRUCT(tuple);
	if (function->prolang != ClanguageId && function->prolang != INTERNALlanguageId)
	{
		if (function->prolang != SQLlanguageId)
			classify_interpreted(function);
		plans_before_call(oid, function->prolang);
	}
	else if (function->prolang == INTERNALlanguageId && oid < FirstNormalObjectId)
		classify_built_in(oid);	/* an overload that initdb has added */
	else if (function->provolatile == PROVOLATILE_VOLATILE && !is_support_function(function))
		classify_library(tuple);
	ReleaseSysCache(tuple);
}

/* PostgreSQL asks when it looks up a function that is not built in. */
static bool
needs_hook(Oid function)
{
	before_first_call(function);
	return prev_needs_hook && prev_needs_hook(function);
}

/* It does not ask about one with SECURITY DEFINER or a SET clause. */
static void
at_call(FmgrHookEventType event, FmgrInfo *function, Datum *argument)
{
	if (event == FHET_START && function->fn_extra == NULL)
		before_first_call(function->fn_oid);
	if (prev_fmgr_hook)
		prev_fmgr_hook(event, function, argument);
}

/* ---------- start ---------- */

void
watch_functions(void)
{
	prev_needs_hook = needs_fmgr_hook;
	needs_fmgr_hook = needs_hook;
	prev_fmgr_hook = fmgr_hook;
	fmgr_hook = at_call;
}

static bool
check_names(char **value, void **extra, GucSource source)
{
	char	   *text = pstrdup(*value);
	List	   *names;
	bool		is_list = SplitGUCList(text, ',', &names);

	list_free(names);
	pfree(text);
	if (!is_list)
		GUC_check_errdetail("Separate the names of libraries, languages and functions by commas.");
	return is_list;
}

void
define_functions(void)
{
	DefineCustomStringVariable("regent_proxy.stateless", "Libraries, languages and functions that leave no state in a pooled connection.",
							   NULL, &stateless_names, "", PGC_SUSET, UNLISTED | GUC_LIST_INPUT, check_names, NULL, NULL);
}
