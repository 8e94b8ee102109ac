/*
 * join_sets.c - joins sets, flags and maps.
 *
 * client/union/sql/rules.sql has the rules, under the same names.  A record is
 * {element: {writer: entry}}, and only the entries of a map have more than an event.
 */
#include "postgres.h"

#include "catalog/pg_collation.h"
#include "catalog/pg_type.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/rel.h"
#include "utils/varlena.h"

#include "joining.h"

enum { ENTRY_EVENT, ENTRY_STAMP, ENTRY_VALUE };

/* The pairs of an object, in the order of compare_keys(). */
typedef struct Pairs
{
	JsonbPair  *first;
	JsonbPair  *end;
} Pairs;

/* Joins the values of one key.  NULL stands for a missing one, also as the result. */
typedef JsonbValue *(*ValueJoin) (RowJoin *join, JsonbValue *key, JsonbValue *ours, JsonbValue *theirs);

/* NULL has none. */
static Pairs
pairs_in(JsonbValue *object)
{
	Pairs		pairs = {NULL, NULL};
	JsonbIterator *items;

	if (!object)
		return pairs;
	items = JsonbIteratorInit(state_container(object, JB_FOBJECT));
	pairs.first = pairs.end = palloc((items->nElems + 1) * sizeof(JsonbPair));
	JsonbIteratorNext(&items, &pairs.end->key, true);
	for (; JsonbIteratorNext(&items, &pairs.end->key, true) == WJB_KEY; pairs.end++)
		JsonbIteratorNext(&items, &pairs.end->value, true);
	return pairs;
}

static char *
name_of(JsonbValue *key)
{
	return pnstrdup(key->val.string.val, key->val.string.len);
}

static JsonbValue *
member_of(JsonbValue *object, JsonbValue *key)
{
	return object ? value_at(state_container(object, JB_FOBJECT), name_of(key)) : NULL;
}

static JsonbValue *
field_of(JsonbValue *entry, int field)
{
	JsonbValue *value = getIthJsonbValueFromContainer(state_container(entry, JB_FARRAY), field);

	expect_of_state(value != NULL);
	return value;
}

static int64
number_of(JsonbValue *entry, int field)
{
	return state_integer(field_of(entry, field));
}

static bool
is_equal(JsonbValue *one, JsonbValue *other)
{
	return one && other && is_same_json(JsonbValueToJsonb(one), JsonbValueToJsonb(other));
}

/* ---------- regent.join_sets ---------- */

static JsonbValue *
join_objects(RowJoin *join, JsonbValue *our_object, JsonbValue *their_object, ValueJoin join_values)
{
	Pairs		ours = pairs_in(our_object);
	Pairs		theirs = pairs_in(their_object);
	JsonbPair  *staying = palloc(((ours.end - ours.first) + (theirs.end - theirs.first)) * sizeof(JsonbPair));
	JsonbValue *joined = palloc(sizeof(JsonbValue));
	int			count = 0;

	while (ours.first != ours.end || theirs.first != theirs.end)
	{
		int			order = ours.first == ours.end ? 1 : theirs.first == theirs.end ? -1 : compare_keys(ours.first, theirs.first);
		JsonbValue *key = order <= 0 ? &ours.first->key : &theirs.first->key;
		JsonbValue *our_value = order <= 0 ? &(ours.first++)->value : NULL;
		JsonbValue *their_value = order >= 0 ? &(theirs.first++)->value : NULL;
		JsonbValue *value = join_values(join, key, our_value, their_value);

		if (value)
			staying[count++] = (JsonbPair) {.key = *key, .value = *value};
	}
	*joined = json_container(build_object(staying, count));
	return joined;
}

static bool
has_seen(History *history, JsonbValue *writer, JsonbValue *entry)
{
	return number_of(entry, ENTRY_EVENT) <= number_at(JsonbPGetDatum(history->vector), name_of(writer));
}

static JsonbValue *
join_entry(RowJoin *join, JsonbValue *writer, JsonbValue *ours, JsonbValue *theirs)
{
	if (theirs && !has_seen(&join->ours, writer, theirs))
		return theirs;
	if (ours && theirs && number_of(ours, ENTRY_EVENT) == number_of(theirs, ENTRY_EVENT))
		return ours;
	return ours && !has_seen(&join->theirs, writer, ours) ? ours : NULL;
}

/* Most elements of a large set have the same bytes on both sides. */
static JsonbValue *
join_element(RowJoin *join, JsonbValue *element, JsonbValue *ours, JsonbValue *theirs)
{
	bool		is_same = ours && theirs && ours->type == jbvBinary && theirs->type == jbvBinary &&
		ours->val.binary.len == theirs->val.binary.len && memcmp(ours->val.binary.data, theirs->val.binary.data, ours->val.binary.len) == 0;
	JsonbValue *entries = is_same ? ours : join_objects(join, ours, theirs, join_entry);

	return JsonContainerSize(state_container(entries, JB_FOBJECT)) > 0 ? entries : NULL;
}

/* ---------- values and losses ---------- */

static int
compare_elements(const void *one, const void *other)
{
	text	   *element = (text *) DatumGetPointer(*(const Datum *) one);
	text	   *rival = (text *) DatumGetPointer(*(const Datum *) other);

	return varstr_cmp(VARDATA(element), VARSIZE(element) - VARHDRSZ, VARDATA(rival), VARSIZE(rival) - VARHDRSZ, C_COLLATION_OID);
}

/* regent.elements. */
static Datum
elements_of(JsonbValue *set)
{
	Pairs		pairs = pairs_in(set);
	Datum	   *elements = palloc((pairs.end - pairs.first) * sizeof(Datum));
	int			count = 0;

	for (JsonbPair *pair = pairs.first; pair != pairs.end; pair++)
		elements[count++] = PointerGetDatum(cstring_to_text_with_len(pair->key.val.string.val, pair->key.val.string.len));
	qsort(elements, count, sizeof(Datum), compare_elements);
	return PointerGetDatum(construct_array(elements, count, TEXTOID, -1, false, TYPALIGN_INT));
}

static JsonbValue *
newest_entry(JsonbValue *entries)
{
	Pairs		pairs = pairs_in(entries);
	JsonbValue *newest = NULL;

	for (JsonbPair *pair = pairs.first; pair != pairs.end; pair++)
		if (!newest || number_of(&pair->value, ENTRY_STAMP) > number_of(newest, ENTRY_STAMP))
			newest = &pair->value;
	return newest;
}

/* regent.object. */
static Datum
shown_object(JsonbValue *map)
{
	Pairs		pairs = pairs_in(map);

	for (JsonbPair *pair = pairs.first; pair != pairs.end; pair++)
		pair->value = *field_of(newest_entry(&pair->value), ENTRY_VALUE);
	return build_object(pairs.first, pairs.end - pairs.first);
}

/* regent.hidden_entries in losses.sql, for one key and the entries that it had before. */
static void
judge_key(RowJoin *join, Column *column, JsonbPair *joined, JsonbValue *earlier)
{
	Pairs		entries = pairs_in(&joined->value);
	JsonbValue *shown = newest_entry(&joined->value);

	for (JsonbPair *entry = entries.first; entry != entries.end; entry++)
	{
		JsonbPair	lost;
		JsonbPair	texts;

		if (strtol(name_of(&entry->key), NULL, 10) != join->layout->region || is_equal(&entry->value, shown))
			continue;
		if (is_equal(member_of(earlier, &entry->key), &entry->value) && !is_equal(newest_entry(earlier), &entry->value))
			continue;
		lost = (JsonbPair) {.key = joined->key, .value = *field_of(&entry->value, ENTRY_VALUE)};
		texts = json_pair(column->name, json_string(DatumGetCString(DirectFunctionCall1(jsonb_out, build_object(&lost, 1)))));
		add_loss(join, build_object(&texts, 1), number_of(shown, ENTRY_STAMP));
	}
}

static void
judge_map(RowJoin *join, Column *column, JsonbValue *joined, JsonbValue *earlier)
{
	Pairs		pairs = pairs_in(joined);

	for (JsonbPair *pair = pairs.first; pair != pairs.end; pair++)
		if (JsonContainerSize(pair->value.val.binary.data) > 1)
			judge_key(join, column, pair, member_of(earlier, &pair->key));
}

static void
assign(RowJoin *join, int index, Datum value, Oid type)
{
	expect_of_state(TupleDescAttr(join->target->table->rd_att, join->layout->columns[index].index)->atttypid == type);
	join->merged[index] = (NullableDatum) {value, false};
}

void
join_collection(RowJoin *join, int index)
{
	Column	   *column = &join->layout->columns[index];
	JsonbValue	ours = json_container(JsonbPGetDatum(join->ours.records[column->place]));
	JsonbValue	theirs = json_container(JsonbPGetDatum(join->theirs.records[column->place]));
	JsonbValue *joined = join_objects(join, &ours, &theirs, join_element);

	join->joined.records[column->place] = JsonbValueToJsonb(joined);
	if (strcmp(column->rule, "flag") == 0)
		assign(join, index, BoolGetDatum(JsonContainerSize(joined->val.binary.data) > 0), BOOLOID);
	else if (strcmp(column->rule, "set") == 0)
		assign(join, index, elements_of(joined), TEXTARRAYOID);
	else
	{
		assign(join, index, shown_object(joined), JSONBOID);
		judge_map(join, column, joined, &ours);
	}
}
