/*
 * seal.c - moves the committed entries of the outbox into a batch, as regent.seal does.
 *
 * Entries pass two sorts, which spill to disk beyond work_mem.  The first brings
 * the states of each row together, so that only the last one stays.  The second
 * has the order of the batch.  A chunk passes only the second, and stays compressed,
 * unless one of its rows may have another state.
 */
#include "postgres.h"

#include "access/detoast.h"
#include "access/heapam.h"
#include "access/xact.h"
#include "catalog/pg_type.h"
#include "common/hashfn.h"
#include "miscadmin.h"
#include "port/pg_bswap.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/tuplesort.h"
#include "utils/typcache.h"
#include "utils/xid8.h"

#include "batches.h"
#include "fallbacks.h"
#include "json.h"
#include "partial.h"
#include "parts.h"
#include "repeats.h"
#include "tables.h"

/* What the session remembers of its last seal.  The SQL uses the same settings. */
#define SEALED_SNAPSHOT "regent_union.sealed_snapshot"
#define SEALED_PROGRESS "regent_union.sealed_progress"

/* The columns of regent.outbox, from 1. */
enum { OUTBOX_PLACE = 2, OUTBOX_KIND = 5, OUTBOX_TABLE = 7, OUTBOX_CONTENT, OUTBOX_IS_COPY };

/* Transactions from `first` to before `end`. */
typedef struct Span
{
	uint64		first;
	uint64		end;
} Span;

/* What regent.shared says of a table. */
typedef struct Table
{
	int32		number;
	bool		is_checked;		/* by home.  Otherwise all its states are sent */
	bool		is_keyless;
	int			version;
	Jsonb	   *merged_columns; /* as the keys of an object */
} Table;

/* A bytea that sorts by subject, row and place. */
typedef struct Entry
{
	int32		varlena_header;
	Subject		subject;
	int32		identity_size;	/* aligned; 0 in the second sort */
	char		rest[FLEXIBLE_ARRAY_MEMBER];	/* the identity of its row, its sort key, and its content */
} Entry;

typedef struct Sealer
{
	MemoryContext memory;
	MemoryContext entry_memory;
	List	   *tables;
	StringInfoData identity;
	bool		has_chunks;
	Repeats    *repeats;		/* only with chunks */
	Tuplesortstate *by_row;
	Tuplesortstate *by_place;
} Sealer;

/* ---------- which entries are new ---------- */

static const char *
remembered(const char *setting, const char *at_first)
{
	const char *value = GetConfigOption(setting, true, false);

	return value && value[0] ? value : at_first;
}

static void
remember(const char *setting, const char *value)
{
	set_config_option(setting, value, PGC_SUSET, PGC_S_SESSION, GUC_ACTION_SET, true, 0, false);
}

static Datum
present_snapshot(void)
{
	return OidFunctionCall0(F_PG_CURRENT_SNAPSHOT);
}

static char *
snapshot_text(Datum snapshot)
{
	return DatumGetCString(DirectFunctionCall1(pg_snapshot_out, snapshot));
}

static List *
with_span(List *spans, uint64 first, uint64 end)
{
	Span	   *span = palloc(sizeof(Span));

	*span = (Span) {first, end};
	return first < end ? lappend(spans, span) : spans;
}

/*
 * The transactions that have ended since the last seal, and this one.  So a scan
 * passes neither dead entries, nor again and again those of a large open transaction.
 */
static List *
unsealed_spans(void)
{
	Datum		present = present_snapshot();
	Datum		former = DirectFunctionCall1(pg_snapshot_in, CStringGetDatum(remembered(SEALED_SNAPSHOT, "1:1:")));
	bool		has_written = TransactionIdIsValid(GetTopTransactionIdIfAny());
	List	   *spans = with_span(NIL, DatumGetUInt64(DirectFunctionCall1(pg_snapshot_xmax, former)),
								  has_written ? PG_UINT64_MAX : DatumGetUInt64(DirectFunctionCall1(pg_snapshot_xmax, present)));

	/* Only the text of a snapshot is public.  It ends with the open transactions. */
	for (char *separator = strrchr(snapshot_text(former), ':'); separator[0] && separator[1];)
	{
		uint64		open = strtou64(separator + 1, &separator, 10);

		if (DatumGetBool(DirectFunctionCall2(pg_visible_in_snapshot, UInt64GetDatum(open), present)))
			spans = with_span(spans, open, open + 1);
	}
	return spans;
}

/* Returns true as soon as `visit` does. */
static bool
find_entry(Sealer *sealer, List *spans, bool (*visit) (Sealer *sealer, Reader *outbox))
{
	bool		is_found = false;

	for (int place = 0; !is_found && place < list_length(spans); place++)
	{
		Span	   *span = list_nth(spans, place);
		ScanKeyData keys[] = {
			condition_on(1, BTGreaterEqualStrategyNumber, F_XID8GE, UInt64GetDatum(span->first)),
			condition_on(1, BTLessStrategyNumber, F_XID8LT, UInt64GetDatum(span->end))
		};
		Reader		outbox = begin_reading("outbox", lengthof(keys), keys);

		while (!is_found && read_next(&outbox))
		{
			MemoryContextSwitchTo(sealer->entry_memory);
			is_found = visit(sealer, &outbox);
			MemoryContextSwitchTo(sealer->memory);
			MemoryContextReset(sealer->entry_memory);
		}
		end_reading(&outbox);
	}
	return is_found;
}

static Datum
outbox_column(Reader *outbox, int column)
{
	bool		is_null;

	return heap_getattr(outbox->row, column, outbox->table->rd_att, &is_null);
}

static bool
is_any(Sealer *sealer, Reader *outbox)
{
	return true;
}

static bool
is_chunk(Reader *outbox)
{
	return DatumGetInt64(outbox_column(outbox, OUTBOX_PLACE)) < 0;
}

static bool
needs_sql(Sealer *sealer, Reader *outbox)
{
	char	   *kind = TextDatumGetCString(outbox_column(outbox, OUTBOX_KIND));

	sealer->has_chunks |= is_chunk(outbox);
	return strcmp(kind, "schema") == 0 || strlen(kind) >= sizeof(((Subject *) NULL)->kind);
}

/* ---------- the rows of states ---------- */

static Table *
read_table(int32 number)
{
	Table	   *table = palloc0(sizeof(Table));
	ScanKeyData key = condition_on(1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(number));
	Reader		shared = begin_reading("shared", 1, &key);

	table->number = number;
	table->is_checked = read_next(&shared) && read_column(&shared, "policy") && read_column(&shared, "merged_columns");
	if (table->is_checked)
	{
		Datum		names = read_column(&shared, "merged_columns");

		table->is_keyless = DatumGetBool(read_column(&shared, "is_keyless"));
		table->version = DatumGetInt32(read_column(&shared, "version"));
		table->merged_columns = DatumGetJsonbP(DirectFunctionCall2(jsonb_object_two_arg, names, names));
	}
	end_reading(&shared);
	return table;
}

static Table *
table_of(Sealer *sealer, Subject *subject)
{
	int32		number = pg_ntoh32(subject->table);
	MemoryContext outer;
	ListCell   *cell;

	foreach(cell, sealer->tables)
		if (((Table *) lfirst(cell))->number == number)
			return lfirst(cell);
	outer = MemoryContextSwitchTo(sealer->memory);
	sealer->tables = lcons(read_table(number), sealer->tables);
	MemoryContextSwitchTo(outer);
	return linitial(sealer->tables);
}

/* No text has a zero byte. */
static void
append_value(StringInfo identity, JsonbValue *value)
{
	appendStringInfoChar(identity, value->type == jbvString ? 's' : 'j');
	if (value->type == jbvString)
		appendBinaryStringInfo(identity, value->val.string.val, value->val.string.len);
	else
		JsonbToCString(identity, &JsonbValueToJsonb(value)->root, 0);
	appendStringInfoChar(identity, '\0');
}

/* Appends the generation and the key.  The key is known only in the present version of the table. */
static void
append_identity(StringInfo identity, Table *table, JsonbContainer *state)
{
	JsonbValue *row = member_of(state, "row");
	int64		generation = integer_or_zero(member_of(state, "g"));
	JsonbIterator *columns;
	JsonbValue	name;
	JsonbValue	value;

	if (!table->is_checked || integer_or_zero(member_of(state, "s")) != table->version ||
		!row || row->type != jbvBinary || !JsonContainerIsObject(row->val.binary.data))
		return;
	appendBinaryStringInfo(identity, (char *) &generation, sizeof(generation));
	columns = JsonbIteratorInit(row->val.binary.data);
	JsonbIteratorNext(&columns, &name, true);
	while (JsonbIteratorNext(&columns, &name, true) == WJB_KEY)
	{
		JsonbIteratorNext(&columns, &value, true);
		if (!table->is_keyless && getKeyJsonValueFromContainer(&table->merged_columns->root, name.val.string.val, name.val.string.len, NULL))
			continue;
		append_value(identity, &name);
		append_value(identity, &value);
	}
}

/* ---------- sorting ---------- */

static char *
place_of(Entry *entry)
{
	return entry->rest + entry->identity_size;
}

static Jsonb *
content_of(Entry *entry)
{
	return (Jsonb *) (place_of(entry) + sizeof(uint64));
}

static Tuplesortstate *
begin_sort(void)
{
	return tuplesort_begin_datum(BYTEAOID, lookup_type_cache(BYTEAOID, TYPECACHE_LT_OPR)->lt_opr, InvalidOid, false, work_mem, NULL, TUPLESORT_NONE);
}

static void
sort_entry(Sealer *sealer, Subject *subject, const char *identity, int identity_size, const void *place, Jsonb *content)
{
	Size		size = offsetof(Entry, rest) + INTALIGN(identity_size) + sizeof(uint64) + VARSIZE(content);
	Entry	   *entry = palloc0(size);

	SET_VARSIZE(entry, size);
	entry->subject = *subject;
	entry->identity_size = INTALIGN(identity_size);
	memcpy(entry->rest, identity, identity_size);
	memcpy(place_of(entry), place, sizeof(uint64));
	memcpy(content_of(entry), content, VARSIZE(content));
	tuplesort_putdatum(identity_size > 0 ? sealer->by_row : sealer->by_place, PointerGetDatum(entry), false);
}

/* The caller frees it. */
static Entry *
next_entry(Tuplesortstate *sort)
{
	Datum		entry;
	bool		is_null;

	CHECK_FOR_INTERRUPTS();
	return next_sorted(sort, &entry, &is_null) ? (Entry *) DatumGetPointer(entry) : NULL;
}

/* Big-endian, so that it sorts as bytes.  A whole chunk has the place of its last state. */
static uint64
sort_key(int64 place)
{
	return pg_hton64(place < 0 ? (uint64) -place << 1 | 1 : (uint64) place << 1);
}

static bool
has_whole_chunk(Entry *entry)
{
	return place_of(entry)[sizeof(uint64) - 1] & 1;
}

static Subject
subject_of(Reader *outbox)
{
	Subject		subject = {.table = NO_TABLE, .is_copy = DatumGetBool(outbox_column(outbox, OUTBOX_IS_COPY))};

	text_to_cstring_buffer(DatumGetTextPP(outbox_column(outbox, OUTBOX_KIND)), subject.kind, sizeof(subject.kind));
	if (!heap_attisnull(outbox->row, OUTBOX_TABLE, outbox->table->rd_att))
		subject.table = pg_hton32(DatumGetInt32(outbox_column(outbox, OUTBOX_TABLE)));
	return subject;
}

/* Empty for what no other entry supersedes. */
static StringInfo
identity_of(Sealer *sealer, Subject *subject, JsonbContainer *content)
{
	resetStringInfo(&sealer->identity);
	if (strcmp(subject->kind, "state") == 0 && !subject->is_copy)
		append_identity(&sealer->identity, table_of(sealer, subject), content);
	return &sealer->identity;
}

static uint64
hash_of(Sealer *sealer, Subject *subject, JsonbContainer *content)
{
	StringInfo	identity = identity_of(sealer, subject, content);

	return identity->len > 0 ? hash_bytes_extended((unsigned char *) identity->data, identity->len, subject->table) | 1 : NO_HASH;
}

/* `half` is 0 for the place of a state, and 1 for the state. */
static JsonbValue *
in_chunk(Jsonb *chunk, uint32 index, uint32 half)
{
	JsonbValue *pair = getIthJsonbValueFromContainer(&chunk->root, index);

	expect_of_shadow(pair->type == jbvBinary && JsonContainerSize(pair->val.binary.data) == 2);
	return getIthJsonbValueFromContainer(pair->val.binary.data, half);
}

static JsonbContainer *
state_in_chunk(Jsonb *chunk, uint32 index)
{
	JsonbValue *state = in_chunk(chunk, index, 1);

	expect_of_shadow(state->type == jbvBinary);
	return state->val.binary.data;
}

static bool
count_rows(Sealer *sealer, Reader *outbox)
{
	Jsonb	   *content = DatumGetJsonbP(outbox_column(outbox, OUTBOX_CONTENT));
	Subject		subject = subject_of(outbox);

	if (!is_chunk(outbox))
		count_hash(sealer->repeats, hash_of(sealer, &subject, &content->root));
	for (uint32 index = 0; is_chunk(outbox) && index < JB_ROOT_COUNT(content); index++)
		count_hash(sealer->repeats, hash_of(sealer, &subject, state_in_chunk(content, index)));
	return false;
}

static bool
may_repeat_rows(Sealer *sealer, Subject *subject, Jsonb *chunk)
{
	for (uint32 index = 0; index < JB_ROOT_COUNT(chunk); index++)
		if (may_be_repeated(sealer->repeats, hash_of(sealer, subject, state_in_chunk(chunk, index))))
			return true;
	return false;
}

static void
sort_content(Sealer *sealer, Subject *subject, int64 place, Jsonb *content)
{
	StringInfo	identity = identity_of(sealer, subject, &content->root);
	uint64		key = sort_key(place);

	sort_entry(sealer, subject, identity->data, identity->len, &key, content);
}

static void
sort_chunk(Sealer *sealer, Subject *subject, int64 place, struct varlena *stored)
{
	Jsonb	   *chunk;
	uint64		key = sort_key(place);

	if (VARATT_IS_EXTERNAL(stored))
		stored = detoast_external_attr(stored);
	chunk = has_repeats(sealer->repeats) ? DatumGetJsonbP(PointerGetDatum(stored)) : NULL;
	if (chunk && may_repeat_rows(sealer, subject, chunk))
		for (uint32 index = 0; index < JB_ROOT_COUNT(chunk); index++)
			sort_content(sealer, subject, integer_or_zero(in_chunk(chunk, index, 0)), JsonbValueToJsonb(in_chunk(chunk, index, 1)));
	else
		sort_entry(sealer, subject, "", 0, &key, VARATT_IS_COMPRESSED(stored) ? (Jsonb *) stored : DatumGetJsonbP(PointerGetDatum(stored)));
}

static bool
take_entry(Sealer *sealer, Reader *outbox)
{
	Datum		content = outbox_column(outbox, OUTBOX_CONTENT);
	int64		place = DatumGetInt64(outbox_column(outbox, OUTBOX_PLACE));
	Subject		subject = subject_of(outbox);

	if (is_chunk(outbox))
		sort_chunk(sealer, &subject, place, (struct varlena *) DatumGetPointer(content));
	else
		sort_content(sealer, &subject, place, DatumGetJsonbP(content));
	simple_heap_delete(outbox->table, &outbox->row->t_self);
	return false;
}

static bool
is_same_row(Entry *entry, Entry *other)
{
	return other && memcmp(&entry->subject, &other->subject, sizeof(Subject)) == 0 &&
		entry->identity_size == other->identity_size && memcmp(entry->rest, other->rest, entry->identity_size) == 0;
}

/*
 * Keeps the last state of each row: home must not accept a row as it was in the
 * middle of a transaction.  Without a key, it tells how many copies all have added.
 */
static void
supersede(Sealer *sealer)
{
	int64		write_count = 0;
	int64		added = 0;
	Entry	   *next;
	Jsonb	   *dropped = NULL;

	tuplesort_performsort(sealer->by_row);
	for (Entry *entry = next_entry(sealer->by_row); entry; entry = next)
	{
		Jsonb	   *state = content_of(entry);

		next = next_entry(sealer->by_row);
		MemoryContextSwitchTo(sealer->entry_memory);
		if (dropped)
		{
			state = with_earlier_values(dropped, state);
			pfree(dropped);
			dropped = NULL;
		}
		write_count++;
		added += member_of(&state->root, "d") ? -1 : 1;
		if (!is_same_row(entry, next))
		{
			if (write_count > 1 && table_of(sealer, &entry->subject)->is_keyless)
				state = DatumGetJsonbP(with_pair(JsonbPGetDatum(state), "added", json_number(added)));
			sort_entry(sealer, &entry->subject, "", 0, place_of(entry), state);
			write_count = 0;
			added = 0;
		}
		else if (member_of(&content_of(next)->root, PARTIAL_KEY))
			dropped = memcpy(MemoryContextAlloc(sealer->memory, VARSIZE(state)), state, VARSIZE(state));
		MemoryContextSwitchTo(sealer->memory);
		MemoryContextReset(sealer->entry_memory);
		pfree(entry);
	}
	tuplesort_end(sealer->by_row);
}

/* ---------- the batch ---------- */

/* The numbers of the other writers that differ from those in `known`. */
static Jsonb *
progress_since(List *progress, const char *known)
{
	Jsonb	   *former = DatumGetJsonbP(DirectFunctionCall1(jsonb_in, CStringGetDatum(known)));
	JsonbPair  *pairs = palloc(list_length(progress) * sizeof(JsonbPair));
	int			count = 0;
	ListCell   *cell;

	foreach(cell, progress)
	{
		Position   *position = lfirst(cell);

		if (strcmp(position->writer, local_writer()) != 0 && position->number != integer_or_zero(member_of(&former->root, position->writer)))
			pairs[count++] = json_pair(position->writer, json_number(position->number));
	}
	return DatumGetJsonbP(build_object(pairs, count));
}

static void
pack_chunk(Sealer *sealer, Packer *packer, Entry *entry)
{
	Jsonb	   *chunk;

	MemoryContextSwitchTo(sealer->entry_memory);
	chunk = DatumGetJsonbP(JsonbPGetDatum(content_of(entry)));
	for (uint32 index = 0; index < JB_ROOT_COUNT(chunk); index++)
		pack_entry(packer, &entry->subject, JsonbValueToJsonb(in_chunk(chunk, index, 1)));
	MemoryContextSwitchTo(sealer->memory);
	MemoryContextReset(sealer->entry_memory);
}

/* One snapshot decides the entries and the progress.  So all that their transactions have read is in the batch or before it. */
static void
write_batch(Sealer *sealer, List *spans)
{
	Datum		snapshot = present_snapshot();
	List	   *progress = highest_numbers("applied");
	int64		number = number_in(progress, local_writer()) + 1;
	Packer	   *packer = begin_packing(number, progress_since(progress, remembered(SEALED_PROGRESS, "{}")));
	Entry	   *entry;

	initStringInfo(&sealer->identity);
	if (sealer->has_chunks)
	{
		sealer->repeats = begin_counting();
		find_entry(sealer, spans, count_rows);
		end_counting(sealer->repeats);
	}
	sealer->by_row = begin_sort();
	sealer->by_place = begin_sort();
	find_entry(sealer, spans, take_entry);
	supersede(sealer);
	tuplesort_performsort(sealer->by_place);
	while ((entry = next_entry(sealer->by_place)))
	{
		if (has_whole_chunk(entry))
			pack_chunk(sealer, packer, entry);
		else
			pack_entry(packer, &entry->subject, content_of(entry));
		pfree(entry);
	}
	tuplesort_end(sealer->by_place);
	end_packing(packer);
	note_applied(local_writer(), number, snapshot);
	remember(SEALED_SNAPSHOT, snapshot_text(snapshot));
	remember(SEALED_PROGRESS, JsonbToCString(NULL, &progress_since(progress, "{}")->root, 0));
	count_handled(STEP_SEAL, 1);
}

bool
seal_outbox(bool *has_sealed)
{
	Sealer		sealer = {.memory = CurrentMemoryContext};
	Oid			outbox = queue_id("outbox");
	List	   *spans;

	sealer.entry_memory = AllocSetContextCreate(sealer.memory, "regent entry", ALLOCSET_DEFAULT_SIZES);
	*has_sealed = false;
	if (!find_entry(&sealer, unsealed_spans(), is_any))
		return true;
	take_union_lock(outbox, 0, ExclusiveLock, true);
	LockRelationOid(outbox, RowExclusiveLock);
	renew_snapshot();
	spans = unsealed_spans();
	if (find_entry(&sealer, spans, needs_sql))
		return fall_back(STEP_SEAL, "schema change");
	*has_sealed = find_entry(&sealer, spans, is_any);
	if (*has_sealed)
		write_batch(&sealer, spans);
	return true;
}
