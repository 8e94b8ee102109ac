/*
 * join_losses.c - records the values of this region that lose against concurrent writes.
 *
 * client/union/sql/losses.sql has the rules, under the same names.
 */
#include "postgres.h"

#include "access/table.h"
#include "catalog/pg_type.h"
#include "commands/sequence.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/timestamp.h"

#include "joining.h"

/* The columns of regent.conflict. */
enum { ID, NOTED_AT, TABLE_NUMBER, KIND, ROW_KEY, LOST, WINNER, IS_COUNTED, CONFLICT_COLUMNS };

typedef struct Loss
{
	Datum		texts;
	int			winner;			/* its region, or 0 */
} Loss;

static int
region_of_stamp(int64 stamp)
{
	return (stamp >> 6) & 63;
}

void
add_loss(RowJoin *join, Datum texts, int64 winning_stamp)
{
	Loss	   *loss = palloc(sizeof(Loss));

	*loss = (Loss) {texts, region_of_stamp(winning_stamp)};
	join->losses = lappend(join->losses, loss);
}

static bool
is_lost(RowJoin *join, const char *slot, int64 stamp, int64 winner)
{
	Datum		overwrites = JsonbPGetDatum(join->joined.overwrites);

	return (stamp & MARK_MASK) != (winner & MARK_MASK) && stamp > 0 &&
		stamp > number_at(overwrites, slot) && stamp >= number_at(overwrites, "below") &&
		(!join->counted || stamp > number_at(JsonbPGetDatum(join->counted), slot));
}

static bool
is_unseen(RowJoin *join, int place)
{
	int			subscript = place + 1;
	bool		is_null;
	Datum		event = array_get_element(join->events, 1, &subscript, -1, 8, FLOAT8PASSBYVAL, TYPALIGN_DOUBLE, &is_null);

	return (join->ours.stamps[place] & MARK_MASK) == join->layout->mark && !is_null &&
		DatumGetInt64(event) > number_at(JsonbPGetDatum(join->theirs.vector), join->layout->writer);
}

/* regent.judge_values, for two different stamps. */
void
judge_stamps(RowJoin *join, int place)
{
	bool		is_ours = join->ours.stamps[place] < join->theirs.stamps[place];
	int64		loser = Min(join->ours.stamps[place], join->theirs.stamps[place]);
	int64		winner = Max(join->ours.stamps[place], join->theirs.stamps[place]);
	JsonbPair  *texts;
	int			count = 0;
	bool		has_value = false;
	char	   *slot;

	if (region_of_stamp(loser) != join->layout->region)
		return;
	slot = psprintf("%d", (place + 1) << MARK_BITS | (int) (loser & MARK_MASK));
	if (!is_lost(join, slot, loser, winner) && !(is_ours && join->is_concurrent && is_unseen(join, place)))
		return;
	join->counted = DatumGetJsonbP(with_pair(join->counted ? JsonbPGetDatum(join->counted) : empty_object(), slot, json_number(loser)));
	texts = palloc(join->layout->column_count * sizeof(JsonbPair));
	for (int index = 0; index < join->layout->column_count; index++)
	{
		Column	   *column = &join->layout->columns[index];

		if (column->merging != STAMPED || column->place != place)
			continue;
		has_value |= !join->present[index].isnull || !incoming_value(join, index).isnull;
		texts[count++] = json_pair(column->name, json_text(join->target, index, is_ours ? join->present[index] : incoming_value(join, index)));
	}
	if (has_value)
		add_loss(join, build_object(texts, count), winner);
}

static Datum
key_of(RowJoin *join)
{
	Column	   *columns = join->layout->columns;
	JsonbPair	key[INDEX_MAX_KEYS];

	for (int place = 0; place < join->layout->key_count; place++)
		key[place] = json_pair(columns[place].name, *state_field(join->texts, columns[place].name));
	return build_object(key, join->layout->key_count);
}

static ResultRelInfo *
conflicts_of(Target *target)
{
	if (!target->conflicts)
	{
		Relation	relation = table_open(get_relname_relid("conflict", target->layout->schema), RowExclusiveLock);

		if (relation->rd_att->natts != CONFLICT_COLUMNS || relation->trigdesc)
			elog(ERROR, "regent.conflict has other columns or a trigger");
		target->conflicts = open_result(target->executor, relation, 0);
	}
	return target->conflicts;
}

void
note_losses(RowJoin *join)
{
	ListCell   *cell;

	foreach(cell, join->losses)
	{
		Loss	   *loss = lfirst(cell);
		ResultRelInfo *conflicts = conflicts_of(join->target);
		TupleTableSlot *row = MakeSingleTupleTableSlot(conflicts->ri_RelationDesc->rd_att, &TTSOpsVirtual);

		memset(row->tts_isnull, false, CONFLICT_COLUMNS);
		row->tts_values[ID] = Int64GetDatum(nextval_internal(get_relname_relid("conflict_id_seq", join->layout->schema), false));
		row->tts_values[NOTED_AT] = TimestampTzGetDatum(GetCurrentTimestamp());
		row->tts_values[TABLE_NUMBER] = Int32GetDatum(join->layout->number);
		row->tts_values[KIND] = CStringGetTextDatum("value_replaced");
		row->tts_values[ROW_KEY] = key_of(join);
		row->tts_values[LOST] = loss->texts;
		row->tts_values[WINNER] = Int16GetDatum(loss->winner);
		row->tts_isnull[WINNER] = loss->winner == 0;
		row->tts_values[IS_COUNTED] = BoolGetDatum(false);
		ExecSimpleRelationInsert(conflicts, join->target->executor, ExecStoreVirtualTuple(row));
		ExecDropSingleTupleTableSlot(row);
	}
}
