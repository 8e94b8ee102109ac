/*
 * queues.c - reads and writes the common tables of the schema "regent".
 *
 * Every read goes through an index.  A queue's file may be large and full of dead
 * rows, whatever its statistics say.
 */
#include "postgres.h"

#include "access/table.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_collation.h"
#include "executor/executor.h"
#include "executor/spi.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

#include "batches.h"
#include "fallbacks.h"
#include "tables.h"

/* The revisions of the schema whose SQL these files equal.  The agent can upgrade that under a running gate. */
#define FIRST_REVISION 6
#define LAST_REVISION 8
#define MOST_ARGUMENTS 3

/* An upgrade and a copy both replace functions, so these hold until a function changes. */
static uint64 function_changes = 1;
static uint64 known_at = 0;
static Oid	schema;
static int	revision;
static char writer[32];

static void
count_function_change(Datum argument, int cache, uint32 hash)
{
	function_changes++;
}

static bool
has_known_revision(void)
{
	Relation	table = table_open(queue_id("membership"), AccessShareLock);
	SysScanDesc scan = systable_beginscan(table, InvalidOid, false, GetActiveSnapshot(), 0, NULL);
	HeapTuple	row = systable_getnext(scan);
	int			column = SPI_fnumber(table->rd_att, "revision");
	bool		is_null;

	revision = row && column > 0 ? DatumGetInt32(heap_getattr(row, column, table->rd_att, &is_null)) : 0;
	systable_endscan(scan);
	table_close(table, AccessShareLock);
	return revision >= FIRST_REVISION && revision <= LAST_REVISION;
}

bool
can_move_batches(void)
{
	static bool is_watching = false;
	uint64		changes = function_changes;

	if (!fast_paths || !superuser() || IsolationUsesXactSnapshot() || XactReadOnly || IsInParallelMode())
		return false;
	if (known_at == changes)
		return true;
	if (!is_watching)
		CacheRegisterSyscacheCallback(PROCOID, count_function_change, 0);
	is_watching = true;
	schema = get_namespace_oid("regent", false);
	PushActiveSnapshot(GetTransactionSnapshot());
	if (has_known_revision())
	{
		strlcpy(writer, TextDatumGetCString(call_sql("writer", 0, NULL)), sizeof(writer));
		known_at = changes;
	}
	PopActiveSnapshot();
	return known_at == changes;
}

bool
has_revision(int wanted)
{
	return revision >= wanted;
}

int
local_region(void)
{
	return atoi(writer);
}

const char *
local_writer(void)
{
	return writer;
}

static void
expect_of_schema(bool condition, const char *name)
{
	if (!condition)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("regent.%s is missing, or is not as Regent has made it", name),
				 errhint("Undo any manual change of the schema regent.")));
}

Oid
queue_id(const char *name)
{
	Oid			relation = get_relname_relid(name, schema);

	expect_of_schema(OidIsValid(relation), name);
	return relation;
}

/* ---------- reading ---------- */

ScanKeyData
condition_on(AttrNumber column, StrategyNumber strategy, RegProcedure comparison, Datum value)
{
	ScanKeyData key;

	ScanKeyInit(&key, column, strategy, comparison, value);
	return key;
}

static Reader
begin_reading_by(const char *table, const char *index, int key_count, ScanKey keys)
{
	Reader		reader = {.table = table_open(queue_id(table), AccessShareLock)};

	reader.index = index_open(queue_id(index), AccessShareLock);
	reader.scan = systable_beginscan_ordered(reader.table, reader.index, GetActiveSnapshot(), key_count, keys);
	return reader;
}

Reader
begin_reading(const char *table, int key_count, ScanKey keys)
{
	char		index[NAMEDATALEN];

	snprintf(index, sizeof(index), "%s_pkey", table);
	return begin_reading_by(table, index, key_count, keys);
}

bool
read_next(Reader *reader)
{
	CHECK_FOR_INTERRUPTS();
	reader->row = systable_getnext_ordered(reader->scan, ForwardScanDirection);
	return reader->row != NULL;
}

bool
read_previous(Reader *reader)
{
	reader->row = systable_getnext_ordered(reader->scan, BackwardScanDirection);
	return reader->row != NULL;
}

void
end_reading(Reader *reader)
{
	systable_endscan_ordered(reader->scan);
	index_close(reader->index, NoLock);
	table_close(reader->table, NoLock);
}

Datum
read_column(Reader *reader, const char *name)
{
	int			column = SPI_fnumber(reader->table->rd_att, name);
	bool		is_null;
	Datum		value;

	expect_of_schema(column > 0, RelationGetRelationName(reader->table));
	value = heap_getattr(reader->row, column, reader->table->rd_att, &is_null);
	return is_null ? 0 : value;
}

static bool
finds_row(Reader reader)
{
	bool		is_found = read_next(&reader);

	end_reading(&reader);
	return is_found;
}

bool
has_row_where(const char *table, int key_count, ScanKey keys)
{
	return finds_row(begin_reading(table, key_count, keys));
}

bool
has_misfits(void)
{
	return finds_row(begin_reading_by("waiting", "waiting_misfits", 0, NULL));
}

/* ---------- writing and calling ---------- */

void
append_row(const char *table, int column_count, Datum *values, bool *nulls)
{
	Relation	relation = table_open(queue_id(table), RowExclusiveLock);
	EState	   *executor = CreateExecutorState();
	MemoryContext outer = MemoryContextSwitchTo(executor->es_query_cxt);
	ResultRelInfo *target = makeNode(ResultRelInfo);
	TupleTableSlot *row = MakeSingleTupleTableSlot(relation->rd_att, &TTSOpsVirtual);

	column_count -= relation->rd_att->natts < column_count && nulls[column_count - 1];
	expect_of_schema(relation->rd_att->natts == column_count, table);
	memcpy(row->tts_values, values, column_count * sizeof(Datum));
	memcpy(row->tts_isnull, nulls, column_count * sizeof(bool));
	simple_table_tuple_insert(relation, ExecStoreVirtualTuple(row));
	target->ri_RelationDesc = relation;
	ExecOpenIndices(target, false);
	insert_index_entries(target, row, executor);
	ExecCloseIndices(target);
	ExecDropSingleTupleTableSlot(row);
	MemoryContextSwitchTo(outer);
	FreeExecutorState(executor);
	table_close(relation, NoLock);
}

void
renew_snapshot(void)
{
	CommandCounterIncrement();
	PopActiveSnapshot();
	PushActiveSnapshot(GetTransactionSnapshot());
}

Datum
call_sql(const char *name, int count, const Datum *arguments)
{
	LOCAL_FCINFO(call, MOST_ARGUMENTS);
	List	   *full_name = list_make2(makeString("regent"), makeString(pstrdup(name)));
	FuncCandidateList found = FuncnameGetCandidates(full_name, count, NIL, false, false, false, false);
	FmgrInfo	function;
	Datum		result;

	Assert(count <= MOST_ARGUMENTS);
	expect_of_schema(found && !found->next, name);
	fmgr_info(found->oid, &function);
	InitFunctionCallInfoData(*call, &function, count, DEFAULT_COLLATION_OID, NULL, NULL);
	for (int place = 0; place < count; place++)
		call->args[place] = (NullableDatum) {arguments[place], false};
	renew_snapshot();
	result = FunctionCallInvoke(call);
	renew_snapshot();
	return call->isnull ? 0 : result;
}

/* ---------- messages ---------- */

JsonbValue *
member_of(JsonbContainer *object, const char *key)
{
	return JsonContainerIsObject(object) ? getKeyJsonValueFromContainer(object, key, strlen(key), NULL) : NULL;
}

bool
is_text(JsonbValue *value, const char *text)
{
	return value && value->type == jbvString && value->val.string.len == strlen(text) &&
		memcmp(value->val.string.val, text, value->val.string.len) == 0;
}

int64
integer_or_zero(JsonbValue *value)
{
	return value && value->type == jbvNumeric ? DatumGetInt64(DirectFunctionCall1(numeric_int8, NumericGetDatum(value->val.numeric))) : 0;
}
