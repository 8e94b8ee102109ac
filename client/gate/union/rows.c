/*
 * rows.c - finds and writes rows without a statement.
 */
#include "postgres.h"

#include "access/genam.h"
#include "access/heapam.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_am.h"
#include "commands/trigger.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

#include "../compat.h"
#include "rows.h"

/* ---------- reading ---------- */

KeyIndex *
describe_key(Oid oid, MemoryContext memory)
{
	Relation	index = index_open(oid, AccessShareLock);
	int			count = IndexRelationGetNumberOfKeyAttributes(index);
	MemoryContext outer = MemoryContextSwitchTo(memory);
	KeyIndex   *key = palloc(offsetof(KeyIndex, keys) + count * sizeof(ScanKeyData));

	key->index = oid;
	key->count = count;
	for (int place = 0; place < count; place++)
	{
		Oid			type = index->rd_opcintype[place];
		Oid			equals = get_opfamily_member(index->rd_opfamily[place], type, type, BTEqualStrategyNumber);

		ScanKeyInit(&key->keys[place], place + 1, BTEqualStrategyNumber, get_opcode(equals), 0);
		key->keys[place].sk_collation = index->rd_indcollation[place];
	}
	MemoryContextSwitchTo(outer);
	index_close(index, AccessShareLock);
	return key;
}

static bool
find_in_active_snapshot(Relation relation, KeyIndex *described, Datum *key, TupleTableSlot *found)
{
	Relation	index = index_open(described->index, AccessShareLock);
	ScanKeyData keys[INDEX_MAX_KEYS];
	IndexScanDesc scan;
	bool		is_found;

	for (int place = 0; place < described->count; place++)
	{
		keys[place] = described->keys[place];
		keys[place].sk_argument = key[place];
		keys[place].sk_func.fn_mcxt = CurrentMemoryContext;
	}
	scan = begin_index_scan(relation, index, GetActiveSnapshot(), described->count);
	index_rescan(scan, keys, described->count, NULL, 0);
	is_found = index_getnext_slot(scan, ForwardScanDirection, found);
	index_endscan(scan);
	index_close(index, NoLock);
	return is_found;
}

bool
find_by_key(Relation relation, KeyIndex *index, Datum *key, TupleTableSlot *found)
{
	bool		is_found;

	PushActiveSnapshot(GetTransactionSnapshot());
	is_found = find_in_active_snapshot(relation, index, key, found);
	PopActiveSnapshot();
	return is_found;
}

/* Returns false if another transaction has replaced that version. */
static bool
lock_version(Relation relation, LockTupleMode mode, TupleTableSlot *row)
{
	ItemPointerData version = row->tts_tid;
	TM_FailureData failure;
	TM_Result	result = table_tuple_lock(relation, &version, GetActiveSnapshot(), row, GetCurrentCommandId(true), mode,
										  LockWaitBlock, 0, &failure);

	if (result == TM_Ok)
		return true;
	if (result != TM_Updated && result != TM_Deleted)
		elog(ERROR, "regent gate: could not lock a row of \"%s\" (result %d)", RelationGetRelationName(relation), result);
	if (IsolationUsesXactSnapshot())
		ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE), errmsg("could not serialize access due to concurrent update")));
	return false;
}

bool
lock_by_key(Relation relation, KeyIndex *index, Datum *key, LockTupleMode mode, TupleTableSlot *found)
{
	bool		is_found;
	bool		is_locked;

	do
	{
		CHECK_FOR_INTERRUPTS();
		PushActiveSnapshot(GetTransactionSnapshot());
		is_found = find_in_active_snapshot(relation, index, key, found);
		is_locked = is_found && lock_version(relation, mode, found);
		PopActiveSnapshot();
	} while (is_found && !is_locked);
	return is_found;
}

bool
read_first_row(Oid table, const char *column, Snapshot snapshot, Datum *value)
{
	Snapshot	registered = RegisterSnapshot(snapshot);
	Relation	relation = table_open(table, AccessShareLock);
	SysScanDesc scan = systable_beginscan(relation, InvalidOid, false, registered, 0, NULL);
	HeapTuple	row = systable_getnext(scan);
	bool		is_null = true;

	for (int index = 0; row && index < relation->rd_att->natts; index++)
		if (strcmp(NameStr(TupleDescAttr(relation->rd_att, index)->attname), column) == 0)
			*value = heap_getattr(row, index + 1, relation->rd_att, &is_null);
	systable_endscan(scan);
	table_close(relation, NoLock);
	UnregisterSnapshot(registered);
	return !is_null;
}

bool
read_only_row(const char *table, const char *column, Snapshot snapshot, Datum *value)
{
	return read_first_row(get_relname_relid(table, get_namespace_oid("regent", false)), column, snapshot, value);
}

int64
last_value_or(Oid sequence, int64 unused)
{
	LOCAL_FCINFO(call, 1);
	Datum		value;

	InitFunctionCallInfoData(*call, NULL, 1, InvalidOid, NULL, NULL);
	call->args[0] = (NullableDatum) {ObjectIdGetDatum(sequence), false};
	value = pg_sequence_last_value(call);
	return call->isnull ? unused : DatumGetInt64(value);
}

/* ---------- writing ---------- */

static bool
is_plain_index(Oid oid)
{
	Relation	index = index_open(oid, AccessShareLock);
	bool		result = index->rd_rel->relam == BTREE_AM_OID && index->rd_index->indimmediate && !index->rd_index->indisexclusion &&
		heap_attisnull(index->rd_indextuple, Anum_pg_index_indexprs, NULL) &&
		heap_attisnull(index->rd_indextuple, Anum_pg_index_indpred, NULL);

	index_close(index, AccessShareLock);
	return result;
}

bool
is_plain(Relation relation)
{
	ListCell   *cell;

	for (int place = 0; relation->trigdesc && place < relation->trigdesc->numtriggers; place++)
		if (relation->trigdesc->triggers[place].tgenabled != TRIGGER_DISABLED)
			return false;
	foreach(cell, RelationGetIndexList(relation))
		if (!is_plain_index(lfirst_oid(cell)))
			return false;
	return relation->rd_tableam == GetHeapamTableAmRoutine() && relation->rd_rel->relchecks == 0;
}

static HeapTuple
form_row(Relation relation, Datum *values, bool *nulls)
{
	for (int index = 0; index < relation->rd_att->natts; index++)
		if (nulls[index] && TupleDescAttr(relation->rd_att, index)->attnotnull)
			elog(ERROR, "regent gate: column %d of \"%s\" must not be null", index + 1, RelationGetRelationName(relation));
	return heap_form_tuple(relation->rd_att, values, nulls);
}

/* Returns false if a UNIQUE_CHECK_PARTIAL has met an equal key. */
static bool
index_row(Relation relation, HeapTuple row, Datum *values, bool *nulls, IndexUniqueCheck check, bool is_update)
{
	List	   *indexes = RelationGetIndexList(relation);
	ListCell   *cell;
	bool		is_new = true;

	foreach(cell, indexes)
	{
		Relation	index = index_open(lfirst_oid(cell), RowExclusiveLock);
		Form_pg_index form = index->rd_index;
		Datum		key[INDEX_MAX_KEYS];
		bool		key_nulls[INDEX_MAX_KEYS];

		for (int place = 0; place < form->indnatts; place++)
		{
			key[place] = values[form->indkey.values[place] - 1];
			key_nulls[place] = nulls[form->indkey.values[place] - 1];
		}
		/* A B-tree needs no IndexInfo. */
		if (form->indisready && form->indisunique)
			is_new &= index_insert(index, key, key_nulls, &row->t_self, relation, check, is_update, NULL);
		else if (form->indisready)
			index_insert(index, key, key_nulls, &row->t_self, relation, UNIQUE_CHECK_NO, is_update, NULL);
		index_close(index, NoLock);
	}
	list_free(indexes);
	return is_new;
}

void
insert_plain(Relation relation, Datum *values, bool *nulls)
{
	HeapTuple	row = form_row(relation, values, nulls);

	simple_heap_insert(relation, row);
	index_row(relation, row, values, nulls, UNIQUE_CHECK_YES, false);
	heap_freetuple(row);
}

/* As with ON CONFLICT, nobody waits for the transaction of a row that was taken back. */
bool
insert_plain_if_new(Relation relation, Datum *values, bool *nulls)
{
	HeapTuple	row = form_row(relation, values, nulls);
	uint32		token = SpeculativeInsertionLockAcquire(GetCurrentTransactionId());
	bool		is_new;

	HeapTupleHeaderSetSpeculativeToken(row->t_data, token);
	heap_insert(relation, row, GetCurrentCommandId(true), HEAP_INSERT_SPECULATIVE, NULL);
	is_new = index_row(relation, row, values, nulls, UNIQUE_CHECK_PARTIAL, false);
	if (is_new)
		heap_finish_speculative(relation, &row->t_self);
	else
		heap_abort_speculative(relation, &row->t_self);
	SpeculativeInsertionLockRelease(GetCurrentTransactionId());
	heap_freetuple(row);
	return is_new;
}

bool
update_plain(Relation relation, ItemPointer former, Datum *values, bool *nulls)
{
	HeapTuple	row = form_row(relation, values, nulls);
	TM_FailureData failure;
	LockTupleMode mode;
	TM_Result	result = update_heap_row(relation, former, row, &failure, &mode);

	if (result == TM_Ok && !HeapTupleIsHeapOnly(row))
		index_row(relation, row, values, nulls, UNIQUE_CHECK_YES, true);
	heap_freetuple(row);
	return result == TM_Ok;
}
