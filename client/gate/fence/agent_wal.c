/*
 * agent_wal.c - WAL without content, which the agent has written.
 *
 * The agent sets a parameter for one transaction, and the gate writes the WAL
 * before that commits.  A function would need an entry in the catalogue.
 * Standbys get the records like any other, and subscribers do not see them.
 */
#include "postgres.h"

#include "access/xlog.h"
#include "access/xlog_internal.h"
#include "access/xloginsert.h"
#include "catalog/pg_control.h"

#include "gate.h"

/* The size of each record that fills a WAL file. */
#define FILL_RECORD (32 * 1024)
/*
 * The room that stays beyond what the agent expects.  A checkpoint has just been
 * made, so each page that a session changes is logged whole.
 */
#define FILL_ROOM (1024 * 1024)

bool		is_test_commit = false;
bool		fills_wal_file = false;
int			expected_wal_bytes = 0;

/*
 * With archive_timeout, PostgreSQL archives a whole WAL file as soon as it has one
 * "important" record.  Every commit record is important, so test commits with one
 * would fill the archive of an idle server.
 */
static XLogRecPtr
insert_empty_record(int length)
{
	static char content[FILL_RECORD];

	XLogBeginInsert();
	XLogRegisterData(content, length);
	XLogSetRecordFlags(XLOG_MARK_UNIMPORTANT);
	return XLogInsert(RM_XLOG_ID, XLOG_NOOP);
}

/* Returns the end of a record that follows all WAL written so far. */
XLogRecPtr
flush_all_wal(void)
{
	XLogRecPtr	end = insert_empty_record(1);

	XLogFlush(end);
	return end;
}

/*
 * A server that archives pads its last WAL file when it stops, and its standbys
 * have to receive the padding while commits wait.  Over a long distance that takes
 * more than a second.  What is written here reaches them while commits still pass.
 */
static void
fill_wal_file(void)
{
	XLogRecPtr	end = GetXLogInsertRecPtr();
	XLogRecPtr	file_end = end - XLogSegmentOffset(end, wal_segment_size) + wal_segment_size;

	if (!XLogArchivingActive())
		return;
	/* Clients would begin the next file.  If they need most of a file, filling gains nothing. */
	if (end + expected_wal_bytes / 2 > file_end && expected_wal_bytes < wal_segment_size / 2)
		file_end += wal_segment_size;
	while (end + FILL_RECORD + FILL_ROOM + expected_wal_bytes < file_end)
		end = insert_empty_record(FILL_RECORD);
	XLogFlush(XactLastRecEnd);
}

/* Runs before a transaction commits. */
void
write_for_agent(void)
{
	if (!(is_test_commit || fills_wal_file) || RecoveryInProgress())
		return;
	if (commits_are_gated())
		require_lease("commit");
	if (is_test_commit)
		(void) flush_all_wal();
	if (fills_wal_file)
		fill_wal_file();
}
