/*
 * capture_keyless.c - records inserts into and deletes from a table without a key.
 *
 * It has the same result as regent.write_N in client/union/sql/keyless.sql.
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/pg_type.h"
#include "mb/pg_wchar.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"

#include "shadow.h"

/* regent.hash_N. */
static Datum
hash_of(Layout *layout, Datum texts)
{
	Datum	   *values = palloc(layout->column_count * sizeof(Datum));
	bool	   *nulls = palloc(layout->column_count * sizeof(bool));
	int			first = 1;
	ArrayType  *array;
	char	   *listed;

	for (int place = 0; place < layout->column_count; place++)
	{
		JsonbValue *value = value_at(object_in(texts), layout->columns[place].name);

		nulls[place] = value->type == jbvNull;
		values[place] = nulls[place] ? 0 : PointerGetDatum(cstring_to_text_with_len(value->val.string.val, value->val.string.len));
	}
	array = construct_md_array(values, nulls, 1, &layout->column_count, &first, TEXTOID, -1, false, TYPALIGN_INT);
	listed = OidOutputFunctionCall(F_ARRAY_OUT, PointerGetDatum(array));
	return DirectFunctionCall1(sha256_bytea, CStringGetTextDatum(pg_server_to_any(listed, strlen(listed), PG_UTF8)));
}

static bool
store_copies(Shadow *shadow, Datum texts, int added)
{
	int64		former = DatumGetInt64(elements_of(shadow, EVENTS)[0]);
	int64		generation = former == 0 ? last_value_or(shadow->layout->generation, 1) : 1;
	Datum		copies = Int64GetDatum(former + added);
	Datum		counter = elements_of(shadow, RECORDS)[0];

	if (generation > DatumGetInt32(shadow->values[GENERATION]))
	{
		set_field(shadow, GENERATION, DirectFunctionCall1(int84, Int64GetDatum(generation)));
		set_field(shadow, VECTOR, empty_object());
		counter = empty_object();
	}
	counter = counter_with_total(counter, DirectFunctionCall1(int8_numeric, copies), shadow->layout->writer, add_event(shadow));
	set_elements(shadow, EVENTS, &copies);
	set_elements(shadow, RECORDS, &counter);
	shadow->values[DELETED] = shadow->values[VECTOR];
	shadow->values[LAST] = texts;
	shadow->nulls[DELETED] = shadow->nulls[LAST] = former + added > 0;
	return store_shadow(shadow);
}

const char *
record_copies(Shadow *shadow, TupleTableSlot *row, int added)
{
	Datum		texts = texts_of_row(shadow->layout, row);
	JsonbPair	is_delete = json_pair("d", (JsonbValue) {.type = jbvBool, .val.boolean = true});

	shadow->key[0] = hash_of(shadow->layout, texts);
	/* Serializable inserts would conflict if they began with a look at the index. */
	if ((added > 0 && IsolationIsSerializable()) || !find_shadow(shadow))
		make_empty_shadow(shadow, 1);
	if (!store_copies(shadow, texts, added))
		return "concurrent or repeated write";
	send_state(shadow, texts, added < 0 ? &is_delete : NULL);
	return NULL;
}
