/*
 * defaults.c - every connection of a session has the role and database defaults of
 * its first login, whatever ALTER ROLE has set since.
 *
 * The first login sets regent_proxy.defaults to "?", and gets the defaults reported.
 * Later logins set it to that report.  Where the catalog differs, the gate sets the
 * old value as if it were in the startup packet, with the client's own rights.  So
 * privileged settings follow the catalog.
 *
 * The prefix is not "regent", so that older gates ignore the parameter.
 */
#include "postgres.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/indexing.h"
#include "catalog/pg_db_role_setting.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/guc_tables.h"
#include "utils/rel.h"

#include "proxy.h"

/* The report has to fit into a startup packet of 10,000 bytes. */
#define LONGEST_DEFAULTS 4096

/* NULL unless the proxy has asked. */
const char *login_defaults = NULL;

static Assignment *
find_assignment(List *assignments, const char *name)
{
	ListCell   *cell;

	foreach(cell, assignments)
		if (pg_strcasecmp(((Assignment *) lfirst(cell))->name, name) == 0)
			return lfirst(cell);
	return NULL;
}

/* Earlier ones win. */
static List *
add_defaults(List *defaults, Relation catalog, Oid database, Oid role)
{
	ScanKeyData keys[2];
	SysScanDesc scan;
	HeapTuple	tuple;
	bool		is_null = true;
	Datum		array = 0;
	Datum	   *items = NULL;
	int			count = 0;

	ScanKeyInit(&keys[0], Anum_pg_db_role_setting_setdatabase, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(database));
	ScanKeyInit(&keys[1], Anum_pg_db_role_setting_setrole, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(role));
	scan = systable_beginscan(catalog, DbRoleSettingDatidRolidIndexId, true, NULL, lengthof(keys), keys);
	tuple = systable_getnext(scan);
	if (HeapTupleIsValid(tuple))
		array = heap_getattr(tuple, Anum_pg_db_role_setting_setconfig, RelationGetDescr(catalog), &is_null);
	if (!is_null)
		deconstruct_array(DatumGetArrayTypeP(array), TEXTOID, -1, false, TYPALIGN_INT, &items, NULL, &count);
	for (int i = 0; i < count; i++)
	{
		Assignment *item = palloc(sizeof(Assignment));

		item->value = TextDatumGetCString(items[i]);
		item->name = strsep(&item->value, "=");
		if (item->value != NULL && find_assignment(defaults, item->name) == NULL)
			defaults = lappend(defaults, item);
	}
	systable_endscan(scan);
	return defaults;
}

/* What PostgreSQL is about to apply (process_settings() in postinit.c). */
static List *
present_defaults(void)
{
	Relation	catalog = table_open(DbRoleSettingRelationId, AccessShareLock);
	List	   *defaults = add_defaults(NIL, catalog, MyDatabaseId, GetSessionUserId());

	defaults = add_defaults(defaults, catalog, InvalidOid, GetSessionUserId());
	defaults = add_defaults(defaults, catalog, MyDatabaseId, InvalidOid);
	defaults = add_defaults(defaults, catalog, InvalidOid, InvalidOid);
	table_close(catalog, AccessShareLock);
	return defaults;
}

static void
report_defaults(List *defaults)
{
	Encoded		report = {.limit = LONGEST_DEFAULTS};
	ListCell   *cell;

	foreach(cell, defaults)
	{
		Assignment *item = lfirst(cell);

		if (!append_assignment(&report, item->name, item->value))
		{
			free(report.text);
			pin_by_defaults();
			return;
		}
	}
	login_defaults = report.text != NULL ? report.text : "";
}

/* NULL keeps the value of the server's configuration. */
static void
override_default(const char *name, const char *value)
{
	struct config_generic *setting = find_setting(name);

	if (setting != NULL && (setting->context != PGC_USERSET || setting->source >= PGC_S_CLIENT))
		return;
	if (value == NULL)
		value = GetConfigOption(name, true, false);
	/* PostgreSQL only warns of a default that has become invalid.  But the session must not change its role. */
	(void) set_config_option(name, pstrdup(value ? value : ""), PGC_USERSET, PGC_S_CLIENT, GUC_ACTION_SET, true,
							 strcmp(name, "role") == 0 ? ERROR : WARNING, false);
}

static void
keep_defaults(List *first, List *present)
{
	ListCell   *cell;

	foreach(cell, first)
	{
		Assignment *old = lfirst(cell);
		Assignment *new = find_assignment(present, old->name);

		if (new == NULL || strcmp(new->value, old->value) != 0)
			override_default(old->name, old->value);
	}
	foreach(cell, present)
	{
		Assignment *new = lfirst(cell);

		if (find_assignment(first, new->name) == NULL)
			override_default(new->name, NULL);
	}
}

/* This is the only hook between the choice of the database and the application of its defaults. */
static bool
check_defaults(char **value, void **extra, GucSource source)
{
	if (source != PGC_S_CLIENT || !is_proxied() || !IsTransactionState())
		return is_from_login(source);
	if (strcmp(*value, "?") == 0)
		report_defaults(present_defaults());
	else
		keep_defaults(parse_assignments(pstrdup(*value)), present_defaults());
	return true;
}

void
define_defaults(void)
{
	static char *defaults;

	DefineCustomStringVariable("regent_proxy.defaults", "The role and database defaults at the session's first login.",
							   NULL, &defaults, "", PGC_BACKEND, UNLISTED, check_defaults, NULL, NULL);
}
