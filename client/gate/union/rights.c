/*
 * rights.c - runs the functions of a shared table as its owner.
 *
 * Writing a row runs the owner's checks, domains, casts and index expressions.
 * A function with the clause SET regent_union.owner_of = 'NUMBER TABLE' therefore
 * gives up a superuser's rights, as VACUUM does: its code cannot take the role
 * back, and its settings end with the call.  '$1' stands for the first argument.
 *
 * SQL alone cannot do that.  SET ROLE can be reset, and whoever owns a function
 * with SECURITY DEFINER can alter it.
 */
#include "postgres.h"

#include "access/htup_details.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "commands/proclang.h"
#include "executor/spi.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

#include "join.h"
#include "union.h"

#define OWNER_OF "regent_union.owner_of"
#define SAFE_PATH "pg_catalog, pg_temp"

static needs_fmgr_hook_type prev_needs_hook = NULL;
static fmgr_hook_type prev_hook = NULL;
static PGFunction plpgsql_handler = NULL;

/* The latest wrappers, by the lowest bits of their functions.  Each statement asks for those of its triggers. */
static struct
{
	Oid			function;
	PGFunction	wrapper;
}			recent[64];

int
use_safe_path(void)
{
	int			level = NewGUCNestLevel();

	if (strcmp(namespace_search_path, SAFE_PATH) != 0)
		set_config_option("search_path", SAFE_PATH, PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
	return level;
}

Datum
call_body(PG_FUNCTION_ARGS)
{
	return plpgsql_handler(fcinfo);
}

/* After an error, the end of the transaction or subtransaction restores role and settings. */
static Datum
call_with_safe_path(PG_FUNCTION_ARGS)
{
	int			level = use_safe_path();
	Datum		result = plpgsql_handler(fcinfo);

	AtEOXact_GUC(false, level);
	return result;
}

/* A session resolves the types of a function's variables at the first call, also for later calls with more rights. */
Datum
call_as_caller(PG_FUNCTION_ARGS)
{
	if (superuser() && !has_guard_scope())
		return call_with_guard(GUARD_FUNCTIONS, plpgsql_handler, fcinfo);
	if (superuser() || strcmp(namespace_search_path, SAFE_PATH) == 0)
		return plpgsql_handler(fcinfo);
	return call_with_safe_path(fcinfo);
}

/* For a table that an earlier release has shared without home.  Its checks may rely on a superuser's rights. */
static Datum
call_unguarded(PG_FUNCTION_ARGS)
{
	return call_with_guard(GUARD_OFF, call_as_caller, fcinfo);
}

Oid
relation_owner(Oid relation)
{
	HeapTuple	tuple = SearchSysCache1(RELOID, ObjectIdGetDatum(relation));
	Oid			owner;

	if (!HeapTupleIsValid(tuple))
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_TABLE), errmsg("relation with OID %u does not exist", relation)));
	owner = ((Form_pg_class) GETSTRUCT(tuple))->relowner;
	ReleaseSysCache(tuple);
	return owner;
}

/* The owner that a clause names.  A new one gets its privileges first, unless the number is 0. */
static Oid
prepared_owner(const char *clause)
{
	char	   *table;
	long		number = strtol(clause, &table, 10);
	Oid			owner = relation_owner(DatumGetObjectId(DirectFunctionCall1(regclassin, CStringGetDatum(table))));
	Oid			shadow = get_relname_relid(psprintf("shadow_%ld", number), get_namespace_oid("regent", false));

	if (OidIsValid(shadow) && !superuser_arg(owner) && !is_granted(shadow, owner, ACL_UPDATE))
	{
		SPI_connect();
		SPI_execute(psprintf("select regent.grant_rights(%ld)", number), false, 0);
		SPI_finish();
	}
	return owner;
}

static Datum
call_as_owner(PG_FUNCTION_ARGS)
{
	const char *clause = GetConfigOption(OWNER_OF, false, false);
	Oid			caller;
	Oid			owner;
	int			context;
	Datum		result;

	if (!superuser())
		return call_as_caller(fcinfo);
	owner = strcmp(clause, "$1") == 0 ? relation_owner(PG_ARGISNULL(0) ? InvalidOid : PG_GETARG_OID(0)) : prepared_owner(clause);
	GetUserIdAndSecContext(&caller, &context);
	/* The region that has made a write has checked it against row security. */
	SetUserIdAndSecContext(owner, context | RESTRICTED_ROLE | SECURITY_NOFORCE_RLS);
	result = call_with_guard(GUARD_OFF, call_with_safe_path, fcinfo);
	SetUserIdAndSecContext(caller, context);
	return result;
}

static Datum
capture(PG_FUNCTION_ARGS)
{
	if (CALLED_AS_TRIGGER(fcinfo) && capture_event((TriggerData *) fcinfo->context))
		return PointerGetDatum(NULL);
	return plpgsql_handler(fcinfo);
}

static Datum
capture_as_owner(PG_FUNCTION_ARGS)
{
	if (CALLED_AS_TRIGGER(fcinfo) && capture_event((TriggerData *) fcinfo->context))
		return PointerGetDatum(NULL);
	return call_as_owner(fcinfo);
}

static Datum
adjust(PG_FUNCTION_ARGS)
{
	HeapTuple	row = CALLED_AS_TRIGGER(fcinfo) ? row_without_adjustment((TriggerData *) fcinfo->context) : NULL;

	return row ? PointerGetDatum(row) : plpgsql_handler(fcinfo);
}

static Datum
before_insert(PG_FUNCTION_ARGS)
{
	if (CALLED_AS_TRIGGER(fcinfo) && has_own_numbers((TriggerData *) fcinfo->context))
		return PointerGetDatum(NULL);
	return plpgsql_handler(fcinfo);
}

static bool
has_owner_clause(HeapTuple function)
{
	bool		is_null;
	Datum		config = SysCacheGetAttr(PROCOID, function, Anum_pg_proc_proconfig, &is_null);
	Datum	   *clauses = NULL;
	int			count = 0;

	if (!is_null)
		deconstruct_array(DatumGetArrayTypeP(config), TEXTOID, -1, false, TYPALIGN_INT, &clauses, NULL, &count);
	for (int place = 0; place < count; place++)
		if (strncmp(TextDatumGetCString(clauses[place]), OWNER_OF "=", sizeof(OWNER_OF)) == 0)
			return true;
	return false;
}

bool
is_union_schema(Oid schema)
{
	return schema == get_namespace_oid("regent", true) && OidIsValid(get_relname_relid("membership", schema));
}

static bool
belongs_to_union(Form_pg_proc function)
{
	return is_union_schema(function->pronamespace) &&
		function->prolang == get_language_oid("plpgsql", true) && superuser_arg(function->proowner);
}

/* regent.to_row_N for a name that ends with _N, or NULL.  It returns the table's type.  The caller releases it. */
static HeapTuple
row_function_for(const char *name, Oid schema)
{
	const char *suffix = strrchr(name, '_');
	Oid			argument = JSONBOID;
	NameData	wanted;

	if (!suffix || atoi(suffix + 1) == 0)
		return NULL;
	snprintf(NameStr(wanted), NAMEDATALEN, "to_row%s", suffix);
	return SearchSysCache3(PROCNAMEARGSNSP, NameGetDatum(&wanted), PointerGetDatum(buildoidvector(&argument, 1)),
						   ObjectIdGetDatum(schema));
}

Oid
table_of_shadow(Oid relation)
{
	Oid			schema = get_rel_namespace(relation);
	HeapTuple	function = is_union_schema(schema) ? row_function_for(get_rel_name(relation), schema) : NULL;
	Oid			table;

	if (!function)
		return InvalidOid;
	table = get_typ_typrelid(((Form_pg_proc) GETSTRUCT(function))->prorettype);
	ReleaseSysCache(function);
	return table;
}

static bool
applies_as_superuser(Form_pg_proc function)
{
	HeapTuple	row_function = row_function_for(NameStr(function->proname), function->pronamespace);
	bool		has_clause;

	if (!row_function)
		return false;
	has_clause = has_owner_clause(row_function);
	ReleaseSysCache(row_function);
	return !has_clause;
}

/* What to call in place of a function, or NULL. */
static PGFunction
choose_wrapper(Oid oid)
{
	HeapTuple	tuple = SearchSysCache1(PROCOID, ObjectIdGetDatum(oid));
	Form_pg_proc function;
	PGFunction	wrapper = NULL;
	bool		is_ours;

	if (!HeapTupleIsValid(tuple))
		return NULL;
	function = (Form_pg_proc) GETSTRUCT(tuple);
	is_ours = belongs_to_union(function);
	if (is_ours)
		wrapper = batch_function(NameStr(function->proname), function->pronargs, function->prorettype);
	if (is_ours && !wrapper && function->prokind == PROKIND_FUNCTION)
	{
		if (strcmp(NameStr(function->proname), "join_in_gate") == 0)
			wrapper = join_in_gate;
		else if (function->prorettype != TRIGGEROID)
			wrapper = has_owner_clause(tuple) ? call_as_owner : applies_as_superuser(function) ? call_unguarded : call_as_caller;
		else if (strncmp(NameStr(function->proname), "capture_", strlen("capture_")) == 0)
			wrapper = has_owner_clause(tuple) ? capture_as_owner : capture;
		else if (strncmp(NameStr(function->proname), "adjust_", strlen("adjust_")) == 0)
			wrapper = adjust;
		else if (strcmp(NameStr(function->proname), "before_insert") == 0)
			wrapper = before_insert;
	}
	ReleaseSysCache(tuple);
	return wrapper;
}

static void
forget_wrappers(Datum argument, int cache, uint32 hash)
{
	memset(recent, 0, sizeof(recent));
}

static PGFunction
wrapper_of(Oid function)
{
	int			place = function % lengthof(recent);

	if (recent[place].function != function || !recent[place].wrapper)
	{
		recent[place].wrapper = choose_wrapper(function);
		recent[place].function = function;
	}
	return recent[place].wrapper;
}

/* A function with a SET clause reaches the hook without this. */
static bool
needs_hook(Oid function)
{
	PGFunction	wrapper = function >= FirstNormalObjectId ? wrapper_of(function) : NULL;

	if (guard_needs_hook(function) || (prev_needs_hook && prev_needs_hook(function)))
		return true;
	return wrapper && (wrapper == adjust || !superuser() || !has_guard_scope() || (wrapper == call_unguarded && is_guarded()));
}

static void
wrap_call(FmgrHookEventType event, FmgrInfo *function, Datum *argument)
{
	PGFunction	wrapper = event == FHET_START ? wrapper_of(function->fn_oid) : NULL;

	/* The address in `function` is no source for it: all hooks may change that. */
	if (wrapper && !plpgsql_handler)
		plpgsql_handler = (PGFunction) load_external_function("$libdir/plpgsql", "plpgsql_call_handler", true, NULL);
	/* First, so that the wrappers of other hooks go around it. */
	if (wrapper)
		function->fn_addr = wrapper;
	else if (event == FHET_START && is_untrusted(function->fn_oid))
		function->fn_addr = call_untrusted;
	if (prev_hook)
		prev_hook(event, function, argument);
}

void
union_hooks(void)
{
	/* PostgreSQL loads a function's language before it calls the hook.  That would take a quarter of a session's first write. */
	if (wal_level >= WAL_LEVEL_LOGICAL)
		load_file("$libdir/plpgsql", false);
	guard_hooks();
	copies_hook();
	plans_hook();
	expressions_hook();
	bells_hook();
	CacheRegisterSyscacheCallback(PROCOID, forget_wrappers, 0);
	prev_needs_hook = needs_fmgr_hook;
	needs_fmgr_hook = needs_hook;
	prev_hook = fmgr_hook;
	fmgr_hook = wrap_call;
}
