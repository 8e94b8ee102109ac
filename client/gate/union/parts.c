/*
 * parts.c - packs the entries of the outbox into the parts of one batch.
 */
#include "postgres.h"

#include "port/pg_bswap.h"
#include "utils/builtins.h"
#include "utils/memutils.h"

#include "batches.h"
#include "json.h"
#include "packing.h"
#include "parts.h"

#define PART_BYTES (1024 * 1024)

struct Packer
{
	int64		number;
	Jsonb	   *seen;
	List	   *recipients;
	int			part_count;
	Subject		subject;
	int64		subject_bytes;
	List	   *entries;		/* of the open part, in its memory */
	MemoryContext part_memory;
};

static Datum
entries_of_part(Packer *packer)
{
	JsonbValue *entries = palloc(list_length(packer->entries) * sizeof(JsonbValue));

	for (int place = 0; place < list_length(packer->entries); place++)
	{
		Jsonb	   *entry = list_nth(packer->entries, place);

		if (!JsonbExtractScalar(&entry->root, &entries[place]))
			JsonbToJsonbValue(entry, &entries[place]);
	}
	return build_array(entries, list_length(packer->entries));
}

static Jsonb *
content_of_part(Packer *packer)
{
	JsonbPair	pairs[] = {
		json_pair("number", json_number(packer->number)),
		json_pair("part", json_number(packer->part_count)),
		json_pair("seen", json_container(JsonbPGetDatum(packer->seen))),
		json_pair("kind", json_string(packer->subject.kind)),
		json_pair("is_copy", (JsonbValue) {.type = jbvBool, .val.boolean = packer->subject.is_copy}),
		json_pair("entries", json_container(entries_of_part(packer)))
	};

	return DatumGetJsonbP(build_object(pairs, lengthof(pairs)));
}

static void
end_part(Packer *packer)
{
	MemoryContext outer;
	Part		part = {.nulls[BATCH_TABLE] = packer->subject.table == NO_TABLE};

	if (packer->entries == NIL)
		return;
	outer = MemoryContextSwitchTo(packer->part_memory);
	packer->part_count++;
	part.values[BATCH_WRITER] = CStringGetTextDatum(local_writer());
	part.values[BATCH_NUMBER] = Int64GetDatum(packer->number);
	part.values[BATCH_VIA] = Int16GetDatum(local_region());
	part.values[BATCH_PART] = Int32GetDatum(packer->part_count);
	part.values[BATCH_FORMAT_NUMBER] = Int16GetDatum(BATCH_FORMAT);
	part.values[BATCH_SEEN] = JsonbPGetDatum(packer->seen);
	part.values[BATCH_TABLE] = Int32GetDatum(pg_ntoh32(packer->subject.table));
	part.values[BATCH_IS_COPY] = BoolGetDatum(packer->subject.is_copy);
	part.values[BATCH_CONTENT] = compressed_content(content_of_part(packer));
	part.values[BATCH_STORED_AT] = TimestampTzGetDatum(GetCurrentTimestamp());
	append_row("batch", BATCH_COLUMNS, part.values, part.nulls);
	publish_part(packer->recipients, &part);
	MemoryContextSwitchTo(outer);
	MemoryContextReset(packer->part_memory);
	packer->entries = NIL;
}

Packer *
begin_packing(int64 number, Jsonb *seen)
{
	Packer	   *packer = palloc(sizeof(Packer));

	*packer = (Packer) {.number = number, .seen = seen, .recipients = recipients_of(local_writer())};
	packer->part_memory = AllocSetContextCreate(CurrentMemoryContext, "regent part", ALLOCSET_DEFAULT_SIZES);
	return packer;
}

void
pack_entry(Packer *packer, const Subject *subject, Jsonb *content)
{
	bool		is_same_subject = memcmp(subject, &packer->subject, sizeof(Subject)) == 0;
	int64		bytes = (is_same_subject ? packer->subject_bytes : 0) + VARSIZE(content);
	MemoryContext outer;

	if (!is_same_subject || bytes / PART_BYTES != packer->subject_bytes / PART_BYTES)
		end_part(packer);
	packer->subject = *subject;
	packer->subject_bytes = bytes;
	outer = MemoryContextSwitchTo(packer->part_memory);
	packer->entries = lappend(packer->entries, DatumGetJsonbPCopy(JsonbPGetDatum(content)));
	MemoryContextSwitchTo(outer);
}

void
end_packing(Packer *packer)
{
	end_part(packer);
	MemoryContextDelete(packer->part_memory);
}
