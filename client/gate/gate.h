/*
 * gate.h - what the files of the gate share.
 *
 *	lease.c			the lease file: deadline, epoch, and the standbys that must confirm
 *	callers.c		the name of the standby behind each WAL sender
 *	confirm.c		up to where those standbys have flushed
 *	bound.c			acknowledgements in the mode "bounded"
 *	origin.c		tells an instance from a copy of its data directory
 *	restored.c		a database that was restored from a backup
 *	start.c			a standby that was started without its agent
 *	promotion.c		shortens a promotion
 *	commits.c		tells the agent whether clients' commits succeed
 *	progress.c		WAL positions for the agent, without a query
 *	agent_wal.c		WAL without content: tests of the disk, and the rest of a file
 *	subscription.c	what an apply worker reports to its publisher
 *	link.c			a changed link of a union starts at once
 *	wait.c			waits for a lease and confirmation, refuses, ends sessions
 *	hooks.c			the hooks in PostgreSQL that call the gate
 *	read_only.c		tells clients that this server takes no writes
 *	regent_gate.c	the settings, the shared memory, regent_gate(), the start
 *
 * proxy.h lists the files that serve regent-proxy, and union/ has those for unions.
 *
 * Include postgres.h first, as everywhere in PostgreSQL.
 */
#ifndef REGENT_GATE_H
#define REGENT_GATE_H

#include <sys/stat.h>

#include "access/xlogdefs.h"
#include "port/atomics.h"

/* PostgreSQL 16 and later define it. */
#ifndef NS_PER_MS
#define NS_PER_MS UINT64CONST(1000000)
#endif

/* PostgreSQL loads extensions with all their symbols visible to each other: these stay hidden. */
#pragma GCC visibility push(hidden)

/* ---------- lease.c ---------- */

#define MOST_PLACES 55
#define COUNT_SHIFT 56

/*
 * The standbys that the agent asks for.  Bit n stands for the standby at place n;
 * the bits from COUNT_SHIFT on say how many of them must confirm, 0 = all.
 * Both words have to be satisfied.
 */
typedef struct Asked
{
	uint64		first;
	uint64		second;
} Asked;

extern char *lease_file;

extern uint64 boottime_ns(void);
extern void *map_page(const char *path, bool writable, struct stat *st);
extern void refresh_mapping(void);
extern bool lease_is_mapped(void);
extern uint64 lease_deadline(void);
extern bool lease_is_open(void);
extern bool lease_is_moving(void);
extern uint64 lease_epoch(void);
extern uint64 lease_rpo_ns(void);
extern Asked lease_asked(void);
extern bool still_asks(Asked before);
extern int	lease_place_of(uint64 name);

/* ---------- callers.c ---------- */

extern Size callers_size(void);
extern void callers_startup(void);
extern void callers_hook(void);
extern int	place_of(pid_t pid);

/* ---------- confirm.c ---------- */

extern XLogRecPtr confirmed_by(Asked asked);
extern XLogRecPtr flushed_here(void);

/* ---------- bound.c ---------- */

extern Size bound_size(void);
extern void bound_startup(void);
extern bool acknowledge_within_bound(XLogRecPtr end);
extern void acknowledge_unnoted(void);

/* ---------- origin.c ---------- */

typedef enum Origin
{
	ORIGIN_INSTANCE,			/* an agent has started this directory on this machine, now or earlier */
	ORIGIN_BESIDE_INSTANCE,		/* a copy on the machine of an instance */
	ORIGIN_UNKNOWN				/* a copy elsewhere, or an instance that was moved and started by hand */
} Origin;

extern Origin origin;
extern void look_for_origin(void);

/* ---------- restored.c ---------- */

extern bool restored;
extern void look_for_restore(void);

/* ---------- start.c ---------- */

extern void settle_start(void);

/* ---------- promotion.c ---------- */

extern void assist_promotions(void);

/* ---------- commits.c ---------- */

/* What the agent exports as metrics, in the order of the file. */
typedef enum Counted
{
	COUNTED_WAITS,
	COUNTED_REFUSED,
	COUNTED_SEVERED,
	COUNTED_KINDS
} Counted;

extern int	commits_postmaster(void);
extern void commits_startup(void);
extern void commit_begins(void);
extern void count_for_agent(Counted what);
extern void commit_ends(XLogRecPtr end);

/* ---------- progress.c ---------- */

extern void define_progress(void);

/* ---------- agent_wal.c ---------- */

extern bool is_test_commit;
extern bool fills_wal_file;
extern int	expected_wal_bytes;
extern XLogRecPtr flush_all_wal(void);
extern void write_for_agent(void);

/* ---------- subscription.c ---------- */

extern void gate_subscription(void);

/* ---------- link.c ---------- */

extern void forget_attempts_of_link(Oid subscription);

/* ---------- wait.c ---------- */

typedef struct Counters
{
	pg_atomic_uint64 waits;
	pg_atomic_uint64 refused;
	pg_atomic_uint64 severed;
	pg_atomic_uint64 unleased_since;	/* of read_only.c */
} Counters;

extern int	commit_wait_ms;
extern Counters *counters;

extern bool is_agent(void);
extern void wait_instead_of_postgres(void);
extern void wait_no_longer(void);
extern bool ends_behind_closed_gate(void);
extern void require_lease(const char *what);
extern void require_lease_to_acknowledge(const char *what, XLogRecPtr end);

/* ---------- hooks.c ---------- */

extern bool gate_reads;

extern bool commits_are_gated(void);
extern void look_hooks(void);

/* ---------- read_only.c ---------- */

extern uint64 unleased_ns(void);
extern struct config_generic *find_setting(const char *name);
extern void show_hooks(void);

#pragma GCC visibility pop

#endif							/* REGENT_GATE_H */
