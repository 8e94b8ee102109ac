/*
 * plans.c - keeps the union's lookups on the index of their key.
 *
 * Its sessions disable sequential scans, and keep their plans.  But after an ANALYZE
 * of an empty table all indexes cost the same, also one that has the key only as a
 * later column, or not at all.  One large batch would then read that whole index for
 * each row.  So the union plans as if no table of the application were small.
 */
#include "postgres.h"

#include "access/transam.h"
#include "optimizer/cost.h"
#include "optimizer/plancat.h"
#include "utils/lsyscache.h"

#include "tables.h"

#define ASSUMED_ROWS 100000
#define ASSUMED_PAGES 1000

static get_relation_info_hook_type prev_hook = NULL;

static void
assume_many_rows(PlannerInfo *planner, Oid relation, bool is_parent, RelOptInfo *table)
{
	ListCell   *cell;

	if (prev_hook)
		prev_hook(planner, relation, is_parent, table);
	if (enable_seqscan || !is_called_by_union() || is_parent || relation < FirstNormalObjectId ||
		list_length(table->indexlist) < 2 || table->tuples >= ASSUMED_ROWS || is_union_schema(get_rel_namespace(relation)))
		return;
	table->tuples = ASSUMED_ROWS;
	table->pages = Max(table->pages, ASSUMED_PAGES);
	foreach(cell, table->indexlist)
	{
		IndexOptInfo *index = lfirst(cell);

		index->tuples = ASSUMED_ROWS;
		index->pages = Max(index->pages, ASSUMED_PAGES);
	}
}

void
plans_hook(void)
{
	prev_hook = get_relation_info_hook;
	get_relation_info_hook = assume_many_rows;
}
