/*
 * hooks.c - the hooks that call the gate: at the events of a transaction, at
 * COMMIT PREPARED, at the end of a read or a session, and when a subscription
 * changes.
 */
#include "postgres.h"

#include "access/parallel.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "catalog/objectaccess.h"
#include "catalog/pg_class.h"
#include "catalog/pg_subscription.h"
#include "executor/executor.h"
#include "executor/instrument.h"
#include "miscadmin.h"
#include "storage/ipc.h"
#include "tcop/utility.h"
#include "utils/resowner.h"

#include "union/ddl.h"
#include "gate.h"
#include "proxy.h"
#include "union/union.h"

bool		gate_reads = false;

static ExecutorRun_hook_type prev_ExecutorRun = NULL;
static ProcessUtility_hook_type prev_ProcessUtility = NULL;
static object_access_hook_type prev_object_access = NULL;

/*
 * A commit is gated if its process may tell others about it.  That is true for
 * clients, WAL senders that run SQL, and background workers: a logical
 * replication worker confirms to its publisher what it committed, and a job
 * scheduler's worker acts for a user.
 *
 * Autovacuum reports to no client and changes nothing that a client wrote.
 * Without a postmaster (single-user mode, initdb, pg_rewind's recovery) and in
 * pg_upgrade there is no agent, and no other client can connect.
 */
bool
commits_are_gated(void)
{
	return IsUnderPostmaster && !IsBinaryUpgrade && !restored &&
		MyBackendType != B_AUTOVAC_WORKER && MyBackendType != B_AUTOVAC_LAUNCHER;
}

/* What this transaction had written to the WAL before its commit record. */
static bool wrote_wal = true;
static int64 records_before = 0;

static void
note_wal(void)
{
	wrote_wal = !XLogRecPtrIsInvalid(XactLastRecEnd);
	records_before = pgWalUsage.wal_records;
}

/*
 * Up to where do the standbys need the WAL of the transaction that has just
 * committed?
 *
 * They need none if its commit record is all that it wrote.  Such a transaction
 * used only temporary or unlogged tables, or just asked for an xid.  PostgreSQL
 * neither flushes that record nor waits for standbys (xact.c).  So a wait at the
 * gate would last until something else flushes the WAL.
 *
 * Other extensions may write WAL after note_wal(), in callbacks of their own.  So
 * the records are counted, too.
 */
static XLogRecPtr
needed_by_standbys(void)
{
	if (!wrote_wal && pgWalUsage.wal_records == records_before + 1)
		return InvalidXLogRecPtr;
	return XactLastCommitEnd;
}

static void
before_commit(void)
{
	if (!proc_exit_inprogress)
		repeat_refusal();
	repeat_cancel();
	reread_before_commit();
	lastval_at_end(true);
	seal_schema_changes();
	if (serves_proxy())
		list_temporary_objects();
	write_for_agent();
	settings_before_commit();
	if (TransactionIdIsValid(GetTopTransactionIdIfAny()) && commits_are_gated())
	{
		refuse_if_read_only("commit a write");
		send_answer_early();
		require_lease("commit");
		commit_begins();
		mark_commit();
		note_hidden();
	}
	note_wal();
	if (commits_are_gated())
		wait_instead_of_postgres();
}

/*
 * A transaction with an xid is a write.  PostgreSQL itself goes by that: without
 * an xid it neither flushes nor waits for standbys when the transaction ends.
 * Parallel workers have events of their own and cannot write.
 *
 * PREPARE always has an xid, but the session has lost it by XACT_EVENT_PREPARE.
 */
static void
at_transaction_event(XactEvent event, void *arg)
{
	gate_subscription();
	switch (event)
	{
		case XACT_EVENT_PRE_COMMIT:
			before_commit();
			break;
		case XACT_EVENT_PRE_PREPARE:
			repeat_refusal();
			lastval_at_end(true);
			settings_before_commit();
			if (commits_are_gated())
			{
				require_lease("prepare");
				commit_begins();
				wait_instead_of_postgres();
			}
			break;
		case XACT_EVENT_COMMIT:
			commit_ends(XactLastCommitEnd);
			if (TransactionIdIsValid(GetTopTransactionIdIfAny()) && commits_are_gated())
			{
				require_lease_to_acknowledge("commit", needed_by_standbys());
				note_commit(needed_by_standbys());
			}
			pins_at_end(true);
			wait_no_longer();
			break;
		case XACT_EVENT_PREPARE:
			commit_ends(flushed_here());
			if (commits_are_gated())
				require_lease_to_acknowledge("prepare", flushed_here());
			note_commit(flushed_here());
			pins_at_end(false);
			wait_no_longer();
			break;
		case XACT_EVENT_ABORT:
			if (!is_proxied())
				forget_refusal();
			note_custom_names();
			lastval_at_end(false);
			commit_ends(InvalidXLogRecPtr);
			pins_at_end(false);
			wait_no_longer();
			break;
		default:
			break;
	}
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

/*
 * Reads by clients of a primary are gated.  A client of a standby did not ask for
 * the newest state, unless the proxy took it for the primary.  For a parallel
 * worker its leader is checked.
 */
static bool
reads_are_gated(void)
{
	if (reads_need_primary())
		return commits_are_gated();
	return gate_reads && MyProcPort != NULL && !IsParallelWorker() && commits_are_gated() && !RecoveryInProgress();
}

/* A standby will refuse such a read in any case, so it sends no row first. */
static void
before_read(void)
{
	repeat_cancel();
	note_busy(true);
	note_read();
	if (TransactionStartedDuringRecovery() && reads_need_primary())
		require_lease("read");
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
is_transaction_command(Node *stmt, TransactionStmtKind kind)
{
	return IsA(stmt, TransactionStmt) && ((TransactionStmt *) stmt)->kind == kind;
}

/* Utility statements that send data to the client without the executor. */
static bool
reads_beside_executor(Node *stmt)
{
	return IsA(stmt, CallStmt) || (IsA(stmt, CopyStmt) && !((CopyStmt *) stmt)->is_from);
}

static void
gate_ProcessUtility(PlannedStmt *pstmt, const char *queryString,
#if PG_VERSION_NUM >= 140000
					bool readOnlyTree,
#endif
					ProcessUtilityContext context, ParamListInfo params,
					QueryEnvironment *queryEnv, DestReceiver *dest, QueryCompletion *qc)
{
	/* Read these first: the statement may free itself, as a procedure that commits does. */
	bool		commit_prepared = is_transaction_command(pstmt->utilityStmt, TRANS_STMT_COMMIT_PREPARED);
	bool		is_failed_commit = IsAbortedTransactionBlockState() &&
		(is_transaction_command(pstmt->utilityStmt, TRANS_STMT_COMMIT) ||
		 is_transaction_command(pstmt->utilityStmt, TRANS_STMT_PREPARE));
	bool		begins = is_transaction_command(pstmt->utilityStmt, TRANS_STMT_BEGIN) ||
		is_transaction_command(pstmt->utilityStmt, TRANS_STMT_START);
	bool		rolls_back = is_transaction_command(pstmt->utilityStmt, TRANS_STMT_ROLLBACK);
	bool		reads = reads_beside_executor(pstmt->utilityStmt);
	NodeTag		tag = nodeTag(pstmt->utilityStmt);
	bool		is_tracked = is_proxied() && context != PROCESS_UTILITY_SUBCOMMAND;
	ProcessUtility_hook_type next = prev_ProcessUtility ? prev_ProcessUtility : standard_ProcessUtility;

	/* Behind a failed BEGIN, pipelined statements would commit by themselves.  A failed COMMIT must end its block. */
	if (!begins && !rolls_back && !is_transaction_command(pstmt->utilityStmt, TRANS_STMT_COMMIT))
		repeat_cancel();
	note_busy(true);
	is_in_block |= begins;
	if (rolls_back)
		forget_refusal();
	if (is_tracked && restore_settings(pstmt->utilityStmt))
		return;
	if (is_tracked)
		pins_before_utility(pstmt->utilityStmt);
	if (is_pooled)
		pool_before_utility(pstmt->utilityStmt, context == PROCESS_UTILITY_TOPLEVEL);
	free_database(pstmt->utilityStmt);
	if (is_two_phase(pstmt->utilityStmt))
	{
		refuse_if_read_only("use two-phase commit");
		mark_two_phase();
	}
	if (is_show(pstmt->utilityStmt, "regent.outcomes"))
		find_outcomes();
	if (reads)
		before_read();

	/* COMMIT PREPARED commits a transaction for which there is no transaction event. */
	if (commit_prepared && commits_are_gated())
	{
		require_lease("commit prepared");
		commit_begins();
		/* There it fails, and the transaction may stay open. */
		if (!IsSubTransaction())
			note_hidden();
		wait_instead_of_postgres();
	}

	next(pstmt, queryString,
#if PG_VERSION_NUM >= 140000
		 readOnlyTree,
#endif
		 context, params, queryEnv, dest, qc);

	if (is_tracked)
		pins_after_utility(tag);
	if (is_pooled)
		plans_after_utility(tag);
	answer_after_utility(pstmt, qc);
	if (commit_prepared)
		wake_sealer();
	/* PostgreSQL answers the COMMIT of a failed transaction without an error. */
	if (has_unsent_refusal() || (is_failed_commit && is_proxied()))
		repeat_refusal();
	if (commit_prepared && commits_are_gated())
	{
		note_visible();
		commit_ends(flushed_here());
		/* A cancel must not turn a durable commit into an error. */
		HOLD_INTERRUPTS();
		require_lease_to_acknowledge("commit prepared", flushed_here());
		note_commit(flushed_here());
		wait_no_longer();
		RESUME_INTERRUPTS();
		CHECK_FOR_INTERRUPTS();
	}
	if (reads && reads_are_gated())
		require_lease("read");
}

/*
 * A read is answered only under a lease that is seen after its snapshot was
 * taken.  Then no other server can have acknowledged a write before that snapshot.
 *
 * Rows may be on their way already; a refused read gets no CommandComplete.  So
 * the check is at the end of the run and not in ExecutorEnd, which the extended
 * protocol calls after CommandComplete.  No later check is needed: the read took
 * effect at its snapshot.  Nested runs are checked too, because an error or a
 * notice can tell what they have read.
 */
static void
gate_ExecutorRun(QueryDesc *queryDesc, ScanDirection direction, uint64 count
#if PG_VERSION_NUM < 180000
				 ,bool execute_once
#endif
)
{
	ExecutorRun_hook_type next = prev_ExecutorRun ? prev_ExecutorRun : standard_ExecutorRun;

	before_read();
	refuse_local_tables(queryDesc->plannedstmt->rtable);
	reread_before_run(queryDesc);
	next(queryDesc, direction, count
#if PG_VERSION_NUM < 180000
		 ,execute_once
#endif
		);
	note_read();
	answer_after_run(queryDesc->plannedstmt, queryDesc->estate->es_processed);
	if (has_unsent_refusal())
		repeat_refusal();
	/* A row that is read again has the hash of a confirmed commit, so it cannot be stale. */
	if (reads_are_gated() && !is_rereading)
		require_lease("read");
}

static void
gate_object_access(ObjectAccessType access, Oid classId, Oid objectId, int subId, void *arg)
{
	/* Thousands of temporary tables take seconds, and the commit would be refused afterwards. */
	if (access == OAT_DROP && commits_are_gated() && ends_behind_closed_gate())
		require_lease("removal of temporary tables");
	if (access == OAT_DROP && classId == RelationRelationId && subId == 0)
		note_dropped_relation(objectId);
	if (access == OAT_POST_ALTER && classId == SubscriptionRelationId)
		forget_attempts_of_link(objectId);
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

void
look_hooks(void)
{
	prev_object_access = object_access_hook;
	object_access_hook = gate_object_access;
	prev_ExecutorRun = ExecutorRun_hook;
	ExecutorRun_hook = gate_ExecutorRun;
	prev_ProcessUtility = ProcessUtility_hook;
	ProcessUtility_hook = gate_ProcessUtility;
	RegisterXactCallback(at_transaction_event, NULL);
	RegisterSubXactCallback(at_subtransaction_event, NULL);
	RegisterResourceReleaseCallback(at_release, NULL);
}
