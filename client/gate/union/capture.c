/*
 * capture.c - records the usual inserts and updates without PL/pgSQL.
 *
 * regent.record_N and regent.write_N in client/union/sql/table.sql define what a
 * write records.  This has the same result for a new key, and for an update that
 * keeps its key and changes no set, flag or map.  It leaves all else to them.
 * It runs no code of the table's owner.
 */
#include "postgres.h"

#include "access/tableam.h"
#include "access/detoast.h"
#include "access/table.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "catalog/pg_type.h"
#include "executor/executor.h"
#include "executor/spi.h"
#include "miscadmin.h"
#include "parser/parse_coerce.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/datum.h"
#include "utils/guc.h"
#include "utils/inval.h"
#include "utils/jsonb.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"
#include "utils/timestamp.h"
#include "utils/xid8.h"

#include "fallbacks.h"
#include "union.h"

#if PG_VERSION_NUM >= 150000

/* The newest revision of the schema whose capture this file equals.  The agent can upgrade that under a running gate. */
#define KNOWN_REVISION "6"

/* Stamps count from 2020, and PostgreSQL from 2000. */
#define STAMP_EPOCH INT64CONST(631152000000000)
#define MARK_BITS 12
#define MARK_MASK ((1 << MARK_BITS) - 1)
/* As in regent.omit_statements. */
#define LARGE_VALUE 2000

/* The columns of a shadow after its key, and those of regent.outbox. */
enum { GENERATION, VECTOR, DELETED, LAST, STAMPS, EVENTS, RECORDS, OVERWRITES, COUNTED, SHADOW_COLUMNS };
enum { TRANSACTION, PLACE, SENDER, RECIPIENT, KIND, WRITER, TABLE_NUMBER, CONTENT, IS_COPY, OUTBOX_COLUMNS };

typedef enum { KEY = 'k', STAMPED = 's', COUNTER = 'c', EXTREME = 'e', COLLECTION = 'o' } Merging;

typedef struct Column
{
	int			index;			/* in the tuple, from 0 */
	int			place;			/* in the key, the stamps or the records, from 0 */
	Merging		merging;
	bool		is_cast;		/* to_text returns a text, not a C string */
	FmgrInfo	to_text;
} Column;

/* The result of regent.capture_layout for a table or partition. */
typedef struct Layout
{
	Oid			relation;
	bool		is_current;
	MemoryContext memory;
	int			column_count;	/* 0 if PL/pgSQL records all its writes */
	Column	   *columns;
	Oid			trigger_function;
	Oid			shadow;
	Oid			outbox;
	Oid			generation;
	FmgrInfo	first_shadow;
	SPIPlanPtr	insert_shadow;
	int			number;
	int			version;
	int			stamp_count;
	int			record_count;
	int			mark;
	char	   *writer;
	bool		omits_large;
} Layout;

typedef struct Write
{
	Layout	   *layout;
	TupleTableSlot *former;		/* NULL for an insert */
	TupleTableSlot *row;
	bool	   *is_changed;		/* for each column of the layout */
	TupleTableSlot *shadow;
	Datum	   *values;			/* of the shadow, after its key */
	bool	   *nulls;
} Write;

static HTAB *layouts = NULL;

/* ---------- layouts ---------- */

static void
forget_relation(Datum argument, Oid relation)
{
	HASH_SEQ_STATUS scan;
	Layout	   *layout;

	hash_seq_init(&scan, layouts);
	while ((layout = hash_seq_search(&scan)))
		if (!OidIsValid(relation) || relation == layout->relation || relation == layout->shadow || layout->column_count == 0)
			layout->is_current = false;
}

/* Any change of a table's rules replaces its functions. */
static void
forget_all(Datum argument, int cache, uint32 hash)
{
	forget_relation(argument, InvalidOid);
}

static Datum
fetched(int row, const char *name)
{
	bool		is_null;

	return SPI_getbinval(SPI_tuptable->vals[row], SPI_tuptable->tupdesc, SPI_fnumber(SPI_tuptable->tupdesc, name), &is_null);
}

/* Returns false if a user's function casts the column to text. */
static bool
read_column(Layout *layout, Relation relation, int row)
{
	Column	   *column = &layout->columns[row];
	Oid			type;
	Oid			function;
	bool		is_varlena;

	column->index = DatumGetInt16(fetched(row, "attribute")) - 1;
	column->place = DatumGetInt32(fetched(row, "place")) - 1;
	column->merging = DatumGetChar(fetched(row, "merging"));
	type = TupleDescAttr(relation->rd_att, column->index)->atttypid;
	column->is_cast = find_coercion_pathway(TEXTOID, type, COERCION_EXPLICIT, &function) == COERCION_PATH_FUNC;
	/* As in regent.spelling. */
	if (type == BPCHAROID && TupleDescAttr(relation->rd_att, column->index)->atttypmod < 0)
		column->is_cast = false;
	if (!column->is_cast)
		getTypeOutputInfo(type, &function, &is_varlena);
	fmgr_info_cxt(function, &column->to_text, layout->memory);
	return !column->is_cast || function < FirstNormalObjectId;
}

static void
read_layout(Layout *layout, Relation relation)
{
	int			count;
	Oid			shadow_type;
	SPIPlanPtr	plan;

	SPI_execute(psprintf("select * from regent.capture_layout(%u)", layout->relation), false, 0);
	count = SPI_processed;
	if (count == 0)
		return;
	layout->columns = MemoryContextAlloc(layout->memory, count * sizeof(Column));
	for (int row = 0; row < count; row++)
		if (!read_column(layout, relation, row))
			return;
	layout->trigger_function = DatumGetObjectId(fetched(0, "trigger_function"));
	layout->shadow = DatumGetObjectId(fetched(0, "shadow"));
	layout->outbox = DatumGetObjectId(fetched(0, "outbox"));
	layout->generation = DatumGetObjectId(fetched(0, "generation"));
	layout->number = DatumGetInt32(fetched(0, "number"));
	layout->version = DatumGetInt32(fetched(0, "version"));
	layout->stamp_count = DatumGetInt32(fetched(0, "stamp_count"));
	layout->record_count = DatumGetInt32(fetched(0, "record_count"));
	layout->mark = DatumGetInt32(fetched(0, "mark"));
	layout->writer = MemoryContextStrdup(layout->memory, TextDatumGetCString(fetched(0, "writer")));
	layout->omits_large = DatumGetBool(fetched(0, "omits_large"));
	fmgr_info_cxt(DatumGetObjectId(fetched(0, "first_shadow")), &layout->first_shadow, layout->memory);
	shadow_type = get_rel_type_id(layout->shadow);
	plan = SPI_prepare_cursor(psprintf("insert into regent.shadow_%d select ($1).* on conflict do nothing", layout->number),
							  1, &shadow_type, CURSOR_OPT_GENERIC_PLAN);
	SPI_keepplan(plan);
	layout->insert_shadow = plan;
	layout->column_count = count;
}

static Layout *
layout_of(Relation relation)
{
	Layout	   *layout;
	bool		is_known;
	int			level;

	if (!layouts)
	{
		HASHCTL		sizes = {.keysize = sizeof(Oid), .entrysize = sizeof(Layout)};

		layouts = hash_create("regent layouts", 16, &sizes, HASH_ELEM | HASH_BLOBS);
		CacheRegisterRelcacheCallback(forget_relation, 0);
		CacheRegisterSyscacheCallback(PROCOID, forget_all, 0);
	}
	layout = hash_search(layouts, &relation->rd_id, HASH_ENTER, &is_known);
	if (is_known && layout->is_current)
		return layout;
	if (is_known && layout->insert_shadow)
		SPI_freeplan(layout->insert_shadow);
	if (is_known && layout->memory)
		MemoryContextDelete(layout->memory);
	*layout = (Layout) {.relation = relation->rd_id, .is_current = true};
	layout->memory = AllocSetContextCreate(CacheMemoryContext, "regent layout", ALLOCSET_SMALL_SIZES);
	level = use_safe_path();
	SPI_connect();
	/* The schema of an earlier release lacks it. */
	SPI_execute("select from regent.membership m where to_regproc('regent.capture_layout') is not null"
				" and to_jsonb(m) -> 'revision' <= '" KNOWN_REVISION "'", false, 0);
	if (SPI_processed > 0)
		read_layout(layout, relation);
	SPI_finish();
	AtEOXact_GUC(false, level);
	return layout;
}

/* ---------- JSON ---------- */

static JsonbValue
json_string(const char *text)
{
	return (JsonbValue) {.type = jbvString, .val.string = {strlen(text), unconstify(char *, text)}};
}

static JsonbValue
json_number(int64 number)
{
	return (JsonbValue) {.type = jbvNumeric, .val.numeric = int64_to_numeric(number)};
}

static JsonbValue
json_container(Datum datum)
{
	JsonbValue	value;

	JsonbToJsonbValue(DatumGetJsonbP(datum), &value);
	return value;
}

static void
push(JsonbParseState **state, JsonbIteratorToken token, JsonbValue value)
{
	pushJsonbValue(state, token, &value);
}

static void
push_pair(JsonbParseState **state, const char *key, JsonbValue value)
{
	push(state, WJB_KEY, json_string(key));
	push(state, WJB_VALUE, value);
}

static Datum
finish(JsonbParseState **state, JsonbIteratorToken token)
{
	return JsonbPGetDatum(JsonbValueToJsonb(pushJsonbValue(state, token, NULL)));
}

static Datum
empty_object(void)
{
	JsonbValue	object = {.type = jbvObject};

	return JsonbPGetDatum(JsonbValueToJsonb(&object));
}

/* The table's owner can write its shadow, so nothing in there is trusted. */
static void
expect_of_shadow(bool condition)
{
	if (!condition)
		ereport(ERROR, (errcode(ERRCODE_DATA_CORRUPTED), errmsg("the shadow of this row was changed by another program than Regent")));
}

static JsonbContainer *
object_in(Datum datum)
{
	Jsonb	   *json = DatumGetJsonbP(datum);

	expect_of_shadow(JB_ROOT_IS_OBJECT(json));
	return &json->root;
}

/* Of two equal keys, jsonb keeps the later one. */
static Datum
with_pair(Datum object, const char *key, JsonbValue value)
{
	JsonbIterator *pairs = JsonbIteratorInit(object_in(object));
	JsonbParseState *state = NULL;
	JsonbIteratorToken token;
	JsonbValue	item;

	pushJsonbValue(&state, JsonbIteratorNext(&pairs, &item, true), NULL);
	while ((token = JsonbIteratorNext(&pairs, &item, true)) != WJB_END_OBJECT)
		push(&state, token, item);
	push_pair(&state, key, value);
	return finish(&state, WJB_END_OBJECT);
}

static Datum
numeric_of(JsonbValue *value)
{
	expect_of_shadow(value && value->type == jbvNumeric);
	return NumericGetDatum(value->val.numeric);
}

static int64
number_at(Datum object, const char *key)
{
	JsonbValue *value = getKeyJsonValueFromContainer(object_in(object), key, strlen(key), NULL);

	return value ? DatumGetInt64(DirectFunctionCall1(numeric_int8, numeric_of(value))) : 0;
}

/* ---------- the shadow and the state ---------- */

static char *
text_of(Write *write, Column *column)
{
	Datum		value = write->row->tts_values[column->index];

	return column->is_cast ? TextDatumGetCString(FunctionCall1(&column->to_text, value)) : OutputFunctionCall(&column->to_text, value);
}

/* An array of the shadow, padded to this length. */
static Datum *
elements(Write *write, int field, int length, Datum padding)
{
	Datum	   *result = palloc(length * sizeof(Datum));
	Datum	   *values = NULL;
	bool	   *nulls = NULL;
	int			count = 0;

	if (!write->nulls[field] && field == RECORDS)
		deconstruct_array(DatumGetArrayTypeP(write->values[field]), JSONBOID, -1, false, TYPALIGN_INT, &values, &nulls, &count);
	else if (!write->nulls[field])
		deconstruct_array(DatumGetArrayTypeP(write->values[field]), INT8OID, 8, FLOAT8PASSBYVAL, TYPALIGN_DOUBLE, &values, &nulls, &count);
	for (int place = 0; place < length; place++)
		result[place] = place < count && !nulls[place] ? values[place] : padding;
	return result;
}

static void
set_field(Write *write, int field, Datum value)
{
	write->values[field] = value;
	write->nulls[field] = false;
}

/* regent.write_counter: this writer's total is the value without the totals of all others. */
static Datum
written_counter(Write *write, Column *column, Datum counter, int64 event)
{
	const char *writer = write->layout->writer;
	Datum		total = DirectFunctionCall3(numeric_in, CStringGetDatum(text_of(write, column)), ObjectIdGetDatum(InvalidOid), Int32GetDatum(-1));
	JsonbIterator *entries = JsonbIteratorInit(object_in(counter));
	JsonbValue	key;
	JsonbValue	entry;
	JsonbValue	own[2] = {json_number(event), {.type = jbvNumeric}};

	JsonbIteratorNext(&entries, &key, true);
	while (JsonbIteratorNext(&entries, &key, true) == WJB_KEY)
	{
		JsonbIteratorNext(&entries, &entry, true);
		expect_of_shadow(entry.type == jbvBinary);
		if (key.val.string.len != strlen(writer) || memcmp(key.val.string.val, writer, key.val.string.len) != 0)
			total = DirectFunctionCall2(numeric_sub, total, numeric_of(getIthJsonbValueFromContainer(entry.val.binary.data, 1)));
	}
	own[1].val.numeric = DatumGetNumeric(total);
	return with_pair(counter, writer, (JsonbValue) {.type = jbvArray, .val.array = {lengthof(own), own, false}});
}

/* regent.overwrite and regent.stamp. */
static int64
next_stamp(Write *write, int place, int64 stamp, int64 clock)
{
	if (stamp > 1 && (stamp & MARK_MASK) != write->layout->mark)
	{
		char	   *slot = psprintf("%d", (place + 1) << MARK_BITS | (int) (stamp & MARK_MASK));

		if (number_at(write->values[OVERWRITES], slot) <= stamp)
			set_field(write, OVERWRITES, with_pair(write->values[OVERWRITES], slot, json_number(stamp)));
	}
	return Max(clock, (stamp >> MARK_BITS) + 1) << MARK_BITS | write->layout->mark;
}

static Datum
state_of(Write *write, Datum *stamps, Datum *records)
{
	Layout	   *layout = write->layout;
	JsonbParseState *state = NULL;
	JsonbValue	null = {.type = jbvNull};

	pushJsonbValue(&state, WJB_BEGIN_OBJECT, NULL);
	push_pair(&state, "g", json_number(DatumGetInt32(write->values[GENERATION])));
	push_pair(&state, "o", json_container(write->values[OVERWRITES]));
	push(&state, WJB_KEY, json_string("r"));
	pushJsonbValue(&state, WJB_BEGIN_ARRAY, NULL);
	for (int place = 0; place < layout->record_count; place++)
		push(&state, WJB_ELEM, json_container(records[place]));
	pushJsonbValue(&state, WJB_END_ARRAY, NULL);
	if (layout->version != 0)
		push_pair(&state, "s", json_number(layout->version));
	push(&state, WJB_KEY, json_string("t"));
	pushJsonbValue(&state, WJB_BEGIN_ARRAY, NULL);
	for (int place = 0; place < layout->stamp_count; place++)
		push(&state, WJB_ELEM, json_number(DatumGetInt64(stamps[place])));
	pushJsonbValue(&state, WJB_END_ARRAY, NULL);
	push_pair(&state, "v", json_container(write->values[VECTOR]));
	push_pair(&state, "x", write->nulls[DELETED] ? null : json_container(write->values[DELETED]));
	push(&state, WJB_KEY, json_string("row"));
	pushJsonbValue(&state, WJB_BEGIN_OBJECT, NULL);
	for (Column *column = layout->columns; column < layout->columns + layout->column_count; column++)
		push_pair(&state, NameStr(TupleDescAttr(write->row->tts_tupleDescriptor, column->index)->attname),
				  write->row->tts_isnull[column->index] ? null : json_string(text_of(write, column)));
	pushJsonbValue(&state, WJB_END_OBJECT, NULL);
	return finish(&state, WJB_END_OBJECT);
}

/* Adds the event to the shadow in memory, and returns the state. */
static Datum
add_event(Write *write)
{
	Layout	   *layout = write->layout;
	int64		clock = GetCurrentTimestamp() - STAMP_EPOCH;
	int64		event = number_at(write->values[VECTOR], layout->writer) + 1;
	Datum	   *stamps = elements(write, STAMPS, layout->stamp_count, Int64GetDatum(write->former ? 1 : 0));
	Datum	   *events = elements(write, EVENTS, layout->stamp_count, Int64GetDatum(0));
	Datum	   *records = elements(write, RECORDS, layout->record_count, empty_object());
	bool	   *is_stamped = palloc0(layout->stamp_count);

	for (int index = 0; index < layout->column_count; index++)
	{
		Column	   *column = &layout->columns[index];
		int			place = column->place;

		if (write->is_changed[index] && column->merging == COUNTER)
			records[place] = written_counter(write, column, records[place], event);
		else if (write->is_changed[index] && column->merging == STAMPED && !is_stamped[place])
		{
			is_stamped[place] = true;
			stamps[place] = Int64GetDatum(next_stamp(write, place, DatumGetInt64(stamps[place]), clock));
			events[place] = Int64GetDatum(event);
		}
	}
	set_field(write, VECTOR, with_pair(write->values[VECTOR], layout->writer, json_number(event)));
	set_field(write, STAMPS, PointerGetDatum(construct_array(stamps, layout->stamp_count, INT8OID, 8, FLOAT8PASSBYVAL, TYPALIGN_DOUBLE)));
	set_field(write, EVENTS, PointerGetDatum(construct_array(events, layout->stamp_count, INT8OID, 8, FLOAT8PASSBYVAL, TYPALIGN_DOUBLE)));
	set_field(write, RECORDS, PointerGetDatum(construct_array(records, layout->record_count, JSONBOID, -1, false, TYPALIGN_INT)));
	return state_of(write, stamps, records);
}

/* ---------- one event ---------- */

static bool
differs(TupleTableSlot *row, TupleTableSlot *former, Column *column)
{
	Form_pg_attribute attribute = TupleDescAttr(row->tts_tupleDescriptor, column->index);
	bool		is_null;
	bool		was_null;
	Datum		value = slot_getattr(row, column->index + 1, &is_null);
	Datum		former_value = slot_getattr(former, column->index + 1, &was_null);

	return is_null != was_null || (!is_null && !datum_image_eq(value, former_value, attribute->attbyval, attribute->attlen));
}

/* It runs with the client's rights, and so cannot read a layout that is not cached. */
bool
needs_no_adjustment(TriggerData *event)
{
	Layout	   *layout = layouts && fast_paths ? hash_search(layouts, &event->tg_relation->rd_id, HASH_FIND, NULL) : NULL;

	if (!layout || !layout->is_current || layout->column_count == 0 ||
		!TRIGGER_FIRED_FOR_ROW(event->tg_event) || !TRIGGER_FIRED_BY_UPDATE(event->tg_event))
		return false;
	for (Column *column = layout->columns; column < layout->columns + layout->column_count; column++)
	{
		bool		is_adjusted = column->merging == EXTREME || column->merging == COLLECTION ||
			(column->merging == COUNTER && TupleDescAttr(event->tg_relation->rd_att, column->index)->atttypid == NUMERICOID);

		if (is_adjusted && differs(event->tg_newslot, event->tg_trigslot, column))
			return false;
	}
	return true;
}

/* Notes the changed columns.  Returns whether this file can record such a change. */
static bool
compare_columns(Write *write)
{
	bool		has_change = false;

	write->is_changed = palloc(write->layout->column_count);
	for (int place = 0; place < write->layout->column_count; place++)
	{
		Column	   *column = &write->layout->columns[place];
		Form_pg_attribute attribute = TupleDescAttr(write->row->tts_tupleDescriptor, column->index);
		bool		is_null;
		Datum		value = slot_getattr(write->row, column->index + 1, &is_null);
		bool		is_changed = !write->former || differs(write->row, write->former, column);

		if (is_changed && (column->merging == COLLECTION || (column->merging == KEY && write->former)))
			return false;
		if (is_null && (column->merging == KEY || column->merging == COUNTER))
			return false;
		if (!is_changed && !is_null && write->layout->omits_large && attribute->attlen == -1 && toast_datum_size(value) > LARGE_VALUE)
			return false;
		write->is_changed[place] = is_changed;
		has_change |= is_changed;
	}
	return has_change;
}

/* Makes a shadow that has only its key.  Returns false if a schema change has left it with other types. */
static bool
begin_shadow(Write *write, EState *executor, Relation shadows)
{
	int			key_count = shadows->rd_att->natts - SHADOW_COLUMNS;

	write->shadow = ExecInitNullTupleSlot(executor, shadows->rd_att, &TTSOpsVirtual);
	write->values = write->shadow->tts_values + key_count;
	write->nulls = write->shadow->tts_isnull + key_count;
	for (int place = 0; place < key_count; place++)
	{
		Column	   *column = &write->layout->columns[place];

		if (place >= write->layout->column_count || column->merging != KEY ||
			TupleDescAttr(shadows->rd_att, place)->atttypid != TupleDescAttr(write->row->tts_tupleDescriptor, column->index)->atttypid)
			return false;
		write->shadow->tts_values[place] = write->row->tts_values[column->index];
		write->shadow->tts_isnull[place] = false;
	}
	return true;
}

static void
begin_generation(Write *write)
{
	LOCAL_FCINFO(call, 1);
	Datum		first;

	InitFunctionCallInfoData(*call, NULL, 1, InvalidOid, NULL, NULL);
	call->args[0] = (NullableDatum) {ObjectIdGetDatum(write->layout->generation), false};
	first = pg_sequence_last_value(call);
	set_field(write, GENERATION, Int32GetDatum(call->isnull ? 1 : DatumGetInt64(first)));
	set_field(write, VECTOR, empty_object());
	set_field(write, OVERWRITES, empty_object());
}

/* For a row that is as it was when its table became shared.  Returns false if the event of an earlier write may be to come. */
static bool
begin_first_shadow(Write *write, TriggerData *event)
{
	int			level;

	if (TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetXmin(event->tg_trigtuple->t_data)))
		return false;
	if (write->layout->record_count == 0)
	{
		set_field(write, GENERATION, Int32GetDatum(1));
		set_field(write, VECTOR, with_pair(empty_object(), "0.0", json_number(1)));
		set_field(write, OVERWRITES, empty_object());
		return true;
	}
	if (event->tg_relation->rd_rel->relispartition)
		return false;
	level = use_safe_path();
	ExecStoreHeapTupleDatum(FunctionCall1(&write->layout->first_shadow, ExecFetchSlotHeapTupleDatum(write->former)), write->shadow);
	AtEOXact_GUC(false, level);
	return true;
}

/* Returns false if the key has a shadow after all, such as a tombstone. */
static bool
insert_shadow(Write *write)
{
	Datum		shadow = ExecFetchSlotHeapTupleDatum(write->shadow);
	bool		is_inserted;

	SPI_connect();
	is_inserted = SPI_execute_plan(write->layout->insert_shadow, &shadow, NULL, false, 0) == SPI_OK_INSERT && SPI_processed == 1;
	SPI_finish();
	return is_inserted;
}

/* As an apply worker does.  Without `former` it inserts. */
static void
store(EState *executor, Relation relation, TupleTableSlot *former, TupleTableSlot *row)
{
	ResultRelInfo *target = makeNode(ResultRelInfo);

	InitResultRelInfo(target, relation, 0, NULL, 0);
	ExecOpenIndices(target, false);
	if (former)
		ExecSimpleRelationUpdate(target, executor, NULL, former, row);
	else
		ExecSimpleRelationInsert(target, executor, row);
	ExecCloseIndices(target);
}

static void
send_state(Layout *layout, EState *executor, Relation outbox, Datum state)
{
	TupleTableSlot *entry = ExecInitExtraTupleSlot(executor, outbox->rd_att, &TTSOpsVirtual);

	memset(entry->tts_isnull, false, OUTBOX_COLUMNS);
	entry->tts_values[TRANSACTION] = FullTransactionIdGetDatum(GetTopFullTransactionId());
	entry->tts_values[PLACE] = Int64GetDatum(GetXLogInsertRecPtr());
	entry->tts_values[SENDER] = Int16GetDatum(atoi(layout->writer));
	entry->tts_values[RECIPIENT] = Int16GetDatum(0);
	entry->tts_values[KIND] = CStringGetTextDatum("state");
	entry->tts_values[WRITER] = CStringGetTextDatum(layout->writer);
	entry->tts_values[TABLE_NUMBER] = Int32GetDatum(layout->number);
	entry->tts_values[CONTENT] = state;
	entry->tts_values[IS_COPY] = BoolGetDatum(false);
	store(executor, outbox, NULL, ExecStoreVirtualTuple(entry));
}

/* Here they would run with the client's search path.  A region that is no member has one that refuses writes. */
static bool
has_triggers(Relation relation)
{
	for (int place = 0; relation->trigdesc && place < relation->trigdesc->numtriggers; place++)
		if (relation->trigdesc->triggers[place].tgenabled != TRIGGER_DISABLED)
			return true;
	return false;
}

static bool
record(Layout *layout, TriggerData *event, EState *executor, Relation shadows, Relation outbox)
{
	bool		is_update = TRIGGER_FIRED_BY_UPDATE(event->tg_event);
	HeapTuple	written = is_update ? event->tg_newtuple : event->tg_trigtuple;
	Write		write = {.layout = layout, .former = is_update ? event->tg_trigslot : NULL};
	TupleTableSlot *stored = table_slot_create(shadows, &executor->es_tupleTable);
	Datum		state;

	/* A nested statement may have changed the row again. */
	write.row = table_slot_create(event->tg_relation, &executor->es_tupleTable);
	if (!ItemPointerIsValid(&written->t_self) || !table_tuple_fetch_row_version(event->tg_relation, &written->t_self, SnapshotSelf, write.row) ||
		!compare_columns(&write) || !begin_shadow(&write, executor, shadows))
		return false;
	if (is_update && RelationFindReplTupleByIndex(shadows, RelationGetReplicaIndex(shadows), LockTupleNoKeyExclusive, write.shadow, stored))
	{
		ExecCopySlot(write.shadow, stored);
		if (!write.nulls[LAST] || write.nulls[OVERWRITES])
			return false;
		state = add_event(&write);
		store(executor, shadows, stored, write.shadow);
	}
	else
	{
		if (!is_update)
			begin_generation(&write);
		else if (!begin_first_shadow(&write, event))
			return false;
		state = add_event(&write);
		if (!insert_shadow(&write))
			return false;
	}
	send_state(layout, executor, outbox, state);
	return true;
}

bool
capture_event(TriggerData *event)
{
	Layout	   *layout;
	Relation	shadows;
	Relation	outbox;
	EState	   *executor;
	bool		is_recorded;

	/* At a higher isolation level, a shadow that has changed since the snapshot must raise an error. */
	if (!fast_paths || IsolationUsesXactSnapshot() || !TRIGGER_FIRED_AFTER(event->tg_event) ||
		!TRIGGER_FIRED_FOR_ROW(event->tg_event) || TRIGGER_FIRED_BY_DELETE(event->tg_event))
		return false;
	layout = layout_of(event->tg_relation);
	if (layout->column_count == 0 || layout->trigger_function != event->tg_trigger->tgfoid)
		return false;
	shadows = table_open(layout->shadow, RowExclusiveLock);
	outbox = table_open(layout->outbox, RowExclusiveLock);
	CommandCounterIncrement();
	executor = CreateExecutorState();
	executor->es_snapshot = GetActiveSnapshot();
	is_recorded = outbox->rd_att->natts == OUTBOX_COLUMNS && !has_triggers(outbox) && !shadows->trigdesc &&
		OidIsValid(RelationGetReplicaIndex(shadows)) && record(layout, event, executor, shadows, outbox);
	ExecResetTupleTable(executor->es_tupleTable, false);
	FreeExecutorState(executor);
	table_close(outbox, NoLock);
	table_close(shadows, NoLock);
	CommandCounterIncrement();
	return is_recorded;
}

#else							/* a union needs PostgreSQL 15 */

bool
capture_event(TriggerData *event)
{
	return false;
}

bool
needs_no_adjustment(TriggerData *event)
{
	return false;
}

#endif
