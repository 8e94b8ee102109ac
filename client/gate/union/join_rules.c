/*
 * join_rules.c - joins vectors and counters, as client/union/sql/rules.sql does.
 */
#include "postgres.h"

#include "utils/builtins.h"
#include "utils/numeric.h"

#include "joining.h"

/* Whether our entry of a writer stays.  Theirs can be NULL. */
typedef bool (*Preference) (JsonbValue *ours, JsonbValue *theirs);

void
expect_of_state(bool condition)
{
	if (!condition)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("a state or its shadow has an unexpected form")));
}

/* NULL for a missing key and for a JSON null. */
JsonbValue *
state_field(JsonbContainer *object, const char *key)
{
	JsonbValue *value = value_at(object, key);

	return value && value->type != jbvNull ? value : NULL;
}

/* `kind` is JB_FOBJECT or JB_FARRAY. */
JsonbContainer *
state_container(JsonbValue *value, uint32 kind)
{
	expect_of_state(value && value->type == jbvBinary && (value->val.binary.data->header & kind));
	return value->val.binary.data;
}

int64
state_integer(JsonbValue *value)
{
	expect_of_state(value && value->type == jbvNumeric && DatumGetInt32(DirectFunctionCall1(numeric_scale, numeric_of(value))) == 0);
	return DatumGetInt64(DirectFunctionCall1(numeric_int8, numeric_of(value)));
}

/* Either can be NULL. */
bool
is_same_json(Jsonb *one, Jsonb *other)
{
	if (!one || !other || one == other)
		return one == other;
	return (VARSIZE(one) == VARSIZE(other) && memcmp(one, other, VARSIZE(one)) == 0) ||
		compareJsonbContainers(&one->root, &other->root) == 0;
}

static JsonbIterator *
pairs_of(Jsonb *object)
{
	JsonbIterator *pairs = JsonbIteratorInit(object_in(JsonbPGetDatum(object)));
	JsonbValue	beginning;

	JsonbIteratorNext(&pairs, &beginning, true);
	return pairs;
}

static bool
next_pair(JsonbIterator **pairs, JsonbValue *key, JsonbValue *value)
{
	return JsonbIteratorNext(pairs, key, true) == WJB_KEY && JsonbIteratorNext(pairs, value, true) == WJB_VALUE;
}

/* Returns `theirs` itself if none of our entries stays. */
static Jsonb *
join_entries(Jsonb *ours, Jsonb *theirs, Preference stays)
{
	JsonbIterator *pairs = pairs_of(ours);
	JsonbContainer *their_entries = object_in(JsonbPGetDatum(theirs));
	Datum		joined = JsonbPGetDatum(theirs);
	JsonbValue	key;
	JsonbValue	entry;
	JsonbValue	rival;

	while (next_pair(&pairs, &key, &entry))
		if (stays(&entry, getKeyJsonValueFromContainer(their_entries, key.val.string.val, key.val.string.len, &rival)))
			joined = with_pair(joined, pnstrdup(key.val.string.val, key.val.string.len), entry);
	return DatumGetJsonbP(joined);
}

static bool
is_higher(JsonbValue *ours, JsonbValue *theirs)
{
	return theirs ? DatumGetBool(DirectFunctionCall2(numeric_gt, numeric_of(ours), numeric_of(theirs))) : state_integer(ours) > 0;
}

/* Either can be NULL. */
Jsonb *
join_vectors(Jsonb *ours, Jsonb *theirs)
{
	if (!ours || !theirs)
		return ours ? ours : theirs;
	return join_entries(ours, theirs, is_higher);
}

Jsonb *
join_overwrites(Jsonb *ours, Jsonb *theirs)
{
	if (JB_ROOT_COUNT(theirs) == 0 || DatumGetBool(DirectFunctionCall2(jsonb_contains, JsonbPGetDatum(ours), JsonbPGetDatum(theirs))))
		return ours;
	return join_vectors(ours, theirs);
}

/* The entry of a counter is [event, total]. */
static JsonbValue *
element_of(JsonbValue *entry, int place)
{
	return getIthJsonbValueFromContainer(state_container(entry, JB_FARRAY), place);
}

static bool
has_later_event(JsonbValue *ours, JsonbValue *theirs)
{
	return !theirs || is_higher(element_of(ours, 0), element_of(theirs, 0));
}

Jsonb *
join_counters(Jsonb *ours, Jsonb *theirs)
{
	return join_entries(ours, theirs, has_later_event);
}

char *
counter_total(Jsonb *counter)
{
	JsonbIterator *pairs = pairs_of(counter);
	Datum		total = NumericGetDatum(int64_to_numeric(0));
	JsonbValue	writer;
	JsonbValue	entry;

	while (next_pair(&pairs, &writer, &entry))
		total = DirectFunctionCall2(numeric_add, total, numeric_of(element_of(&entry, 1)));
	return DatumGetCString(DirectFunctionCall1(numeric_out, total));
}
