/*
 * json.c - builds and reads the JSON of shadows and states.
 *
 * PostgreSQL's builder takes every nested value apart again.  The one here copies
 * its bytes, and gives the same stored form, which utils/jsonb.h describes.
 */
#include "postgres.h"

#include "access/htup_details.h"
#include "utils/builtins.h"

#include "json.h"

JsonbValue
json_string(const char *text)
{
	return (JsonbValue) {.type = jbvString, .val.string = {strlen(text), unconstify(char *, text)}};
}

JsonbValue
json_number(int64 number)
{
	return (JsonbValue) {.type = jbvNumeric, .val.numeric = int64_to_numeric(number)};
}

JsonbValue
json_container(Datum datum)
{
	JsonbValue	value;

	JsonbToJsonbValue(DatumGetJsonbP(datum), &value);
	return value;
}

/* Returns the type of an item's entry, and its bytes. */
static JEntry
stored_form(const JsonbValue *item, const void **bytes, Size *length)
{
	*bytes = "";
	*length = 0;
	switch (item->type)
	{
		case jbvNull:
			return JENTRY_ISNULL;
		case jbvBool:
			return item->val.boolean ? JENTRY_ISBOOL_TRUE : JENTRY_ISBOOL_FALSE;
		case jbvString:
			*bytes = item->val.string.val;
			*length = item->val.string.len;
			return JENTRY_ISSTRING;
		case jbvNumeric:
			*bytes = item->val.numeric;
			*length = VARSIZE_ANY(item->val.numeric);
			return JENTRY_ISNUMERIC;
		default:
			expect_of_shadow(item->type == jbvBinary && !JsonContainerIsScalar(item->val.binary.data));
			*bytes = item->val.binary.data;
			*length = item->val.binary.len;
			return JENTRY_ISCONTAINER;
	}
}

static Size
start_of(JEntry type, Size offset)
{
	return type == JENTRY_ISNUMERIC || type == JENTRY_ISCONTAINER ? INTALIGN(offset) : offset;
}

static Datum
build_container(uint32 header, const JsonbValue *items, int count)
{
	Size		header_size = offsetof(Jsonb, root.children) + count * sizeof(JEntry);
	Size		end = 0;
	const void *bytes;
	Size		length;
	Jsonb	   *json;

	for (int place = 0; place < count; place++)
	{
		end = start_of(stored_form(&items[place], &bytes, &length), end);
		end += length;
	}
	if (header_size + end > JENTRY_OFFLENMASK)
		ereport(ERROR,
				(errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
				 errmsg("this row is too large for a shared table: its text exceeds the maximum of %d bytes", JENTRY_OFFLENMASK),
				 errhint("Split the value over several rows.")));
	json = palloc0(header_size + end);
	SET_VARSIZE(json, header_size + end);
	json->root.header = header;
	end = 0;
	for (int place = 0; place < count; place++)
	{
		JEntry		type = stored_form(&items[place], &bytes, &length);
		Size		former_end = end;

		memcpy((char *) json + header_size + start_of(type, end), bytes, length);
		end = start_of(type, end) + length;
		json->root.children[place] = type | (place % JB_OFFSET_STRIDE == 0 ? JENTRY_HAS_OFF | end : end - former_end);
	}
	return JsonbPGetDatum(json);
}

Datum
build_array(const JsonbValue *elements, int count)
{
	return build_container(JB_FARRAY | count, elements, count);
}

int
compare_keys(const void *one, const void *other)
{
	const JsonbValue *key = &((const JsonbPair *) one)->key;
	const JsonbValue *other_key = &((const JsonbPair *) other)->key;

	if (key->val.string.len != other_key->val.string.len)
		return key->val.string.len - other_key->val.string.len;
	return memcmp(key->val.string.val, other_key->val.string.val, key->val.string.len);
}

Datum
build_object(JsonbPair *pairs, int count)
{
	JsonbValue *items = palloc(2 * count * sizeof(JsonbValue));
	Datum		object;

	qsort(pairs, count, sizeof(JsonbPair), compare_keys);
	for (int place = 0; place < count; place++)
	{
		items[place] = pairs[place].key;
		items[count + place] = pairs[place].value;
	}
	object = build_container(JB_FOBJECT | count, items, 2 * count);
	pfree(items);
	return object;
}

JsonbPair
json_pair(const char *key, JsonbValue value)
{
	return (JsonbPair) {.key = json_string(key), .value = value};
}

Datum
empty_object(void)
{
	return build_container(JB_FOBJECT, NULL, 0);
}

void
expect_of_shadow(bool condition)
{
	if (!condition)
		ereport(ERROR, (errcode(ERRCODE_DATA_CORRUPTED), errmsg("the shadow of this row was changed by another program than Regent")));
}

JsonbContainer *
object_in(Datum datum)
{
	Jsonb	   *json = DatumGetJsonbP(datum);

	expect_of_shadow(JB_ROOT_IS_OBJECT(json));
	return &json->root;
}

Datum
with_pair(Datum object, const char *key, JsonbValue value)
{
	JsonbContainer *former = object_in(object);
	JsonbIterator *items = JsonbIteratorInit(former);
	JsonbPair  *pairs = palloc((JsonContainerSize(former) + 1) * sizeof(JsonbPair));
	JsonbPair	added = json_pair(key, value);
	int			count = 0;

	JsonbIteratorNext(&items, &pairs[0].key, true);
	while (JsonbIteratorNext(&items, &pairs[count].key, true) == WJB_KEY)
	{
		JsonbIteratorNext(&items, &pairs[count].value, true);
		if (compare_keys(&pairs[count], &added) != 0)
			count++;
	}
	pairs[count] = added;
	return build_object(pairs, count + 1);
}

JsonbValue *
value_at(JsonbContainer *object, const char *key)
{
	return getKeyJsonValueFromContainer(object, key, strlen(key), NULL);
}

Datum
numeric_of(JsonbValue *value)
{
	expect_of_shadow(value && value->type == jbvNumeric);
	return NumericGetDatum(value->val.numeric);
}

int64
number_at(Datum object, const char *key)
{
	JsonbValue *value = value_at(object_in(object), key);

	return value ? DatumGetInt64(DirectFunctionCall1(numeric_int8, numeric_of(value))) : 0;
}
