/*
 * leftovers.c - whether a commit leaves temporary objects, or channels that the
 * session listens on.  If it leaves none, their pins end.
 */
#include "postgres.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/indexing.h"
#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_namespace.h"
#include "utils/fmgroids.h"
#include "utils/memutils.h"

#include "proxy.h"

/* ---------- temporary objects ---------- */

/* ON COMMIT DROP comes after the last callback that may read the catalog, so those drops are counted off. */
static List *temporary_objects = NIL;
static bool has_listed = false;

void
list_temporary_objects(void)
{
	Oid			schema;
	Oid			toast_schema;
	ScanKeyData keys[2];
	Relation	catalog;
	SysScanDesc scan;
	HeapTuple	tuple;
	MemoryContext context;

	/* Without an xid nothing was created or dropped. */
	if (!(MyXactFlags & XACT_FLAGS_ACCESSEDTEMPNAMESPACE) || !TransactionIdIsValid(GetTopTransactionIdIfAny()))
		return;
	context = MemoryContextSwitchTo(TopTransactionContext);
	CommandCounterIncrement();
	GetTempNamespaceState(&schema, &toast_schema);
	ScanKeyInit(&keys[0], Anum_pg_depend_refclassid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(NamespaceRelationId));
	ScanKeyInit(&keys[1], Anum_pg_depend_refobjid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(schema));
	catalog = table_open(DependRelationId, AccessShareLock);
	scan = systable_beginscan(catalog, DependReferenceIndexId, true, NULL, lengthof(keys), keys);
	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_depend object = (Form_pg_depend) GETSTRUCT(tuple);

		temporary_objects = lappend_oid(temporary_objects, object->classid == RelationRelationId ? object->objid : InvalidOid);
	}
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
	MemoryContextSwitchTo(context);
	has_listed = true;
}

void
note_dropped_relation(Oid relation)
{
	temporary_objects = list_delete_oid(temporary_objects, relation);
}

/* At the end of each transaction.  Returns whether it is certain that none is left. */
bool
settle_temporary_objects(bool is_commit)
{
	bool		is_empty = is_commit && has_listed && temporary_objects == NIL;

	temporary_objects = NIL;
	has_listed = false;
	return is_empty;
}

/* ---------- channels ---------- */

typedef struct Channel
{
	bool		is_committed;
	bool		is_wanted;		/* if the current transaction commits */
	char		name[NAMEDATALEN];
} Channel;

static List *channels = NIL;

/* NULL means all known channels. */
void
note_channel(const char *name, bool is_wanted)
{
	bool		is_known = name == NULL;
	ListCell   *cell;

	foreach(cell, channels)
	{
		Channel    *channel = lfirst(cell);

		if (name != NULL && strcmp(channel->name, name) != 0)
			continue;
		is_known = true;
		channel->is_wanted = is_wanted;
	}
	if (is_wanted && !is_known)
	{
		MemoryContext context = MemoryContextSwitchTo(TopMemoryContext);
		Channel    *channel = palloc0(sizeof(Channel));

		channel->is_wanted = true;
		strlcpy(channel->name, name, sizeof(channel->name));
		channels = lappend(channels, channel);
		MemoryContextSwitchTo(context);
	}
}

/* At the end of each transaction.  Returns whether none is left. */
bool
settle_channels(bool is_commit)
{
	ListCell   *cell;

	foreach(cell, channels)
	{
		Channel    *channel = lfirst(cell);

		channel->is_committed = is_commit ? channel->is_wanted : channel->is_committed;
		channel->is_wanted = channel->is_committed;
		if (channel->is_committed)
			continue;
		channels = foreach_delete_current(channels, cell);
		pfree(channel);
	}
	return channels == NIL;
}
