/*
 * restored.c - a database that was restored from a backup is outside its group.
 *
 * A backup of an instance contains its configuration, and so this gate and the
 * path of the instance's lease file.  No agent writes that file for the copy.
 * Without an exception the copy could never be written to.
 *
 * PostgreSQL restores from an archive when it finds recovery.signal.  An agent
 * removes that file before every start, so an instance of a group never has it.
 * The gate marks a restored copy, so that it stays outside after its next start.
 * An agent that takes the directory over removes the mark.
 */
#include "postgres.h"

#include <fcntl.h>
#include <unistd.h>

#include "access/xlog.h"
#include "common/file_perm.h"
#include "miscadmin.h"
#include "utils/guc.h"

#include "gate.h"

#define MARK "regent.restored"

/* Shown as regent.restored, so that an agent does not take such a server for a gated one. */
bool		restored = false;

/* Runs in the postmaster.  Its working directory is the data directory. */
void
look_for_restore(void)
{
	int			mark;

	if (!IsPostmasterEnvironment || IsUnderPostmaster)
		return;
	restored = access(MARK, F_OK) == 0;
	if (!restored && access(RECOVERY_SIGNAL_FILE, F_OK) == 0 && access(STANDBY_SIGNAL_FILE, F_OK) != 0)
	{
		mark = open(MARK, O_CREAT | O_WRONLY | O_CLOEXEC, pg_file_create_mode);
		if (mark < 0 || fsync(mark) != 0)
			ereport(FATAL,
					(errcode_for_file_access(),
					 errmsg("could not create file \"%s\" in the data directory: %m", MARK)));
		close(mark);
		restored = true;
	}
	if (!restored)
		return;
	/* The standbys of the instance are not standbys of the copy. */
	SetConfigOption("synchronous_standby_names", "", PGC_POSTMASTER, PGC_S_OVERRIDE);
	ereport(LOG,
			(errmsg("regent gate: this database was restored from a backup: it is in no group, and its commits need no lease")));
}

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
