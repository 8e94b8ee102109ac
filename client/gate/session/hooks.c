/*
 * hooks.c - the hooks and listeners through which this part follows every session.
 *
 * A proxied session adds that of reports.c, and a pooled one those of plans.c and functions.c.
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/objectaccess.h"
#include "catalog/pg_class.h"
#include "executor/executor.h"
#include "storage/ipc.h"
#include "tcop/utility.h"
#include "utils/resowner.h"

#include "proxy.h"
#include "session.h"

static ExecutorRun_hook_type next_run = NULL;
static ProcessUtility_hook_type to_fence = NULL;
static ProcessUtility_hook_type next_utility = NULL;
static object_access_hook_type prev_object_access = NULL;

/* ---------- transactions ---------- */

static void
at_transaction_event(XactEvent event, void *arg)
{
	switch (event)
	{
		case XACT_EVENT_PRE_COMMIT:
			if (!proc_exit_inprogress)
				repeat_refusal();
			repeat_cancel();
			reread_before_commit();
			lastval_at_end(true);
			break;
		case XACT_EVENT_PRE_PREPARE:
			repeat_refusal();
			lastval_at_end(true);
			settings_before_commit();
			break;
		case XACT_EVENT_COMMIT:
			pins_at_end(true);
			break;
		case XACT_EVENT_PREPARE:
			pins_at_end(false);
			break;
		case XACT_EVENT_ABORT:
			if (!is_proxied())
				forget_refusal();
			note_custom_names();
			lastval_at_end(false);
			pins_at_end(false);
			break;
		default:
			break;
	}
}

static void
before_commit(void)
{
	if (serves_proxy())
		list_temporary_objects();
	settings_before_commit();
}

static void
before_check(void)
{
	refuse_if_read_only("commit a write");
	send_answer_early();
}

static void
before_record(void)
{
	mark_commit();
	note_hidden();
}

static void
at_subtransaction_event(SubXactEvent event, SubTransactionId own, SubTransactionId parent, void *arg)
{
	if (event != SUBXACT_EVENT_ABORT_SUB)
		return;
	note_custom_names();
	note_channel(NULL, true);	/* an UNLISTEN may be undone */
}

/* Other sessions learn of a commit's changes to the catalog only after XACT_EVENT_COMMIT. */
static void
at_release(ResourceReleasePhase phase, bool is_commit, bool is_top_level, void *arg)
{
	if (phase == RESOURCE_RELEASE_LOCKS && is_top_level)
		note_visible();
}

/* ---------- statements ---------- */

static void
before_read(void)
{
	repeat_cancel();
	note_busy(true);
	note_read();
}

static bool
is_show(Node *stmt, const char *name)
{
	return IsA(stmt, VariableShowStmt) && pg_strcasecmp(((VariableShowStmt *) stmt)->name, name) == 0;
}

/* Only PREPARE TRANSACTION, COMMIT PREPARED and ROLLBACK PREPARED name a transaction. */
static bool
is_two_phase(Node *stmt)
{
	return IsA(stmt, TransactionStmt) && ((TransactionStmt *) stmt)->gid != NULL;
}

static bool
is_followed(ProcessUtilityContext context)
{
	return is_proxied() && context != PROCESS_UTILITY_SUBCOMMAND;
}

static void
utility_before_fence(UTILITY_PARAMETERS)
{
	Node	   *stmt = pstmt->utilityStmt;
	bool		begins = is_transaction_command(stmt, TRANS_STMT_BEGIN) || is_transaction_command(stmt, TRANS_STMT_START);
	bool		rolls_back = is_transaction_command(stmt, TRANS_STMT_ROLLBACK);

	/* Behind a failed BEGIN, pipelined statements would commit by themselves.  A failed COMMIT must end its block. */
	if (!begins && !rolls_back && !is_transaction_command(stmt, TRANS_STMT_COMMIT))
		repeat_cancel();
	note_busy(true);
	is_in_block |= begins;
	if (rolls_back)
		forget_refusal();
	if (is_followed(context) && restore_settings(stmt))
		return;
	if (is_followed(context))
		pins_before_utility(stmt);
	if (is_pooled)
		pool_before_utility(stmt, context == PROCESS_UTILITY_TOPLEVEL);
	free_database(stmt);
	if (is_two_phase(stmt))
	{
		refuse_if_read_only("use two-phase commit");
		mark_two_phase();
	}
	if (is_show(stmt, "regent.outcomes"))
		find_outcomes();
	to_fence(UTILITY_ARGUMENTS);
}

static void
utility_behind_fence(UTILITY_PARAMETERS)
{
	/* Read these first: the statement may free itself, as a procedure that commits does. */
	bool		commit_prepared = is_transaction_command(pstmt->utilityStmt, TRANS_STMT_COMMIT_PREPARED);
	bool		is_failed_commit = IsAbortedTransactionBlockState() &&
		(is_transaction_command(pstmt->utilityStmt, TRANS_STMT_COMMIT) ||
		 is_transaction_command(pstmt->utilityStmt, TRANS_STMT_PREPARE));
	NodeTag		tag = nodeTag(pstmt->utilityStmt);
	bool		is_tracked = is_followed(context);

	next_utility(UTILITY_ARGUMENTS);
	if (is_tracked)
		pins_after_utility(tag);
	if (is_pooled)
		plans_after_utility(tag);
	answer_after_utility(pstmt, qc);
	/* PostgreSQL answers the COMMIT of a failed transaction without an error. */
	if (has_unsent_refusal() || (is_failed_commit && is_proxied()))
		repeat_refusal();
	if (commit_prepared)
		note_visible();
}

static void
run_behind_fence(RUN_PARAMETERS)
{
	refuse_local_tables(query->plannedstmt->rtable);
	reread_before_run(query);
	next_run(RUN_ARGUMENTS);
	note_read();
	answer_after_run(query->plannedstmt, query->estate->es_processed);
	if (has_unsent_refusal())
		repeat_refusal();
}

static void
at_object_access(ObjectAccessType access, Oid classId, Oid objectId, int subId, void *arg)
{
	if (access == OAT_DROP && classId == RelationRelationId && subId == 0)
		note_dropped_relation(objectId);
	/* A FunctionCall message, as for large objects, passes no other hook. */
	if (access == OAT_FUNCTION_EXECUTE)
		repeat_cancel();
	if (access == OAT_FUNCTION_EXECUTE && is_proxied())
		pins_before_function(objectId);
	if (access == OAT_FUNCTION_EXECUTE && is_pooled)
		pool_before_function(objectId);
	if (prev_object_access)
		prev_object_access(access, classId, objectId, subId, arg);
}

/* ---------- start ---------- */

/* A row that is read again has the hash of a confirmed commit, so it cannot be stale. */
static bool
has_confirmed_read(void)
{
	return is_rereading;
}

/* Drivers that want a standby must accept the eventual port, even while it uses the primary. */
static bool
is_read_only(void)
{
	return session_tier() == TIER_EVENTUAL;
}

void
install_session_behind_fence(void)
{
	static const Listener listener = {
		.before_read = before_read,
		.before_commit = before_commit,
		.before_check = before_check,
		.before_record = before_record,
		.after_checks = note_commit,
		.before_prepared_record = note_hidden,
		.after_catchable_refusal = doom_transaction
	};

	add_listener(&listener);
	client = (ClientQuestions) {is_proxied, serves_proxy, reads_need_primary, has_confirmed_read, is_read_only};
	next_run = ExecutorRun_hook ? ExecutorRun_hook : standard_ExecutorRun;
	ExecutorRun_hook = run_behind_fence;
	next_utility = ProcessUtility_hook ? ProcessUtility_hook : standard_ProcessUtility;
	ProcessUtility_hook = utility_behind_fence;
	prev_object_access = object_access_hook;
	object_access_hook = at_object_access;
}

void
install_session_before_fence(void)
{
	define_position();
	define_progress();
	define_tiers(start_reports);
	define_defaults();
	define_settings();
	define_handover();
	define_sessions();
	define_outcomes();
	define_answers();
	find_settings_list();
	add_shared_memory(sessions_size, sessions_startup, NULL);
	add_shared_memory(hidden_size, hidden_startup, NULL);
	to_fence = ProcessUtility_hook;
	ProcessUtility_hook = utility_before_fence;
	RegisterXactCallback(at_transaction_event, NULL);
	RegisterSubXactCallback(at_subtransaction_event, NULL);
	RegisterResourceReleaseCallback(at_release, NULL);
}
