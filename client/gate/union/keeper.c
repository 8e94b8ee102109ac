/*
 * keeper.c - who makes a cross_region commit survive its region.
 *
 * The union does that for what is in a batch.  Local tables and large objects
 * are in none, so they need the group.  A transaction can choose its
 * durability after its writes, so every one notes its tables.
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/catalog.h"
#include "catalog/namespace.h"
#include "catalog/objectaccess.h"
#include "catalog/pg_class.h"
#include "catalog/pg_largeobject.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "storage/lock.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

#include "receipts.h"
#include "tables.h"

static ExecutorCheckPerms_hook_type prev_check = NULL;
static object_access_hook_type prev_access = NULL;

/* The tables and catalogs that this transaction may have written. */
static List *written = NIL;

static void
note_write(Oid relation)
{
	MemoryContext outer = MemoryContextSwitchTo(TopTransactionContext);

	written = list_append_unique_oid(written, relation);
	MemoryContextSwitchTo(outer);
}

static void
forget_writes(XactEvent event, void *argument)
{
	if (event != XACT_EVENT_PRE_COMMIT)
		written = NIL;
}

/* COPY and the statements of triggers pass here too, and those with which the union adapts the catalog to a new table. */
static bool
note_statement(CHECK_PARAMETERS)
{
	ListCell   *cell;

	foreach(cell, range_table)
	{
		RangeTblEntry *entry = lfirst(cell);

		if (entry->rtekind == RTE_RELATION && entry->rellockmode >= RowExclusiveLock && !IsCatalogRelationOid(entry->relid))
			note_write(entry->relid);
	}
	return !prev_check || prev_check(CHECK_ARGUMENTS);
}

static void
note_object(ObjectAccessType access, Oid catalog, Oid object, int part, void *argument)
{
	if (access == OAT_TRUNCATE)
		note_write(object);
	else if (catalog == LargeObjectRelationId)
		note_write(catalog);
	else if (access == OAT_DROP && catalog == RelationRelationId && object == get_relname_relid("outbox", get_namespace_oid("regent", true)))
		end_receipts();
	if (prev_access)
		prev_access(access, catalog, object, part, argument);
}

static bool
is_local_table(Oid relation, Oid union_schema)
{
	char		kind = get_rel_relkind(relation);

	return (kind == RELKIND_RELATION || kind == RELKIND_PARTITIONED_TABLE) && get_rel_persistence(relation) == RELPERSISTENCE_PERMANENT &&
		get_rel_namespace(relation) != union_schema && !OidIsValid(get_trigger_oid(relation, "!regent", true));
}

/* A replica's session fires no trigger.  Reading a large object takes the same lock as writing it. */
static bool
has_local_writes(Oid union_schema)
{
	LOCKTAG		large_objects;
	ListCell   *cell;

	foreach(cell, written)
		if (is_local_table(lfirst_oid(cell), union_schema))
			return true;
	SET_LOCKTAG_RELATION(large_objects, MyDatabaseId, LargeObjectRelationId);
	return SessionReplicationRole == SESSION_REPLICATION_ROLE_REPLICA || holds_lock(&large_objects, RowExclusiveLock);
}

Keeper
keeper_in_union(bool has_local_changes)
{
	Oid			schema = get_namespace_oid("regent", true);
	bool		has_batches = has_written_queue("outbox");
	bool		is_local;

	if (!is_union_schema(schema))
		return KEEPER_GROUP;
	is_local = has_local_changes || has_local_writes(schema);
	if (!has_batches && !has_written_queue("journal"))
		return is_local ? KEEPER_GROUP : KEEPER_UNION;
	hold_commit_until_stored(has_batches);
	return is_local ? KEEPER_BOTH : KEEPER_UNION;
}

void
keeper_hooks(void)
{
	prev_check = ExecutorCheckPerms_hook;
	ExecutorCheckPerms_hook = note_statement;
	prev_access = object_access_hook;
	object_access_hook = note_object;
	RegisterXactCallback(forget_writes, NULL);
}
