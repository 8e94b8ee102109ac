/*
 * store.c - keeps the part of a batch that a link has brought, as regent.store does.
 *
 * It rings a bell, and does not count in regent.arrivals, which only the loop in SQL watches.
 */
#include "postgres.h"

#include "access/htup_details.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/rel.h"

#include "batches.h"
#include "fallbacks.h"
#include "packing.h"
#include "tables.h"

/* Only this link writes parts with this `via`, so no other session can add the same one meanwhile. */
static bool
is_wanted(Part *part)
{
	ScanKeyData sender = condition_on(1, BTEqualStrategyNumber, F_INT2EQ, part->values[BATCH_VIA]);
	ScanKeyData same[] = {
		condition_on(1, BTEqualStrategyNumber, F_TEXTEQ, part->values[BATCH_WRITER]),
		condition_on(2, BTEqualStrategyNumber, F_INT8EQ, part->values[BATCH_NUMBER]),
		condition_on(3, BTEqualStrategyNumber, F_INT2EQ, part->values[BATCH_VIA]),
		condition_on(4, BTEqualStrategyNumber, F_INT4EQ, part->values[BATCH_PART])
	};
	ScanKeyData later[] = {same[0], condition_on(2, BTGreaterEqualStrategyNumber, F_INT8GE, part->values[BATCH_NUMBER])};

	return !has_row_where("removed", 1, &sender) && !has_row_where("applied", lengthof(later), later) &&
		!has_row_where("batch", lengthof(same), same);
}

static bool
read_header(Jsonb *content, Part *part)
{
	int64		number = integer_or_zero(member_of(&content->root, "number"));
	int64		place = integer_or_zero(member_of(&content->root, "part"));
	JsonbValue *seen = member_of(&content->root, "seen");
	JsonbValue *is_copy = member_of(&content->root, "is_copy");

	if (number < 1 || place < 1 || place > PG_INT32_MAX || !seen || !is_copy || is_copy->type != jbvBool)
		return false;
	part->values[BATCH_NUMBER] = Int64GetDatum(number);
	part->values[BATCH_PART] = Int32GetDatum(place);
	part->values[BATCH_SEEN] = JsonbPGetDatum(JsonbValueToJsonb(seen));
	part->values[BATCH_IS_COPY] = BoolGetDatum(is_copy->val.boolean);
	return true;
}

bool
store_message(Relation journal, HeapTuple message)
{
	Datum		values[JOURNAL_COLUMNS];
	bool		nulls[JOURNAL_COLUMNS] = {[JOURNAL_PACKED] = true};
	Part		part = {0};
	const char *kind;
	Jsonb	   *content;

	if (RelationGetRelid(journal) != queue_id("journal") || journal->rd_att->natts < JOURNAL_PACKED || journal->rd_att->natts > JOURNAL_COLUMNS)
		return false;
	heap_deform_tuple(message, journal->rd_att, values, nulls);
	kind = nulls[JOURNAL_KIND] ? "" : TextDatumGetCString(values[JOURNAL_KIND]);
	if (strcmp(kind, "receipt_request") == 0)
		ring_at_commit(BELL_JOURNAL);
	if (strcmp(kind, "batch") != 0)
		return false;
	ring_at_commit(BELL_ARRIVAL);
	if (nulls[JOURNAL_SENDER] || nulls[JOURNAL_WRITER] || nulls[JOURNAL_CONTENT] || DatumGetInt16(values[JOURNAL_FORMAT]) != BATCH_FORMAT)
		return fall_back(STEP_STORE, "unknown format");
	content = nulls[JOURNAL_PACKED] ? DatumGetJsonbP(values[JOURNAL_CONTENT]) :
		unpacked_content(values[JOURNAL_PACKED], &part.values[BATCH_CONTENT]);
	if (!read_header(content, &part))
		return fall_back(STEP_STORE, "unknown format");
	part.values[BATCH_WRITER] = values[JOURNAL_WRITER];
	part.values[BATCH_VIA] = values[JOURNAL_SENDER];
	part.values[BATCH_FORMAT_NUMBER] = values[JOURNAL_FORMAT];
	part.values[BATCH_TABLE] = values[JOURNAL_TABLE];
	part.nulls[BATCH_TABLE] = nulls[JOURNAL_TABLE];

	/* regent.remove_member waits for this lock, so the snapshot after it shows every removal. */
	take_union_lock(queue_id("arrivals"), 0, ShareLock, true);
	renew_snapshot();
	if (is_wanted(&part))
	{
		if (nulls[JOURNAL_PACKED])
			part.values[BATCH_CONTENT] = compressed_content(content);
		part.values[BATCH_STORED_AT] = TimestampTzGetDatum(GetCurrentTimestamp());
		append_row("batch", BATCH_COLUMNS, part.values, part.nulls);
	}
	if (DatumGetInt32(part.values[BATCH_PART]) == 1)
		count_handled(STEP_STORE, 1);
	return true;
}
