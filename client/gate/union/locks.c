/*
 * locks.c - gives regent.lock() keys that no client can take.
 *
 * Any role may take any advisory lock, and would stop a union with one of its
 * keys.  PostgreSQL's functions put 1 or 2 into the last field of the lock tag,
 * which pg_locks shows as objsubid.  This replacement puts 3 there.
 *
 * Temporary objects hold a replay up like locks, so it also shows whose they are.
 */
#include "postgres.h"

#include "catalog/namespace.h"
#include "catalog/pg_type.h"
#include "executor/functions.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "storage/lock.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"

#include "ddl.h"
#include "tables.h"

#define KEY_SPACE 3

static fmgr_hook_type prev_hook = NULL;
static char *unused_value;

static LOCKTAG
tag_of(Oid subject, int32 part)
{
	LOCKTAG		tag;

	SET_LOCKTAG_ADVISORY(tag, MyDatabaseId, subject, part, KEY_SPACE);
	return tag;
}

static bool
acquire(LOCKTAG tag, LOCKMODE mode, bool is_kept, bool waits)
{
	if (LockAcquire(&tag, mode, is_kept, !waits) == LOCKACQUIRE_NOT_AVAIL)
		return false;
	/* The previous holder may have replaced the functions of a table. */
	AcceptInvalidationMessages();
	return true;
}

bool
take_union_lock(Oid subject, int32 part, LOCKMODE mode, bool waits)
{
	return acquire(tag_of(subject, part), mode, false, waits);
}

/* SQL cannot release a transaction's lock early. */
void
release_union_lock(Oid subject, int32 part, LOCKMODE mode)
{
	LOCKTAG		tag = tag_of(subject, part);

	LockRelease(&tag, mode, false);
}

/* client/union/sql/lock.sql explains the arguments. */
static Datum
take_lock(PG_FUNCTION_ARGS)
{
	LOCKTAG		tag = tag_of(PG_GETARG_OID(0), PG_GETARG_INT32(2));
	const char *action = text_to_cstring(PG_GETARG_TEXT_PP(1));
	LOCKMODE	mode = strstr(action, "share") ? ShareLock : ExclusiveLock;

	if (!superuser())
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE), errmsg("permission denied for the locks of a union")));
	if (strcmp(action, "release") == 0)
		PG_RETURN_BOOL(LockRelease(&tag, mode, true));
	PG_RETURN_BOOL(acquire(tag, mode, strstr(action, "keep") != NULL, strstr(action, "try") == NULL));
}

static bool
is_lock_function(FmgrInfo *function)
{
	static const Oid expected[] = {REGCLASSOID, TEXTOID, INT4OID};
	Oid		   *types;
	int			count;

	return function->fn_addr == fmgr_sql && function->fn_nargs == lengthof(expected) &&
		function->fn_strict && !function->fn_retset &&
		get_func_signature(function->fn_oid, &types, &count) == BOOLOID && memcmp(types, expected, sizeof(expected)) == 0 &&
		strcmp(get_func_name(function->fn_oid), "lock") == 0 &&
		get_func_namespace(function->fn_oid) == get_namespace_oid("regent", true);
}

static void
replace_lock_function(FmgrHookEventType event, FmgrInfo *function, Datum *argument)
{
	if (prev_hook)
		prev_hook(event, function, argument);
	if (event == FHET_START && is_lock_function(function))
		function->fn_addr = take_lock;
}

static LOCKTAG
schema_tag(void)
{
	return tag_of(get_relname_relid("shared", get_namespace_oid("regent", true)), 0);
}

/* The lock with which regent.before_statement excludes other schema changes. */
bool
holds_schema_lock(void)
{
	LOCKTAG		tag = schema_tag();

	return holds_lock(&tag, ExclusiveLock);
}

void
release_schema_lock(void)
{
	LOCKTAG		tag = schema_tag();

	if (holds_schema_lock())
		LockRelease(&tag, ExclusiveLock, false);
}

/* {OID of a temporary schema in this database: its process}.  SQL cannot tell that on PostgreSQL 15. */
static const char *
show_temporary_schemas(void)
{
	StringInfo	entries = makeStringInfo();

	for (int place = 0; ProcGlobal && place < MaxBackends; place++)
	{
		PGPROC	   *process = &ProcGlobal->allProcs[place];

		if (process->databaseId == MyDatabaseId && OidIsValid(process->tempNamespaceId) && BackendPidGetProc(process->pid) == process)
			appendStringInfo(entries, "%s\"%u\":%d", entries->len > 0 ? "," : "", process->tempNamespaceId, process->pid);
	}
	return psprintf("{%s}", entries->data);
}

void
union_lock_hooks(void)
{
	DefineCustomStringVariable("regent.temporary_schemas", "The process of each temporary schema.",
							   NULL, &unused_value, "", PGC_INTERNAL,
							   GUC_NO_SHOW_ALL | GUC_NOT_IN_SAMPLE | GUC_SUPERUSER_ONLY, NULL, NULL, show_temporary_schemas);
	prev_hook = fmgr_hook;
	fmgr_hook = replace_lock_function;
}
