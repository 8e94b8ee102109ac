/*
 * partial.c - makes and fills the markers of unchanged large values.
 *
 * client/union/sql/partial/states.sql is the definition.
 */
#include "postgres.h"

#include "access/detoast.h"
#include "utils/builtins.h"
#include "utils/snapmgr.h"

#include "partial.h"

#define MARKER_KEY "unchanged"

/* The text of a bytea can have four times its size. */
#define HUGE_ROW (JENTRY_OFFLENMASK / 4)

static bool
is_large(Column *column, TupleTableSlot *row)
{
	return !row->tts_isnull[column->index] && TupleDescAttr(row->tts_tupleDescriptor, column->index)->attlen == -1 &&
		toast_raw_datum_size(row->tts_values[column->index]) > VARHDRSZ + LARGE_VALUE;
}

bool
is_huge(Layout *layout, TupleTableSlot *row)
{
	Size		size = 0;

	for (Column *column = layout->columns; column < layout->columns + layout->column_count; column++)
		if (is_large(column, row))
			size += toast_raw_datum_size(row->tts_values[column->index]);
	return size > HUGE_ROW;
}

static bool
has_own_stamp(Layout *layout, Column *column)
{
	for (Column *other = layout->columns; other < layout->columns + layout->column_count; other++)
		if (other != column && other->merging == STAMPED && other->place == column->place)
			return false;
	return column->merging == STAMPED;
}

/* The switch changes no layout, so that cannot tell. */
static bool
has_third_format(void)
{
	Datum		format;

	return read_only_row("membership", "format", GetTransactionSnapshot(), &format) && DatumGetInt16(format) >= 3;
}

bool *
omitted_columns(Layout *layout, TupleTableSlot *row, const bool *is_changed)
{
	bool	   *is_omitted = palloc0(layout->column_count);

	/* As in the SQL, a row must not grow beyond what a whole state can hold. */
	for (int index = 0; index < layout->column_count; index++)
		if (is_changed[index] && is_large(&layout->columns[index], row) && is_huge(layout, row))
			return NULL;
	for (int index = 0; layout->deletes_win && index < layout->column_count; index++)
		is_omitted[index] = !is_changed[index] && is_large(&layout->columns[index], row) && has_own_stamp(layout, &layout->columns[index]);
	return memchr(is_omitted, true, layout->column_count) && has_third_format() ? is_omitted : NULL;
}

JsonbValue
marker_of(Column *column)
{
	JsonbPair	place = json_pair(MARKER_KEY, json_number(column->place));

	return json_container(build_object(&place, 1));
}

/* A table's owner can send any state, and none may stop the seal.  So from here on, another form raises no error. */
static bool
is_container(JsonbValue *value, uint32 kind)
{
	return value && value->type == jbvBinary && (value->val.binary.data->header & kind);
}

int
marked_place(JsonbValue *value)
{
	JsonbValue *place = is_container(value, JB_FOBJECT) ? value_at(value->val.binary.data, MARKER_KEY) : NULL;
	double		number;

	if (!place || place->type != jbvNumeric)
		return -1;
	number = DatumGetFloat8(DirectFunctionCall1(numeric_float8_no_overflow, numeric_of(place)));
	return number >= 0 && number <= PG_INT32_MAX ? (int) number : -1;
}

/* NULL if the state has none there. */
static JsonbValue *
stamp_at(Jsonb *state, int place)
{
	JsonbValue *stamps = value_at(&state->root, "t");
	JsonbValue *stamp = place >= 0 && is_container(stamps, JB_FARRAY) ? getIthJsonbValueFromContainer(stamps->val.binary.data, place) : NULL;

	return stamp && stamp->type == jbvNumeric ? stamp : NULL;
}

static bool
have_same_stamp(Jsonb *one, Jsonb *other, int place)
{
	JsonbValue *stamp = stamp_at(one, place);
	JsonbValue *other_stamp = stamp_at(other, place);

	return stamp && other_stamp && DatumGetBool(DirectFunctionCall2(numeric_eq, numeric_of(stamp), numeric_of(other_stamp)));
}

/* The seal has found both to be of one row, generation and version. */
Jsonb *
with_earlier_values(Jsonb *earlier, Jsonb *later)
{
	JsonbContainer *source;
	JsonbIterator *texts;
	JsonbPair  *pairs;
	int			count = 0;
	bool		is_partial = false;
	Datum		state;

	if (!value_at(&later->root, PARTIAL_KEY))
		return later;
	source = value_at(&earlier->root, "row")->val.binary.data;
	texts = JsonbIteratorInit(value_at(&later->root, "row")->val.binary.data);
	pairs = palloc((texts->nElems + 1) * sizeof(JsonbPair));
	JsonbIteratorNext(&texts, &pairs[0].key, true);
	while (JsonbIteratorNext(&texts, &pairs[count].key, true) == WJB_KEY)
	{
		JsonbPair  *pair = &pairs[count++];

		JsonbIteratorNext(&texts, &pair->value, true);
		if (have_same_stamp(earlier, later, marked_place(&pair->value)))
			getKeyJsonValueFromContainer(source, pair->key.val.string.val, pair->key.val.string.len, &pair->value);
		is_partial |= is_container(&pair->value, JB_FOBJECT);
	}
	state = with_pair(JsonbPGetDatum(later), "row", json_container(build_object(pairs, count)));
	return DatumGetJsonbP(is_partial ? state : DirectFunctionCall2(jsonb_delete, state, CStringGetTextDatum(PARTIAL_KEY)));
}
