/*
 * lastval.c - lastval() follows its client from one pooled connection to the next.
 *
 * PostgreSQL's own value can be read and cleared, but not set.  So plans read the
 * setting regent.lastval instead, which falls back on the value of the handover.
 */
#include "postgres.h"

#include "access/xact.h"
#include "commands/sequence.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "parser/parse_collate.h"
#include "parser/parse_expr.h"
#include "storage/proc.h"
#include "tcop/tcopprot.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/resowner.h"

#include "proxy.h"

#define READ "SELECT coalesce((pg_catalog.string_to_array(pg_catalog.current_setting('regent.lastval'), ' '))[1]::bigint, pg_catalog.lastval())"

/* Both are empty if it is undefined. */
static char carried[MAXINT8LEN + 1];
static char reported[MAXINT8LEN + 1];

/* In this transaction.  An identity column calls no function, but its row takes an xid. */
static bool has_called_sequence = false;

/* Since the client has changed. */
static bool may_have_currval = false;

void
take_lastval(const char *value, bool is_other_client)
{
	if (is_other_client)
		ResetSequenceCaches();
	may_have_currval &= !is_other_client;
	strlcpy(carried, value, sizeof(carried));
	strcpy(reported, carried);
}

void
forget_lastval(void)
{
	carried[0] = '\0';
}

bool
has_sequence_state(void)
{
	return may_have_currval || carried[0] != '\0';
}

const char *
present_lastval(void)
{
	return carried;
}

const char *
changed_lastval(void)
{
	return strcmp(carried, reported) == 0 ? NULL : strcpy(reported, carried);
}

void
lastval_before_function(Oid function)
{
	bool		is_setval = function == 1576 || function == 1765;

	has_called_sequence |= is_setval || function == 1574;	/* nextval */
	/* It changes the value only for the same sequence, and which one that was is not known. */
	if (is_setval)
		forget_lastval();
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
	bool		exits_on_error = ExitOnAnyError;

	CurrentResourceOwner = own;
	LockTimeout = 1;
	ExitOnAnyError = false;
	PG_TRY();
	{
		error_context_stack = NULL;
		pg_lltoa(DatumGetInt64(OidFunctionCall0(F_LASTVAL)), carried);
	}
	PG_CATCH();
	{
		LockTimeout = lock_timeout;
		ExitOnAnyError = exits_on_error;
		if (geterrcode() == ERRCODE_INSUFFICIENT_PRIVILEGE)
			forget_lastval();
		else if (geterrcode() != ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE && geterrcode() != ERRCODE_LOCK_NOT_AVAILABLE)
			PG_RE_THROW();
		MemoryContextSwitchTo(memory);
		FlushErrorState();
	}
	PG_END_TRY();
	LockTimeout = lock_timeout;
	ExitOnAnyError = exits_on_error;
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
	may_have_currval = true;
	if (is_commit)
		try_own_value();
	else
		forget_lastval();
}

/* Up to version 15, pg_settings calls this too, so it must not fail. */
static const char *
show_lastval(void)
{
	if (is_pooled && !IsInParallelMode())
		try_own_value();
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

/* If the setting is empty, PostgreSQL's own call raises the error. */
static Node *
read_of_setting(void)
{
	RawStmt    *parsed = linitial(pg_parse_query(READ));
	ResTarget  *target = linitial(castNode(SelectStmt, parsed->stmt)->targetList);
	ParseState *state = make_parsestate(NULL);
	Node	   *read = transformExpr(state, target->val, EXPR_KIND_SELECT_TARGET);

	assign_expr_collations(state, read);
	return read;
}

static Node *
replace_calls(Node *node, void *context)
{
	if (node != NULL && IsA(node, Query))
		return (Node *) query_tree_mutator((Query *) node, replace_calls, context, 0);
	return node != NULL && is_lastval(node) ? read_of_setting() : expression_tree_mutator(node, replace_calls, context);
}

Query *
with_carried_lastval(Query *query)
{
	return calls_lastval((Node *) query, NULL) ? (Query *) replace_calls((Node *) query, NULL) : query;
}

void
define_lastval(void)
{
	static char *value;

	DefineCustomStringVariable("regent.lastval", "The result of lastval() on a pooled connection.",
							   NULL, &value, "", PGC_INTERNAL, UNLISTED, NULL, NULL, show_lastval);
}
