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

/* The cast in regent.to_row_N.  All types that a text is read as are stored alike. */
static ExprState *
cast_to(Form_pg_attribute attribute, const char *read_as)
{
	CaseTestExpr *source = makeNode(CaseTestExpr);
	Node	   *cast;

	source->typeId = !read_as ? TEXTOID : strcmp(read_as, "varchar") == 0 ? VARCHAROID : BPCHAROID;
	source->typeMod = -1;
	source->collation = DEFAULT_COLLATION_OID;
	cast = coerce_to_target_type(NULL, (Node *) source, source->typeId, attribute->atttypid, attribute->atttypmod,
								 COERCION_EXPLICIT, COERCE_EXPLICIT_CAST, -1);
	if (!cast)
		elog(ERROR, "column %s cannot be read from a text", NameStr(attribute->attname));
	assign_expr_collations(NULL, cast);
	return ExecInitExpr((Expr *) cast, NULL);
}

static void
prepare_reader(Target *target, int column)
{
	MemoryContext outer = MemoryContextSwitchTo(target->executor->es_query_cxt);
	Reader	   *reader = &target->readers[column];
	Form_pg_attribute attribute = attribute_of(target, column);
	Oid			function;

	if (attribute->atttypmod < 0 && !reader->may_have_domain && (attribute->atttypid == TEXTOID ||
		find_coercion_pathway(attribute->atttypid, TEXTOID, COERCION_EXPLICIT, &function) == COERCION_PATH_COERCEVIAIO))
	{
		getTypeInputInfo(attribute->atttypid, &function, &reader->input_parameter);
		fmgr_info(function, &reader->input);
	}
	else
		reader->cast = cast_to(attribute, target->layout->columns[column].read_as);
	reader->is_prepared = true;
	MemoryContextSwitchTo(outer);
}

/* `text` is NULL for a null. */
NullableDatum
read_value(Target *target, int column, JsonbValue *text)
{
	Reader	   *reader = &target->readers[column];
	NullableDatum result = {0, !text};

	expect_of_state(!text || text->type == jbvString);
	if (!reader->is_prepared)
		prepare_reader(target, column);
	if (reader->cast)
	{
		ExprContext *context = GetPerTupleExprContext(target->executor);

		context->caseValue_datum = PointerGetDatum(text ? cstring_to_text_with_len(text->val.string.val, text->val.string.len) : NULL);
		context->caseValue_isNull = !text;
		result.value = ExecEvalExpr(reader->cast, context, &result.isnull);
	}
	else if (text)
		result.value = InputFunctionCall(&reader->input, pnstrdup(text->val.string.val, text->val.string.len), reader->input_parameter, -1);
	return result;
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

JsonbValue
json_text(Column *column, NullableDatum value)
{
	return value.isnull ? (JsonbValue) {.type = jbvNull} : json_string(text_of(column, value.value));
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
