/*
 * migration.c - only one side of a migration takes writes, and neither changes its schema.
 *
 * The lease file says who may commit: Writers in coordinator/core/src/migration.
 * docs/internals/protocol/migration.md has the argument.
 */
#include "postgres.h"

#include "access/xact.h"
#include "access/xlog.h"
#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "miscadmin.h"
#include "replication/walsender.h"
#include "storage/ipc.h"
#include "storage/lock.h"
#include "storage/proc.h"
#include "tcop/utility.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"

#include "gate.h"

/* The two keys of an advisory lock.  client/migration/src/lib.rs has them too. */
#define COMMIT_LOCK 0x52474e54, 0x4d494752

static bool is_migrator = false;

/* The caller has looked at the lease, which maps its file. */
static Writers
writers(void)
{
	return (Writers) (lease_migration() & 3);
}

static bool
is_exempt(void)
{
	return is_migrator || !commits_are_gated() || (is_agent() && IsTransactionState() && superuser());
}

bool
is_closed_to_clients(void)
{
	return writers() == WRITERS_NONE;
}

bool
takes_last_commits(void)
{
	return writers() == WRITERS_LAST;
}

/* Whether drivers are told that this server takes no writes. */
bool
is_closed_to_session(void)
{
	return is_closed_to_clients() && !is_migrator && !is_agent() && !am_walsender && commits_are_gated();
}

static void
lock_commit(uint32 high, uint32 low)
{
	LOCKTAG		tag;

	SET_LOCKTAG_ADVISORY(tag, MyDatabaseId, high, low, 2);
	(void) LockAcquire(&tag, ShareLock, false, false);
}

/*
 * Whether a migration refuses this commit or read.  A commit takes the lock before
 * it looks, and keeps it until its end.  So whoever gets the lock exclusively at a
 * closed gate knows that no further commit can come.
 */
bool
is_refused_by_migration(bool is_write)
{
	/* A session that ends only removes its temporary tables. */
	if (writers() == WRITERS_ALL || proc_exit_inprogress || is_exempt())
		return false;
	if (is_write)
	{
		/* The wait is no statement's own. */
		int			timeout = LockTimeout;

		LockTimeout = 0;
		PG_TRY();
		{
			lock_commit(COMMIT_LOCK);
		}
		PG_FINALLY();
		{
			LockTimeout = timeout;
		}
		PG_END_TRY();
	}
	return is_closed_to_clients() && (is_write || client.serves_proxy());
}

/* ---------- schema changes ---------- */

static bool
is_new_temporary(RangeVar *relation)
{
	return relation->relpersistence == RELPERSISTENCE_TEMP ||
		(relation->schemaname != NULL && strcmp(relation->schemaname, "pg_temp") == 0);
}

static bool
exists(RangeVar *relation)
{
	return OidIsValid(RangeVarGetRelid(relation, NoLock, true));
}

static bool
is_temporary_or_missing(RangeVar *relation)
{
	Oid			id = relation == NULL ? InvalidOid : RangeVarGetRelid(relation, NoLock, true);

	return relation != NULL && (!OidIsValid(id) || isTempNamespace(get_rel_namespace(id)));
}

static bool
drops_only_temporary(DropStmt *drop)
{
	ListCell   *cell;

	if (drop->removeType != OBJECT_TABLE && drop->removeType != OBJECT_VIEW && drop->removeType != OBJECT_INDEX &&
		drop->removeType != OBJECT_SEQUENCE)
		return false;
	foreach(cell, drop->objects)
		if (!is_temporary_or_missing(makeRangeVarFromNameList(lfirst(cell))))
			return false;
	return true;
}

/* Of the statements that PostgreSQL calls DDL, these change nothing that has to arrive. */
static bool
keeps_schema(Node *stmt)
{
	switch (nodeTag(stmt))
	{
		case T_CreateStmt:
			return is_new_temporary(((CreateStmt *) stmt)->relation) ||
				(((CreateStmt *) stmt)->if_not_exists && exists(((CreateStmt *) stmt)->relation));
		case T_CreateTableAsStmt:
			return is_new_temporary(((CreateTableAsStmt *) stmt)->into->rel);
		case T_ViewStmt:
			return is_new_temporary(((ViewStmt *) stmt)->view);
		case T_CreateSeqStmt:
			return is_new_temporary(((CreateSeqStmt *) stmt)->sequence);
		case T_CreateFunctionStmt:
			return strcmp(strVal(linitial(((CreateFunctionStmt *) stmt)->funcname)), "pg_temp") == 0;
		case T_IndexStmt:
			return is_temporary_or_missing(((IndexStmt *) stmt)->relation);
		case T_AlterTableStmt:
			return is_temporary_or_missing(((AlterTableStmt *) stmt)->relation);
		case T_RenameStmt:
			return is_temporary_or_missing(((RenameStmt *) stmt)->relation);
		case T_DropStmt:
			return drops_only_temporary((DropStmt *) stmt);
		case T_RefreshMatViewStmt:
		case T_ClusterStmt:
		case T_AlterSystemStmt:
		case T_PrepareStmt:
			return true;
		default:
			return false;
	}
}

void
refuse_schema_change(Node *stmt)
{
	if (IsA(stmt, TransactionStmt) || GetCommandLogLevel(stmt) != LOGSTMT_DDL || RecoveryInProgress())
		return;
	if (!lease_is_open())
		refresh_mapping();
	if (writers() == WRITERS_ALL || is_exempt() || keeps_schema(stmt))
		return;
	ereport(ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("%s refused: this group is in a migration, or was closed by one", CreateCommandName(stmt)),
			 errdetail("Changes of the schema and of roles would not reach the other side."),
			 errhint("Run it on the side that takes writes, after `regent migrate TARGET --finish` or `--cancel`.")));
}

/* ---------- start ---------- */

/* The epoch comes with the word, so that an agent sees which primary is closed. */
static const char *
show_writers(void)
{
	bool		is_primary = !RecoveryInProgress() && lease_is_open();
	uint64		epoch = lease_epoch();
	uint64		word = lease_migration();

	return psprintf("{\"epoch\":" UINT64_FORMAT ",\"is_closed\":%s,\"since\":" UINT64_FORMAT "}",
					is_primary && lease_is_open() && epoch == lease_epoch() ? epoch : 0,
					(word & 3) == WRITERS_NONE ? "true" : "false", word >> 2);
}

void
define_migration(void)
{
	static char *shown;

	DefineCustomBoolVariable("regent.migration", "This session may write on a side that a migration has closed.",
							 NULL, &is_migrator, false, PGC_SUSET, UNLISTED | GUC_DISALLOW_IN_FILE, NULL, NULL, NULL);
	DefineCustomStringVariable("regent.writers", "Whether a migration has closed this primary.",
							   NULL, &shown, "", PGC_INTERNAL, UNLISTED, NULL, NULL, show_writers);
}
