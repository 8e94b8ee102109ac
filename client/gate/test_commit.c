/*
 * test_commit.c - the commit with which the agent tests the disk.
 *
 * With archive_timeout, PostgreSQL archives a whole WAL file as soon as it has one
 * "important" record.  Every commit record is important, so an idle server would
 * fill its archive.  A test commit therefore has no xid.  It flushes one record
 * that is marked as unimportant.  Standbys get that record like any other.
 */
#include "postgres.h"

#include "access/xlog.h"
#include "access/xloginsert.h"
#include "catalog/pg_control.h"

#include "gate.h"

bool		is_test_commit = false;

/* Runs before the transaction commits. */
void
flush_test_record(void)
{
	char		content = 0;

	if (!is_test_commit || RecoveryInProgress())
		return;
	if (commits_are_gated())
		require_lease("commit");
	XLogBeginInsert();
	XLogRegisterData(&content, sizeof(content));
	XLogSetRecordFlags(XLOG_MARK_UNIMPORTANT);
	XLogFlush(XLogInsert(RM_XLOG_ID, XLOG_NOOP));
}
