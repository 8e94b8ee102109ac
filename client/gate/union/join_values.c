/*
 * join_values.c - reads the texts of a state, and calls the functions of its table.
 *
 * Nothing outlives the part, so no change of a cast or a domain can be missed.
 */
#include "postgres.h"

#include "access/htup_details.h"
#include "catalog/pg_collation.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "funcapi.h"
#include "parser/parse_coerce.h"
#include "parser/parse_collate.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/syscache.h"

#include "joining.h"

typedef struct Reader
{
	bool		may_have_domain;
	bool		is_prepared;
	ExprState  *cast;			/* NULL if the input function does the same */
	FmgrInfo	input;
	Oid			input_parameter;
	ExprState  *to_text;		/* only for USER_CAST */
} Reader;

static Form_pg_attribute
attribute_of(Target *target, int column)
{
	return TupleDescAttr(target->table->rd_att, target->layout->columns[column].index);
}

static bool
may_have_domain(Oid type)
{
	if (type < FirstGenbkiObjectId || get_typtype(type) == TYPTYPE_ENUM)
		return false;
	return get_typtype(type) != TYPTYPE_BASE || may_have_domain(get_element_type(type));
}

void
make_readers(Target *target)
{
	target->readers = palloc0(target->layout->column_count * sizeof(Reader));
	for (int column = 0; column < target->layout->column_count; column++)
		target->readers[column].may_have_domain = may_have_domain(attribute_of(target, column)->atttypid);
}

static ExprState *
make_cast(Target *target, Oid source_type, Oid collation, Oid type, int32 modifier)
{
	MemoryContext outer = MemoryContextSwitchTo(target->executor->es_query_cxt);
	CaseTestExpr *source = makeNode(CaseTestExpr);
	Node	   *cast;
	ExprState  *result;

	source->typeId = source_type;
	source->typeMod = -1;
	source->collation = collation;
	cast = coerce_to_target_type(NULL, (Node *) source, source_type, type, modifier, COERCION_EXPLICIT, COERCE_EXPLICIT_CAST, -1);
	if (!cast)
		elog(ERROR, "there is no cast from %s to %s", format_type_be(source_type), format_type_be(type));
	assign_expr_collations(NULL, cast);
	result = ExecInitExpr((Expr *) cast, NULL);
	MemoryContextSwitchTo(outer);
	return result;
}

static NullableDatum
run_cast(Target *target, ExprState *cast, NullableDatum source)
{
	ExprContext *context = GetPerTupleExprContext(target->executor);
	NullableDatum result;

	context->caseValue_datum = source.value;
	context->caseValue_isNull = source.isnull;
	result.value = ExecEvalExpr(cast, context, &result.isnull);
	return result;
}

/* All of them are stored alike. */
static Oid
text_type(const char *read_as)
{
	if (!read_as)
		return TEXTOID;
	return strcmp(read_as, "varchar") == 0 ? VARCHAROID : BPCHAROID;
}

/* As in regent.to_row_N. */
static void
prepare_reader(Target *target, int column)
{
	Reader	   *reader = &target->readers[column];
	Form_pg_attribute attribute = attribute_of(target, column);
	Oid			function;

	if (attribute->atttypmod < 0 && !reader->may_have_domain && (attribute->atttypid == TEXTOID ||
		find_coercion_pathway(attribute->atttypid, TEXTOID, COERCION_EXPLICIT, &function) == COERCION_PATH_COERCEVIAIO))
	{
		getTypeInputInfo(attribute->atttypid, &function, &reader->input_parameter);
		fmgr_info_cxt(function, &reader->input, target->executor->es_query_cxt);
	}
	else
		reader->cast = make_cast(target, text_type(target->layout->columns[column].read_as), DEFAULT_COLLATION_OID,
								 attribute->atttypid, attribute->atttypmod);
	reader->is_prepared = true;
}

/* `text` is NULL for a null. */
static NullableDatum
read_value(Target *target, int column, JsonbValue *text)
{
	Reader	   *reader = &target->readers[column];
	NullableDatum result = {0, !text};

	expect_of_state(!text || text->type == jbvString);
	if (!reader->is_prepared)
		prepare_reader(target, column);
	if (text && reader->cast)
		result.value = PointerGetDatum(cstring_to_text_with_len(text->val.string.val, text->val.string.len));
	else if (text)
		result.value = InputFunctionCall(&reader->input, pnstrdup(text->val.string.val, text->val.string.len), reader->input_parameter, -1);
	return reader->cast ? run_cast(target, reader->cast, result) : result;
}

/* The total of a counter passes no cast from text. */
NullableDatum
read_total(Target *target, int column, char *total)
{
	Oid			input;
	Oid			parameter;

	getTypeInputInfo(attribute_of(target, column)->atttypid, &input, &parameter);
	return (NullableDatum) {OidInputFunctionCall(input, total, parameter, attribute_of(target, column)->atttypmod), false};
}

NullableDatum
incoming_value(RowJoin *join, int column)
{
	if (!join->is_read[column])
		join->incoming[column] = read_value(join->target, column, state_field(join->texts, join->layout->columns[column].name));
	join->is_read[column] = true;
	return join->incoming[column];
}

/* The SQL reads every value, so a domain can refuse a state for one that the row does not need. */
void
check_domains(RowJoin *join)
{
	for (int column = 0; column < join->layout->column_count; column++)
		if (join->target->readers[column].may_have_domain)
			incoming_value(join, column);
}

/* As in regent.to_texts_N.  Unlike capture, a join may run the owner's casts. */
JsonbValue
json_text(Target *target, int column, NullableDatum value)
{
	Reader	   *reader = &target->readers[column];

	if (target->layout->columns[column].spelling != USER_CAST)
		return value.isnull ? JSON_NULL : json_string(text_of(&target->layout->columns[column], value.value));
	if (!reader->to_text)
		reader->to_text = make_cast(target, attribute_of(target, column)->atttypid, attribute_of(target, column)->attcollation, TEXTOID, -1);
	value = run_cast(target, reader->to_text, value);
	return value.isnull ? JSON_NULL : json_string(TextDatumGetCString(value.value));
}

/* ---------- the table's functions ---------- */

/* regent.PREFIX_N, with up to three arguments. */
static Datum
call(Target *target, FmgrInfo *function, const char *prefix, int count, Oid *types, NullableDatum *arguments)
{
	LOCAL_FCINFO(fcinfo, 3);
	Datum		result;

	if (!OidIsValid(function->fn_oid))
	{
		NameData	name;

		namestrcpy(&name, psprintf("%s_%d", prefix, target->layout->number));
		fmgr_info_cxt(GetSysCacheOid3(PROCNAMEARGSNSP, Anum_pg_proc_oid, NameGetDatum(&name),
									  PointerGetDatum(buildoidvector(types, count)), ObjectIdGetDatum(target->layout->schema)),
					  function, target->executor->es_query_cxt);
	}
	InitFunctionCallInfoData(*fcinfo, function, count, InvalidOid, NULL, NULL);
	memcpy(fcinfo->args, arguments, count * sizeof(NullableDatum));
	result = FunctionCallInvoke(fcinfo);
	if (fcinfo->isnull)
		elog(ERROR, "regent.%s_%d has returned null", prefix, target->layout->number);
	return result;
}

static NullableDatum
row_argument(Target *target, Row row)
{
	TupleDesc	shape = target->table->rd_att;
	Datum	   *values = palloc0(shape->natts * sizeof(Datum));
	bool	   *nulls = memset(palloc(shape->natts), true, shape->natts);

	for (int column = 0; row && column < target->layout->column_count; column++)
	{
		values[target->layout->columns[column].index] = row[column].value;
		nulls[target->layout->columns[column].index] = row[column].isnull;
	}
	return (NullableDatum) {HeapTupleGetDatum(heap_form_tuple(shape, values, nulls)), false};
}

char *
call_join(Target *target, JsonbValue *state)
{
	Oid			types[] = {JSONBOID, BOOLOID};
	NullableDatum arguments[] = {{JsonbPGetDatum(JsonbValueToJsonb(state)), false}, {BoolGetDatum(false), false}};

	return TextDatumGetCString(call(target, &target->join, "join", lengthof(types), types, arguments));
}

void
call_note(Target *target, const char *what, Datum detail)
{
	Oid			types[] = {TEXTOID, JSONBOID, JSONBOID};
	NullableDatum arguments[] = {{CStringGetTextDatum(what), false}, {0, true}, {detail, false}};

	call(target, &target->note, "note", lengthof(types), types, arguments);
}

Datum
call_first_shadow(Target *target, Row present)
{
	NullableDatum argument = row_argument(target, present);

	return call(target, &target->first_shadow, "first_shadow", 1, &target->table->rd_rel->reltype, &argument);
}

void
call_find_parents(Target *target, Row merged, Row present)
{
	Oid			types[] = {target->table->rd_rel->reltype, target->table->rd_rel->reltype, BOOLOID};
	NullableDatum arguments[] = {row_argument(target, merged), row_argument(target, present), {BoolGetDatum(present != NULL), false}};

	call(target, &target->find_parents, "find_parents", lengthof(types), types, arguments);
}
