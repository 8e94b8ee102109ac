/*
 * ddl_watch.c - runs a statement at home under the restrictions of its replay,
 * and notes what it uses.  client/union/sql/ddl/session.sql decides whether the
 * other regions can do the same.
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/objectaccess.h"
#include "catalog/objectaddress.h"
#include "catalog/pg_class.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_statistic_ext.h"
#include "commands/defrem.h"
#include "miscadmin.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

#include "ddl.h"

struct Watch
{
	Watch	   *outer;
	MemoryContext memory;
	int			restrictions;	/* those that it has added to the security context */
	int			earlier_flag;	/* XACT_FLAGS_ACCESSEDTEMPNAMESPACE before the statement */

	List	   *objects;		/* created or altered */
	StringInfo	touched;		/* for ddl_objects.c */
	Node	   *statement;
	List	   *catalogs;		/* one for each of them */
	List	   *read;			/* relations in the queries of its functions */
	List	   *written;
	List	   *volatile_calls; /* of built-in functions */
	Oid			created;		/* the first new relation */
	Oid			function;		/* the function that it defines */
	bool		uses_temporary;
	bool		uses_prepared;	/* a prepared statement or a cursor */
	bool		has_permanent_effect;
	bool		has_inner_utility;
};

/* NULL outside a captured statement, and inside its event triggers. */
static Watch *watch = NULL;
static int	depth = 0;

static object_access_hook_type prev_object_access = NULL;

bool
is_watching(void)
{
	return watch != NULL;
}

/* Returns the former flags. */
static int
change_security(int added, int removed)
{
	Oid			user;
	int			security;

	GetUserIdAndSecContext(&user, &security);
	SetUserIdAndSecContext(user, (security | added) & ~removed);
	return security;
}

static int
restrictions_of(Node *stmt)
{
	/* PostgreSQL restricts the code of indexes and materialized views itself.  Other queries are not replayed. */
	if (is_concurrent(stmt) || IsA(stmt, CreateTableAsStmt) || IsA(stmt, ExplainStmt) || IsA(stmt, ExecuteStmt))
		return 0;
	if (IsA(stmt, RefreshMatViewStmt))
		return 0;
	/* A view may turn out to be temporary, and a stored SET role travels as its result. */
	if (IsA(stmt, ViewStmt) || stored_settings(stmt) != NIL)
		return 0;
	return is_script_of_superuser(stmt) ? SECURITY_LOCAL_USERID_CHANGE : SECURITY_RESTRICTED_OPERATION;
}

Watch *
begin_watch(Node *stmt)
{
	Watch	   *own = palloc0(sizeof(Watch));
	int			restrictions = restrictions_of(stmt);

	if (depth++ == 0)
		watch_custom_settings();
	own->outer = watch;
	own->memory = CurrentMemoryContext;
	own->touched = makeStringInfo();
	own->statement = stmt;
	own->restrictions = restrictions & ~change_security(restrictions, 0);
	own->earlier_flag = MyXactFlags & XACT_FLAGS_ACCESSEDTEMPNAMESPACE;
	MyXactFlags &= ~XACT_FLAGS_ACCESSEDTEMPNAMESPACE;
	watch = own;
	return own;
}

/* Also after an error. */
void
end_watch(Watch *own)
{
	watch = own->outer;
	own->uses_temporary |= (MyXactFlags & XACT_FLAGS_ACCESSEDTEMPNAMESPACE) != 0;
	MyXactFlags |= own->earlier_flag;
	change_security(0, own->restrictions);
	if (--depth == 0)
		unwatch_custom_settings();
}

/* For an event trigger, which is no part of what the other regions replay. */
Datum
call_unwatched(PGFunction function, FunctionCallInfo call)
{
	Watch	   *own = watch;

	/* An inner statement may be restricted for a reason of its own. */
	int			security = change_security(0, own->has_inner_utility ? 0 : own->restrictions & SECURITY_RESTRICTED_OPERATION);

	own->uses_temporary |= (MyXactFlags & XACT_FLAGS_ACCESSEDTEMPNAMESPACE) != 0;
	watch = NULL;
	PG_TRY();
	{
		function(call);
	}
	PG_FINALLY();
	{
		watch = own;
		own->earlier_flag |= MyXactFlags & XACT_FLAGS_ACCESSEDTEMPNAMESPACE;
		MyXactFlags &= ~XACT_FLAGS_ACCESSEDTEMPNAMESPACE;
		change_security(security, 0);
	}
	PG_END_TRY();
	return (Datum) 0;
}

static void
note_oid(List **oids, Oid oid)
{
	MemoryContext memory = MemoryContextSwitchTo(watch->memory);

	*oids = list_append_unique_oid(*oids, oid);
	MemoryContextSwitchTo(memory);
}

void
watch_relation(Oid relation, bool is_written)
{
	if (watch)
		note_oid(is_written ? &watch->written : &watch->read, relation);
}

void
watch_utility(Node *stmt)
{
	if (watch == NULL)
		return;
	watch->has_inner_utility = true;
	watch->uses_prepared |= IsA(stmt, ExecuteStmt) || IsA(stmt, FetchStmt);
}

/* PostgreSQL notes the use of temporary relations, but not every change of another temporary object. */
static void
note_effect(Watch *own, Oid catalog, Oid object)
{
	Oid			schema = schema_of(catalog, object);

	if (isTempOrTempToastNamespace(schema))
		own->uses_temporary = true;
	else if (OidIsValid(schema))
		own->has_permanent_effect = true;
}

/* A new object is not visible yet. */
static void
note_object(ObjectAccessType access, Oid catalog, Oid object)
{
	MemoryContext memory = MemoryContextSwitchTo(watch->memory);

	watch->catalogs = lappend_oid(watch->catalogs, catalog);
	watch->objects = lappend_oid(watch->objects, object);
	MemoryContextSwitchTo(memory);
	if (access == OAT_POST_CREATE && catalog == RelationRelationId && !OidIsValid(watch->created))
		watch->created = object;
	if (catalog == ProcedureRelationId)
		watch->function = object;
}

static void
note_call(Oid function)
{
	if (function >= FirstNormalObjectId)
		watch->uses_temporary |= isTempNamespace(get_func_namespace(function));
	else if (func_volatile(function) == PROVOLATILE_VOLATILE)
		note_oid(&watch->volatile_calls, function);
}

static void
watch_object_access(ObjectAccessType access, Oid catalog, Oid object, int part, void *arg)
{
	if (access == OAT_FUNCTION_EXECUTE)
		note_function_start(object);
	if (access == OAT_TRUNCATE)
		note_truncation(object);
	else if (watch && (access == OAT_POST_CREATE || access == OAT_POST_ALTER))
		note_object(access, catalog, object);
	else if (watch && access == OAT_DROP)
		note_effect(watch, catalog, object);
	else if (watch && access == OAT_FUNCTION_EXECUTE)
		note_call(object);
	if (watch)
		list_object(watch->touched, access, catalog, object, part, arg);
	if (prev_object_access)
		prev_object_access(access, catalog, object, part, arg);
}

/* Once the statement's changes are visible, and before describe_use(). */
bool
was_only_temporary(Watch *own)
{
	for (int place = 0; place < list_length(own->objects); place++)
		note_effect(own, list_nth_oid(own->catalogs, place), list_nth_oid(own->objects, place));
	return own->uses_temporary && !own->has_permanent_effect;
}

void
describe_use(StringInfo json, Watch *own)
{
	add_json(json, "objects", describe_objects(own->touched, own->statement));
	add_json(json, "created", psprintf("%u", own->created));
	add_json(json, "defined_function", psprintf("%u", own->function));
	add_flag(json, "uses_temporary", own->uses_temporary);
	add_flag(json, "uses_prepared", own->uses_prepared);
	add_oids(json, "read", own->read);
	add_oids(json, "written", own->written);
	add_oids(json, "volatile_calls", own->volatile_calls);
	add_custom_settings(json);
}

void
watch_hooks(void)
{
	prev_object_access = object_access_hook;
	object_access_hook = watch_object_access;
}
