/*
 * reread.c - a lost row of RETURNING is read again from its table.
 *
 * If an INSERT or UPDATE returns plain columns of one row, its receipt (answers.c) is
 * "RTABLE-BLOCK-OFFSET-HASH": where that row is, and a hash of what was sent.
 *
 * A proxy that lacks the answer parses the empty statement "--regent.reread RECEIPT"
 * and repeats the client's request.  PostgreSQL parses, plans and describes it as
 * usual, but a fetch of that row replaces the plan.  Until ReadyForQuery no other
 * plan runs, no write commits, and no row with another hash is sent.
 */
#include "postgres.h"

#include "access/table.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "catalog/partition.h"
#include "common/hashfn.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "parser/parsetree.h"
#include "storage/bufmgr.h"
#include "storage/ipc.h"
#include "tcop/tcopprot.h"
#include "utils/acl.h"
#include "utils/lsyscache.h"
#include "utils/rls.h"

#include "proxy.h"

#define REREAD "--regent.reread "

typedef struct Row
{
	uint64		table;			/* 0 if there is no such row */
	uint64		block;
	uint64		offset;
	uint64		hash;
} Row;

/* All of these last until ReadyForQuery. */
bool		is_rereading = false;
static Row	wanted;
static Row	returned;
static uint64 rows_sent;

static ExecProcNodeMtd modify_table;

/* The proxy turns any error into RG002. */
static void
require(bool holds, const char *problem)
{
	if (!holds)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("could not recover the result of a committed statement: %s", problem)));
}

/* The table whose plain columns are all that the statement returns, if there is one. */
static Oid
returned_table(const PlannedStmt *statement)
{
	Index		target;
	ListCell   *cell;

	if ((statement->commandType != CMD_INSERT && statement->commandType != CMD_UPDATE) ||
		!statement->hasReturning || statement->hasModifyingCTE || !IsA(statement->planTree, ModifyTable))
		return InvalidOid;
	target = linitial_int(((ModifyTable *) statement->planTree)->resultRelations);
	foreach(cell, statement->planTree->targetlist)
	{
		Var		   *column = (Var *) lfirst_node(TargetEntry, cell)->expr;

		if (!IsA(column, Var) || column->varno != target || column->varattno <= 0)
			return InvalidOid;
	}
	return rt_fetch(target, statement->rtable)->relid;
}

static uint64
hash_columns(TupleDesc columns)
{
	uint64		hash = 0;

	for (int i = 0; i < columns->natts; i++)
	{
		Form_pg_attribute column = TupleDescAttr(columns, i);
		const char *name = NameStr(column->attname);

		hash = hash_bytes_extended((const unsigned char *) name, strlen(name), hash + column->atttypid);
	}
	return hash;
}

/* RETURNING has just been computed from the scan tuple. */
static TupleTableSlot *
modify_and_locate(PlanState *plan)
{
	TupleTableSlot *result = modify_table(plan);
	TupleTableSlot *stored = TupIsNull(result) ? NULL : plan->ps_ExprContext->ecxt_scantuple;

	if (plan->state->es_processed > 1)
		returned.table = InvalidOid;
	else if (stored != NULL && ItemPointerIsValid(&stored->tts_tid) && OidIsValid(stored->tts_tableOid) &&
			 get_rel_persistence(stored->tts_tableOid) == RELPERSISTENCE_PERMANENT)
	{
		returned.table = stored->tts_tableOid;
		returned.block = ItemPointerGetBlockNumber(&stored->tts_tid);
		returned.offset = ItemPointerGetOffsetNumber(&stored->tts_tid);
	}
	return result;
}

/* Any client can make up a receipt, so it gets only a row that it could select. */
static Relation
open_wanted(Oid named)
{
	require(pg_class_aclcheck(named, GetUserId(), ACL_SELECT) == ACLCHECK_OK &&
			check_enable_rls(named, InvalidOid, true) != RLS_ENABLED, "the role may not read the whole table");
	require(get_rel_relkind(wanted.table) == RELKIND_RELATION &&
			(wanted.table == named ||
			 (get_rel_relispartition(wanted.table) && list_member_oid(get_partition_ancestors(wanted.table), named))),
			"the row is in another table");
	return table_open(wanted.table, AccessShareLock);
}

static TupleTableSlot *
fetch_wanted(PlanState *plan)
{
	Oid			named = returned_table(plan->state->es_plannedstmt);
	Index		root = ((ModifyTable *) plan->plan)->rootRelation;
	TupleTableSlot *result = ExecClearTuple(plan->ps_ResultTupleSlot);
	Relation	table;
	TupleTableSlot *stored;
	ItemPointerData place;
	ListCell   *cell;

	if (plan->state->es_processed > 0)
		return NULL;
	/* The plan of an UPDATE names the columns of its first partition. */
	table = open_wanted(root > 0 ? exec_rt_fetch(root, plan->state)->relid : named);
	stored = table_slot_create(table, NULL);
	ItemPointerSet(&place, wanted.block, wanted.offset);
	require(wanted.block < RelationGetNumberOfBlocks(table) && ItemPointerIsValid(&place) &&
			table_tuple_fetch_row_version(table, &place, plan->state->es_snapshot, stored), "the row has changed");
	foreach(cell, plan->plan->targetlist)
	{
		Var		   *column = (Var *) lfirst_node(TargetEntry, cell)->expr;
		int			i = foreach_current_index(cell);

		/* A partition may have its columns in another order. */
		AttrNumber	number = get_attnum(wanted.table, get_attname(named, column->varattno, false));

		require(number > 0 && get_atttype(wanted.table, number) == column->vartype, "the table has changed");
		result->tts_values[i] = slot_getattr(stored, number, &result->tts_isnull[i]);
	}
	ExecMaterializeSlot(ExecStoreVirtualTuple(result));
	ExecDropSingleTupleTableSlot(stored);
	table_close(table, NoLock);
	plan->state->es_processed = 1;
	return result;
}

void
reread_before_run(QueryDesc *query)
{
	if (is_in_block || !is_whole_request(query->plannedstmt) || !OidIsValid(returned_table(query->plannedstmt)))
	{
		require(!is_rereading, "it would have to run a query");
		return;
	}
	returned = (Row) {.hash = hash_columns(query->tupDesc)};
	modify_table = query->planstate->ExecProcNodeReal;
	ExecSetExecProcNode(query->planstate, is_rereading ? fetch_wanted : modify_and_locate);
}

static void
note_request(const char *text)
{
	if (text == NULL || strncmp(text, REREAD, strlen(REREAD)) != 0)
		return;
	text += strlen(REREAD);
	is_rereading = true;
	if (!(parse_char(&text, 'R') && parse_number(&text, 10, 10, &wanted.table) &&
		  parse_char(&text, '-') && parse_number(&text, 10, 10, &wanted.block) &&
		  parse_char(&text, '-') && parse_number(&text, 10, 5, &wanted.offset) &&
		  parse_char(&text, '-') && parse_number(&text, 10, 20, &wanted.hash)))
		wanted.table = InvalidOid;
}

void
reread_before_message(char type, const char *body, size_t length)
{
	if (type == '1')
		note_request(debug_query_string);
	if (type == 'D' && (is_rereading || OidIsValid(returned.table)))
	{
		returned.hash = hash_bytes_extended((const unsigned char *) body, length, returned.hash);
		require(!is_rereading || returned.hash == wanted.hash, "the result would differ");
		rows_sent++;
	}
	if (type == 'Z')
	{
		is_rereading = false;
		returned = (Row) {0};
		rows_sent = 0;
	}
}

void
reread_before_commit(void)
{
	if (is_rereading && !proc_exit_inprogress)
		require(rows_sent == 1 && !TransactionIdIsValid(GetTopTransactionIdIfAny()), "it does more than return the row");
}

/* Returns whether this answer has one. */
bool
write_row_receipt(char *text, int size)
{
	return OidIsValid(returned.table) && rows_sent == 1 &&
		snprintf(text, size, "R" UINT64_FORMAT "-" UINT64_FORMAT "-" UINT64_FORMAT "-" UINT64_FORMAT ",%s",
				 returned.table, returned.block, returned.offset, returned.hash, present_lastval()) < size;
}
