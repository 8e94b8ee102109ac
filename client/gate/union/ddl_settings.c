/*
 * ddl_settings.c - the settings that travel with a statement.
 *
 * Timeouts and a superuser's settings never do.  A custom setting may hold a
 * secret, so it travels only if the statement has read it.
 */
#include "postgres.h"

#include "utils/acl.h"
#include "utils/guc_tables.h"

#include "ddl.h"

/* The settings that can change what a statement means. */
static const char *const MEANING[] = {
	"search_path", "timezone", "datestyle", "intervalstyle", "extra_float_digits", "bytea_output",
	"standard_conforming_strings", "array_nulls", "transform_null_equals", "xmloption", "xmlbinary",
	"default_text_search_config", "default_table_access_method", "createrole_self_grant", "backslash_quote"
};

/* These too, but another server may lack the locale, which would stop a region before format 3. */
static const char *const LOCALES[] = {"lc_monetary", "lc_numeric", "lc_time"};

/* A custom setting that no library has defined. */
typedef struct Placeholder
{
	char	   *name;
	char	   *value;			/* before the statement */
	bool		is_read;
} Placeholder;

/* Valid from watch_custom_settings() until that statement is recorded. */
static List *placeholders = NIL;

static const char *
value_of(const char *name)
{
	const char *value = GetConfigOption(name, true, false);

	return value ? value : "";
}

static bool
begins_with(const Setting *setting, const char *prefix)
{
	return pg_strncasecmp(setting->name, prefix, strlen(prefix)) == 0;
}

static bool
belongs_to_regent(const Setting *setting)
{
	return begins_with(setting, "regent.") || begins_with(setting, "regent_union.") || begins_with(setting, "regent_proxy.");
}

/* By the session, its role or its database.  A server's configuration suits only its own machine. */
static bool
is_chosen(const Setting *setting)
{
	return setting->context == PGC_USERSET && setting->source >= PGC_S_GLOBAL && setting->source != PGC_S_OVERRIDE;
}

/* temp_buffers cannot change in a session that has used it. */
static bool
affects_execution(const Setting *setting)
{
	return (setting->group == RESOURCES_MEM && !begins_with(setting, "temp_buffers")) ||
		(setting->group >= QUERY_TUNING_METHOD && setting->group <= QUERY_TUNING_OTHER) ||
		begins_with(setting, "max_parallel_") || begins_with(setting, "timezone_abbreviations");
}

void
add_settings(StringInfo json)
{
	int			count;
	Setting   **all = all_settings(&count);

	add_json(json, "settings", "{");
	for (int i = 0; i < lengthof(MEANING); i++)
		add_text(json, MEANING[i], GetConfigOption(MEANING[i], true, false));
	for (int i = 0; i < count; i++)
		if (is_chosen(all[i]) && affects_execution(all[i]))
			add_text(json, all[i]->name, value_of(all[i]->name));
	appendStringInfoChar(json, '}');
}

static const char *
show_placeholder(int place)
{
	Placeholder *placeholder = list_nth(placeholders, place);

	placeholder->is_read |= is_watching();
	return value_of(placeholder->name);
}

/* Only a show hook learns of current_setting().  It has no argument, so each setting needs its own.  Numbers are octal. */
#define EIGHT(X, n) X(n##0) X(n##1) X(n##2) X(n##3) X(n##4) X(n##5) X(n##6) X(n##7)
#define EACH_PLACE(X) EIGHT(X, 00) EIGHT(X, 01) EIGHT(X, 02) EIGHT(X, 03) EIGHT(X, 04) EIGHT(X, 05) EIGHT(X, 06) EIGHT(X, 07)
#define DEFINE_HOOK(place) static const char *show_##place(void) { return show_placeholder(place); }
#define LIST_HOOK(place) show_##place,

EACH_PLACE(DEFINE_HOOK)

static const GucShowHook SHOW_HOOKS[] = {EACH_PLACE(LIST_HOOK)};

/* By name: a library that the statement loads replaces its placeholders. */
static void
set_show_hooks(bool is_on)
{
	for (int place = 0; place < Min(list_length(placeholders), lengthof(SHOW_HOOKS)); place++)
	{
		Setting    *setting = find_setting(((Placeholder *) list_nth(placeholders, place))->name);

		if (setting && (setting->flags & GUC_CUSTOM_PLACEHOLDER))
			as_string_setting(setting)->show_hook = is_on ? SHOW_HOOKS[place] : NULL;
	}
}

void
watch_custom_settings(void)
{
	int			count;
	Setting   **all = all_settings(&count);

	placeholders = NIL;
	for (int i = 0; i < count; i++)
	{
		Placeholder *placeholder;

		if (!(all[i]->flags & GUC_CUSTOM_PLACEHOLDER) || belongs_to_regent(all[i]))
			continue;
		placeholder = palloc(sizeof(Placeholder));
		placeholder->name = pstrdup(all[i]->name);
		placeholder->value = pstrdup(value_of(all[i]->name));
		placeholder->is_read = list_length(placeholders) >= lengthof(SHOW_HOOKS) && is_chosen(all[i]);
		placeholders = lappend(placeholders, placeholder);
	}
	set_show_hooks(true);
}

void
unwatch_custom_settings(void)
{
	set_show_hooks(false);
}

/* After the statement.  An extension reads its settings unseen. */
void
add_custom_settings(StringInfo json)
{
	int			count;
	Setting   **all = all_settings(&count);
	ListCell   *cell;

	add_json(json, "read_settings", "{");
	foreach(cell, placeholders)
	{
		Placeholder *placeholder = lfirst(cell);

		if (placeholder->is_read)
			add_text(json, placeholder->name, placeholder->value);
	}
	appendStringInfoChar(json, '}');
	add_json(json, "optional_settings", "{");
	for (int i = 0; i < lengthof(LOCALES); i++)
		add_text(json, LOCALES[i], value_of(LOCALES[i]));
	for (int i = 0; i < count; i++)
		if (is_chosen(all[i]) && all[i]->group == CUSTOM_OPTIONS && all[i]->vartype != PGC_STRING && !belongs_to_regent(all[i]))
			add_text(json, all[i]->name, value_of(all[i]->name));
	appendStringInfoChar(json, '}');
}

/* The SET and RESET clauses that a statement stores for a function, a role or the database. */
List *
stored_settings(Node *stmt)
{
	List	  **options = function_options(stmt);
	List	   *clauses = NIL;
	ListCell   *cell;

	if (IsA(stmt, AlterRoleSetStmt))
		return list_make1(((AlterRoleSetStmt *) stmt)->setstmt);
	if (IsA(stmt, AlterDatabaseSetStmt))
		return list_make1(((AlterDatabaseSetStmt *) stmt)->setstmt);
	foreach(cell, options ? *options : NIL)
		if (strcmp(lfirst_node(DefElem, cell)->defname, "set") == 0)
			clauses = lappend(clauses, lfirst_node(DefElem, cell)->arg);
	return clauses;
}

/* {name: whether it is FROM CURRENT}.  RESET ALL has the empty name. */
void
add_stored_settings(StringInfo json, Node *stmt)
{
	AlterRoleSetStmt *of_role = IsA(stmt, AlterRoleSetStmt) ? (AlterRoleSetStmt *) stmt : NULL;
	ListCell   *cell;

	add_json(json, "stored_settings", "{");
	foreach(cell, stored_settings(stmt))
	{
		VariableSetStmt *clause = lfirst(cell);

		add_flag(json, clause->name ? clause->name : "", clause->kind == VAR_SET_CURRENT);
	}
	appendStringInfoChar(json, '}');
	add_text(json, "stored_for", of_role && of_role->role ? get_rolespec_name(of_role->role) : NULL);
	add_flag(json, "is_stored_in_database", of_role == NULL || of_role->database != NULL);
}
