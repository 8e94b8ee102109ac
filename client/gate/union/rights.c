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

#include "access/xact.h"
#include "catalog/namespace.h"
#include "executor/spi.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"

#include "tables.h"

static PGFunction plpgsql_handler = NULL;

void
find_plpgsql(void)
{
	if (!plpgsql_handler)
		plpgsql_handler = (PGFunction) load_external_function("$libdir/plpgsql", "plpgsql_call_handler", true, NULL);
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
Datum
call_unguarded(PG_FUNCTION_ARGS)
{
	return call_with_guard(GUARD_OFF, call_as_caller, fcinfo);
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

Datum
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
