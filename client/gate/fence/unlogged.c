/*
 * unlogged.c - a promotion leaves the flushes of unlogged relations to the checkpointer.
 *
 * It copies an empty file for each, and flushes these one by one before it accepts
 * writes.  But any crash resets them again.  They need to be on the disk only by the
 * checkpoint of a clean shutdown, like every later write to them.
 *
 * PostgreSQL announces each copy in a debug message.  From there up to its next other
 * message, it flushes only these files and their directories.  Without those messages,
 * nothing changes.
 */
#include "postgres.h"

#include "catalog/pg_tablespace_d.h"
#include "common/relpath.h"
#include "miscadmin.h"
#include "storage/fd.h"
#include "storage/sync.h"
#include "utils/guc.h"
#include "utils/memutils.h"

#include "gate.h"

#define REDO_DONE "redo done at "
#define COPYING "copying %s to %s"
#define NEW_TIMELINE "selected new timeline ID: %u"

/* log_min_messages as it is configured, while the gate has lowered it.  Otherwise 0. */
static int	configured_level = 0;

typedef struct Copy
{
	FileTag		tag;
	char	   *path;
} Copy;

/* enableFsync is off while there are any. */
static List *unflushed = NIL;

/* Returns false unless the target is the first segment of a main fork. */
static bool
defer_flush(const char *message)
{
	const char *path = strrchr(message, ' ') + 1;
	Oid			tablespace = DEFAULTTABLESPACE_OID;
	Oid			database;
	Oid			relation;
	int			end = 0;
	MemoryContext memory;
	Copy	   *copy;

	if (sscanf(path, "base/%u/%u%n", &database, &relation, &end) != 2)
		(void) sscanf(path, "pg_tblspc/%u/%*[^/]/%u/%u%n", &tablespace, &database, &relation, &end);
	if (end == 0 || path[end] != '\0')
		return false;
	memory = MemoryContextSwitchTo(TopMemoryContext);
	copy = palloc(sizeof(Copy));
	*copy = (Copy) {{SYNC_HANDLER_MD, MAIN_FORKNUM, {tablespace, database, relation}, 0}, pstrdup(path)};
	unflushed = lappend(unflushed, copy);
	MemoryContextSwitchTo(memory);
	enableFsync = false;
	return true;
}

/* After an error the last file may be missing, and the server stops without a checkpoint. */
static void
resume_flushes(bool has_failed)
{
	List	   *copies = unflushed;
	const char *directory = "";
	ListCell   *cell;

	if (copies == NIL)
		return;
	unflushed = NIL;
	enableFsync = true;
	if (has_failed)
		return;
	foreach(cell, copies)
	{
		const Copy *copy = lfirst(cell);

		if (!RegisterSyncRequest(&copy->tag, SYNC_REQUEST, false))
			fsync_fname(copy->path, false);
		/* For the forks that were removed when recovery began. */
		get_parent_directory(copy->path);
		if (strcmp(copy->path, directory) != 0)
			fsync_fname(copy->path, true);
		directory = copy->path;
	}
}

/* Sees each message of a standby's startup process. */
void
unlogged_at_message(ErrorData *edata)
{
	const char *id = edata->message_id != NULL ? edata->message_id : "";
	bool		is_copy = strcmp(id, COPYING) == 0;

	if (configured_level == 0)
	{
		/* As a level, LOG ranks above ERROR, so the comparison below would not hold. */
		if (strncmp(id, REDO_DONE, strlen(REDO_DONE)) != 0 || !enableFsync || log_min_messages == LOG)
			return;
		configured_level = log_min_messages;
		log_min_messages = Min(log_min_messages, DEBUG2);
		return;
	}
	if (edata->elevel < configured_level && edata->elevel != LOG && edata->elevel != LOG_SERVER_ONLY)
		edata->output_to_server = false;
	if (is_copy && defer_flush(edata->message))
		return;
	/* PostgreSQL then flushes an unknown file itself, with all the others. */
	if (is_copy || strcmp(id, NEW_TIMELINE) == 0)
	{
		log_min_messages = configured_level;
		configured_level = 0;
	}
	resume_flushes(edata->elevel >= ERROR);
}
