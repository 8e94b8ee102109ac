/*
 * shadow.c - reads, changes and stores a shadow, and sends its state.
 *
 * client/union/sql/shadow.sql explains the columns.
 */
#include "postgres.h"

#include "access/htup_details.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "catalog/pg_type.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"

#include "chunks.h"
#include "partial.h"
#include "shadow.h"
#include "tables.h"

/* It has written each row that is as it was when its table became shared. */
#define FIRST_WRITER "0.0"

/* ---------- the stored row ---------- */

void
open_shadow(Shadow *shadow, Layout *layout, Relation shadows)
{
	shadow->layout = layout;
	shadow->relation = shadows;
	shadow->stored = table_slot_create(shadows, NULL);
	shadow->is_first = false;
	shadow->place = next_place();
	shadow->values = shadow->key + layout->shadow_key->count;
	shadow->nulls = shadow->key_nulls + layout->shadow_key->count;
	memset(shadow->key_nulls, false, sizeof(shadow->key_nulls));
}

void
close_shadow(Shadow *shadow)
{
	ExecDropSingleTupleTableSlot(shadow->stored);
}

bool
find_shadow(Shadow *shadow)
{
	bool		is_found = find_by_key(shadow->relation, shadow->layout->shadow_key, shadow->key, shadow->stored);

	/* Above the place of the write that it has found. */
	shadow->place = next_place();
	if (!is_found)
		return false;
	heap_deform_tuple(ExecFetchSlotHeapTuple(shadow->stored, false, NULL), shadow->relation->rd_att, shadow->key, shadow->key_nulls);
	return true;
}

bool
store_shadow(Shadow *shadow)
{
	if (!TTS_EMPTY(shadow->stored))
		return update_plain(shadow->relation, &shadow->stored->tts_tid, shadow->key, shadow->key_nulls);
	if (!shadow->is_first || IsolationUsesXactSnapshot())
		return insert_plain_if_new(shadow->relation, shadow->key, shadow->key_nulls);
	/* Any rival needs the lock on the row, under which a new snapshot has shown no shadow.  This saves a WAL record. */
	insert_plain(shadow->relation, shadow->key, shadow->key_nulls);
	return true;
}

bool
is_own_version(TupleTableSlot *row)
{
	HeapTuple	tuple = TTS_EMPTY(row) ? NULL : ExecFetchSlotHeapTuple(row, false, NULL);

	return tuple && TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetXmin(tuple->t_data));
}

/* ---------- fields ---------- */

void
set_field(Shadow *shadow, int field, Datum value)
{
	shadow->values[field] = value;
	shadow->nulls[field] = false;
}

/* A table without a key counts the copies of a row in one event and one record. */
static int
length_of(Layout *layout, int field)
{
	if (layout->is_keyless)
		return field == STAMPS ? 0 : 1;
	return field == RECORDS ? layout->record_count : layout->stamp_count;
}

Datum *
elements_of(Shadow *shadow, int field)
{
	int			length = length_of(shadow->layout, field);
	Datum	   *elements = palloc(length * sizeof(Datum));
	ArrayType  *array = length == 0 || shadow->nulls[field] ? NULL : DatumGetArrayTypeP(shadow->values[field]);
	Datum	   *values = NULL;
	bool	   *nulls = NULL;
	int			count = 0;

	if (array && field == RECORDS)
		deconstruct_array(array, JSONBOID, -1, false, TYPALIGN_INT, &values, &nulls, &count);
	else if (array)
		deconstruct_array(array, INT8OID, sizeof(int64), FLOAT8PASSBYVAL, TYPALIGN_DOUBLE, &values, &nulls, &count);
	for (int place = 0; place < length; place++)
	{
		/* An assignment to an empty array has made that place its first. */
		int64		stored = count > 0 ? (int64) place + 1 - ARR_LBOUND(array)[0] : -1;

		if (stored >= 0 && stored < count && !nulls[stored])
			elements[place] = values[stored];
		else
			elements[place] = field == RECORDS ? empty_object() : Int64GetDatum(field == STAMPS ? 1 : 0);
	}
	return elements;
}

void
set_elements(Shadow *shadow, int field, Datum *elements)
{
	int			length = length_of(shadow->layout, field);
	ArrayType  *array = field == RECORDS ? construct_array(elements, length, JSONBOID, -1, false, TYPALIGN_INT) :
		construct_array(elements, length, INT8OID, sizeof(int64), FLOAT8PASSBYVAL, TYPALIGN_DOUBLE);

	set_field(shadow, field, PointerGetDatum(array));
}

int64
add_event(Shadow *shadow)
{
	Datum		vector = PointerGetDatum(PG_DETOAST_DATUM(shadow->values[VECTOR]));
	int64		event = number_at(vector, shadow->layout->writer) + 1;

	set_field(shadow, VECTOR, with_pair(vector, shadow->layout->writer, json_number(event)));
	return event;
}

static Datum
total_in(JsonbValue *entry)
{
	expect_of_shadow(entry->type == jbvBinary);
	return numeric_of(getIthJsonbValueFromContainer(entry->val.binary.data, 1));
}

Datum
counter_with_total(Datum counter, Datum total, const char *writer, int64 event)
{
	JsonbIterator *entries = JsonbIteratorInit(object_in(counter));
	JsonbValue *former = value_at(object_in(counter), writer);
	JsonbValue	own[2] = {json_number(event), {.type = jbvNumeric}};
	JsonbIteratorToken token;
	JsonbValue	entry;

	while ((token = JsonbIteratorNext(&entries, &entry, true)) != WJB_DONE)
		if (token == WJB_VALUE)
			total = DirectFunctionCall2(numeric_sub, total, total_in(&entry));
	own[1].val.numeric = DatumGetNumeric(former ? DirectFunctionCall2(numeric_add, total, total_in(former)) : total);
	return with_pair(counter, writer, json_container(build_array(own, lengthof(own))));
}

Datum
numeric_in_column(Column *column, TupleTableSlot *row)
{
	return DirectFunctionCall3(numeric_in, CStringGetDatum(text_of(column, row->tts_values[column->index])),
							   ObjectIdGetDatum(InvalidOid), Int32GetDatum(-1));
}

/* ---------- new shadows ---------- */

/* All its stamps are 1. */
static void
begin_shadow(Shadow *shadow, int64 generation)
{
	memset(shadow->nulls, true, SHADOW_COLUMNS);
	set_field(shadow, GENERATION, DirectFunctionCall1(int84, Int64GetDatum(generation)));
	set_field(shadow, VECTOR, empty_object());
	set_field(shadow, OVERWRITES, shadow->values[VECTOR]);
	for (int field = STAMPS; field <= RECORDS; field++)
		set_elements(shadow, field, elements_of(shadow, field));
}

void
make_empty_shadow(Shadow *shadow, int64 generation)
{
	begin_shadow(shadow, generation);
	memset(ARR_DATA_PTR(DatumGetArrayTypeP(shadow->values[STAMPS])), 0, length_of(shadow->layout, STAMPS) * sizeof(int64));
}

/* Only the SQL knows the records of sets, flags and maps. */
static void
call_first_shadow(Shadow *shadow, TupleTableSlot *row)
{
	Oid			function = numbered_function(shadow->layout, "first_shadow", get_rel_type_id(shadow->layout->table));
	int			level = use_safe_path();
	HeapTupleData first = {.t_data = DatumGetHeapTupleHeader(OidFunctionCall1(function, ExecFetchSlotHeapTupleDatum(row)))};

	AtEOXact_GUC(false, level);
	first.t_len = HeapTupleHeaderGetDatumLength(first.t_data);
	heap_deform_tuple(&first, shadow->relation->rd_att, shadow->key, shadow->key_nulls);
}

bool
make_first_shadow(Shadow *shadow, TupleTableSlot *row)
{
	Layout	   *layout = shadow->layout;
	JsonbPair	first_event = json_pair(FIRST_WRITER, json_number(1));
	Datum	   *records;

	shadow->is_first = true;
	begin_shadow(shadow, 1);
	set_field(shadow, VECTOR, build_object(&first_event, 1));
	if (layout->record_count == 0)
		return true;
	records = elements_of(shadow, RECORDS);
	for (Column *column = layout->columns; column < layout->columns + layout->column_count; column++)
	{
		if (column->merging == COLLECTION && layout->relation == layout->table)
		{
			call_first_shadow(shadow, row);
			return true;
		}
		if (column->merging == COLLECTION || (column->merging == COUNTER && row->tts_isnull[column->index]))
			return false;
		if (column->merging == COUNTER)
			records[column->place] = counter_with_total(empty_object(), numeric_in_column(column, row), FIRST_WRITER, 1);
	}
	set_elements(shadow, RECORDS, records);
	return true;
}

/* ---------- states ---------- */

Datum
texts_of_row(Layout *layout, TupleTableSlot *row)
{
	return texts_without(layout, row, NULL);
}

Datum
texts_without(Layout *layout, TupleTableSlot *row, const bool *is_omitted)
{
	JsonbPair  *pairs = palloc(layout->column_count * sizeof(JsonbPair));

	for (int place = 0; place < layout->column_count; place++)
	{
		Column	   *column = &layout->columns[place];

		pairs[place] = json_pair(column->name, is_omitted && is_omitted[place] ? marker_of(column) :
								 row->tts_isnull[column->index] ? JSON_NULL : json_string(text_of(column, row->tts_values[column->index])));
	}
	return build_object(pairs, layout->column_count);
}

static JsonbValue
json_of_array(Shadow *shadow, int field)
{
	int			length = length_of(shadow->layout, field);
	Datum	   *elements = elements_of(shadow, field);
	JsonbValue *items = palloc(length * sizeof(JsonbValue));

	for (int place = 0; place < length; place++)
		items[place] = field == RECORDS ? json_container(elements[place]) : json_number(DatumGetInt64(elements[place]));
	return json_container(build_array(items, length));
}

static JsonbValue
json_of_field(Shadow *shadow, int field)
{
	return shadow->nulls[field] ? JSON_NULL : json_container(shadow->values[field]);
}

static Datum
state_of(Shadow *shadow, Datum texts, JsonbPair *extra)
{
	JsonbPair	pairs[9];
	int			count = 0;

	pairs[count++] = json_pair("g", json_number(DatumGetInt32(shadow->values[GENERATION])));
	pairs[count++] = json_pair("o", json_of_field(shadow, OVERWRITES));
	pairs[count++] = json_pair("r", json_of_array(shadow, RECORDS));
	if (shadow->layout->version != 0)
		pairs[count++] = json_pair("s", json_number(shadow->layout->version));
	pairs[count++] = json_pair("t", json_of_array(shadow, STAMPS));
	pairs[count++] = json_pair("v", json_of_field(shadow, VECTOR));
	pairs[count++] = json_pair("x", json_of_field(shadow, DELETED));
	if (extra)
		pairs[count++] = *extra;
	pairs[count++] = json_pair("row", json_container(texts));
	return build_object(pairs, count);
}

/* capture_event() has locked the outbox. */
void
send_state(Shadow *shadow, Datum texts, JsonbPair *extra)
{
	append_state(shadow->layout, shadow->place, state_of(shadow, texts, extra));
}
