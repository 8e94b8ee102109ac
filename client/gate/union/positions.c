/*
 * positions.c - sees without SQL that no sequence has to move.
 *
 * client/union/sql/numbers/positions.sql defines these checks, and does the moving.
 */
#include "postgres.h"

#include "catalog/namespace.h"
#include "catalog/pg_authid.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"

#include "fallbacks.h"
#include "layout.h"
#include "tables.h"

/* After an error, the rollback restores the user. */
bool
has_skipped_lost_numbers(void)
{
	Oid			sequence = get_relname_relid("timeline_of_keys", get_namespace_oid("regent", true));
	Oid			user;
	int			security;
	int64		timeline;

	if (!fast_paths || !OidIsValid(sequence))
		return false;
	GetUserIdAndSecContext(&user, &security);
	SetUserIdAndSecContext(BOOTSTRAP_SUPERUSERID, security | SECURITY_LOCAL_USERID_CHANGE);
	timeline = last_value_or(sequence, 0);
	SetUserIdAndSecContext(user, security);
	return timeline == present_timeline();
}

/* The last number, or the next one if none was taken yet.  That stays so where clients bring their own numbers. */
static int64
position_of(Oid sequence)
{
	int64		last = last_value_or(sequence, -1);
	Datum		next;

	return last == -1 && read_first_row(sequence, "last_value", GetTransactionSnapshot(), &next) ? DatumGetInt64(next) : last;
}

bool
has_own_numbers(TriggerData *event)
{
	Layout	   *layout = fast_paths ? layout_of(event->tg_relation) : NULL;

	if (!layout || last_value_or(get_relname_relid("timeline_of_keys", layout->schema), 0) != layout->timeline)
		return false;
	for (int place = 0; place < event->tg_trigger->tgnargs; place++)
	{
		Oid			sequence = DatumGetObjectId(DirectFunctionCall1(regclassin, CStringGetDatum(event->tg_trigger->tgargs[place])));

		if (position_of(sequence) % KEY_STEP != layout->region)
			return false;
	}
	return true;
}
