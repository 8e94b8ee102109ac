/*
 * wal_scan.c - reads flushed WAL of this server, across the timelines of its history.
 *
 * PostgreSQL's read_local_xlog_page() waits for more WAL and raises an error for a
 * missing file.  Here both only end the scan.
 */
#include "postgres.h"

#include <fcntl.h>
#include <unistd.h>

#include "access/timeline.h"
#include "access/xlog.h"
#include "access/xlog_internal.h"
#include "miscadmin.h"
#include "storage/fd.h"

#include "proxy.h"

typedef struct Scan
{
	List	   *history;
	XLogRecPtr	end;
	XLogSegNo	segment;
	int			file;			/* of that segment, or -1; an abort closes it */
} Scan;

/* A segment with a branch point is complete only in the file of its newest timeline. */
static void
open_segment(Scan *scan, XLogSegNo segment)
{
	XLogRecPtr	last_byte = (segment + 1) * wal_segment_size - 1;
	char		path[MAXPGPATH];

	if (scan->file >= 0)
		CloseTransientFile(scan->file);
	XLogFilePath(path, tliOfPointInHistory(last_byte, scan->history), segment, wal_segment_size);
	scan->file = OpenTransientFile(path, O_RDONLY | PG_BINARY);
	scan->segment = segment;
}

static int
read_page(XLogReaderState *reader, XLogRecPtr page, int needed, XLogRecPtr record, char *buffer)
{
	Scan	   *scan = reader->private_data;
	XLogSegNo	segment = page / wal_segment_size;

	CHECK_FOR_INTERRUPTS();
	if (page + needed > scan->end)
		return -1;
	if (scan->file < 0 || scan->segment != segment)
		open_segment(scan, segment);
	if (scan->file < 0 || pread(scan->file, buffer, XLOG_BLCKSZ, page % wal_segment_size) != XLOG_BLCKSZ)
		return -1;
	return Min(XLOG_BLCKSZ, scan->end - page);
}

/* The first record that begins on this page or later.  Servers have XLogFindNextRecord() only from version 15 on. */
static XLogRecPtr
first_record(XLogReaderState *reader, XLogRecPtr page)
{
	union
	{
		XLogPageHeaderData header;
		char		bytes[XLOG_BLCKSZ];
	}			buffer;

	while (read_page(reader, page, SizeOfXLogShortPHD, page, buffer.bytes) >= 0 && buffer.header.xlp_pageaddr == page)
	{
		uint64		offset = XLogPageHeaderSize(&buffer.header);

		if (buffer.header.xlp_info & XLP_FIRST_IS_CONTRECORD)
			offset += MAXALIGN(buffer.header.xlp_rem_len);
		if (offset < XLOG_BLCKSZ)
			return page + offset;
		page += XLOG_BLCKSZ;
	}
	return InvalidXLogRecPtr;
}

/*
 * Visits the records from the page of `from` up to `end`, which is the end of a
 * record.  Returns how far it got: less than `end` if WAL is missing or damaged.
 */
XLogRecPtr
scan_wal(List *history, XLogRecPtr from, XLogRecPtr end, RecordVisitor visit, void *arg)
{
	Scan		scan = {.history = history,.end = end,.file = -1};
	XLogReaderState *reader = XLogReaderAllocate(wal_segment_size, NULL, XL_ROUTINE(.page_read = read_page), &scan);
	XLogRecPtr	reached;
	char	   *error;

	if (reader == NULL)
		return from;
	reached = first_record(reader, from - from % XLOG_BLCKSZ);
	if (!XLogRecPtrIsInvalid(reached))
	{
		XLogBeginRead(reader, reached);
		while (reached < end && XLogReadRecord(reader, &error) != NULL)
		{
			visit(reader, arg);
			reached = reader->EndRecPtr;
		}
	}
	if (scan.file >= 0)
		CloseTransientFile(scan.file);
	XLogReaderFree(reader);
	return Max(from, reached);
}
