/*
 * lastval.c - lastval() follows its client from one pooled connection to the next.
 *
 * PostgreSQL's own value can be read and cleared, but not set.  So plans read the
 * setting regent.lastval instead, which falls back on the value of the handover.
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/pg_collation.h"
#include "catalog/pg_type.h"
#include "commands/sequence.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "parser/parse_coerce.h"
#include "storage/proc.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/resowner.h"

#include "proxy.h"

#define CURRENT_SETTING 2077

/* Both are empty if it is undefined. */
static char carried[MAXINT8LEN + 1];
static char reported[MAXINT8LEN + 1];

/* In this transaction.  An identity column calls no function, but its row takes an xid. */
static bool has_called_sequence = false;

void
take_lastval(const char *value, bool is_other_client)
{
	if (is_other_client)
		ResetSequenceCaches();
	strlcpy(carried, value, sizeof(carried));
	strcpy(reported, carried);
}

void
forget_lastval(void)
{
	carried[0] = '\0';
}

const char *
changed_lastval(void)
{
	return strcmp(carried, reported) == 0 ? NULL : strcpy(reported, carried);
}

void
lastval_before_function(Oid function)
{
	has_called_sequence |= function == 1574 || function == 1576 || function == 1765;	/* nextval, setval */
}

static void
read_own_value(void)
{
	pg_lltoa(DatumGetInt64(OidFunctionCall0(F_LASTVAL)), carried);
}

/*
 * Without a subtransaction, whose rollback others would act on.  These errors leave
 * only an open relation behind.  A sequence that is locked was not used just now.
 */
static void
try_own_value(void)
{
	MemoryContext memory = CurrentMemoryContext;
	ResourceOwner outer = CurrentResourceOwner;
	ResourceOwner own = ResourceOwnerCreate(outer, "regent lastval");
	int			lock_timeout = LockTimeout;

	CurrentResourceOwner = own;
	LockTimeout = 1;
	PG_TRY();
	{
		error_context_stack = NULL;
		read_own_value();
	}
	PG_CATCH();
	{
		LockTimeout = lock_timeout;
		if (geterrcode() == ERRCODE_INSUFFICIENT_PRIVILEGE)
			forget_lastval();
		else if (geterrcode() != ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE && geterrcode() != ERRCODE_LOCK_NOT_AVAILABLE)
			PG_RE_THROW();
		MemoryContextSwitchTo(memory);
		FlushErrorState();
	}
	PG_END_TRY();
	LockTimeout = lock_timeout;
	for (int phase = RESOURCE_RELEASE_BEFORE_LOCKS; phase <= RESOURCE_RELEASE_AFTER_LOCKS; phase++)
		ResourceOwnerRelease(own, phase, false, false);
	CurrentResourceOwner = outer;
	ResourceOwnerDelete(own);
}

/* Before a commit, or in a rollback, where it cannot be read. */
void
lastval_at_end(bool is_commit)
{
	if (!is_pooled || !serves_proxy() || !(has_called_sequence || TransactionIdIsValid(GetTopTransactionIdIfAny())))
		return;
	has_called_sequence = false;
	if (is_commit)
		try_own_value();
	else
		forget_lastval();
}

static const char *
show_lastval(void)
{
	try_own_value();
	/* PostgreSQL raises the error. */
	if (carried[0] == '\0')
		read_own_value();
	return carried;
}

/* ---------- plans ---------- */

static bool
is_lastval(Node *node)
{
	return IsA(node, FuncExpr) && ((FuncExpr *) node)->funcid == F_LASTVAL;
}

static bool
calls_lastval(Node *node, void *context)
{
	if (node != NULL && IsA(node, Query))
		return query_tree_walker((Query *) node, calls_lastval, context, 0);
	return node != NULL && (is_lastval(node) || expression_tree_walker(node, calls_lastval, context));
}

/* The name comes from a CASE over clock_timestamp(), so that the planner takes the whole for volatile. */
static Node *
read_of_setting(void)
{
	Const	   *name = makeConst(TEXTOID, -1, DEFAULT_COLLATION_OID, -1, CStringGetTextDatum("regent.lastval"), false, false);
	NullTest   *always = makeNode(NullTest);
	CaseWhen   *branch = makeNode(CaseWhen);
	CaseExpr   *choice = makeNode(CaseExpr);
	FuncExpr   *read;

	always->arg = (Expr *) makeFuncExpr(F_CLOCK_TIMESTAMP, TIMESTAMPTZOID, NIL, InvalidOid, InvalidOid, COERCE_EXPLICIT_CALL);
	always->nulltesttype = IS_NOT_NULL;
	branch->expr = (Expr *) always;
	branch->result = (Expr *) name;
	choice->casetype = TEXTOID;
	choice->casecollid = DEFAULT_COLLATION_OID;
	choice->args = list_make1(branch);
	choice->defresult = (Expr *) name;
	read = makeFuncExpr(CURRENT_SETTING, TEXTOID, list_make1(choice), DEFAULT_COLLATION_OID, DEFAULT_COLLATION_OID, COERCE_EXPLICIT_CALL);
	return coerce_to_target_type(NULL, (Node *) read, TEXTOID, INT8OID, -1, COERCION_EXPLICIT, COERCE_EXPLICIT_CAST, -1);
}

static Node *
replace_calls(Node *node, void *context)
{
	if (node != NULL && IsA(node, Query))
		return (Node *) query_tree_mutator((Query *) node, replace_calls, context, 0);
	return node != NULL && is_lastval(node) ? read_of_setting() : expression_tree_mutator(node, replace_calls, context);
}

Query *
with_carried_lastval(Query *query, int *options)
{
	if (!calls_lastval((Node *) query, NULL))
		return query;
	*options &= ~CURSOR_OPT_PARALLEL_OK;
	return (Query *) replace_calls((Node *) query, NULL);
}

void
define_lastval(void)
{
	static char *value;

	DefineCustomStringVariable("regent.lastval", "The result of lastval() on a pooled connection.",
							   NULL, &value, "", PGC_INTERNAL, UNLISTED, NULL, NULL, show_lastval);
}
