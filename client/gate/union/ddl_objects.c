/*
 * ddl_objects.c - lists the objects that a statement creates, alters or drops.
 * client/union/sql/ddl/results.sql hashes them.  `objects` collects JSON values,
 * each after a comma.
 */
#include "postgres.h"

#include "catalog/dependency.h"
#include "catalog/namespace.h"
#include "catalog/objectaddress.h"
#include "catalog/pg_attrdef.h"
#include "catalog/pg_class.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_default_acl.h"
#include "catalog/pg_extension.h"
#include "catalog/pg_index.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_policy.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_trigger.h"
#include "catalog/pg_type.h"
#include "commands/extension.h"
#include "nodes/makefuncs.h"
#include "utils/json.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/syscache.h"

#include "ddl.h"

static void
add_object(StringInfo objects, Oid catalog, Oid object)
{
	/* With these catalogs, the hook passes a relation. */
	if (catalog == AttrDefaultRelationId || catalog == IndexRelationId || catalog == InheritsRelationId)
		catalog = RelationRelationId;
	appendStringInfo(objects, ",{\"catalog\":%u,\"id\":%u}", catalog, object);
}

/* A base type and its functions depend on each other, so the type may go first. */
static bool
has_argument_types(Oid function)
{
	Oid		   *types;
	int			count;

	get_func_signature(function, &types, &count);
	for (int i = 0; i < count; i++)
		if (!SearchSysCacheExists1(TYPEOID, ObjectIdGetDatum(types[i])))
			return false;
	return true;
}

/* Whether all parts of its name still exist in the middle of a cascade. */
static bool
can_name(Oid catalog, Oid object)
{
	switch (catalog)
	{
		case RelationRelationId:
		case ConstraintRelationId:
		case TriggerRelationId:
		case PolicyRelationId:
		case NamespaceRelationId:
		case DefaultAclRelationId:
		case ExtensionRelationId:
			return true;
		case TypeRelationId:
			return !type_is_array(object);
		case ProcedureRelationId:
			return has_argument_types(object);
		default:
			return false;
	}
}

static void
add_name_parts(StringInfo objects, List *texts)
{
	ListCell   *cell;

	appendStringInfoString(objects, ",[");
	foreach(cell, texts)
	{
		if (cell != list_head(texts))
			appendStringInfoChar(objects, ',');
		escape_json(objects, lfirst(cell));
	}
	appendStringInfoChar(objects, ']');
}

static void
add_dropped(StringInfo objects, Oid catalog, Oid object)
{
	ObjectAddress address = {catalog, object, 0};
	List	   *names;
	List	   *arguments;

	if (!can_name(catalog, object) || getObjectIdentityParts(&address, &names, &arguments, true) == NULL)
		return;
	appendStringInfo(objects, ",{\"dropped\":[\"%s\"", getObjectTypeDescription(&address, true));
	add_name_parts(objects, names);
	add_name_parts(objects, arguments);
	appendStringInfoString(objects, "]}");
}

/* Takes the arguments of object_access_hook.  An extension's version stands for its members. */
void
list_object(StringInfo objects, ObjectAccessType access, Oid catalog, Oid object, int column, void *detail)
{
	if (creating_extension)
		return;
	if (access == OAT_POST_CREATE || access == OAT_POST_ALTER || (access == OAT_DROP && column != 0))
		add_object(objects, catalog, object);
	else if (access == OAT_DROP && !(((ObjectAccessDrop *) detail)->dropflags & PERFORM_DELETION_INTERNAL))
		add_dropped(objects, catalog, object);
}

static void
add_named(StringInfo objects, ObjectType type, Node *name)
{
	Relation	relation = NULL;
	ObjectAddress address = get_object_address(type, name, &relation, AccessShareLock, true);

	if (relation)
		RelationClose(relation);
	add_object(objects, address.classId, address.objectId);
}

/* Relations are among the targets of the statement. */
static void
add_granted(StringInfo objects, GrantStmt *grant, Node *name)
{
	if (grant->targtype == ACL_TARGET_ALL_IN_SCHEMA)
		appendStringInfo(objects, ",{\"all_in\":%u}", get_namespace_oid(strVal(name), true));
	else if (grant->objtype == OBJECT_TYPE || grant->objtype == OBJECT_DOMAIN)
		add_named(objects, grant->objtype, (Node *) makeTypeNameFromNameList((List *) name));
	else if (grant->objtype == OBJECT_SCHEMA || IsA(name, ObjectWithArgs))
		add_named(objects, grant->objtype, name);
}

/* A JSON array, after the statement.  COMMENT and GRANT call no hook. */
char *
describe_objects(StringInfo objects, Node *stmt)
{
	GrantStmt  *grant = IsA(stmt, GrantStmt) ? (GrantStmt *) stmt : NULL;
	ListCell   *cell;

	if (IsA(stmt, CommentStmt))
		add_named(objects, ((CommentStmt *) stmt)->objtype, ((CommentStmt *) stmt)->object);
	foreach(cell, grant ? grant->objects : NIL)
		add_granted(objects, grant, lfirst(cell));
	return psprintf("[%s]", objects->len > 0 ? objects->data + 1 : "");
}
