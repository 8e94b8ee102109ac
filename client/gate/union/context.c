/*
 * context.c - the error contexts of context.h.  They read no catalog, and raise no error for a malformed state.
 */
#include "postgres.h"

#include "lib/stringinfo.h"
#include "mb/pg_wchar.h"

#include "context.h"
#include "layout.h"

/* Of each column, in bytes. */
#define LONGEST_VALUE 64

static void
describe_batch(void *argument)
{
	const ArrivingBatch *batch = argument;

	errcontext("applying batch " INT64_FORMAT " from region %.*s of the union (writer %s)",
			   batch->number, (int) strcspn(batch->writer, "."), batch->writer, batch->writer);
}

void
name_batch_in_errors(ArrivingBatch *batch, const char *writer, int64 number)
{
	*batch = (ArrivingBatch) {{error_context_stack, describe_batch, batch}, writer, number};
	error_context_stack = &batch->context;
}

/* NULL unless the object has a member of that type. */
static JsonbValue *
typed_member(JsonbContainer *object, const char *key, enum jbvType type)
{
	JsonbValue *value = JsonContainerIsObject(object) ? getKeyJsonValueFromContainer(object, key, (int) strlen(key), NULL) : NULL;

	return value && value->type == type ? value : NULL;
}

static void
append_value(StringInfo text, const JsonbValue *value)
{
	int			length = value ? pg_mbcliplen(value->val.string.val, value->val.string.len, LONGEST_VALUE) : 0;

	if (!value)
		appendStringInfoString(text, "null");
	else
		appendStringInfo(text, "%.*s%s", length, value->val.string.val, length < value->val.string.len ? "..." : "");
}

static void
describe_row(void *argument)
{
	const ArrivingRow *row = argument;
	const Layout *layout = known_layout(row->table_number);
	JsonbValue *texts = row->state ? typed_member(row->state, "row", jbvBinary) : NULL;
	StringInfoData names;
	StringInfoData values;

	if (!layout)
	{
		errcontext("merging into shared table number %d", row->table_number);
		return;
	}
	if (!texts || layout->is_keyless)
	{
		errcontext("merging into shared table %s", layout->name);
		return;
	}
	initStringInfo(&names);
	initStringInfo(&values);
	for (int place = 0; place < layout->key_count; place++)
	{
		appendStringInfo(&names, "%s%s", place > 0 ? ", " : "", layout->columns[place].name);
		appendStringInfoString(&values, place > 0 ? ", " : "");
		append_value(&values, typed_member(texts->val.binary.data, layout->columns[place].name, jbvString));
	}
	errcontext("merging key (%s)=(%s) into shared table %s", names.data, values.data, layout->name);
	pfree(names.data);
	pfree(values.data);
}

void
name_row_in_errors(ArrivingRow *row, int table_number, JsonbContainer *state)
{
	*row = (ArrivingRow) {{error_context_stack, describe_row, row}, table_number, state};
	error_context_stack = &row->context;
}
