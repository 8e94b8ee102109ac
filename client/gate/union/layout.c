/*
 * layout.c - reads and caches what the gate knows of each shared table.
 *
 * regent.generate stores a table's layout as JSON in the body of regent.layout_N.
 * So it changes together with the table's other functions, and every session hears
 * of that.  It has only names, which a dump, an upgrade and a partition all keep.
 */
#include "postgres.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "access/xlog.h"
#include "catalog/namespace.h"
#include "catalog/partition.h"
#include "catalog/pg_am.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "parser/parse_coerce.h"
#include "parser/parse_relation.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

#include "json.h"
#include "layout.h"
#include "tables.h"

/* The revision of the schema whose SQL the gate equals.  The agent can upgrade that under a running gate. */
#define KNOWN_REVISION 8

/* How often a layout is read again because the catalog has changed meanwhile. */
#define READ_ATTEMPTS 5

typedef struct Cached
{
	Oid			relation;
	Layout	   *layout;
	bool		is_usable;
} Cached;

static HTAB *layouts = NULL;
static uint64 invalidations = 0;

/* ---------- names ---------- */

static Oid
function_named(Oid schema, const char *name, Oid argument)
{
	return GetSysCacheOid3(PROCNAMEARGSNSP, Anum_pg_proc_oid, CStringGetDatum(name),
						   PointerGetDatum(buildoidvector(&argument, OidIsValid(argument) ? 1 : 0)), ObjectIdGetDatum(schema));
}

Oid
numbered_function(Layout *layout, const char *prefix, Oid argument)
{
	return function_named(layout->schema, psprintf("%s_%d", prefix, layout->number), argument);
}

Oid
numbered_relation(Layout *layout, const char *prefix)
{
	return get_relname_relid(psprintf("%s_%d", prefix, layout->number), layout->schema);
}

/* Empty unless a superuser has such a function. */
char *
body_of(Oid function)
{
	HeapTuple	tuple = SearchSysCacheCopy1(PROCOID, ObjectIdGetDatum(function));
	bool		is_null;

	if (!tuple || !superuser_arg(((Form_pg_proc) GETSTRUCT(tuple))->proowner))
		return "";
	return TextDatumGetCString(SysCacheGetAttr(PROCOID, tuple, Anum_pg_proc_prosrc, &is_null));
}

/* ---------- the stored layout ---------- */

static bool
flag_in(JsonbContainer *object, const char *key)
{
	JsonbValue *value = value_at(object, key);

	return value && value->type == jbvBool && value->val.boolean;
}

static int
integer_in(JsonbContainer *object, const char *key)
{
	JsonbValue *value = value_at(object, key);

	return value && value->type == jbvNumeric ? DatumGetInt32(DirectFunctionCall1(numeric_int4, numeric_of(value))) : 0;
}

static char *
string_in(JsonbContainer *object, const char *key, MemoryContext memory)
{
	JsonbValue *value = value_at(object, key);

	if (!value || value->type != jbvString)
		return NULL;
	return MemoryContextStrdup(memory, pnstrdup(value->val.string.val, value->val.string.len));
}

static Merging
merging_of(const char *rule)
{
	if (strcmp(rule, "key") == 0)
		return KEY;
	if (strncmp(rule, "lww", strlen("lww")) == 0)
		return STAMPED;
	if (strcmp(rule, "counter") == 0)
		return COUNTER;
	return strcmp(rule, "max") == 0 || strcmp(rule, "min") == 0 ? EXTREME : COLLECTION;
}

/* As regent.as_text does. */
static void
choose_spelling(Layout *layout, Column *column, Oid type, bool needs_output)
{
	Oid			function;
	bool		is_varlena;

	switch (needs_output ? COERCION_PATH_COERCEVIAIO : find_coercion_pathway(TEXTOID, type, COERCION_EXPLICIT, &function))
	{
		case COERCION_PATH_RELABELTYPE:
			column->spelling = AS_STORED;
			return;
		case COERCION_PATH_FUNC:
			column->spelling = !OidIsValid(interpreted_language(function)) && get_func_nargs(function) == 1 &&
				func_volatile(function) == PROVOLATILE_IMMUTABLE ? BY_CAST : USER_CAST;
			break;
		default:
			column->spelling = BY_OUTPUT;
			getTypeOutputInfo(type, &function, &is_varlena);
	}
	if (column->spelling == USER_CAST)
		layout->has_user_cast = true;
	else
		fmgr_info_cxt(function, &column->to_text, layout->memory);
}

/* Returns false during a schema change that regent.generate has not followed yet. */
static bool
read_column(Layout *layout, Relation relation, JsonbContainer *field)
{
	Column	   *column = &layout->columns[layout->column_count++];

	column->name = string_in(field, "name", layout->memory);
	column->rule = string_in(field, "rule", layout->memory);
	column->read_as = string_in(field, "read_as", layout->memory);
	column->place = integer_in(field, "place") - 1;
	column->index = column->name ? attnameAttNum(relation, column->name, false) - 1 : -1;
	if (column->index < 0 || !column->rule)
		return false;
	column->merging = merging_of(column->rule);
	choose_spelling(layout, column, TupleDescAttr(relation->rd_att, column->index)->atttypid, flag_in(field, "needs_output"));
	if (column->merging == KEY)
		return ++layout->key_count == layout->column_count;
	return column->merging == EXTREME ||
		(column->place >= 0 && column->place < (column->merging == STAMPED ? layout->stamp_count : layout->record_count));
}

static bool
read_columns(Layout *layout, Relation relation, JsonbValue *fields)
{
	int			count = 0;

	for (int index = 0; index < relation->rd_att->natts; index++)
		if (!TupleDescAttr(relation->rd_att, index)->attisdropped && !TupleDescAttr(relation->rd_att, index)->attgenerated)
			count++;
	if (!fields || fields->type != jbvBinary || JsonContainerSize(fields->val.binary.data) != count)
		return false;
	layout->columns = MemoryContextAllocZero(layout->memory, count * sizeof(Column));
	for (int place = 0; place < count; place++)
	{
		JsonbValue *field = getIthJsonbValueFromContainer(fields->val.binary.data, place);

		if (field->type != jbvBinary || !JsonContainerIsObject(field->val.binary.data) ||
			!read_column(layout, relation, field->val.binary.data))
			return false;
	}
	return true;
}

/* regent.stored_layout has made it.  The tables of an earlier revision have none. */
static bool
read_stored(Layout *layout, Relation relation)
{
	char	   *first = strchr(body_of(numbered_function(layout, "layout", InvalidOid)), '{');
	char	   *last = first ? strrchr(first, '}') : NULL;
	JsonbContainer *stored;

	if (!last)
		return false;
	stored = object_in(DirectFunctionCall1(jsonb_in, CStringGetDatum(pnstrdup(first, last + 1 - first))));
	layout->version = integer_in(stored, "version");
	layout->stamp_count = integer_in(stored, "stamp_count");
	layout->record_count = integer_in(stored, "record_count");
	layout->has_policy = flag_in(stored, "has_policy");
	layout->deletes_win = flag_in(stored, "deletes_win");
	layout->is_owned = flag_in(stored, "is_owned");
	layout->is_keyless = flag_in(stored, "is_keyless");
	layout->applies_as_owner = flag_in(stored, "applies_as_owner");
	layout->has_claims = flag_in(stored, "has_claims");
	layout->has_parents = flag_in(stored, "has_parents");
	return read_columns(layout, relation, value_at(stored, "fields"));
}

/* ---------- the catalog ---------- */

/* Every role can name a capture function in a trigger of its own table, so the number must lead back to the table. */
static bool
read_number(Layout *layout, Relation relation)
{
	char	   *function = NULL;
	List	   *ancestors;

	for (int place = 0; relation->trigdesc && place < relation->trigdesc->numtriggers; place++)
		if (strcmp(relation->trigdesc->triggers[place].tgname, "!regent") == 0)
			layout->trigger_function = relation->trigdesc->triggers[place].tgfoid;
	if (OidIsValid(layout->trigger_function) && get_func_namespace(layout->trigger_function) == layout->schema)
		function = get_func_name(layout->trigger_function);
	if (!function || sscanf(function, "capture_%d", &layout->number) != 1)
		return false;
	ancestors = relation->rd_rel->relispartition ? get_partition_ancestors(layout->relation) : NIL;
	layout->table = ancestors != NIL ? llast_oid(ancestors) : layout->relation;
	layout->owner = relation_owner(layout->table);
	layout->shadow = numbered_relation(layout, "shadow");
	layout->generation = numbered_relation(layout, "generation");
	return OidIsValid(layout->shadow) && table_of_shadow(layout->shadow) == layout->table;
}

/* The result of a function such as regent.region, which only selects a number. */
static int
constant_or(const char *function, int otherwise)
{
	char	   *body = body_of(function_named(get_namespace_oid("regent", true), function, InvalidOid));
	int			number;

	return sscanf(body, "select %d", &number) == 1 ? number : otherwise;
}

/* Tests act a failover by making regent.timeline a constant. */
int
present_timeline(void)
{
	return constant_or("timeline", insertion_timeline());
}

/* regent.writer and regent.mark. */
static bool
read_writer(Layout *layout)
{
	layout->region = constant_or("region", 0);
	layout->timeline = present_timeline();
	layout->mark = layout->region << 6 | layout->timeline % 64;
	layout->writer = MemoryContextStrdup(layout->memory, psprintf("%d.%d", layout->region, layout->timeline));
	return layout->region > 0;
}

/* A new revision replaces functions, and format 2 a view, so the cache hears of both. */
static bool
read_revision(Layout *layout)
{
	Datum		revision;
	Datum		format;

	if (!read_only_row("membership", "revision", GetLatestSnapshot(), &revision))
		return false;
	layout->revision = DatumGetInt32(revision);
	return layout->revision <= KNOWN_REVISION &&
		read_only_row("membership", "format", GetLatestSnapshot(), &format) && DatumGetInt16(format) >= 2;
}

/* Whether a relation ends with columns of these types, and has `first` others. */
static bool
has_types(Relation relation, int first, const Oid *types, int count)
{
	if (relation->rd_att->natts != first + count)
		return false;
	for (int place = 0; place < count; place++)
		if (TupleDescAttr(relation->rd_att, first + place)->atttypid != types[place])
			return false;
	return true;
}

static bool
read_shadow(Layout *layout, Relation relation)
{
	static const Oid types[SHADOW_COLUMNS] = {
		INT4OID, JSONBOID, JSONBOID, JSONBOID, INT8ARRAYOID, INT8ARRAYOID, JSONBARRAYOID, JSONBOID, JSONBOID
	};
	int			key_count = layout->is_keyless ? 1 : layout->key_count;
	Relation	shadows = table_open(layout->shadow, AccessShareLock);
	bool		fits = is_plain(shadows) && has_types(shadows, key_count, types, SHADOW_COLUMNS) &&
		OidIsValid(RelationGetReplicaIndex(shadows));

	for (int place = 0; fits && place < key_count; place++)
		fits = TupleDescAttr(shadows->rd_att, place)->atttypid ==
			(layout->is_keyless ? BYTEAOID : TupleDescAttr(relation->rd_att, layout->columns[place].index)->atttypid);
	if (fits)
		layout->shadow_key = describe_key(RelationGetReplicaIndex(shadows), layout->memory);
	table_close(shadows, AccessShareLock);
	return fits && layout->shadow_key->count == key_count;
}

static void
read_outbox(Layout *layout)
{
	static const Oid types[] = {XID8OID, INT8OID, INT2OID, INT2OID, TEXTOID, TEXTOID, INT4OID, JSONBOID, BOOLOID};
	Relation	outbox = table_open(get_relname_relid("outbox", layout->schema), AccessShareLock);

	layout->outbox = RelationGetRelid(outbox);
	layout->can_send = is_plain(outbox) && has_types(outbox, 0, types, lengthof(types));
	table_close(outbox, AccessShareLock);
}

static bool
read_layout(Layout *layout, Relation relation)
{
	layout->relation = RelationGetRelid(relation);
	layout->schema = get_namespace_oid("regent", true);
	if (!read_number(layout, relation) || !read_stored(layout, relation) || !read_revision(layout) || !read_writer(layout))
		return false;
	layout->name = MemoryContextStrdup(layout->memory, quote_qualified_identifier(get_namespace_name(get_rel_namespace(layout->table)),
																				  get_rel_name(layout->table)));
	read_outbox(layout);
	return read_shadow(layout, relation);
}

static bool
is_key_index(Layout *layout, HeapTuple tuple)
{
	Form_pg_index index = (Form_pg_index) GETSTRUCT(tuple);

	if (!index->indisunique || !index->indisvalid || !index->indimmediate || index->indnkeyatts != layout->key_count ||
		!heap_attisnull(tuple, Anum_pg_index_indpred, NULL))
		return false;
	for (int place = 0; place < layout->key_count; place++)
		if (index->indkey.values[place] != layout->columns[place].index + 1)
			return false;
	return GetSysCacheOid1(RELOID, Anum_pg_class_relam, ObjectIdGetDatum(index->indexrelid)) == BTREE_AM_OID;
}

static bool
has_same_equality(KeyIndex *one, KeyIndex *other)
{
	for (int place = 0; place < one->count; place++)
		if (one->keys[place].sk_func.fn_oid != other->keys[place].sk_func.fn_oid ||
			one->keys[place].sk_collation != other->keys[place].sk_collation)
			return false;
	return true;
}

KeyIndex *
table_key(Layout *layout, Relation relation)
{
	ListCell   *cell;

	if (layout->has_sought_key || layout->is_keyless || relation->rd_rel->relkind != RELKIND_RELATION)
		return layout->row_key;
	foreach(cell, RelationGetIndexList(relation))
	{
		HeapTuple	index = SearchSysCacheCopy1(INDEXRELID, ObjectIdGetDatum(lfirst_oid(cell)));
		KeyIndex   *key = index && is_key_index(layout, index) ? describe_key(lfirst_oid(cell), layout->memory) : NULL;

		if (key && has_same_equality(key, layout->shadow_key))
			layout->row_key = key;
	}
	layout->has_sought_key = true;
	return layout->row_key;
}

/* ---------- the cache ---------- */

static void
forget_relation(Datum argument, Oid relation)
{
	HASH_SEQ_STATUS scan;
	Cached	   *cached;

	invalidations++;
	hash_seq_init(&scan, layouts);
	while ((cached = hash_seq_search(&scan)))
		if (!OidIsValid(relation) || !cached->is_usable || relation == cached->relation || relation == cached->layout->table ||
			relation == cached->layout->shadow || relation == cached->layout->outbox)
			cached->layout->is_current = false;
}

static void
forget_all(Datum argument, int cache, uint32 hash)
{
	forget_relation(argument, InvalidOid);
}

/* Also those of dropped tables.  Their memory goes with the transaction, because a caller may still read it. */
static void
remove_outdated(void)
{
	HASH_SEQ_STATUS scan;
	Cached	   *cached;

	hash_seq_init(&scan, layouts);
	while ((cached = hash_seq_search(&scan)))
		if (!cached->layout->is_current)
		{
			MemoryContextSetParent(cached->layout->memory, TopTransactionContext);
			hash_search(layouts, &cached->relation, HASH_REMOVE, NULL);
		}
}

/* After an error, the unfinished layout goes with the transaction too. */
static Cached *
cache_layout(Relation relation)
{
	MemoryContext memory = AllocSetContextCreate(TopTransactionContext, "regent layout", ALLOCSET_SMALL_SIZES);
	Layout	   *layout = MemoryContextAllocZero(memory, sizeof(Layout));
	uint64		former_invalidations = invalidations;
	bool		is_usable;
	Cached	   *cached;

	layout->memory = memory;
	is_usable = read_layout(layout, relation);
	layout->is_current = invalidations == former_invalidations;
	remove_outdated();
	cached = hash_search(layouts, &relation->rd_id, HASH_ENTER, NULL);
	MemoryContextSetParent(memory, CacheMemoryContext);
	cached->layout = layout;
	cached->is_usable = is_usable;
	return cached;
}

Layout *
layout_of(Relation relation)
{
	Cached	   *cached;

	if (!layouts)
	{
		HASHCTL		sizes = {.keysize = sizeof(Oid), .entrysize = sizeof(Cached)};

		layouts = hash_create("regent layouts", 16, &sizes, HASH_ELEM | HASH_BLOBS);
		CacheRegisterRelcacheCallback(forget_relation, 0);
		CacheRegisterSyscacheCallback(PROCOID, forget_all, 0);
		CacheRegisterSyscacheCallback(CASTSOURCETARGET, forget_all, 0);
	}
	cached = hash_search(layouts, &relation->rd_id, HASH_FIND, NULL);
	for (int attempt = 0; !cached || !cached->layout->is_current; attempt++)
	{
		if (attempt == READ_ATTEMPTS || RecoveryInProgress())
			return NULL;
		cached = cache_layout(relation);
	}
	return cached->is_usable ? cached->layout : NULL;
}

Layout *
layout_of_number(int number, LOCKMODE lock)
{
	Oid			shadow = get_relname_relid(psprintf("shadow_%d", number), get_namespace_oid("regent", true));
	Oid			table = OidIsValid(shadow) ? table_of_shadow(shadow) : InvalidOid;
	Relation	relation = OidIsValid(table) ? try_table_open(table, lock) : NULL;
	Layout	   *layout;

	if (!relation)
		return NULL;
	layout = layout_of(relation);
	table_close(relation, NoLock);
	return layout && layout->number == number ? layout : NULL;
}

Layout *
known_layout(int number)
{
	HASH_SEQ_STATUS scan;
	Cached	   *cached;
	Layout	   *found = NULL;

	if (!layouts)
		return NULL;
	hash_seq_init(&scan, layouts);
	while ((cached = hash_seq_search(&scan)))
		if (cached->is_usable && cached->layout->number == number && (!found || cached->layout->is_current))
			found = cached->layout;
	return found;
}

char *
text_of(Column *column, Datum value)
{
	if (column->spelling == USER_CAST)
		elog(ERROR, "regent gate: only SQL can cast column \"%s\" to text", column->name);
	if (column->spelling == BY_OUTPUT)
		return OutputFunctionCall(&column->to_text, value);
	return TextDatumGetCString(column->spelling == BY_CAST ? FunctionCall1(&column->to_text, value) : value);
}
