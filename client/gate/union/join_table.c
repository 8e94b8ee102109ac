/*
 * join_table.c - finds and writes the rows of a shared table, as an apply worker does.
 *
 * The executor computes generated columns, checks constraints, maintains indexes and
 * queues the row triggers.  Those fire at the end of the part, as after one statement.
 */
#include "postgres.h"

#include "access/table.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "catalog/pg_type.h"
#include "commands/trigger.h"
#include "common/string.h"
#include "executor/execPartition.h"
#include "nodes/makefuncs.h"
#include "parser/parse_relation.h"
#include "rewrite/rewriteDefine.h"
#include "utils/builtins.h"
#include "utils/datum.h"
#include "utils/fmgroids.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"

#include "joining.h"
#include "tables.h"

/* regent.make_key_checks writes this before a JSON array of column names. */
#define WATCHES "\n    -- watches "
/* It ends so if the table has no foreign key, and then watches only columns with a sequence. */
#define WITHOUT_KEYS "return null; end if;\n    return null;\nend"
/* regent.stripe_width */
#define STRIPE_WIDTH 65536

/* The table, or one of its partitions. */
typedef struct Leaf
{
	ResultRelInfo *result;
	Layout	   *layout;
	KeyIndex   *key;
	TupleTableSlot *found;
	TupleTableSlot *written;
	bool		has_expressions;
	bool		always_fires;
	bool		checks_keys;
	List	   *watched;		/* otherwise, the columns whose change needs the triggers */
} Leaf;

typedef struct Writing
{
	ResultRelInfo *root;
	List	   *leaves;
	Leaf	   *leaf;			/* that of the latest key */
	bool		has_row;
	/* Only for a partitioned table. */
	PartitionTupleRouting *routing;
	ModifyTableState *statement;
	TupleTableSlot *routed;
} Writing;

static bool
fires_on_replica(Trigger *trigger)
{
	return trigger->tgenabled == TRIGGER_FIRES_ALWAYS || trigger->tgenabled == TRIGGER_FIRES_ON_REPLICA;
}

/* Whether a write would run more than the checks of regent.link_table.  Such code can tell statements apart. */
bool
has_replica_actions(Relation relation)
{
	for (int place = 0; relation->trigdesc && place < relation->trigdesc->numtriggers; place++)
	{
		Trigger    *trigger = &relation->trigdesc->triggers[place];

		if (fires_on_replica(trigger) && trigger->tgfoid != F_UNIQUE_KEY_RECHECK && strcmp(trigger->tgname, "regent_foreign_keys") != 0)
			return true;
	}
	for (int place = 0; relation->rd_rules && place < relation->rd_rules->numLocks; place++)
		if (relation->rd_rules->rules[place]->enabled == RULE_FIRES_ALWAYS || relation->rd_rules->rules[place]->enabled == RULE_FIRES_ON_REPLICA)
			return true;
	return false;
}

/* At the commit, a violation could no longer be traced to its state. */
static void
make_immediate(Relation relation, Oid constraint)
{
	ConstraintsSetStmt *statement = makeNode(ConstraintsSetStmt);

	statement->constraints = list_make1(makeRangeVar(get_namespace_name(RelationGetNamespace(relation)), get_constraint_name(constraint), -1));
	AfterTriggerSetState(statement);
}

/* Returns false if the function does not name its columns, or names one that is only computed during the write. */
static bool
watch_columns(Leaf *leaf, Oid function)
{
	Relation	relation = leaf->result->ri_RelationDesc;
	char	   *line = strstr(body_of(function), WATCHES);
	JsonbContainer *names;

	if (!line)
		return false;
	leaf->checks_keys |= !pg_str_endswith(line, WITHOUT_KEYS);
	line += strlen(WATCHES);
	names = &DatumGetJsonbP(DirectFunctionCall1(jsonb_in, CStringGetDatum(pnstrdup(line, strcspn(line, "\n")))))->root;
	for (int place = 0; place < JsonContainerSize(names); place++)
	{
		JsonbValue *name = getIthJsonbValueFromContainer(names, place);
		int			number = name->type == jbvString ? attnameAttNum(relation, pnstrdup(name->val.string.val, name->val.string.len), false) : 0;

		if (number == 0 || TupleDescAttr(relation->rd_att, number - 1)->attgenerated)
			return false;
		leaf->watched = lappend_int(leaf->watched, number - 1);
	}
	return true;
}

static void
prepare_triggers(Leaf *leaf)
{
	TriggerDesc *triggers = leaf->result->ri_TrigDesc;

	if (!triggers)
		return;
	/* None of them fires on a replica, but each would lock the row again.  The executor has its own copy of these. */
	triggers->trig_insert_before_row = triggers->trig_update_before_row = triggers->trig_delete_before_row = false;
	for (Trigger *trigger = triggers->triggers; trigger < triggers->triggers + triggers->numtriggers; trigger++)
	{
		if (trigger->tgfoid == F_UNIQUE_KEY_RECHECK)
			make_immediate(leaf->result->ri_RelationDesc, trigger->tgconstraint);
		if (fires_on_replica(trigger) && !watch_columns(leaf, trigger->tgfoid))
			leaf->always_fires = true;
	}
}

static bool
has_expressions(ResultRelInfo *result)
{
	TupleConstr *constraints = result->ri_RelationDesc->rd_att->constr;

	for (int place = 0; place < result->ri_NumIndices; place++)
		if (result->ri_IndexRelationInfo[place]->ii_Expressions != NIL || result->ri_IndexRelationInfo[place]->ii_Predicate != NIL)
			return true;
	return constraints && (constraints->num_check > 0 || constraints->has_generated_stored);
}

static Leaf *
open_leaf(Target *target, ResultRelInfo *result)
{
	MemoryContext outer = MemoryContextSwitchTo(target->executor->es_query_cxt);
	Relation	relation = result->ri_RelationDesc;
	Layout	   *layout = relation == target->table ? target->layout : layout_of(relation);
	Leaf	   *leaf = palloc0(sizeof(Leaf));

	leaf->key = layout ? table_key(layout, relation) : NULL;
	if (!leaf->key || layout->column_count != target->layout->column_count || has_replica_actions(relation))
		elog(ERROR, "table %s can only be written by statements", RelationGetRelationName(relation));
	leaf->result = result;
	leaf->has_expressions = has_expressions(result);
	prepare_triggers(leaf);
	leaf->layout = layout;
	leaf->found = table_slot_create(relation, &target->executor->es_tupleTable);
	leaf->written = ExecInitExtraTupleSlot(target->executor, relation->rd_att, &TTSOpsVirtual);
	target->writing->leaves = lappend(target->writing->leaves, leaf);
	MemoryContextSwitchTo(outer);
	return leaf;
}

static void
set_range_table(EState *executor, Relation table)
{
	RangeTblEntry *entry = makeNode(RangeTblEntry);

	entry->rtekind = RTE_RELATION;
	entry->relid = RelationGetRelid(table);
	entry->relkind = table->rd_rel->relkind;
	entry->rellockmode = RowExclusiveLock;
	init_range_table(executor, entry, table);
}

/* `place` is that in the range table, or 0. */
ResultRelInfo *
open_result(EState *executor, Relation relation, Index place)
{
	MemoryContext outer = MemoryContextSwitchTo(executor->es_query_cxt);
	ResultRelInfo *result = makeNode(ResultRelInfo);

	InitResultRelInfo(result, relation, place, NULL, 0);
	if (relation->rd_rel->relkind == RELKIND_RELATION)
		ExecOpenIndices(result, false);
	executor->es_opened_result_relations = lappend(executor->es_opened_result_relations, result);
	MemoryContextSwitchTo(outer);
	return result;
}

Target *
open_target(Layout *layout, Relation table, EState *executor)
{
	Target	   *target = palloc(sizeof(Target));
	Writing    *writing = palloc0(sizeof(Writing));

	*target = (Target) {.layout = layout, .executor = executor, .table = table, .writing = writing};
	target->shadows = table_open(layout->shadow, RowExclusiveLock);
	target->shadow = table_slot_create(target->shadows, &executor->es_tupleTable);
	set_range_table(executor, table);
	writing->root = open_result(executor, table, 1);
	if (table->rd_rel->relkind == RELKIND_PARTITIONED_TABLE)
	{
		writing->statement = makeNode(ModifyTableState);
		writing->statement->ps.state = executor;
		writing->statement->operation = CMD_INSERT;
		writing->statement->resultRelInfo = writing->statement->rootResultRelInfo = writing->root;
		writing->routing = ExecSetupPartitionTupleRouting(executor, table);
		writing->routed = ExecInitNullTupleSlot(executor, table->rd_att, &TTSOpsVirtual);
	}
	else
		writing->leaf = open_leaf(target, writing->root);
	AfterTriggerBeginQuery();
	return target;
}

void
close_target(Target *target)
{
	int			level = use_database_settings();

	AfterTriggerEndQuery(target->executor);
	AtEOXact_GUC(true, level);
	ExecResetTupleTable(target->executor->es_tupleTable, false);
	if (target->writing->routing)
		ExecCleanupTupleRouting(target->writing->statement, target->writing->routing);
	ExecCloseResultRelations(target->executor);
	if (target->conflicts)
		table_close(target->conflicts->ri_RelationDesc, NoLock);
	table_close(target->shadows, NoLock);
}

/* A unique key has all columns by which its table is partitioned, so a join never moves a row. */
static Leaf *
partition_of(Target *target, Datum *key)
{
	Writing    *writing = target->writing;
	ResultRelInfo *result;
	ListCell   *cell;

	for (int place = 0; place < target->layout->key_count; place++)
	{
		writing->routed->tts_values[target->layout->columns[place].index] = key[place];
		writing->routed->tts_isnull[target->layout->columns[place].index] = false;
	}
	result = ExecFindPartition(writing->statement, writing->root, writing->routing, writing->routed, target->executor);
	foreach(cell, writing->leaves)
		if (((Leaf *) lfirst(cell))->result == result)
			return lfirst(cell);
	return open_leaf(target, result);
}

void
expect_no_row(Target *target, Datum *key)
{
	Writing    *writing = target->writing;

	/* Each filled slot pins a buffer. */
	if (writing->leaf)
		ExecClearTuple(writing->leaf->found);
	if (writing->routing)
		writing->leaf = partition_of(target, key);
	writing->has_row = false;
}

Row
lock_row(Target *target, Datum *key)
{
	Writing    *writing = target->writing;
	Leaf	   *leaf;
	Row			row;

	expect_no_row(target, key);
	leaf = writing->leaf;
	writing->has_row = lock_by_key(leaf->result->ri_RelationDesc, leaf->key, key, LockTupleNoKeyExclusive, leaf->found);
	if (!writing->has_row)
		return NULL;
	slot_getallattrs(leaf->found);
	row = palloc(leaf->layout->column_count * sizeof(NullableDatum));
	for (int column = 0; column < leaf->layout->column_count; column++)
		row[column].value = slot_getattr(leaf->found, leaf->layout->columns[column].index + 1, &row[column].isnull);
	return row;
}

/* In doubt it says yes: equal values can be stored differently. */
static bool
changes_watched_column(Leaf *leaf)
{
	ListCell   *cell;

	foreach(cell, leaf->watched)
	{
		int			index = lfirst_int(cell);
		Form_pg_attribute attribute = TupleDescAttr(leaf->found->tts_tupleDescriptor, index);

		if (leaf->found->tts_isnull[index] != leaf->written->tts_isnull[index] || (!leaf->found->tts_isnull[index] &&
			!datumIsEqual(leaf->found->tts_values[index], leaf->written->tts_values[index], attribute->attbyval, attribute->attlen)))
			return true;
	}
	return false;
}

/* Whether regent.number_checks could find a number of this region, however its sequence counts. */
static bool
may_have_own_number(Leaf *leaf)
{
	ListCell   *cell;

	foreach(cell, leaf->watched)
	{
		Oid			type = TupleDescAttr(leaf->written->tts_tupleDescriptor, lfirst_int(cell))->atttypid;
		Datum		value = leaf->written->tts_values[lfirst_int(cell)];
		int64		number;

		if (leaf->written->tts_isnull[lfirst_int(cell)])
			continue;
		if (type != INT8OID && type != INT4OID)
			return true;
		number = type == INT8OID ? DatumGetInt64(value) : DatumGetInt32(value);
		if (number <= 0 || number % KEY_STEP == leaf->layout->region || number / STRIPE_WIDTH % KEY_STEP == leaf->layout->region)
			return true;
	}
	return false;
}

void
change_row(Target *target, Row row)
{
	Leaf	   *leaf = target->writing->leaf;
	TriggerDesc *triggers = leaf->result->ri_TrigDesc;
	bool		is_update = row && target->writing->has_row;
	int			level = row && leaf->has_expressions ? use_database_settings() : 0;

	ExecStoreAllNullTuple(leaf->written);
	for (int column = 0; row && column < leaf->layout->column_count; column++)
	{
		leaf->written->tts_values[leaf->layout->columns[column].index] = row[column].value;
		leaf->written->tts_isnull[leaf->layout->columns[column].index] = row[column].isnull;
	}
	if (triggers && !leaf->always_fires)
		triggers->trig_insert_after_row = triggers->trig_update_after_row = triggers->trig_delete_after_row =
			(is_update ? changes_watched_column(leaf) : leaf->watched != NIL) && (leaf->checks_keys || may_have_own_number(leaf));
	if (is_update)
		ExecSimpleRelationUpdate(leaf->result, target->executor, NULL, leaf->found, leaf->written);
	else if (row)
		ExecSimpleRelationInsert(leaf->result, target->executor, leaf->written);
	else
		ExecSimpleRelationDelete(leaf->result, target->executor, NULL, leaf->found);
	if (level > 0)
		AtEOXact_GUC(true, level);
}
