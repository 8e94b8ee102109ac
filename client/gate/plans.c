/*
 * plans.c - cached plans on a pooled connection hold no constant of a former client.
 *
 * A literal is read under the session's time zone and formats.  And the planner
 * runs IMMUTABLE functions, also those that wrongly return the current tenant.
 */
#include "postgres.h"

#include "catalog/pg_proc.h"
#include "miscadmin.h"
#include "optimizer/planner.h"
#include "parser/analyze.h"
#include "parser/parse_expr.h"
#include "utils/array.h"
#include "utils/lsyscache.h"
#include "utils/pg_locale.h"
#include "utils/plancache.h"
#include "utils/xml.h"

#include "proxy.h"

/* What decides the value of a literal. */
typedef struct Formats
{
	pg_tz	   *zone;
	int			date_order;
	int			interval_style;
	int			xml_option;
	bool		array_nulls;
	bool		null_equals;
	char		money[NAMEDATALEN];
} Formats;

static planner_hook_type next_planner = NULL;
static post_parse_analyze_hook_type prev_analyze = NULL;

static Formats formats_of_plans;
static bool has_private_plans = false;
static bool is_planning = false;

static void
note_formats(void)
{
	/* Static, so that its padding is zero. */
	static Formats present;

	present.zone = session_timezone;
	present.date_order = DateOrder;
	present.interval_style = IntervalStyle;
	present.xml_option = xmloption;
	present.array_nulls = Array_nulls;
	present.null_equals = Transform_null_equals;
	strncpy(present.money, locale_monetary, sizeof(present.money) - 1);
	has_private_plans |= memcmp(&present, &formats_of_plans, sizeof(Formats)) != 0;
	memcpy(&formats_of_plans, &present, sizeof(Formats));
}

void
plans_before_function(Oid function)
{
	has_private_plans |= is_planning && func_volatile(function) == PROVOLATILE_IMMUTABLE;
}

/* After the settings of a handover. */
void
discard_foreign_plans(bool is_other_client)
{
	note_formats();
	if (!is_other_client || !has_private_plans)
		return;
	ResetPlanCache();
	has_private_plans = false;
}

static void
after_analysis(ParseState *state, Query *query
#if PG_VERSION_NUM >= 140000
			   ,JumbleState *jumble
#endif
)
{
	if (query->commandType != CMD_UTILITY || IsA(query->utilityStmt, CallStmt))
		note_formats();
	if (prev_analyze)
		prev_analyze(state, query
#if PG_VERSION_NUM >= 140000
					 ,jumble
#endif
			);
}

static PlannedStmt *
plan_pooled(Query *query, const char *source, int options, ParamListInfo params)
{
	bool		was_planning = is_planning;
	Query	   *planned = with_carried_lastval(query);
	PlannedStmt *plan;

	is_planning = true;
	PG_TRY();
	{
		plan = next_planner(planned, source, options, params);
	}
	PG_FINALLY();
	{
		is_planning = was_planning;
	}
	PG_END_TRY();
	return plan;
}

/* Only pooled backends pay for the hooks. */
void
watch_plans(void)
{
	next_planner = planner_hook ? planner_hook : standard_planner;
	planner_hook = plan_pooled;
	prev_analyze = post_parse_analyze_hook;
	post_parse_analyze_hook = after_analysis;
}
