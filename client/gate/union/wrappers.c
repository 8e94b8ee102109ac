/*
 * wrappers.c - chooses what runs in place of each function of the schema "regent".
 */
#include "postgres.h"

#include "access/htup_details.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "commands/proclang.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/syscache.h"

#include "chunks.h"
#include "context.h"
#include "join.h"
#include "layout.h"
#include "tables.h"

static needs_fmgr_hook_type prev_needs_hook = NULL;
static fmgr_hook_type prev_hook = NULL;

/* The latest wrappers, by the lowest bits of their functions.  Each statement asks for those of its triggers. */
static struct
{
	Oid			function;
	PGFunction	wrapper;
}			recent[64];

static Datum
capture(PG_FUNCTION_ARGS)
{
	if (CALLED_AS_TRIGGER(fcinfo) && capture_event((TriggerData *) fcinfo->context))
		return PointerGetDatum(NULL);
	return call_body(fcinfo);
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

	return row ? PointerGetDatum(row) : call_body(fcinfo);
}

static Datum
before_insert(PG_FUNCTION_ARGS)
{
	if (CALLED_AS_TRIGGER(fcinfo) && has_own_numbers((TriggerData *) fcinfo->context))
		return PointerGetDatum(NULL);
	return call_body(fcinfo);
}

static Datum
join_state(PG_FUNCTION_ARGS)
{
	ArrivingRow row;
	Datum		result;

	if (PG_ARGISNULL(0) || PG_ARGISNULL(1) || !superuser())
		return call_as_caller(fcinfo);
	/* For the names of the table and its key.  The join takes a stronger lock in any case. */
	(void) layout_of_number(PG_GETARG_INT32(0), AccessShareLock);
	name_row_in_errors(&row, PG_GETARG_INT32(0), &PG_GETARG_JSONB_P(1)->root);
	result = call_as_caller(fcinfo);
	error_context_stack = row.context.previous;
	return result;
}

static Datum
apply_batch(PG_FUNCTION_ARGS)
{
	ArrivingBatch batch;
	Datum		result;

	if (PG_ARGISNULL(0) || PG_ARGISNULL(1))
		return call_as_caller(fcinfo);
	name_batch_in_errors(&batch, text_to_cstring(PG_GETARG_TEXT_PP(0)), PG_GETARG_INT64(1));
	result = call_as_caller(fcinfo);
	error_context_stack = batch.context.previous;
	return result;
}

static bool
has_arguments(Form_pg_proc function, Oid first, Oid second)
{
	return function->pronargs >= 2 && function->proargtypes.values[0] == first && function->proargtypes.values[1] == second;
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

static bool
belongs_to_union(Form_pg_proc function)
{
	return is_union_schema(function->pronamespace) &&
		function->prolang == get_language_oid("plpgsql", true) && superuser_arg(function->proowner);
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
		else if (strcmp(NameStr(function->proname), "join_state") == 0 && has_arguments(function, INT4OID, JSONBOID))
			wrapper = join_state;
		else if (strcmp(NameStr(function->proname), "apply_batch") == 0 && has_arguments(function, TEXTOID, INT8OID))
			wrapper = apply_batch;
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
	return wrapper && (wrapper == adjust || wrapper == join_state || wrapper == apply_batch ||
					   !superuser() || !has_guard_scope() || (wrapper == call_unguarded && is_guarded()));
}

static void
wrap_call(FmgrHookEventType event, FmgrInfo *function, Datum *argument)
{
	PGFunction	wrapper = event == FHET_START ? wrapper_of(function->fn_oid) : NULL;

	/* The address in `function` is no source for it: all hooks may change that. */
	if (wrapper)
		find_plpgsql();
	if (wrapper && wrapper != capture && wrapper != capture_as_owner && wrapper != adjust)
		write_chunks();
	/* First, so that the wrappers of other hooks go around it. */
	if (wrapper)
		function->fn_addr = wrapper;
	else if (event == FHET_START && is_untrusted(function->fn_oid))
		function->fn_addr = call_untrusted;
	if (prev_hook)
		prev_hook(event, function, argument);
}

void
wrappers_hooks(void)
{
	/* PostgreSQL loads a function's language before it calls the hook.  That would take a quarter of a session's first write. */
	if (wal_level >= WAL_LEVEL_LOGICAL)
		load_file("$libdir/plpgsql", false);
	CacheRegisterSyscacheCallback(PROCOID, forget_wrappers, 0);
	prev_needs_hook = needs_fmgr_hook;
	needs_fmgr_hook = needs_hook;
	prev_hook = fmgr_hook;
	fmgr_hook = wrap_call;
}
