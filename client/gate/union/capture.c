/*
 * capture.c - records the usual writes without PL/pgSQL.
 *
 * regent.record_N and regent.write_N in client/union/sql/table.sql define what a
 * write records.  Each record_ function here has the same result and returns NULL.
 * Or it changes nothing, and returns why it leaves the event to them.  It reads with
 * their snapshots, so they raise the errors of the higher isolation levels.
 *
 * It runs no code of the table's owner.
 */
#include "postgres.h"

#include "access/detoast.h"
#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "catalog/pg_type.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/datum.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"

#include "chunks.h"
#include "fallbacks.h"
#include "partial.h"
#include "shadow.h"
#include "tables.h"

#define CONCURRENT_WRITE "concurrent write"
#define NESTED_WRITE "row written again before its trigger"
#define COLLECTION_WRITE "set, flag or map"

/* ---------- columns ---------- */

static bool
differs(TupleTableSlot *row, TupleTableSlot *former, Column *column)
{
	Form_pg_attribute attribute = TupleDescAttr(row->tts_tupleDescriptor, column->index);
	bool		is_null;
	bool		was_null;
	Datum		value = slot_getattr(row, column->index + 1, &is_null);
	Datum		former_value = slot_getattr(former, column->index + 1, &was_null);

	if (is_null || was_null)
		return is_null != was_null;
	/* An untouched large value keeps its TOAST pointer, and need not be read. */
	return !datumIsEqual(value, former_value, attribute->attbyval, attribute->attlen) &&
		!datum_image_eq(value, former_value, attribute->attbyval, attribute->attlen);
}

/* Fills `is_changed` for each column of the layout.  An insert has no former row. */
static const char *
compare_columns(Layout *layout, TupleTableSlot *row, TupleTableSlot *former, bool *is_changed)
{
	for (int place = 0; place < layout->column_count; place++)
	{
		Column	   *column = &layout->columns[place];
		bool		is_null = row->tts_isnull[column->index];

		is_changed[place] = !former || differs(row, former, column);
		if (is_changed[place] && column->merging == COLLECTION)
			return COLLECTION_WRITE;
		if (is_changed[place] && column->merging == KEY && former)
			return "key changed";
		if (is_null && column->merging == COUNTER)
			return "null in a counter";
		if (!is_changed[place] && !is_null && !layout->has_policy && TupleDescAttr(row->tts_tupleDescriptor, column->index)->attlen == -1 &&
			toast_datum_size(row->tts_values[column->index]) > LARGE_VALUE)
			return "unchanged large value";
	}
	return NULL;
}

/* regent.overwrite and regent.stamp. */
static int64
next_stamp(Shadow *shadow, int place, int64 stamp, int64 clock)
{
	if (stamp > 1 && (stamp & MARK_MASK) != shadow->layout->mark)
	{
		char	   *slot = psprintf("%d", (place + 1) << MARK_BITS | (int) (stamp & MARK_MASK));

		if (number_at(shadow->values[OVERWRITES], slot) <= stamp)
			set_field(shadow, OVERWRITES, with_pair(shadow->values[OVERWRITES], slot, json_number(stamp)));
	}
	return Max(clock, (stamp >> MARK_BITS) + 1) << MARK_BITS | shadow->layout->mark;
}

/* Adds one event for the changed columns, and stores the shadow. */
static bool
store_write(Shadow *shadow, TupleTableSlot *row, bool *is_changed)
{
	Layout	   *layout = shadow->layout;
	int64		clock = GetCurrentTimestamp() - STAMP_EPOCH;
	int64		event = add_event(shadow);
	Datum	   *stamps = elements_of(shadow, STAMPS);
	Datum	   *events = elements_of(shadow, EVENTS);
	Datum	   *records = elements_of(shadow, RECORDS);
	bool	   *is_stamped = palloc0(layout->stamp_count);

	for (int index = 0; index < layout->column_count; index++)
	{
		Column	   *column = &layout->columns[index];
		int			place = column->place;

		if (is_changed[index] && column->merging == COUNTER)
			records[place] = counter_with_total(records[place], numeric_in_column(column, row), layout->writer, event);
		else if (is_changed[index] && column->merging == STAMPED && !is_stamped[place])
		{
			is_stamped[place] = true;
			stamps[place] = Int64GetDatum(next_stamp(shadow, place, DatumGetInt64(stamps[place]), clock));
			events[place] = Int64GetDatum(event);
		}
	}
	set_elements(shadow, STAMPS, stamps);
	set_elements(shadow, EVENTS, events);
	set_elements(shadow, RECORDS, records);
	return store_shadow(shadow);
}

/* ---------- inserts and updates ---------- */

static bool
store_generation(Shadow *shadow, int64 lowest, TupleTableSlot *row, bool *is_changed)
{
	int64		above_pruned = last_value_or(shadow->layout->generation, 1);

	make_empty_shadow(shadow, Max(lowest, above_pruned));
	return store_write(shadow, row, is_changed);
}

/* A new key is tried without a look at the index, on which serializable transactions would conflict. */
static const char *
record_insert(Shadow *shadow, TupleTableSlot *row, bool *is_changed)
{
	if (!store_generation(shadow, 1, row, is_changed))
	{
		if (!find_shadow(shadow))
			return CONCURRENT_WRITE;
		if (shadow->nulls[LAST] || is_own_version(shadow->stored))
			return "key deleted and inserted again";
		if (!store_generation(shadow, (int64) DatumGetInt32(shadow->values[GENERATION]) + 1, row, is_changed))
			return CONCURRENT_WRITE;
	}
	send_state(shadow, texts_of_row(shadow->layout, row), NULL);
	return NULL;
}

/* Finds or makes the shadow of a row that has existed before the event. */
static const char *
continue_shadow(Shadow *shadow, TupleTableSlot *former)
{
	if (!find_shadow(shadow))
	{
		if (is_own_version(former))
			return NESTED_WRITE;
		return make_first_shadow(shadow, former) ? NULL : COLLECTION_WRITE;
	}
	if (!shadow->nulls[LAST])
		return NESTED_WRITE;
	if (shadow->nulls[OVERWRITES])
		return "shadow of revision 1";
	if (!shadow->nulls[COUNTED] && value_at(object_in(shadow->values[COUNTED]), "removed"))
		return "row revived by another region";
	return NULL;
}

static const char *
record_update(Shadow *shadow, TupleTableSlot *row, TupleTableSlot *former, bool *is_changed)
{
	const char *reason = continue_shadow(shadow, former);
	JsonbPair	partial = json_pair(PARTIAL_KEY, (JsonbValue) {.type = jbvBool, .val.boolean = true});
	bool	   *is_omitted;

	if (reason)
		return reason;
	/* Even if nothing has changed, later events must see that this one has fired. */
	if (!memchr(is_changed, true, shadow->layout->column_count))
		return !TTS_EMPTY(shadow->stored) || store_shadow(shadow) ? NULL : CONCURRENT_WRITE;
	if (!store_write(shadow, row, is_changed))
		return CONCURRENT_WRITE;
	is_omitted = omitted_columns(shadow->layout, row, is_changed);
	send_state(shadow, texts_without(shadow->layout, row, is_omitted), is_omitted ? &partial : NULL);
	return NULL;
}

/* `row` is an empty slot. */
static const char *
record_write(Shadow *shadow, TriggerData *event, TupleTableSlot *row)
{
	TupleTableSlot *former = TRIGGER_FIRED_BY_UPDATE(event->tg_event) ? event->tg_trigslot : NULL;
	ItemPointer written = former ? &event->tg_newtuple->t_self : &event->tg_trigtuple->t_self;
	bool	   *is_changed = palloc(shadow->layout->column_count);
	const char *reason;

	if (!ItemPointerIsValid(written) || !table_tuple_fetch_row_version(event->tg_relation, written, SnapshotSelf, row))
		return NESTED_WRITE;
	slot_getallattrs(row);
	reason = compare_columns(shadow->layout, row, former, is_changed);
	if (reason)
		return reason;
	return former ? record_update(shadow, row, former, is_changed) : record_insert(shadow, row, is_changed);
}

/* ---------- deletes ---------- */

/* regent.schema_version. */
static int
read_schema_version(Layout *layout)
{
	Relation	changes = table_open(get_relname_relid("schema_change", layout->schema), AccessShareLock);
	Relation	index = index_open(get_relname_relid("schema_change_pkey", layout->schema), AccessShareLock);
	Snapshot	snapshot = RegisterSnapshot(GetTransactionSnapshot());
	SysScanDesc scan = systable_beginscan_ordered(changes, index, snapshot, 0, NULL);
	HeapTuple	last = systable_getnext_ordered(scan, BackwardScanDirection);
	bool		is_null;
	int			version = last ? DatumGetInt32(heap_getattr(last, 1, changes->rd_att, &is_null)) : 0;

	systable_endscan_ordered(scan);
	UnregisterSnapshot(snapshot);
	index_close(index, NoLock);
	table_close(changes, NoLock);
	return version;
}

/* regent.write_span, as it was at the first event of the statement that has deleted this row. */
static Datum
write_span(Layout *layout, HeapTuple deleted)
{
	static uint64 known_transaction = 0;
	static CommandId known_command;
	static int	version;
	uint64		transaction = U64FromFullTransactionId(GetTopFullTransactionId());
	CommandId	command = HeapTupleHeaderGetCmax(deleted->t_data);
	char		digits[MAXINT8LEN + 1] = "";

	if (transaction != known_transaction || command != known_command)
	{
		version = read_schema_version(layout);
		known_transaction = transaction;
		known_command = command;
	}
	pg_ulltoa_n(transaction, digits);
	return build_array((JsonbValue[]) {json_number(layout->region), json_string(digits), json_number(version)}, 3);
}

/* Keeps what an insert in the same transaction needs to take the delete back. */
static void
note_removal(Shadow *shadow, HeapTuple deleted)
{
	JsonbPair	pairs[] = {
		json_pair("place", json_number(shadow->place)),
		json_pair("deleted", shadow->nulls[DELETED] ? JSON_NULL : json_container(shadow->values[DELETED])),
		json_pair("removed", json_container(write_span(shadow->layout, deleted)))
	};
	Datum		note = build_object(pairs, lengthof(pairs));

	set_field(shadow, COUNTED, shadow->nulls[COUNTED] ? note : DirectFunctionCall2(jsonb_concat, shadow->values[COUNTED], note));
}

/* `successor` is an empty slot. */
static const char *
record_delete(Shadow *shadow, TriggerData *event, TupleTableSlot *successor)
{
	Layout	   *layout = shadow->layout;
	KeyIndex   *index = table_key(layout, event->tg_relation);
	JsonbPair	keeps_key = json_pair("to", (JsonbValue) {.type = jbvBool, .val.boolean = false});
	const char *reason;

	if (!index)
		return "unusual index on the key";
	if (is_huge(layout, event->tg_trigslot))
		return "huge row";
	if (find_by_key(event->tg_relation, index, shadow->key, successor))
		return NESTED_WRITE;
	reason = continue_shadow(shadow, event->tg_trigslot);
	if (reason)
		return reason;
	if (layout->has_policy && (is_own_version(shadow->stored) || !is_own_version(event->tg_trigslot)))
		note_removal(shadow, event->tg_trigtuple);
	set_elements(shadow, STAMPS, elements_of(shadow, STAMPS));
	set_field(shadow, DELETED, shadow->values[VECTOR]);
	set_field(shadow, LAST, texts_of_row(layout, event->tg_trigslot));
	if (!store_shadow(shadow))
		return CONCURRENT_WRITE;
	/* A row that moves to another partition is deleted too. */
	send_state(shadow, shadow->values[LAST], layout->relation == layout->table ? &keeps_key : NULL);
	return NULL;
}

/* ---------- one event ---------- */

static const char *
record_in_shadow(Shadow *shadow, TriggerData *event)
{
	Layout	   *layout = shadow->layout;
	bool		is_delete = TRIGGER_FIRED_BY_DELETE(event->tg_event);
	TupleTableSlot *present;
	const char *reason;

	slot_getallattrs(event->tg_trigslot);
	if (layout->is_keyless && TRIGGER_FIRED_BY_UPDATE(event->tg_event))
		return "update without a key";
	if (layout->is_keyless)
		return record_copies(shadow, event->tg_trigslot, is_delete ? -1 : 1);
	for (int place = 0; place < layout->key_count; place++)
	{
		if (event->tg_trigslot->tts_isnull[layout->columns[place].index])
			return "null in the key";
		shadow->key[place] = event->tg_trigslot->tts_values[layout->columns[place].index];
	}
	present = table_slot_create(event->tg_relation, NULL);
	reason = is_delete ? record_delete(shadow, event, present) : record_write(shadow, event, present);
	ExecDropSingleTupleTableSlot(present);
	return reason;
}

/* Locks the shadow and the outbox.  Only then is it certain that the layout describes them. */
static Layout *
locked_layout(Relation relation)
{
	Layout	   *layout;

	while ((layout = layout_of(relation)))
	{
		LockRelationOid(layout->shadow, RowExclusiveLock);
		LockRelationOid(layout->outbox, RowExclusiveLock);
		if (layout->is_current)
			break;
	}
	return layout;
}

static bool
is_home(Layout *layout)
{
	Datum		home;

	return read_only_row("membership", "home", GetTransactionSnapshot(), &home) && DatumGetInt16(home) == layout->region;
}

static const char *
record_event(TriggerData *event)
{
	Layout	   *layout = locked_layout(event->tg_relation);
	Shadow		shadow;
	const char *reason;

	if (!layout || layout->trigger_function != event->tg_trigger->tgfoid)
		return "no current layout";
	if (layout->has_user_cast)
		return "own cast to text";
	CommandCounterIncrement();
	if (!layout->can_send || (layout->is_owned && !is_home(layout)))
		return "region does not take this write";
	open_shadow(&shadow, layout, table_open(layout->shadow, NoLock));
	reason = record_in_shadow(&shadow, event);
	close_shadow(&shadow);
	table_close(shadow.relation, NoLock);
	CommandCounterIncrement();
	return reason;
}

bool
capture_event(TriggerData *event)
{
	const char *reason;

	if (!fast_paths || !TRIGGER_FIRED_AFTER(event->tg_event) || !TRIGGER_FIRED_FOR_ROW(event->tg_event))
	{
		write_chunks();
		return false;
	}
	reason = record_event(event);
	if (reason)
	{
		write_chunks();
		return fall_back(STEP_CAPTURE, reason);
	}
	count_handled(STEP_CAPTURE, 1);
	return true;
}

/* ---------- before the write ---------- */

/* Whether regent.adjust_statements can change or refuse this value.  An insert has no former row. */
static bool
may_be_adjusted(Column *column, TupleTableSlot *row, TupleTableSlot *former)
{
	bool		is_null;
	Datum		value;

	if (column->merging == EXTREME || column->merging == COLLECTION)
		return former ? differs(row, former, column) : column->merging == COLLECTION;
	if (column->merging != COUNTER || TupleDescAttr(row->tts_tupleDescriptor, column->index)->atttypid != NUMERICOID)
		return false;
	value = slot_getattr(row, column->index + 1, &is_null);
	return !is_null && (numeric_is_nan(DatumGetNumeric(value)) || numeric_is_inf(DatumGetNumeric(value)));
}

HeapTuple
row_without_adjustment(TriggerData *event)
{
	bool		is_update = TRIGGER_FIRED_BY_UPDATE(event->tg_event);
	Layout	   *layout = fast_paths && TRIGGER_FIRED_FOR_ROW(event->tg_event) ? layout_of(event->tg_relation) : NULL;

	if (!layout || TRIGGER_FIRED_BY_DELETE(event->tg_event))
		return NULL;
	for (Column *column = layout->columns; column < layout->columns + layout->column_count; column++)
		if (may_be_adjusted(column, is_update ? event->tg_newslot : event->tg_trigslot, is_update ? event->tg_trigslot : NULL))
			return NULL;
	return is_update ? event->tg_newtuple : event->tg_trigtuple;
}
