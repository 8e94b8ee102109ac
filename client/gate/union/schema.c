/*
 * schema.c - what the catalog says of a union and its tables.  Every other file may ask, and this one calls none.
 */
#include "postgres.h"

#include "access/htup_details.h"
#include "catalog/namespace.h"
#include "catalog/objectaddress.h"
#include "catalog/pg_class.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_statistic_ext.h"
#include "catalog/pg_type.h"
#include "commands/defrem.h"
#include "commands/event_trigger.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

#include "ddl.h"
#include "tables.h"

int
use_safe_path(void)
{
	int			level = NewGUCNestLevel();

	if (strcmp(namespace_search_path, SAFE_PATH) != 0)
		set_config_option("search_path", SAFE_PATH, PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
	return level;
}

Oid
relation_owner(Oid relation)
{
	HeapTuple	tuple = SearchSysCache1(RELOID, ObjectIdGetDatum(relation));
	Oid			owner;

	if (!HeapTupleIsValid(tuple))
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_TABLE), errmsg("relation with OID %u does not exist", relation)));
	owner = ((Form_pg_class) GETSTRUCT(tuple))->relowner;
	ReleaseSysCache(tuple);
	return owner;
}

bool
is_union_schema(Oid schema)
{
	return schema == get_namespace_oid("regent", true) && OidIsValid(get_relname_relid("membership", schema));
}

/* regent.to_row_N for a name that ends with _N, or NULL.  It returns the table's type.  The caller releases it. */
HeapTuple
row_function_for(const char *name, Oid schema)
{
	const char *suffix = strrchr(name, '_');
	Oid			argument = JSONBOID;
	NameData	wanted;

	if (!suffix || atoi(suffix + 1) == 0)
		return NULL;
	snprintf(NameStr(wanted), NAMEDATALEN, "to_row%s", suffix);
	return SearchSysCache3(PROCNAMEARGSNSP, NameGetDatum(&wanted), PointerGetDatum(buildoidvector(&argument, 1)),
						   ObjectIdGetDatum(schema));
}

Oid
table_of_shadow(Oid relation)
{
	Oid			schema = get_rel_namespace(relation);
	HeapTuple	function = is_union_schema(schema) ? row_function_for(get_rel_name(relation), schema) : NULL;
	Oid			table;

	if (!function)
		return InvalidOid;
	table = get_typ_typrelid(((Form_pg_proc) GETSTRUCT(function))->prorettype);
	ReleaseSysCache(function);
	return table;
}

bool
is_granted(Oid relation, Oid role, AclMode privileges)
{
	HeapTuple	tuple = SearchSysCache1(RELOID, ObjectIdGetDatum(relation));
	bool		is_null;
	Oid			owner;
	Datum		list;
	AclMode		granted;

	if (!HeapTupleIsValid(tuple))
		return false;
	owner = ((Form_pg_class) GETSTRUCT(tuple))->relowner;
	list = SysCacheGetAttr(RELOID, tuple, Anum_pg_class_relacl, &is_null);
	granted = aclmask(is_null ? acldefault(OBJECT_TABLE, owner) : DatumGetAclP(list), role, owner, privileges, ACLMASK_ALL);
	ReleaseSysCache(tuple);
	return granted == privileges;
}

/* Only a superuser can make an event trigger, and a dump restores it after all tables. */
bool
is_tracked(void)
{
	return !IsBinaryUpgrade && OidIsValid(get_event_trigger_oid("regent_schema", true));
}

Oid
schema_of(Oid catalog, Oid object)
{
	if (!is_objectclass_supported(catalog) || get_object_attnum_namespace(catalog) == InvalidAttrNumber)
		return InvalidOid;
	/* Statistics end with their table, whatever their own schema is. */
	if (catalog == StatisticExtRelationId)
		return get_rel_namespace(StatisticsGetRelation(object, true));
	return GetSysCacheOid1(get_object_catcache_oid(catalog), get_object_attnum_namespace(catalog), ObjectIdGetDatum(object));
}
