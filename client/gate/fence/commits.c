/*
 * commits.c - tells the agent whether clients' commits succeed.
 *
 * The agent makes test commits.  They alone do not tell a slow server from a
 * dead one, and an agent that pg_hba.conf locks out cannot even try.  So each
 * commit is counted in a file that the agent reads without a connection.
 *
 * The agent makes the file, beside the lease file.  The postmaster maps it, and
 * every backend inherits the mapping.  Without the file nothing is counted.
 */
#include "postgres.h"

#include <sys/mman.h>
#include <sys/stat.h>

#include "access/xact.h"
#include "miscadmin.h"
#include "utils/guc.h"

#include "gate.h"

/* The other side is client/gate/src/commits.rs; both assert the layout. */
#define COMMITS_MAGIC UINT64CONST(0x31544d43544e4752) /* "RGNTCMT1" */

typedef struct Commits
{
	uint64		magic;			/* written last: this server counts its commits */
	uint64		begun;			/* counted commits that found a lease ... */
	uint64		ended;			/* ... and those of them that are over */
	uint64		flushed_ns;		/* CLOCK_BOOTTIME when the newest commit on disk began */
	uint64		postmaster;		/* process that has reset the counts: an older gate leaves a page as it is */
	uint64		counts[COUNTED_KINDS];	/* never reset: they are counters for Prometheus */
} Commits;

StaticAssertDecl(offsetof(Commits, begun) == 8, "commits layout: begun");
StaticAssertDecl(offsetof(Commits, ended) == 16, "commits layout: ended");
StaticAssertDecl(offsetof(Commits, flushed_ns) == 24, "commits layout: flushed");
StaticAssertDecl(offsetof(Commits, postmaster) == 32, "commits layout: postmaster");
StaticAssertDecl(offsetof(Commits, counts) == 40, "commits layout: counts");

Counters   *counters = NULL;

static Commits *commits = NULL;

/* When this session's commit began; 0 = no commit is under way. */
static uint64 began_ns = 0;

/* Is that commit in the counts? */
static bool counted = false;

bool
is_agent(void)
{
	return application_name != NULL && strcmp(application_name, "regent-agent") == 0;
}

static Commits *
map_commits(bool writable)
{
	char		path[MAXPGPATH];
	struct stat st;

	if (lease_file == NULL || lease_file[0] == '\0')
		return NULL;
	snprintf(path, sizeof(path), "%s.commits", lease_file);
	return map_page(path, writable, &st);
}

/* The last postmaster that has counted its commits in the file; 0 if there is none. */
int
commits_postmaster(void)
{
	Commits    *page = map_commits(false);
	int			postmaster;

	if (page == NULL)
		return 0;
	postmaster = (int) __atomic_load_n(&page->postmaster, __ATOMIC_SEQ_CST);
	munmap(page, sizeof(Commits));
	return postmaster;
}

/*
 * Runs in the postmaster, at each start and after each crash of a backend.  It
 * resets the counts, because commits that were under way then never end.
 *
 * The file belongs to the instance.  A restored database is none, and neither is
 * a backend in single-user mode, which may run on a copy.
 */
void
commits_startup(void)
{
	if (commits == NULL && IsPostmasterEnvironment && !restored)
		commits = map_commits(true);
	if (commits == NULL)
		return;
	__atomic_store_n(&commits->begun, 0, __ATOMIC_SEQ_CST);
	__atomic_store_n(&commits->ended, 0, __ATOMIC_SEQ_CST);
	__atomic_store_n(&commits->postmaster, (uint64) MyProcPid, __ATOMIC_SEQ_CST);
	__atomic_store_n(&commits->magic, COMMITS_MAGIC, __ATOMIC_SEQ_CST);
}

/*
 * The transaction is about to write its commit record.  The agent's own commits
 * are left out.
 *
 * With remote_apply a commit also waits for its replay at the standbys, which the
 * agent does not see.  A wait that lasts says nothing about the disk here, so such
 * a commit is not counted.  When it has ended, it proves as much as any other.
 * The same holds for one that waits for another region under a bound.
 */
void
commit_begins(void)
{
	if (commits == NULL || began_ns != 0 || is_agent())
		return;
	began_ns = boottime_ns();
	counted = synchronous_commit != SYNCHRONOUS_COMMIT_REMOTE_APPLY && !waits_for_other_region();
	if (counted)
		__atomic_fetch_add(&commits->begun, 1, __ATOMIC_SEQ_CST);
}

/* The transaction is committed with a record that ends at `end`, or aborted (InvalidXLogRecPtr). */
void
commit_ends(XLogRecPtr end)
{
	uint64		newest;

	if (began_ns == 0)
		return;
	/* With synchronous_commit = off a commit succeeds even if the disk fails, so it proves nothing. */
	if (!XLogRecPtrIsInvalid(end) && end <= flushed_here())
	{
		newest = __atomic_load_n(&commits->flushed_ns, __ATOMIC_SEQ_CST);
		while (newest < began_ns &&
			   !__atomic_compare_exchange_n(&commits->flushed_ns, &newest, began_ns, false, __ATOMIC_SEQ_CST, __ATOMIC_SEQ_CST))
			;
	}
	began_ns = 0;
	if (counted)
		__atomic_fetch_add(&commits->ended, 1, __ATOMIC_SEQ_CST);
}

/* regent_gate() shows the same counts, but only in a database that has the extension. */
void
count_for_agent(Counted what)
{
	if (commits != NULL)
		__atomic_fetch_add(&commits->counts[what], 1, __ATOMIC_SEQ_CST);
}
