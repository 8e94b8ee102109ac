/*
 * progress.c - what is applied, what is stored, and who expects it.
 *
 * It follows progress.sql and regent.forward in client/union/sql/batches.
 */
#include "postgres.h"

#include "access/xact.h"
#include "access/xlog.h"
#include "catalog/pg_type.h"
#include "executor/spi.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/rel.h"
#include "utils/xid8.h"

#include "batches.h"
#include "json.h"
#include "packing.h"

typedef struct Recipient
{
	int16		region;			/* 0 for all */
	bool		unpacks;
} Recipient;

/* One lookup for each writer.  Going backwards, it meets neither the backlog nor the pruned rows. */
List *
highest_numbers(const char *table)
{
	List	   *positions = NIL;
	ScanKeyData below;
	bool		is_found = true;

	while (is_found)
	{
		Reader		reader = begin_reading(table, positions ? 1 : 0, &below);

		is_found = read_previous(&reader);
		if (is_found)
		{
			char	   *writer = TextDatumGetCString(read_column(&reader, "writer"));

			positions = with_number(positions, writer, DatumGetInt64(read_column(&reader, "number")));
			below = condition_on(1, BTLessStrategyNumber, F_TEXT_LT, CStringGetTextDatum(writer));
		}
		end_reading(&reader);
	}
	return positions;
}

static Position *
position_of(List *progress, const char *writer)
{
	ListCell   *cell;

	foreach(cell, progress)
		if (strcmp(((Position *) lfirst(cell))->writer, writer) == 0)
			return lfirst(cell);
	return NULL;
}

int64
number_in(List *progress, const char *writer)
{
	Position   *position = position_of(progress, writer);

	return position ? position->number : 0;
}

List *
with_number(List *progress, const char *writer, int64 number)
{
	Position   *position = position_of(progress, writer);

	if (!position)
	{
		position = palloc(sizeof(Position));
		position->writer = pstrdup(writer);
		progress = lappend(progress, position);
	}
	position->number = number;
	return progress;
}

bool
progress_covers(List *progress, JsonbContainer *needed)
{
	JsonbIterator *pairs = JsonbIteratorInit(needed);
	JsonbValue	writer;
	JsonbValue	number;

	if (JsonbIteratorNext(&pairs, &writer, true) != WJB_BEGIN_OBJECT)
		return false;
	while (JsonbIteratorNext(&pairs, &writer, true) == WJB_KEY)
	{
		JsonbIteratorNext(&pairs, &number, true);
		if (number.type != jbvNumeric || integer_or_zero(&number) > number_in(progress, pnstrdup(writer.val.string.val, writer.val.string.len)))
			return false;
	}
	return true;
}

void
note_applied(const char *writer, int64 number, Datum sealed)
{
	Datum		values[] = {CStringGetTextDatum(writer), Int64GetDatum(number), TimestampTzGetDatum(GetCurrentTimestamp()), sealed};
	bool		nulls[] = {false, false, false, sealed == 0};

	append_row("applied", lengthof(values), values, nulls);
}

static bool
expects_batches(Reader *link, int source)
{
	Datum	   *origins;
	int			count;

	if (source == local_region() && !DatumGetBool(read_column(link, "is_standby")))
		return true;
	deconstruct_array(DatumGetArrayTypeP(read_column(link, "origins")), INT2OID, sizeof(int16), true, TYPALIGN_SHORT, &origins, NULL, &count);
	for (int place = 0; place < count; place++)
		if (DatumGetInt16(origins[place]) == source)
			return true;
	return false;
}

/* Revision 7 lacks the column. */
static bool
unpacks(Reader *link)
{
	return SPI_fnumber(link->table->rd_att, "unpacks") > 0 && DatumGetBool(read_column(link, "unpacks"));
}

static List *
with_recipient(List *recipients, int region, bool takes_bytes)
{
	Recipient  *recipient = palloc(sizeof(Recipient));

	*recipient = (Recipient) {(int16) region, takes_bytes};
	return lappend(recipients, recipient);
}

List *
recipients_of(const char *writer)
{
	Reader		links = begin_reading("sent", 0, NULL);
	List	   *recipients = NIL;
	int			link_count = 0;
	bool		all_unpack = true;

	for (; read_next(&links); link_count++)
	{
		if (expects_batches(&links, atoi(writer)))
			recipients = with_recipient(recipients, DatumGetInt16(read_column(&links, "region")), unpacks(&links));
		all_unpack &= unpacks(&links);
	}
	end_reading(&links);
	return recipients && list_length(recipients) == link_count ? with_recipient(NIL, 0, all_unpack) : recipients;
}

void
publish_part(List *recipients, Part *part)
{
	ListCell   *cell;

	foreach(cell, recipients)
	{
		Recipient  *recipient = lfirst(cell);
		bool		nulls[JOURNAL_COLUMNS] = {[JOURNAL_TABLE] = part->nulls[BATCH_TABLE], [JOURNAL_PACKED] = !recipient->unpacks};
		Datum		values[JOURNAL_COLUMNS] = {
			[JOURNAL_SENDER] = Int16GetDatum(local_region()),
			[JOURNAL_RECIPIENT] = Int16GetDatum(recipient->region),
			[JOURNAL_FORMAT] = part->values[BATCH_FORMAT_NUMBER],
			[JOURNAL_KIND] = CStringGetTextDatum("batch"),
			[JOURNAL_WRITER] = part->values[BATCH_WRITER],
			[JOURNAL_WRITTEN_AT] = TimestampTzGetDatum(GetCurrentTimestamp()),
			[JOURNAL_TABLE] = part->values[BATCH_TABLE],
			[JOURNAL_CONTENT] = recipient->unpacks ? empty_object() : part->values[BATCH_CONTENT],
			[JOURNAL_PLACE] = Int64GetDatum(GetXLogInsertRecPtr()),
			[JOURNAL_TRANSACTION] = FullTransactionIdGetDatum(GetTopFullTransactionId()),
			[JOURNAL_IS_COPY] = BoolGetDatum(false),
			[JOURNAL_PACKED] = recipient->unpacks ? packed_content(part->values[BATCH_CONTENT]) : 0
		};

		append_row("journal", JOURNAL_COLUMNS, values, nulls);
	}
}
