/*
 * ddl_describe.c - what only the parse tree knows of a statement, as JSON.
 * client/union/sql/ddl/capture.sql reads it, and finds the rest in the catalog.
 */
#include "postgres.h"

#include "access/relation.h"
#include "access/sysattr.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "catalog/pg_constraint.h"
#include "commands/dbcommands.h"
#include "commands/tablecmds.h"
#include "commands/user.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "optimizer/optimizer.h"
#include "parser/parse_expr.h"
#include "parser/parse_relation.h"
#include "parser/parse_type.h"
#include "tcop/utility.h"
#include "utils/acl.h"
#include "utils/guc.h"
#include "utils/json.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/ruleutils.h"

#include "ddl.h"

/* The relation that a statement creates, or NULL. */
static RangeVar *
new_relation(Node *stmt)
{
	switch (nodeTag(stmt))
	{
		case T_CompositeTypeStmt:
			return ((CompositeTypeStmt *) stmt)->typevar;
		case T_CreateForeignTableStmt:
		case T_CreateStmt:
			return ((CreateStmt *) stmt)->relation;
		case T_CreateSeqStmt:
			return ((CreateSeqStmt *) stmt)->sequence;
		case T_CreateTableAsStmt:
			return ((CreateTableAsStmt *) stmt)->into->rel;
		case T_ViewStmt:
			return ((ViewStmt *) stmt)->view;
		default:
			return NULL;
	}
}

/* The name of the function, type, operator or similar object that a statement creates, or NIL. */
static List *
new_object(Node *stmt)
{
	switch (nodeTag(stmt))
	{
		case T_CreateFunctionStmt:
			return ((CreateFunctionStmt *) stmt)->funcname;
		case T_CreateDomainStmt:
			return ((CreateDomainStmt *) stmt)->domainname;
		case T_CreateEnumStmt:
			return ((CreateEnumStmt *) stmt)->typeName;
		case T_CreateRangeStmt:
			return ((CreateRangeStmt *) stmt)->typeName;
		case T_DefineStmt:
			return ((DefineStmt *) stmt)->defnames;
		default:
			return NIL;
	}
}

static List *
with_relation(List *oids, RangeVar *name)
{
	Oid			oid = name ? RangeVarGetRelid(name, NoLock, true) : InvalidOid;

	return OidIsValid(oid) ? lappend_oid(oids, oid) : oids;
}

static List *
dropped_relations(DropStmt *drop)
{
	List	   *oids = NIL;
	ListCell   *cell;

	if (drop->removeType != OBJECT_TABLE && drop->removeType != OBJECT_INDEX &&
		drop->removeType != OBJECT_VIEW && drop->removeType != OBJECT_SEQUENCE)
		return NIL;
	foreach(cell, drop->objects)
		oids = with_relation(oids, makeRangeVarFromNameList(lfirst(cell)));
	return oids;
}

static List *
granted_relations(GrantStmt *grant)
{
	List	   *oids = NIL;
	ListCell   *cell;

	foreach(cell, grant->objects)
		if (IsA(lfirst(cell), RangeVar))
			oids = with_relation(oids, lfirst(cell));
	return oids;
}

/* The existing relations that a statement names as its targets. */
static List *
targets(Node *stmt)
{
	switch (nodeTag(stmt))
	{
		case T_AlterTableStmt:
			return with_relation(NIL, ((AlterTableStmt *) stmt)->relation);
		case T_AlterObjectSchemaStmt:
			return with_relation(NIL, ((AlterObjectSchemaStmt *) stmt)->relation);
		case T_AlterSeqStmt:
			return with_relation(NIL, ((AlterSeqStmt *) stmt)->sequence);
		case T_CreateTrigStmt:
			return with_relation(NIL, ((CreateTrigStmt *) stmt)->relation);
		case T_IndexStmt:
			return with_relation(NIL, ((IndexStmt *) stmt)->relation);
		case T_ReindexStmt:
			return with_relation(NIL, ((ReindexStmt *) stmt)->relation);
		case T_RenameStmt:
			return with_relation(NIL, ((RenameStmt *) stmt)->relation);
		case T_DropStmt:
			return dropped_relations((DropStmt *) stmt);
		case T_GrantStmt:
			return granted_relations((GrantStmt *) stmt);
		default:
			return NIL;
	}
}

static bool
is_other_database(const char *name)
{
	return name != NULL && get_database_oid(name, true) != MyDatabaseId;
}

static bool
is_local_kind(ObjectType type)
{
	return type == OBJECT_DATABASE || type == OBJECT_TABLESPACE || type == OBJECT_PUBLICATION ||
		type == OBJECT_SUBSCRIPTION || type == OBJECT_EVENT_TRIGGER || type == OBJECT_LARGEOBJECT;
}

/* Whether a statement concerns what each server has for itself. */
static bool
is_for_this_server(Node *stmt)
{
	GrantStmt  *grant = IsA(stmt, GrantStmt) ? (GrantStmt *) stmt : NULL;

	if (IsA(stmt, AlterDatabaseSetStmt))
		return is_other_database(((AlterDatabaseSetStmt *) stmt)->dbname);
	if (IsA(stmt, AlterRoleSetStmt))
		return is_other_database(((AlterRoleSetStmt *) stmt)->database);
	if (IsA(stmt, AlterOwnerStmt) && ((AlterOwnerStmt *) stmt)->objectType == OBJECT_DATABASE)
		return is_other_database(strVal(((AlterOwnerStmt *) stmt)->object));
	if (grant && grant->objtype == OBJECT_DATABASE)
		return list_length(grant->objects) > 1 || is_other_database(strVal(linitial(grant->objects)));
	if (grant)
		return is_local_kind(grant->objtype);
	if (IsA(stmt, CommentStmt))
		return is_local_kind(((CommentStmt *) stmt)->objtype);
	if (IsA(stmt, SecLabelStmt) && ((SecLabelStmt *) stmt)->objtype == OBJECT_DATABASE)
		return is_other_database(strVal(((SecLabelStmt *) stmt)->object));
	if (IsA(stmt, SecLabelStmt))
		return is_local_kind(((SecLabelStmt *) stmt)->objtype);
	switch (CreateCommandTag(stmt))
	{
		case CMDTAG_CREATE_DATABASE:
		case CMDTAG_ALTER_DATABASE:
		case CMDTAG_DROP_DATABASE:
		case CMDTAG_CREATE_TABLESPACE:
		case CMDTAG_ALTER_TABLESPACE:
		case CMDTAG_DROP_TABLESPACE:
		case CMDTAG_CREATE_PUBLICATION:
		case CMDTAG_ALTER_PUBLICATION:
		case CMDTAG_DROP_PUBLICATION:
		case CMDTAG_CREATE_SUBSCRIPTION:
		case CMDTAG_ALTER_SUBSCRIPTION:
		case CMDTAG_DROP_SUBSCRIPTION:
		case CMDTAG_CREATE_EVENT_TRIGGER:
		case CMDTAG_ALTER_EVENT_TRIGGER:
		case CMDTAG_DROP_EVENT_TRIGGER:
		case CMDTAG_ALTER_LARGE_OBJECT:
		case CMDTAG_ALTER_SYSTEM:
		case CMDTAG_CLUSTER:
		case CMDTAG_PREPARE:
		case CMDTAG_REFRESH_MATERIALIZED_VIEW:
			return true;
		default:
			return false;
	}
}

static bool
is_invalid_index(Oid relation)
{
	return get_rel_relkind(relation) == RELKIND_INDEX && !get_index_isvalid(relation);
}

static bool
is_skipped(AlterTableCmd *command, Oid table)
{
	if (!command->missing_ok)
		return false;
	if (command->subtype == AT_AddColumn)
		return get_attnum(table, castNode(ColumnDef, command->def)->colname) != InvalidAttrNumber;
	if (command->subtype == AT_DropColumn)
		return get_attnum(table, command->name) == InvalidAttrNumber;
	return command->subtype == AT_DropConstraint && !OidIsValid(get_relation_constraint_oid(table, command->name, true));
}

static bool
skips_all(AlterTableStmt *alter, Oid table)
{
	ListCell   *cell;

	foreach(cell, alter->cmds)
		if (!is_skipped(lfirst(cell), table))
			return false;
	return true;
}

/* Whether IF EXISTS and IF NOT EXISTS leave nothing to do.  The statement's own lock keeps it so. */
static bool
does_nothing(AlterTableStmt *alter)
{
	Oid			table = RangeVarGetRelid(alter->relation, NoLock, true);

	return OidIsValid(table) && skips_all(alter, table) &&
		AlterTableLookupRelation(alter, AccessExclusiveLock) == table && skips_all(alter, table);
}

/* A rule or a policy is as permanent as its table, whatever else it reads. */
static RangeVar *
table_of_rule(Node *stmt)
{
	if (IsA(stmt, RuleStmt))
		return ((RuleStmt *) stmt)->relation;
	if (IsA(stmt, CreatePolicyStmt))
		return ((CreatePolicyStmt *) stmt)->table;
	return IsA(stmt, AlterPolicyStmt) ? ((AlterPolicyStmt *) stmt)->table : NULL;
}

/* PostgreSQL notes that only for relations and their parts. */
static bool
comments_on_temporary(CommentStmt *comment)
{
	ObjectType	type = comment->objtype;
	Relation	no_relation;
	ObjectAddress object;

	if (type != OBJECT_STATISTIC_EXT && type != OBJECT_TYPE && type != OBJECT_DOMAIN && type != OBJECT_FUNCTION)
		return false;
	object = get_object_address(type, comment->object, &no_relation, ShareUpdateExclusiveLock, false);
	return isAnyTempNamespace(schema_of(object.classId, object.objectId));
}

Reach
reach_of(Node *stmt)
{
	RangeVar   *name = new_relation(stmt);
	List	   *relations = with_relation(targets(stmt), table_of_rule(stmt));
	char	   *last_name;
	ListCell   *cell;

	if (is_for_this_server(stmt) || (IsA(stmt, AlterTableStmt) && does_nothing((AlterTableStmt *) stmt)))
		return REACH_LOCAL;
	if (name && (name->relpersistence == RELPERSISTENCE_TEMP || isTempNamespace(RangeVarGetCreationNamespace(name))))
		return REACH_LOCAL;
	if (IsA(stmt, CommentStmt) && comments_on_temporary((CommentStmt *) stmt))
		return REACH_LOCAL;
	if (new_object(stmt) != NIL)
		return isTempNamespace(QualifiedNameGetCreationNamespace(new_object(stmt), &last_name)) ? REACH_LOCAL : REACH_SHARED;
	/* A view of a temporary table is temporary without saying so. */
	if (name && !IsA(stmt, ViewStmt))
		return REACH_SHARED;
	if (IsA(stmt, ReindexStmt) && (relations == NIL || !is_invalid_index(linitial_oid(relations))))
		return REACH_LOCAL;
	foreach(cell, relations)
		if (get_rel_persistence(lfirst_oid(cell)) != RELPERSISTENCE_TEMP)
			return REACH_SHARED;
	/* A cascade may reach temporary objects, and is no less permanent for that. */
	if (CreateCommandTag(stmt) == CMDTAG_DROP_SCHEMA || IsA(stmt, DropOwnedStmt) || IsA(stmt, ReassignOwnedStmt) ||
		IsA(stmt, CreateExtensionStmt) || IsA(stmt, AlterExtensionStmt))
		return REACH_SHARED;
	return relations == NIL ? REACH_UNKNOWN : REACH_LOCAL;
}

static List *
subcommands(Node *stmt, AlterTableType type)
{
	List	   *found = NIL;
	ListCell   *cell;

	if (IsA(stmt, AlterTableStmt))
		foreach(cell, ((AlterTableStmt *) stmt)->cmds)
			if (lfirst_node(AlterTableCmd, cell)->subtype == type)
				found = lappend(found, lfirst(cell));
	return found;
}

static PartitionCmd *
partition_command(Node *stmt, AlterTableType type)
{
	List	   *found = subcommands(stmt, type);

	return found == NIL ? NULL : (PartitionCmd *) linitial_node(AlterTableCmd, found)->def;
}

/* Such a statement commits several transactions. */
bool
is_concurrent(Node *stmt)
{
	PartitionCmd *detach = partition_command(stmt, AT_DetachPartition);

	return (IsA(stmt, IndexStmt) && ((IndexStmt *) stmt)->concurrent) ||
		(IsA(stmt, DropStmt) && ((DropStmt *) stmt)->concurrent) || (detach && detach->concurrent);
}

static void
add_names(StringInfo json, const char *key, List *commands)
{
	ListCell   *cell;

	add_json(json, key, "[");
	foreach(cell, commands)
	{
		separate(json);
		escape_json(json, lfirst_node(AlterTableCmd, cell)->name);
	}
	appendStringInfoChar(json, ']');
}

/* The text lacks a role's password.  The stored verifier travels instead. */
static void
add_source(StringInfo json, PlannedStmt *pstmt, const char *source)
{
	Node	   *stmt = pstmt->utilityStmt;
	int			start = Max(pstmt->stmt_location, 0);
	char	   *own = pstmt->stmt_len > 0 ? pnstrdup(source + start, pstmt->stmt_len) : pstrdup(source + start);
	List	   *options = NIL;
	ListCell   *cell;

	if (IsA(stmt, CreateRoleStmt))
		options = ((CreateRoleStmt *) stmt)->options;
	if (IsA(stmt, AlterRoleStmt))
		options = ((AlterRoleStmt *) stmt)->options;
	foreach(cell, options)
	{
		DefElem    *option = lfirst(cell);
		ListCell   *next = lnext(options, cell);

		if (strcmp(option->defname, "password") != 0)
			continue;
		own = psprintf("%sPASSWORD NULL %s", pnstrdup(own, option->location - start),
					   next ? own + (lfirst_node(DefElem, next)->location - start) : "");
		add_text(json, "password_of", IsA(stmt, CreateRoleStmt) ?
				 ((CreateRoleStmt *) stmt)->role : get_rolespec_name(((AlterRoleStmt *) stmt)->role));
		break;
	}
	add_text(json, "text", own);
}

static void
add_renaming(StringInfo json, const char *key, const char *from, const char *to)
{
	add_json(json, key, "{");
	add_text(json, from, to);
	appendStringInfoChar(json, '}');
}

/* The type whose values a statement may rename or forbid. */
static List *
altered_types(Node *stmt)
{
	List	   *name = NIL;

	if (IsA(stmt, AlterEnumStmt) && ((AlterEnumStmt *) stmt)->oldVal)
		name = ((AlterEnumStmt *) stmt)->typeName;
	if (IsA(stmt, AlterDomainStmt))
		name = ((AlterDomainStmt *) stmt)->typeName;
	if (IsA(stmt, AlterTableStmt) && ((AlterTableStmt *) stmt)->objtype == OBJECT_TYPE)
		return list_make1_oid(get_rel_type_id(RangeVarGetRelid(((AlterTableStmt *) stmt)->relation, NoLock, false)));
	return name == NIL ? NIL : list_make1_oid(typenameTypeId(NULL, makeTypeNameFromNameList(name)));
}

static List *
with_type_source(List *oids, TypeName *type)
{
	if (type == NULL || !type->pct_type)
		return oids;
	return with_relation(oids, makeRangeVarFromNameList(list_delete_last(list_copy(type->names))));
}

/* The tables in the %TYPE clauses of a function, on which it will not depend. */
static List *
type_sources(Node *stmt)
{
	List	   *oids = NIL;
	ListCell   *cell;

	if (!IsA(stmt, CreateFunctionStmt))
		return NIL;
	foreach(cell, ((CreateFunctionStmt *) stmt)->parameters)
		oids = with_type_source(oids, lfirst_node(FunctionParameter, cell)->argType);
	return with_type_source(oids, ((CreateFunctionStmt *) stmt)->returnType);
}

/* Whether a bound has more than literals, MINVALUE and MAXVALUE. */
static bool
is_computed(PartitionBoundSpec *bound)
{
	ListCell   *cell;

	foreach(cell, bound ? list_concat(list_concat_copy(bound->lowerdatums, bound->upperdatums), bound->listdatums) : NIL)
	{
		Node	   *value = lfirst(cell);

		while (IsA(value, TypeCast))
			value = ((TypeCast *) value)->arg;
		if (!IsA(value, A_Const) && !IsA(value, ColumnRef))
			return true;
	}
	return false;
}

char *
describe_statement(PlannedStmt *pstmt, const char *source, bool is_nested)
{
	Node	   *stmt = pstmt->utilityStmt;
	PartitionCmd *attach = partition_command(stmt, AT_AttachPartition);
	StringInfo	json = makeStringInfo();

	appendStringInfoChar(json, '{');
	add_source(json, pstmt, source);
	add_text(json, "tag", GetCommandTagName(CreateCommandTag(stmt)));
	add_text(json, "role", GetUserNameFromId(GetUserId(), false));
	add_flag(json, "is_nested", is_nested);
	add_flag(json, "is_concurrent", is_concurrent(stmt));
	add_oids(json, "targets", targets(stmt));
	add_oids(json, "types", altered_types(stmt));
	add_oids(json, "attached", with_relation(NIL, attach ? attach->name : NULL));
	add_names(json, "dropped_columns", subcommands(stmt, AT_DropColumn));
	add_names(json, "validated", subcommands(stmt, AT_ValidateConstraint));
	if (IsA(stmt, DropOwnedStmt))
		add_oids(json, "owners", roleSpecsToIds(((DropOwnedStmt *) stmt)->roles));
	if (IsA(stmt, IndexStmt) && ((IndexStmt *) stmt)->if_not_exists)
		add_text(json, "unless_exists", ((IndexStmt *) stmt)->idxname);
	if (IsA(stmt, RenameStmt) &&
		(((RenameStmt *) stmt)->renameType == OBJECT_COLUMN || ((RenameStmt *) stmt)->renameType == OBJECT_ATTRIBUTE))
		add_renaming(json, "renamed_columns", ((RenameStmt *) stmt)->subname, ((RenameStmt *) stmt)->newname);
	if (IsA(stmt, AlterEnumStmt) && ((AlterEnumStmt *) stmt)->oldVal)
		add_renaming(json, "renamed_labels", ((AlterEnumStmt *) stmt)->oldVal, ((AlterEnumStmt *) stmt)->newVal);
	add_oids(json, "type_sources", type_sources(stmt));
	add_flag(json, "computes_bound",
			 is_computed(IsA(stmt, CreateStmt) ? ((CreateStmt *) stmt)->partbound : attach ? attach->bound : NULL));
	add_text(json, "clock",
			 psprintf(INT64_FORMAT " " INT64_FORMAT, GetCurrentTransactionStartTimestamp(), GetCurrentStatementStartTimestamp()));
	add_settings(json);
	add_stored_settings(json, stmt);
	appendStringInfoChar(json, '}');
	return json->data;
}

/* Whether an expression is the column itself under any number of casts. */
static bool
is_cast_of(Node *raw, const char *column)
{
	Node	   *field;

	while (IsA(raw, TypeCast))
		raw = ((TypeCast *) raw)->arg;
	field = IsA(raw, ColumnRef) ? llast(((ColumnRef *) raw)->fields) : NULL;
	return field && IsA(field, String) && strcmp(strVal(field), column) == 0;
}

static bool
depends_only_on(Node *expression, AttrNumber column)
{
	Bitmapset  *columns = NULL;

	pull_varattnos(expression, 1, &columns);
	return !contain_mutable_functions(expression) &&
		bms_is_subset(columns, bms_make_singleton(column - FirstLowInvalidHeapAttributeNumber));
}

/* With all names qualified, and constants that any session reads alike. */
static char *
portable_text(Node *expression, Oid relation)
{
	static const char *const settings[][2] = {
		{"search_path", "pg_catalog"}, {"datestyle", "iso"}, {"intervalstyle", "postgres"},
		{"extra_float_digits", "3"}, {"standard_conforming_strings", "on"}
	};
	int			level = NewGUCNestLevel();
	char	   *result;

	for (int i = 0; i < lengthof(settings); i++)
		set_config_option(settings[i][0], settings[i][1], PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
	result = deparse_expression(expression, deparse_context_for("t", relation), false, false);
	AtEOXact_GUC(false, level);
	return result;
}

static void
add_conversion(StringInfo json, Oid oid, const char *column, Node *raw)
{
	Relation	relation = relation_open(oid, NoLock);
	ParseState *parser = make_parsestate(NULL);
	Node	   *expression;

	addNSItemToQuery(parser, addRangeTableEntryForRelation(parser, relation, AccessShareLock, NULL, false, true), false, true, true);
	expression = transformExpr(parser, copyObject(raw), EXPR_KIND_ALTER_COL_TRANSFORM);
	add_json(json, column, "{");
	add_text(json, "expression", portable_text(expression, oid));
	add_flag(json, "is_cast", is_cast_of(raw, column));
	add_flag(json, "is_repeatable", depends_only_on(expression, get_attnum(oid, column)));
	appendStringInfoChar(json, '}');
	relation_close(relation, NoLock);
}

/* {column: its USING clause}.  It checks the rights and takes the lock as the statement will. */
char *
describe_conversions(Node *stmt)
{
	List	   *commands = subcommands(stmt, AT_AlterColumnType);
	Oid			relation = commands == NIL ? InvalidOid : AlterTableLookupRelation((AlterTableStmt *) stmt, AccessExclusiveLock);
	StringInfo	json = makeStringInfo();
	ListCell   *cell;

	appendStringInfoChar(json, '{');
	foreach(cell, commands)
	{
		AlterTableCmd *command = lfirst(cell);
		Node	   *raw = ((ColumnDef *) command->def)->raw_default;

		if (raw && OidIsValid(relation))
			add_conversion(json, relation, command->name, raw);
	}
	appendStringInfoChar(json, '}');
	return json->data;
}
