/*
 * numbers.c - keeps the sequences of a union on the numbers of this region.
 *
 * PostgreSQL has no hook in nextval() or setval(), so the planner replaces their
 * calls by regent.nextval() and regent.setval().  The usual sequence needs no
 * help to count, and its nextval() stays.  client/union/sql/numbers has the rules.
 */
#include "postgres.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/objectaccess.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_sequence.h"
#include "catalog/pg_type.h"
#include "commands/copy.h"
#include "commands/event_trigger.h"
#include "commands/sequence.h"
#include "commands/trigger.h"
#include "executor/functions.h"
#include "executor/spi.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "optimizer/planner.h"
#include "parser/parse_coerce.h"
#include "parser/parse_type.h"
#include "rewrite/rewriteHandler.h"
#include "tcop/utility.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

#include "ddl.h"
#include "tables.h"

/* Marks the call for an identity column, which needs no privilege.  The parser gives no call this location. */
#define IDENTITY_LOCATION (-2)

static planner_hook_type next_planner = NULL;
static ProcessUtility_hook_type next_ProcessUtility = NULL;
static object_access_hook_type prev_object_access = NULL;
static needs_fmgr_hook_type prev_needs_hook = NULL;
static fmgr_hook_type prev_fmgr_hook = NULL;

/* Only a superuser can make an event trigger, and a dump restores it after the positions of sequences. */
static bool
is_union(void)
{
	return !IsBinaryUpgrade && OidIsValid(get_event_trigger_oid("regent_guard", true)) && !is_restoring_region();
}

/* InvalidOid before revision 6. */
static Oid
replacement(const char *name, int arguments)
{
	static const Oid types[] = {REGCLASSOID, INT8OID, BOOLOID};

	return GetSysCacheOid3(PROCNAMEARGSNSP, Anum_pg_proc_oid, CStringGetDatum(name),
						   PointerGetDatum(buildoidvector(types, arguments)),
						   ObjectIdGetDatum(get_namespace_oid("regent", true)));
}

static bool
has_replacements(void)
{
	return is_union() && OidIsValid(replacement("nextval", 1));
}

static bool
may_be_shared(Oid sequence)
{
	return get_rel_relkind(sequence) == RELKIND_SEQUENCE && get_rel_persistence(sequence) != RELPERSISTENCE_TEMP &&
		get_rel_namespace(sequence) != get_namespace_oid("regent", true);
}

typedef enum Counting
{
	COUNTING_SAFE,				/* never reaches a number of another region */
	COUNTING_CYCLIC,			/* does when it wraps around */
	COUNTING_STRIPED			/* does at the end of each stripe */
} Counting;

static Counting
counting_of(Oid sequence)
{
	HeapTuple	tuple = SearchSysCache1(SEQRELID, ObjectIdGetDatum(sequence));
	Form_pg_sequence form;
	Counting	counting = COUNTING_STRIPED;

	if (!HeapTupleIsValid(tuple))
		return COUNTING_SAFE;
	form = (Form_pg_sequence) GETSTRUCT(tuple);
	if (form->seqincrement == 1 || form->seqincrement == KEY_STEP)
		counting = form->seqcycle ? COUNTING_CYCLIC : COUNTING_SAFE;
	ReleaseSysCache(tuple);
	return counting != COUNTING_SAFE && may_be_shared(sequence) ? counting : COUNTING_SAFE;
}

/* ---------- calls ---------- */

/* After an error, the rollback restores user and settings. */
static void
run_as_superuser(const char *query)
{
	int			level = use_safe_path();
	Oid			user;
	int			security;

	GetUserIdAndSecContext(&user, &security);
	SetUserIdAndSecContext(BOOTSTRAP_SUPERUSERID, security | SECURITY_LOCAL_USERID_CHANGE);
	PushActiveSnapshot(GetTransactionSnapshot());
	SPI_connect();
	if (SPI_execute(query, false, 0) != SPI_OK_SELECT)
		elog(ERROR, "regent gate: could not run \"%s\"", query);
	SPI_finish();
	PopActiveSnapshot();
	SetUserIdAndSecContext(user, security);
	AtEOXact_GUC(false, level);
}

/* Whether the union's own SQL is the caller. */
static bool
is_moving_sequences(void)
{
	const char *setting = GetConfigOption("regent_union.moves_sequences", true, false);

	return setting && strcmp(setting, "on") == 0 && superuser();
}

/* Before the first number of each session.  Once a session can write, its timeline stays. */
static void
skip_lost_numbers(void)
{
	static bool has_skipped = false;

	if (has_skipped || XactReadOnly || IsInParallelMode() || !is_union() || is_moving_sequences())
		return;
	if (!has_skipped_lost_numbers())
		run_as_superuser("select regent.move_keys_on() where pg_sequence_last_value('regent.timeline_of_keys') < regent.timeline()");
	has_skipped = true;
}

static Datum
call_as_superuser(PG_FUNCTION_ARGS)
{
	Oid			user;
	int			security;
	Datum		result;

	skip_lost_numbers();
	GetUserIdAndSecContext(&user, &security);
	SetUserIdAndSecContext(BOOTSTRAP_SUPERUSERID, security | SECURITY_LOCAL_USERID_CHANGE);
	result = fmgr_sql(fcinfo);
	SetUserIdAndSecContext(user, security);
	return result;
}

static bool
is_permitted(Oid sequence, AclMode privileges)
{
	return pg_class_aclcheck(sequence, GetUserId(), privileges) == ACLCHECK_OK;
}

/* pg_write_all_data does not cover the union's own sequences. */
static bool
is_forbidden(Oid sequence)
{
	return !superuser() && is_union_schema(get_rel_namespace(sequence)) && is_permitted(sequence, ACL_UPDATE) &&
		!is_granted(sequence, GetUserId(), ACL_UPDATE) && !is_granted(sequence, GetUserId(), ACL_USAGE);
}

static void
refuse_if_forbidden(Oid sequence)
{
	if (is_forbidden(sequence))
		aclcheck_error(ACLCHECK_NO_PRIV, OBJECT_SEQUENCE, get_rel_name(sequence));
}

static bool
is_call_of(Node *node, Oid function)
{
	return IsA(node, FuncExpr) && ((FuncExpr *) node)->funcid == function;
}

/* Whether only operators and casts lead from nextval(sequence) or currval(sequence) to this value. */
static bool
counts_from(Node *value, void *sequence)
{
	if (is_call_of(value, F_NEXTVAL) || is_call_of(value, F_CURRVAL) || is_call_of(value, replacement("nextval", 1)))
		return equal(linitial(((FuncExpr *) value)->args), sequence);
	return (IsA(value, OpExpr) || (IsA(value, FuncExpr) && ((FuncExpr *) value)->funcformat != COERCE_EXPLICIT_CALL)) &&
		expression_tree_walker(value, counts_from, sequence);
}

/* PostgreSQL's own functions raise the other errors. */
static Datum
next_number(PG_FUNCTION_ARGS)
{
	Oid			sequence = PG_GETARG_OID(0);
	Node	   *call = fcinfo->flinfo->fn_expr;
	bool		is_identity = call && IsA(call, FuncExpr) && ((FuncExpr *) call)->location == IDENTITY_LOCATION;

	InvokeFunctionExecuteHook(F_NEXTVAL);
	refuse_if_forbidden(sequence);
	if (XactReadOnly || counting_of(sequence) == COUNTING_SAFE || is_moving_sequences() ||
		!(is_identity || is_permitted(sequence, ACL_USAGE | ACL_UPDATE)))
		PG_RETURN_INT64(nextval_internal(sequence, !is_identity));
	return call_as_superuser(fcinfo);
}

static Datum
set_number(PG_FUNCTION_ARGS)
{
	Oid			sequence = PG_GETARG_OID(0);
	FuncExpr   *call = (FuncExpr *) fcinfo->flinfo->fn_expr;

	InvokeFunctionExecuteHook(F_SETVAL_REGCLASS_INT8_BOOL);
	refuse_if_forbidden(sequence);
	if (XactReadOnly || !may_be_shared(sequence) || is_moving_sequences() || !is_permitted(sequence, ACL_UPDATE))
		return setval3_oid(fcinfo);
	if (call && IsA(call, FuncExpr) && counts_from(lsecond(call->args), linitial(call->args)))
		run_as_superuser(psprintf("select regent.refuse_block(%u, " INT64_FORMAT ", %s)",
								  sequence, PG_GETARG_INT64(1), PG_GETARG_BOOL(2) ? "true" : "false"));
	return call_as_superuser(fcinfo);
}

/* Both replacements have a SET clause, so they reach this hook. */
static void
wrap_call(FmgrHookEventType event, FmgrInfo *function, Datum *argument)
{
	if (prev_fmgr_hook)
		prev_fmgr_hook(event, function, argument);
	if (event != FHET_START || function->fn_addr != fmgr_sql || !function->fn_strict || !is_union())
		return;
	if (function->fn_oid == replacement("nextval", 1))
		function->fn_addr = next_number;
	else if (function->fn_oid == replacement("setval", 3))
		function->fn_addr = set_number;
}

static void
numbers_object_access(ObjectAccessType access, Oid classId, Oid objectId, int subId, void *arg)
{
	if (prev_object_access)
		prev_object_access(access, classId, objectId, subId, arg);
	if (access == OAT_FUNCTION_EXECUTE && objectId == F_NEXTVAL)
		skip_lost_numbers();
}

/* ---------- plans ---------- */

static bool
is_nextval(Node *node)
{
	return IsA(node, NextValueExpr) || is_call_of(node, F_NEXTVAL);
}

/* InvalidOid if it is not a constant. */
static Oid
sequence_of(Node *call)
{
	Node	   *argument;

	if (IsA(call, NextValueExpr))
		return ((NextValueExpr *) call)->seqid;
	argument = linitial(((FuncExpr *) call)->args);
	return IsA(argument, Const) && !((Const *) argument)->constisnull ? DatumGetObjectId(((Const *) argument)->constvalue) : InvalidOid;
}

static bool
needs_replacement(Node *node)
{
	if (is_nextval(node))
		return !OidIsValid(sequence_of(node)) || counting_of(sequence_of(node)) != COUNTING_SAFE || is_forbidden(sequence_of(node));
	if (is_call_of(node, F_SETVAL_REGCLASS_INT8) || is_call_of(node, F_SETVAL_REGCLASS_INT8_BOOL))
		return !OidIsValid(sequence_of(node)) || may_be_shared(sequence_of(node)) || is_forbidden(sequence_of(node));
	return false;
}

/* The call with the default arguments that the planner would add later, or the node itself. */
static Node *
with_defaults(Node *node)
{
	FuncExpr   *call = (FuncExpr *) node;
	HeapTuple	tuple;
	Form_pg_proc function;

	if (!IsA(node, FuncExpr) || call->funcid < FirstNormalObjectId ||
		!HeapTupleIsValid(tuple = SearchSysCache1(PROCOID, ObjectIdGetDatum(call->funcid))))
		return node;
	function = (Form_pg_proc) GETSTRUCT(tuple);
	if (list_length(call->args) < function->pronargs)
	{
		call = copyObject(call);
		call->args = expand_function_arguments(call->args, false, call->funcresulttype, tuple);
	}
	ReleaseSysCache(tuple);
	return (Node *) call;
}

static bool
has_call_to_replace(Node *node, void *context)
{
	if (node == NULL)
		return false;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, has_call_to_replace, context, 0);
	return needs_replacement(node) || expression_tree_walker(with_defaults(node), has_call_to_replace, context);
}

static Node *
identity_call(NextValueExpr *identity)
{
	Const	   *sequence = makeConst(REGCLASSOID, -1, InvalidOid, sizeof(Oid), ObjectIdGetDatum(identity->seqid), false, true);
	FuncExpr   *call = makeFuncExpr(replacement("nextval", 1), INT8OID, list_make1(sequence), InvalidOid, InvalidOid, COERCE_EXPLICIT_CALL);

	call->location = IDENTITY_LOCATION;
	return coerce_to_target_type(NULL, (Node *) call, INT8OID, identity->typeId, -1, COERCION_ASSIGNMENT, COERCE_IMPLICIT_CAST, -1);
}

static Node *
replace_calls(Node *node, void *context)
{
	FuncExpr   *call;

	if (node == NULL)
		return NULL;
	if (IsA(node, Query))
		return (Node *) query_tree_mutator((Query *) node, replace_calls, context, 0);
	node = expression_tree_mutator(with_defaults(node), replace_calls, context);
	if (!needs_replacement(node))
		return node;
	if (IsA(node, NextValueExpr))
		return identity_call((NextValueExpr *) node);
	call = (FuncExpr *) node;
	if (call->funcid == F_SETVAL_REGCLASS_INT8)
		call->args = lappend(call->args, makeBoolConst(true, false));
	call->funcid = call->funcid == F_NEXTVAL ? replacement("nextval", 1) : replacement("setval", 3);
	return node;
}

static PlannedStmt *
numbers_planner(Query *query, const char *source, int options, ParamListInfo params)
{
	if (is_union() && has_call_to_replace((Node *) query, NULL) && has_replacements())
		query = (Query *) replace_calls((Node *) query, NULL);
	return next_planner(query, source, options, params);
}

static bool
mentions_sequence_call(HeapTuple function)
{
	bool		is_null;
	Datum		body = SysCacheGetAttr(PROCOID, function, Anum_pg_proc_prosqlbody, &is_null);

	if (!is_null)
		return has_call_to_replace(stringToNode(TextDatumGetCString(body)), NULL);
	for (char *rest = TextDatumGetCString(SysCacheGetAttr(PROCOID, function, Anum_pg_proc_prosrc, &is_null)); *rest; rest++)
		if (pg_strncasecmp(rest, "nextval", strlen("nextval")) == 0 || pg_strncasecmp(rest, "setval", strlen("setval")) == 0)
			return true;
	return false;
}

/* The planner inlines functions after the replacement, but none that needs the hook. */
static bool
needs_hook(Oid oid)
{
	HeapTuple	tuple;
	Form_pg_proc function;
	bool		is_needed;

	if (prev_needs_hook && prev_needs_hook(oid))
		return true;
	if (oid < FirstNormalObjectId || !HeapTupleIsValid(tuple = SearchSysCache1(PROCOID, ObjectIdGetDatum(oid))))
		return false;
	function = (Form_pg_proc) GETSTRUCT(tuple);
	is_needed = function->prolang == SQLlanguageId && function->provolatile == PROVOLATILE_VOLATILE && is_union() &&
		mentions_sequence_call(tuple);
	ReleaseSysCache(tuple);
	return is_needed;
}

/* ---------- statements without a plan ---------- */

/* InvalidOid stands for any sequence. */
static void
refuse_if_striped(Oid sequence)
{
	if (!OidIsValid(sequence))
		run_as_superuser("select regent.refuse_computed_sequence()");
	else if (counting_of(sequence) == COUNTING_STRIPED)
		run_as_superuser(psprintf("select regent.refuse_bulk_numbers(%u)", sequence));
}

static bool
check_default(Node *node, void *context)
{
	if (node == NULL)
		return false;
	if (is_nextval(node) || is_call_of(node, F_SETVAL_REGCLASS_INT8) || is_call_of(node, F_SETVAL_REGCLASS_INT8_BOOL))
	{
		/* Old dumps name the sequence as a text.  With a null name, no call is left. */
		Node	   *call = estimate_expression_value(&(PlannerInfo) {.glob = makeNode(PlannerGlobal)}, node);

		if (!IsA(call, Const))
			refuse_if_forbidden(sequence_of(call));
		if (is_nextval(call))
			refuse_if_striped(sequence_of(call));
	}
	return expression_tree_walker(with_defaults(node), check_default, context);
}

static void
check_copy(CopyStmt *copy)
{
	Relation	table = table_openrv(copy->relation, RowExclusiveLock);
	List	   *given = CopyGetAttnums(RelationGetDescr(table), table, copy->attlist);
	ListCell   *cell;

	foreach(cell, copy->options)
		if (strcmp(lfirst_node(DefElem, cell)->defname, "default") == 0)
			given = NIL;
	for (int column = 1; column <= RelationGetNumberOfAttributes(table); column++)
		if (!list_member_int(given, column) && !TupleDescAttr(RelationGetDescr(table), column - 1)->attisdropped)
			check_default(build_column_default(table, column), NULL);
	table_close(table, NoLock);
}

static bool
is_raw_call(Node *node, const char *name, int arguments)
{
	List	   *parts = node && IsA(node, FuncCall) ? ((FuncCall *) node)->funcname : NIL;

	return parts != NIL && strcmp(strVal(llast(parts)), name) == 0 && list_length(((FuncCall *) node)->args) == arguments &&
		(list_length(parts) == 1 || strcmp(strVal(linitial(parts)), "pg_catalog") == 0);
}

/* Of every function that the call may mean. */
static void
check_default_arguments(FuncCall *call)
{
	FuncCandidateList candidate = FuncnameGetCandidates(call->funcname, list_length(call->args), NIL, true, true, false, true);

	for (; candidate; candidate = candidate->next)
	{
		HeapTuple	function = candidate->ndargs > 0 ? SearchSysCacheCopy1(PROCOID, ObjectIdGetDatum(candidate->oid)) : NULL;
		bool		is_null = true;
		Datum		defaults = function ? SysCacheGetAttr(PROCOID, function, Anum_pg_proc_proargdefaults, &is_null) : 0;

		if (!is_null)
			check_default(stringToNode(TextDatumGetCString(defaults)), NULL);
	}
}

static bool
check_raw_value(Node *node, void *context)
{
	Node	   *name = is_raw_call(node, "nextval", 1) ? linitial(((FuncCall *) node)->args) : NULL;

	while (name && IsA(name, TypeCast))
		name = ((TypeCast *) name)->arg;
	if (name && IsA(name, A_Const) && IsA(&((A_Const *) name)->val, String))
		refuse_if_striped(DatumGetObjectId(DirectFunctionCall1(regclassin, CStringGetDatum(strVal(&((A_Const *) name)->val)))));
	else if (name)
		refuse_if_striped(InvalidOid);
	else if (node && IsA(node, FuncCall))
		check_default_arguments((FuncCall *) node);
	return raw_expression_tree_walker(node, check_raw_value, context);
}

static void
check_type_default(TypeName *name)
{
	Oid			type = LookupTypeNameOid(NULL, name, true);

	if (OidIsValid(type))
		check_default(get_typdefault(type), NULL);
}

/* The default of a new column, and USING. */
static void
check_new_values(AlterTableStmt *alter)
{
	ListCell   *command;
	ListCell   *constraint;

	if (!OidIsValid(RangeVarGetRelid(alter->relation, NoLock, true)))
		return;
	foreach(command, alter->cmds)
	{
		ColumnDef  *column = (ColumnDef *) lfirst_node(AlterTableCmd, command)->def;

		if (column == NULL || !IsA(column, ColumnDef))
			continue;
		if (lfirst_node(AlterTableCmd, command)->subtype == AT_AddColumn)
			check_type_default(column->typeName);
		check_raw_value(column->raw_default, NULL);
		foreach(constraint, column->constraints)
			check_raw_value(lfirst_node(Constraint, constraint)->raw_expr, NULL);
	}
}

/* Before a union sends batches, ordinary roles cannot name its functions. */
static bool
may_use_schema(void)
{
	return DatumGetBool(DirectFunctionCall2(has_schema_privilege_name, CStringGetTextDatum("regent"), CStringGetTextDatum("usage")));
}

/* In place, for the arguments of EXECUTE. */
static bool
replace_raw_calls(Node *node, void *context)
{
	FuncCall   *call = (FuncCall *) node;

	if (is_raw_call(node, "setval", 2))
	{
		A_Const    *is_called = makeNode(A_Const);

		is_called->val.boolval = *makeBoolean(true);
		call->args = lappend(call->args, is_called);
	}
	if (is_raw_call(node, "nextval", 1) || is_raw_call(node, "setval", 3))
		call->funcname = list_make2(makeString("regent"), llast(call->funcname));
	return raw_expression_tree_walker(node, replace_raw_calls, context);
}

static void
numbers_ProcessUtility(PlannedStmt *pstmt, const char *source, bool readOnlyTree, ProcessUtilityContext context,
					   ParamListInfo params, QueryEnvironment *queryEnv, DestReceiver *dest, QueryCompletion *qc)
{
	Node	   *stmt = pstmt->utilityStmt;
	bool		restarts = IsA(stmt, TruncateStmt) && ((TruncateStmt *) stmt)->restart_seqs && has_replacements();

	if (restarts)
		skip_lost_numbers();
	else if (IsA(stmt, CopyStmt) && ((CopyStmt *) stmt)->is_from && !XactReadOnly && has_replacements())
		check_copy((CopyStmt *) stmt);
	else if (IsA(stmt, AlterTableStmt) && SessionReplicationRole != SESSION_REPLICATION_ROLE_REPLICA && has_replacements())
		check_new_values((AlterTableStmt *) stmt);
	else if (IsA(stmt, CallStmt) && has_call_to_replace((Node *) ((CallStmt *) stmt)->funcexpr, NULL) && has_replacements())
	{
		pstmt = copyObject(pstmt);
		((CallStmt *) pstmt->utilityStmt)->funcexpr = (FuncExpr *) replace_calls((Node *) ((CallStmt *) stmt)->funcexpr, NULL);
	}
	else if (IsA(stmt, ExecuteStmt) && has_replacements() && may_use_schema())
	{
		pstmt = copyObject(pstmt);
		replace_raw_calls((Node *) ((ExecuteStmt *) pstmt->utilityStmt)->params, NULL);
	}
	next_ProcessUtility(pstmt, source, readOnlyTree, context, params, queryEnv, dest, qc);
	if (restarts)
		run_as_superuser("select regent.after_truncate()");
}

void
numbers_hooks(void)
{
	next_planner = planner_hook ? planner_hook : standard_planner;
	planner_hook = numbers_planner;
	next_ProcessUtility = ProcessUtility_hook ? ProcessUtility_hook : standard_ProcessUtility;
	ProcessUtility_hook = numbers_ProcessUtility;
	prev_object_access = object_access_hook;
	object_access_hook = numbers_object_access;
	prev_needs_hook = needs_fmgr_hook;
	needs_fmgr_hook = needs_hook;
	prev_fmgr_hook = fmgr_hook;
	fmgr_hook = wrap_call;
}
