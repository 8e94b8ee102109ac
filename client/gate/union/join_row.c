/*
 * join_row.c - joins one state into its row.
 *
 * regent.join_N in client/union/sql/table.sql defines the result.  This has the
 * same one for a new row, and for a state in the generation of an existing row.
 * A function that returns a text gives the reason for leaving the state to the
 * SQL, or NULL.  Nothing is written before that is decided.
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/datum.h"
#include "utils/rel.h"
#include "utils/typcache.h"

#include "joining.h"
#include "partial.h"

#define OLD_FORM "written by an earlier release"

/* ---------- states and shadows ---------- */

static Jsonb *
object_of(JsonbValue *value)
{
	state_container(value, JB_FOBJECT);
	return JsonbValueToJsonb(value);
}

/* A column that was added after the last write of a row has the stamp 1. */
static History
blank_history(Layout *layout)
{
	History		history = {.stamps = palloc(layout->stamp_count * sizeof(int64)), .records = palloc(layout->record_count * sizeof(Jsonb *))};

	for (int place = 0; place < layout->stamp_count; place++)
		history.stamps[place] = 1;
	return history;
}

static Datum
bigint_array(int64 *numbers, int count)
{
	Datum	   *elements = palloc(count * sizeof(Datum));

	for (int place = 0; place < count; place++)
		elements[place] = Int64GetDatum(numbers ? numbers[place] : 0);
	return PointerGetDatum(construct_array(elements, count, INT8OID, 8, FLOAT8PASSBYVAL, TYPALIGN_DOUBLE));
}

static Datum
record_array(Jsonb **records, int count)
{
	Datum	   *elements = palloc(count * sizeof(Datum));

	for (int place = 0; place < count; place++)
		elements[place] = JsonbPGetDatum(records[place]);
	return PointerGetDatum(construct_array(elements, count, JSONBOID, -1, false, TYPALIGN_INT));
}

static const char *
read_state(RowJoin *join)
{
	JsonbContainer *stamps = state_container(state_field(join->state, "t"), JB_FARRAY);
	JsonbContainer *records = state_container(state_field(join->state, "r"), JB_FARRAY);
	JsonbValue *deleted = state_field(join->state, "x");
	JsonbValue *overwrites = state_field(join->state, "o");
	int64		generation = state_integer(state_field(join->state, "g"));

	if (!overwrites)
		return OLD_FORM;
	expect_of_state(generation == (int32) generation);
	join->texts = state_container(state_field(join->state, "row"), JB_FOBJECT);
	join->theirs = blank_history(join->layout);
	join->theirs.generation = generation;
	join->theirs.vector = object_of(state_field(join->state, "v"));
	join->theirs.deleted = deleted ? object_of(deleted) : NULL;
	join->theirs.overwrites = object_of(overwrites);
	for (int place = 0; place < Min(join->layout->stamp_count, JsonContainerSize(stamps)); place++)
	{
		JsonbValue *stamp = getIthJsonbValueFromContainer(stamps, place);

		join->theirs.stamps[place] = stamp->type == jbvNull ? NO_STAMP : state_integer(stamp);
	}
	for (int place = 0; place < join->layout->record_count; place++)
		join->theirs.records[place] = object_of(getIthJsonbValueFromContainer(records, place));
	return NULL;
}

/* NULL for a null. */
static struct varlena *
shadow_field(RowJoin *join, TupleTableSlot *shadow, int field)
{
	bool		is_null;
	Datum		value = slot_getattr(shadow, join->layout->key_count + field + 1, &is_null);

	return is_null ? NULL : PG_DETOAST_DATUM(value);
}

static int
length_of(ArrayType *array)
{
	expect_of_shadow(array && !array_contains_nulls(array) && (ARR_NDIM(array) == 0 || (ARR_NDIM(array) == 1 && ARR_LBOUND(array)[0] == 1)));
	return ArrayGetNItems(ARR_NDIM(array), ARR_DIMS(array));
}

static void
read_shadow(RowJoin *join, TupleTableSlot *shadow)
{
	ArrayType  *stamps = (ArrayType *) shadow_field(join, shadow, STAMPS);
	ArrayType  *records = (ArrayType *) shadow_field(join, shadow, RECORDS);
	Datum	   *elements;
	int			count;

	join->ours = blank_history(join->layout);
	join->ours.generation = DatumGetInt32(shadow->tts_values[join->layout->key_count + GENERATION]);
	join->ours.vector = (Jsonb *) shadow_field(join, shadow, VECTOR);
	join->ours.deleted = (Jsonb *) shadow_field(join, shadow, DELETED);
	join->ours.overwrites = (Jsonb *) shadow_field(join, shadow, OVERWRITES);
	join->counted = (Jsonb *) shadow_field(join, shadow, COUNTED);
	join->events = PointerGetDatum(shadow_field(join, shadow, EVENTS));
	expect_of_shadow(join->ours.vector && join->events && length_of(stamps) <= join->layout->stamp_count &&
					 length_of(records) == join->layout->record_count);
	memcpy(join->ours.stamps, ARR_DATA_PTR(stamps), length_of(stamps) * sizeof(int64));
	deconstruct_array(records, JSONBOID, -1, false, TYPALIGN_INT, &elements, NULL, &count);
	for (int place = 0; place < count; place++)
		join->ours.records[place] = DatumGetJsonbP(elements[place]);
}

/* {"0.0": entry} */
static Jsonb *
of_first_writer(JsonbValue entry)
{
	JsonbPair	pair = json_pair("0.0", entry);

	return DatumGetJsonbP(build_object(&pair, 1));
}

static Jsonb *
first_counter(const char *total)
{
	Datum		number = DirectFunctionCall3(numeric_in, CStringGetDatum(total), ObjectIdGetDatum(InvalidOid), Int32GetDatum(-1));
	JsonbValue	entry[] = {json_number(1), {.type = jbvNumeric, .val.numeric = DatumGetNumeric(number)}};

	expect_of_state(!numeric_is_nan(entry[1].val.numeric) && !numeric_is_inf(entry[1].val.numeric));
	return of_first_writer(json_container(build_array(entry, lengthof(entry))));
}

static void
ask_for_first_shadow(RowJoin *join)
{
	TupleTableSlot *shadow = MakeSingleTupleTableSlot(join->target->shadows->rd_att, &TTSOpsVirtual);

	ExecStoreHeapTupleDatum(call_first_shadow(join->target, join->present), shadow);
	read_shadow(join, shadow);
	ExecDropSingleTupleTableSlot(shadow);
}

/* regent.first_shadow_N. */
static void
assume_first_shadow(RowJoin *join)
{
	join->ours = blank_history(join->layout);
	join->ours.generation = 1;
	join->ours.vector = of_first_writer(json_number(1));
	join->ours.overwrites = DatumGetJsonbP(empty_object());
	join->events = bigint_array(NULL, join->layout->stamp_count);
	for (int place = 0; place < join->layout->record_count; place++)
		join->ours.records[place] = DatumGetJsonbP(empty_object());
	for (int index = 0; index < join->layout->column_count; index++)
	{
		Column	   *column = &join->layout->columns[index];

		if (column->merging == COUNTER && !join->present[index].isnull)
			join->ours.records[column->place] = first_counter(text_of(column, join->present[index].value));
		else if (column->merging == COUNTER || column->merging == COLLECTION)
		{
			ask_for_first_shadow(join);
			return;
		}
	}
}

static bool
is_alive(Layout *layout, History *history)
{
	return !history->deleted || (!layout->deletes_win && !is_same_json(history->vector, history->deleted));
}

/* ---------- columns ---------- */

/* Several columns can share a stamp. */
static void
join_stamped(RowJoin *join, int index, bool *is_judged)
{
	int			place = join->layout->columns[index].place;
	int64		theirs = join->theirs.stamps[place];

	if (theirs == NO_STAMP || theirs == join->ours.stamps[place])
		return;
	if (!is_judged[place])
		judge_stamps(join, place);
	is_judged[place] = true;
	if (theirs > join->ours.stamps[place])
	{
		join->joined.stamps[place] = theirs;
		join->merged[index] = incoming_value(join, index);
	}
}

/* As GREATEST and LEAST: a null is ignored.  Returns false for equal values that are stored differently. */
static bool
join_extreme(RowJoin *join, int index)
{
	Column	   *column = &join->layout->columns[index];
	Form_pg_attribute attribute = TupleDescAttr(join->target->table->rd_att, column->index);
	NullableDatum theirs = incoming_value(join, index);
	TypeCacheEntry *type = lookup_type_cache(attribute->atttypid, TYPECACHE_CMP_PROC_FINFO);

	expect_of_state(OidIsValid(type->cmp_proc));
	if (theirs.isnull)
		return true;
	if (!join->present[index].isnull)
	{
		int			order = DatumGetInt32(FunctionCall2Coll(&type->cmp_proc_finfo, attribute->attcollation, join->present[index].value, theirs.value));

		if (strcmp(column->rule, "max") == 0 ? order >= 0 : order <= 0)
			return order != 0 || datum_image_eq(join->present[index].value, theirs.value, attribute->attbyval, attribute->attlen);
	}
	join->merged[index] = theirs;
	return true;
}

static void
join_recorded(RowJoin *join, int index)
{
	Column	   *column = &join->layout->columns[index];
	Jsonb	   *ours = join->ours.records[column->place];
	Jsonb	   *theirs = join->theirs.records[column->place];

	if (is_same_json(ours, theirs))
		return;
	if (column->merging == COLLECTION)
		join_collection(join, index);
	else
	{
		join->joined.records[column->place] = join_counters(ours, theirs);
		join->merged[index] = read_total(join->target, index, counter_total(join->joined.records[column->place]));
	}
}

/* Compares the present row with another one, in the columns from `first` to before `end`. */
static bool
columns_differ(RowJoin *join, Row row, int first, int end)
{
	for (int index = first; index < end; index++)
	{
		Form_pg_attribute attribute = TupleDescAttr(join->target->table->rd_att, join->layout->columns[index].index);
		NullableDatum merged = row[index];
		NullableDatum present = join->present[index];

		if (merged.isnull != present.isnull || (!merged.isnull && merged.value != present.value &&
			!datum_image_eq(merged.value, present.value, attribute->attbyval, attribute->attlen)))
			return true;
	}
	return false;
}

static bool
values_differ(RowJoin *join)
{
	return columns_differ(join, join->merged, join->layout->key_count, join->layout->column_count);
}

static bool
histories_differ(Layout *layout, History *one, History *other)
{
	if (memcmp(one->stamps, other->stamps, layout->stamp_count * sizeof(int64)) != 0 || !is_same_json(one->deleted, other->deleted) ||
		!is_same_json(one->vector, other->vector) || !is_same_json(one->overwrites, other->overwrites))
		return true;
	for (int place = 0; place < layout->record_count; place++)
		if (!datum_image_eq(JsonbPGetDatum(one->records[place]), JsonbPGetDatum(other->records[place]), false, -1))
			return true;
	return false;
}

/* ---------- writing ---------- */

static Datum
merged_texts(RowJoin *join)
{
	Column	   *columns = join->layout->columns;
	JsonbPair  *texts = palloc(join->layout->column_count * sizeof(JsonbPair));

	for (int index = 0; index < join->layout->column_count; index++)
		texts[index] = json_pair(columns[index].name, json_text(join->target, index, join->merged[index]));
	return build_object(texts, join->layout->column_count);
}

/* The shadow was read without a lock.  Returns false if another transaction has replaced it.  A concurrent insert is an error. */
static bool
store_shadow(RowJoin *join, bool is_tombstone)
{
	Target	   *target = join->target;
	int			key_count = join->layout->key_count;
	Datum		values[INDEX_MAX_KEYS + SHADOW_COLUMNS];
	bool		nulls[INDEX_MAX_KEYS + SHADOW_COLUMNS] = {false};
	Datum	   *fields = values + key_count;

	for (int place = 0; place < key_count; place++)
		values[place] = join->has_shadow ? target->shadow->tts_values[place] : join->merged[place].value;
	fields[GENERATION] = Int32GetDatum(join->joined.generation);
	fields[VECTOR] = JsonbPGetDatum(join->joined.vector);
	fields[DELETED] = JsonbPGetDatum(join->joined.deleted);
	fields[LAST] = is_tombstone ? merged_texts(join) : 0;
	fields[STAMPS] = bigint_array(join->joined.stamps, join->layout->stamp_count);
	fields[EVENTS] = join->events;
	fields[RECORDS] = record_array(join->joined.records, join->layout->record_count);
	fields[OVERWRITES] = JsonbPGetDatum(join->joined.overwrites);
	fields[COUNTED] = JsonbPGetDatum(join->counted);
	nulls[key_count + DELETED] = !join->joined.deleted;
	nulls[key_count + LAST] = !is_tombstone;
	nulls[key_count + COUNTED] = !join->counted;
	if (join->has_shadow)
		return update_plain(target->shadows, &target->shadow->tts_tid, values, nulls);
	insert_plain(target->shadows, values, nulls);
	return true;
}

/* Without a policy, children may still need the row. */
static void
note_deletion(RowJoin *join)
{
	JsonbValue *successor = state_field(join->state, "to");
	JsonbPair	deletion[] = {
		json_pair("g", json_number(join->joined.generation)),
		json_pair("x", json_container(JsonbPGetDatum(join->joined.deleted))),
		json_pair("to", successor ? *successor : JSON_NULL)
	};
	JsonbPair	fields[] = {
		json_pair("key", *state_field(join->state, "row")),
		json_pair("deletion", json_container(build_object(deletion, lengthof(deletion))))
	};
	JsonbValue	entry = json_container(build_object(fields, lengthof(fields)));

	call_note(join->target, "missing", build_array(&entry, 1));
}

static const char *
store_join(RowJoin *join)
{
	bool		is_deleted = !is_alive(join->layout, &join->joined);

	if (!store_shadow(join, is_deleted))
		return "row is being written";
	if (is_deleted && join->present)
		change_row(join->target, NULL);
	if (is_deleted && !join->layout->has_policy)
		note_deletion(join);
	if (!is_deleted && (!join->present || values_differ(join)))
	{
		change_row(join->target, join->merged);
		if (join->layout->has_parents)
			call_find_parents(join->target, join->merged, join->present);
	}
	note_losses(join);
	join->target->joined_count++;
	join->target->concurrent_count += join->is_concurrent;
	return NULL;
}

/* ---------- the cases ---------- */

/* The key is unknown here, or has the tombstone of an earlier generation. */
static const char *
join_new_row(RowJoin *join)
{
	for (int place = 0; place < join->layout->stamp_count; place++)
		if (join->theirs.stamps[place] == NO_STAMP)
			return "update of a missing row";
	for (int index = 0; index < join->layout->column_count; index++)
		incoming_value(join, index);
	join->merged = join->incoming;
	join->joined = join->theirs;
	join->events = bigint_array(NULL, join->layout->stamp_count);
	join->counted = NULL;
	return store_join(join);
}

static const char *
join_present_row(RowJoin *join)
{
	Layout	   *layout = join->layout;
	History    *ours = &join->ours;
	History    *joined = &join->joined;
	Jsonb	   *counted = join->counted;
	bool	   *is_judged = palloc0(layout->stamp_count);

	if (columns_differ(join, join->incoming, 0, layout->key_count))
		return "key in two spellings";
	*joined = blank_history(layout);
	memcpy(joined->stamps, ours->stamps, layout->stamp_count * sizeof(int64));
	memcpy(joined->records, ours->records, layout->record_count * sizeof(Jsonb *));
	joined->generation = ours->generation;
	joined->vector = join_vectors(ours->vector, join->theirs.vector);
	joined->deleted = join_vectors(ours->deleted, join->theirs.deleted);
	joined->overwrites = join_overwrites(ours->overwrites, join->theirs.overwrites);
	/* A join forgets no event of either side, whichever of them is ours. */
	Invariant(is_same_json(joined->vector, join_vectors(join->theirs.vector, joined->vector)));
	Invariant(is_same_json(joined->vector, join_vectors(join->theirs.vector, ours->vector)));
	if (layout->deletes_win && joined->deleted && !is_same_json(joined->vector, joined->deleted))
		return "concurrent delete";
	if (layout->has_policy && JB_ROOT_COUNT(joined->vector) == JB_ROOT_COUNT(ours->vector) + JB_ROOT_COUNT(join->theirs.vector))
		return "key inserted in two regions";
	join->is_concurrent = !is_same_json(joined->vector, join->theirs.vector) && !is_same_json(joined->vector, ours->vector);
	join->merged = palloc(layout->column_count * sizeof(NullableDatum));
	memcpy(join->merged, join->present, layout->column_count * sizeof(NullableDatum));
	for (int index = layout->key_count; index < layout->column_count; index++)
	{
		if (layout->columns[index].merging == STAMPED)
			join_stamped(join, index, is_judged);
		else if (layout->columns[index].merging == EXTREME && !join_extreme(join, index))
			return "equal extremes in two spellings";
	}
	/* The losses of maps come after those of stamps. */
	for (int index = layout->key_count; index < layout->column_count; index++)
		if (layout->columns[index].merging == COUNTER || layout->columns[index].merging == COLLECTION)
			join_recorded(join, index);
	for (int place = 0; place < layout->stamp_count; place++)
		Invariant(joined->stamps[place] >= ours->stamps[place]);
	if (is_alive(layout, joined) && !histories_differ(layout, joined, ours) && is_same_json(counted, join->counted) && !values_differ(join))
		return NULL;
	return store_join(join);
}

/* An insert that nothing has followed.  For such a state, join_new_row() writes both the shadow and the row. */
static bool
is_bare_insert(RowJoin *join)
{
	JsonbIterator *vector = JsonbIteratorInit(&join->theirs.vector->root);
	JsonbIteratorToken token;
	JsonbValue	events;

	while ((token = JsonbIteratorNext(&vector, &events, true)) != WJB_DONE)
		if (token == WJB_VALUE && state_integer(&events) != 1)
			return false;
	for (int place = 0; place < join->layout->stamp_count; place++)
		if (join->theirs.stamps[place] == NO_STAMP)
			return false;
	return JB_ROOT_COUNT(join->theirs.vector) == 1 && !join->theirs.deleted && !state_field(join->state, PARTIAL_KEY);
}

/* First the row and then its shadow, as in local writes. */
static void
find_row(RowJoin *join)
{
	Target	   *target = join->target;
	Datum		key[INDEX_MAX_KEYS];

	Invariant(!join->layout->is_keyless && join->layout->key_count <= INDEX_MAX_KEYS);
	for (int place = 0; place < join->layout->key_count; place++)
	{
		expect_of_state(state_field(join->texts, join->layout->columns[place].name) && !incoming_value(join, place).isnull);
		key[place] = join->incoming[place].value;
	}
	if (target->new_count >= target->guessing->after && is_bare_insert(join))
	{
		target->guessing->has_guessed = true;
		expect_no_row(target, key);
		return;
	}
	join->present = lock_row(target, key);
	join->has_shadow = find_by_key(target->shadows, join->layout->shadow_key, key, target->shadow);
	if (join->has_shadow)
		read_shadow(join, target->shadow);
	else if (join->present)
		assume_first_shadow(join);
	target->new_count = join->present || join->has_shadow ? 0 : target->new_count + 1;
}

/* As regent.filled, but the stored values are neither read nor written again.  Returns false if the row lacks one. */
static bool
take_omitted_values(RowJoin *join)
{
	if (!join->present || join->theirs.generation != join->ours.generation)
		return false;
	for (int index = 0; index < join->layout->column_count; index++)
	{
		Column	   *column = &join->layout->columns[index];
		int			place = marked_place(state_field(join->texts, column->name));

		if (place < 0)
			continue;
		if (column->merging != STAMPED || place != column->place || join->theirs.stamps[place] > join->ours.stamps[place])
			return false;
		join->theirs.stamps[place] = join->ours.stamps[place];
		join->incoming[index] = join->present[index];
		join->is_read[index] = true;
	}
	return true;
}

const char *
join_row(Target *target, JsonbContainer *state)
{
	Layout	   *layout = target->layout;
	RowJoin		join = {.target = target, .layout = layout, .state = state};
	const char *reason = read_state(&join);

	if (reason)
		return reason;
	join.incoming = palloc(layout->column_count * sizeof(NullableDatum));
	join.is_read = palloc0(layout->column_count);
	find_row(&join);
	if (state_field(state, PARTIAL_KEY) && !take_omitted_values(&join))
		return "omitted value is not in the row";
	check_domains(&join);
	if (!join.present && !join.has_shadow)
		return join_new_row(&join);
	if (join.has_shadow && slot_attisnull(target->shadow, layout->key_count + LAST + 1) != (join.present != NULL))
		return "row is being written";
	if (join.theirs.generation < join.ours.generation)
		return join.theirs.deleted ? "row was replaced" : NULL;
	if (!join.ours.overwrites)
		return OLD_FORM;
	if (join.present)
		return join.theirs.generation == join.ours.generation ? join_present_row(&join) : "row was replaced";
	if (join.theirs.generation > join.ours.generation && !is_alive(layout, &join.ours) && is_alive(layout, &join.theirs))
		return join_new_row(&join);
	return "row was deleted";
}
