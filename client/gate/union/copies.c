/*
 * copies.c - hides the copies of rows in the schema "regent".
 *
 * Shadows, batches, conflicts and most other tables there hold rows as text, to
 * which no policy applies.  Two kinds of roles reach them without a grant of an
 * administrator: a table's owner has its shadow, and pg_read_all_data and
 * pg_write_all_data have everything.  They may read only while row security hides
 * nothing from them in this database, as pg_dump demands too, and never write.
 *
 * Policies on those tables could not do that.  They would cost time in each write,
 * and cannot tell an owner's session from the gate working as that owner.
 */
#include "postgres.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/lsyscache.h"
#include "utils/rls.h"
#include "utils/syscache.h"

#include "tables.h"

static ExecutorCheckPerms_hook_type prev_check = NULL;

/* A table whose policies apply to the role, or InvalidOid. */
static Oid
table_hidden_from(Oid role)
{
	Relation	catalog = table_open(RelationRelationId, AccessShareLock);
	SysScanDesc scan = systable_beginscan(catalog, InvalidOid, false, NULL, 0, NULL);
	Oid			hidden = InvalidOid;
	HeapTuple	tuple;

	while (!OidIsValid(hidden) && (tuple = systable_getnext(scan)))
	{
		Form_pg_class table = (Form_pg_class) GETSTRUCT(tuple);

		if (table->relrowsecurity && table->relpersistence == RELPERSISTENCE_PERMANENT &&
			check_enable_rls(table->oid, role, true) == RLS_ENABLED)
			hidden = table->oid;
	}
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
	return hidden;
}

/* PostgreSQL has allowed this access already.  `role` is set for the tables of a view. */
static bool
may_access(Oid relation, Oid role, AclMode privileges, bool reports)
{
	Oid			hidden;

	if (!OidIsValid(role))
		role = GetUserId();
	if (relation < FirstNormalObjectId || privileges == 0 || superuser_arg(role) || !is_union_schema(get_rel_namespace(relation)))
		return true;
	if (is_granted(relation, role, privileges) && (InNoForceRLSOperation() || !OidIsValid(table_of_shadow(relation))))
		return true;
	if (privileges != ACL_SELECT)
	{
		if (reports)
			aclcheck_error(ACLCHECK_NO_PRIV, OBJECT_TABLE, get_rel_name(relation));
		return false;
	}
	hidden = table_hidden_from(role);
	if (OidIsValid(hidden) && reports)
		ereport(ERROR,
				(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
				 errmsg("permission denied for regent.%s, which may have rows that row-level security hides", get_rel_name(relation)),
				 errdetail("The policies of table \"%s\" apply to role \"%s\".", get_rel_name(hidden), GetUserNameFromId(role, false)),
				 errhint("Use a role with BYPASSRLS, or have a superuser grant SELECT on a view such as regent.conflicts.")));
	return !OidIsValid(hidden);
}

static bool
check_access(CHECK_PARAMETERS)
{
	ListCell   *cell;

	foreach(cell, CHECKED_ACCESSES)
	{
		CheckedAccess *entry = lfirst(cell);

		if (is_access_to_relation(entry) && !may_access(entry->relid, entry->checkAsUser, entry->requiredPerms, reports))
			return false;
	}
	return !prev_check || prev_check(CHECK_ARGUMENTS);
}

void
copies_hook(void)
{
	prev_check = ExecutorCheckPerms_hook;
	ExecutorCheckPerms_hook = check_access;
}
