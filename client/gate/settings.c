/*
 * settings.c - regent.settings: what a session has set, and its replay elsewhere.
 *
 * The value is "name=value,name=value" in the order of replay, percent-encoded so
 * that it is the same in every client encoding and needs no quoting.  It is built
 * only after a transaction that used SET or set_config().
 */
#include "postgres.h"

#include "access/xact.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "tcop/tcopprot.h"
#include "tcop/utility.h"
#include "utils/builtins.h"
#include "utils/guc_tables.h"
#include "utils/varlena.h"

#include "gate.h"
#include "proxy.h"

#define MOST_SETTINGS 512
#define PLAIN_CHARACTERS "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789_.+/:-"

/* Stands in the list like a setting, which is all that it is to an older gate. */
#define EMPTY_NAMES "regent_proxy.empty"
#define MOST_NAMES 64

typedef struct config_generic Setting;

typedef struct OwnSettings
{
	int			count;			/* may exceed MOST_SETTINGS */
	Setting    *items[MOST_SETTINGS];
} OwnSettings;

/* Since the value was last built. */
static bool may_have_set = false;

static bool is_unreported = false;
static char reported[SETTINGS_SIZE];

/* Whether the value has a setting that another connection might refuse. */
static bool has_privileged = false;

/* A custom setting exists from its first use on, and is empty after a reset or a rollback. */
static char custom_names[MOST_NAMES][2 * NAMEDATALEN];
static int	custom_count = 0;

/* ---------- finding the session's own settings ---------- */

#if PG_VERSION_NUM >= 160000
#define PROBE "regent_proxy.probe"

static dlist_head *nondefault_settings = NULL;
static Setting *probe = NULL;
static bool probe_value = false;
#endif

/*
 * From version 16 on, get_guc_variables() allocates and sorts.  PostgreSQL's ring
 * of the settings that are not at their default is much cheaper, but its head is
 * private.  The head is the one node of the ring that belongs to no setting.
 */
void
find_settings_list(void)
{
#if PG_VERSION_NUM >= 160000
	int			count;
	Setting   **all = get_guc_variables(&count);
	dlist_node *node = &find_setting("shared_preload_libraries")->nondef_link;
	bool		is_setting = true;

	while (is_setting)
	{
		node = node->next;
		is_setting = false;
		for (int i = 0; i < count; i++)
			is_setting |= node == &all[i]->nondef_link;
	}
	nondefault_settings = (dlist_head *) node;
	pfree(all);
	DefineCustomBoolVariable(PROBE, "Finds the settings that a transaction has changed.",
							 NULL, &probe_value, false, PGC_INTERNAL, UNLISTED, NULL, NULL, NULL);
	probe = find_setting(PROBE);
#endif
}

static bool
is_named(const Setting *setting, const char *name)
{
	return strcmp(setting->name, name) == 0;
}

/* Beside the two identities, RESET ALL spares only the seed and the modes of a transaction. */
static void
add_if_movable(OwnSettings *own, Setting *setting)
{
	if ((setting->flags & GUC_NO_RESET_ALL) && !is_named(setting, "role") && !is_named(setting, "session_authorization"))
		return;
	if (own->count < MOST_SETTINGS)
		own->items[own->count] = setting;
	own->count++;
}

static void
add_if_own(OwnSettings *own, Setting *setting)
{
	if (setting->source == PGC_S_SESSION)
		add_if_movable(own, setting);
}

/* Returns false if there are too many. */
static bool
find_own(OwnSettings *own)
{
#if PG_VERSION_NUM >= 160000
	dlist_iter	iter;

	own->count = 0;
	dlist_foreach(iter, nondefault_settings)
		add_if_own(own, dlist_container(Setting, nondef_link, iter.cur));
#else
	Setting   **all = get_guc_variables();
	int			count = GetNumConfigOptions();

	own->count = 0;
	for (int i = 0; i < count; i++)
		add_if_own(own, all[i]);
#endif
	return own->count <= MOST_SETTINGS;
}

/*
 * Likewise, those that this transaction has changed.  After RESET or
 * set_config(name, NULL, ...) they are no longer the session's own.
 */
static bool
find_changed(OwnSettings *changed)
{
#if PG_VERSION_NUM >= 160000
	int			level = NewGUCNestLevel();

	/* The head of this list is private too, but the latest change comes first. */
	(void) set_config_option(PROBE, "on", PGC_INTERNAL, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
	changed->count = 0;
	for (slist_node *node = probe->stack_link.next; node != NULL; node = node->next)
		add_if_movable(changed, slist_container(Setting, stack_link, node));
	AtEOXact_GUC(true, level);
#else
	Setting   **all = get_guc_variables();
	int			count = GetNumConfigOptions();

	changed->count = 0;
	for (int i = 0; i < count; i++)
		if (all[i]->stack != NULL)
			add_if_movable(changed, all[i]);
#endif
	return changed->count <= MOST_SETTINGS;
}

void
note_custom_name(const char *name)
{
	if (name == NULL || strchr(name, '.') == NULL || custom_count == MOST_NAMES)
		return;
	for (int i = 0; i < custom_count; i++)
		if (pg_strcasecmp(custom_names[i], name) == 0)
			return;
	strlcpy(custom_names[custom_count++], name, sizeof(custom_names[0]));
	may_have_set = true;
}

/* Before values of set_config() may be undone. */
void
note_custom_names(void)
{
	OwnSettings changed;

	if (may_have_set && find_changed(&changed))
		for (int i = 0; i < changed.count; i++)
			note_custom_name(changed.items[i]->name);
}

void
note_set(void)
{
	may_have_set = true;
}

/* Not so after set_config(..., true), or the reset of a setting that was at its default. */
static bool
outlasts_transaction(const Setting *setting)
{
	const GucStack *before = setting->stack;

	return before->state == GUC_SET_LOCAL ||
		(before->state != GUC_LOCAL && (setting->source == PGC_S_SESSION || before->source == PGC_S_SESSION));
}

void
settings_before_commit(void)
{
	OwnSettings changed;

	if (!may_have_set)
		return;
	if (!find_changed(&changed))
	{
		is_unreported = true;
		return;
	}
	for (int i = 0; i < changed.count; i++)
	{
		note_custom_name(changed.items[i]->name);
		is_unreported |= outlasts_transaction(changed.items[i]);
	}
}

bool
has_unreported_settings(void)
{
	return is_unreported;
}

/* ---------- the report ---------- */

/* A privileged setting is replayed as the user or the role that has set it. */
static int
replay_rank(const Setting *setting)
{
	if (is_named(setting, "session_authorization"))
		return 1;
	if (is_named(setting, "role"))
		return 2;
#if PG_VERSION_NUM >= 150000
	if (setting->srole != GetOuterUserId())
		return 0;
#endif
	return setting->context == PGC_SUSET ? 3 : 0;
}

static int
compare_for_replay(const void *a, const void *b)
{
	const Setting *one = *(Setting *const *) a;
	const Setting *other = *(Setting *const *) b;
	int			order = replay_rank(one) - replay_rank(other);

	return order != 0 ? order : strcmp(one->name, other->name);
}

/* Returns false if the text and its terminator do not fit. */
static bool
append_encoded(char *buffer, int *length, const char *text, char terminator)
{
	for (; text != NULL && *text != '\0'; text++)
	{
		if (*length + sizeof("%00") > SETTINGS_SIZE)
			return false;
		if (strchr(PLAIN_CHARACTERS, *text) != NULL)
			buffer[(*length)++] = *text;
		else
			*length += sprintf(buffer + *length, "%%%02X", (unsigned char) *text);
	}
	if (*length >= SETTINGS_SIZE)
		return false;
	buffer[(*length)++] = terminator;
	return true;
}

bool
append_assignment(char *buffer, int *length, const char *name, const char *value)
{
	return append_encoded(buffer, length, name, '=') && append_encoded(buffer, length, value, ',');
}

static bool
append_empty_names(char *buffer, int *length)
{
	for (int i = 0; i < custom_count; i++)
	{
		const char *name = custom_names[i];
		const char *value = GetConfigOption(name, true, false);

		if ((GetConfigOptionFlags(name, true) & GUC_CUSTOM_PLACEHOLDER) && (value == NULL || *value == '\0') &&
			!append_assignment(buffer, length, EMPTY_NAMES, name))
			return false;
	}
	return true;
}

static bool
encode_settings(char *buffer)
{
	OwnSettings own;
	int			length = 0;

	if (!find_own(&own) || !append_empty_names(buffer, &length))
		return false;
	has_privileged = false;
	qsort(own.items, own.count, sizeof(Setting *), compare_for_replay);
	for (int i = 0; i < own.count; i++)
	{
		const Setting *setting = own.items[i];
		const char *value = GetConfigOption(setting->name, true, false);

		/* A SECURITY DEFINER function may have set what its caller must not read. */
		if (setting->flags & GUC_SUPERUSER_ONLY)
			return false;
		has_privileged |= setting->context == PGC_SUSET || is_named(setting, "temp_buffers");
		/* In older minor versions the text outlives SET SESSION AUTHORIZATION and DISCARD ALL. */
		if (is_named(setting, "role") && !OidIsValid(GetCurrentRoleId()))
			value = "none";
		if (!append_assignment(buffer, &length, setting->name, value))
			return false;
	}
	buffer[Max(length - 1, 0)] = '\0';
	return true;
}

/* Between transactions: the new value, or NULL if there is none to report. */
const char *
changed_settings(void)
{
	char		current[SETTINGS_SIZE];

	if (!may_have_set)
		return NULL;
	may_have_set = false;
	is_unreported = !encode_settings(current);
	if (is_unreported || strcmp(current, reported) == 0)
		return NULL;
	return strcpy(reported, current);
}

bool
has_privileged_settings(void)
{
	return has_privileged;
}

bool
are_present_settings(const char *text)
{
	return !is_unreported && strcmp(text, reported) == 0;
}

/* ---------- SET regent.settings ---------- */

static void
refuse_malformed(void)
{
	ereport(ERROR,
			(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
			 errmsg("invalid value for parameter \"regent.settings\""),
			 errhint("Use a value that a server has reported.")));
}

/* Decodes in place. */
static char *
decode(char *text)
{
	int			length = 0;

	for (const char *next = text; *next != '\0'; next++)
	{
		char		byte = *next;

		if (byte == '%')
		{
			if (!isxdigit((unsigned char) next[1]) || !isxdigit((unsigned char) next[2]))
				refuse_malformed();
			hex_decode(next + 1, 2, &byte);
			next += 2;
		}
		text[length++] = byte;
	}
	text[length] = '\0';
	pg_verifymbstr(text, length, false);
	return text;
}

List *
parse_assignments(char *text)
{
	List	   *assignments = NIL;

	while (text != NULL && *text != '\0')
	{
		Assignment *item = palloc(sizeof(Assignment));

		item->value = strsep(&text, ",");
		item->name = decode(strsep(&item->value, "="));
		if (item->value == NULL)
			refuse_malformed();
		decode(item->value);
		assignments = lappend(assignments, item);
	}
	return assignments;
}

/* As a statement, so that extensions which audit or forbid SET see it.  The parser would cut a long name. */
static void
run_set(const char *text, char *name)
{
	PlannedStmt *plan = makeNode(PlannedStmt);

	plan->commandType = CMD_UTILITY;
	plan->utilityStmt = linitial_node(RawStmt, pg_parse_query(text))->stmt;
	castNode(VariableSetStmt, plan->utilityStmt)->name = name;
	ProcessUtility(plan, text,
#if PG_VERSION_NUM >= 140000
				   false,
#endif
				   PROCESS_UTILITY_QUERY, NULL, NULL, None_Receiver, NULL);
}

/* SET would quote a whole list as one name, so it gets each by itself. */
static char *
arguments_of_set(const Assignment *item)
{
	char	   *arguments = NULL;
	List	   *names;
	ListCell   *cell;

	if (!(GetConfigOptionFlags(item->name, true) & GUC_LIST_QUOTE) ||
		!SplitIdentifierString(pstrdup(item->value), ',', &names) || names == NIL)
		return quote_literal_cstr(item->value);
	foreach(cell, names)
	{
		char	   *name = quote_literal_cstr(lfirst(cell));

		arguments = arguments == NULL ? name : psprintf("%s, %s", arguments, name);
	}
	return arguments;
}

static void
set_as_user(const Assignment *item)
{
	GucContext	context = superuser() ? PGC_SUSET : PGC_USERSET;

	if (strcmp(item->name, EMPTY_NAMES) == 0)
	{
		/* Checking a value creates the setting. */
		(void) set_config_option(item->value, "", context, PGC_S_TEST, GUC_ACTION_SET, false, DEBUG5, false);
		note_custom_name(item->value);
		return;
	}
	run_set(psprintf("SET %s TO %s", quote_identifier(item->name), arguments_of_set(item)), item->name);
	/* The same list, in the spelling that the session had. */
	if (GetConfigOptionFlags(item->name, true) & GUC_LIST_QUOTE)
		SetConfigOption(item->name, item->value, context, PGC_S_SESSION);
}

static void
reset_settings(void)
{
	run_set("RESET session_authorization", "session_authorization");
	run_set("RESET role", "role");
	run_set("RESET ALL", NULL);
}

static void
set_all(char *text)
{
	ListCell   *cell;

	foreach(cell, parse_assignments(text))
		set_as_user(lfirst(cell));
}

/* For the next client of a pooled connection, which has not used the former one's custom settings. */
void
take_settings(char *text)
{
	int			own_count;

	reset_settings();
	custom_count = 0;
	set_all(text);
	own_count = custom_count;
	/* No rollback can undo them now, and the new defaults apply to the client's transaction. */
	CommitTransactionCommand();
	StartTransactionCommand();
	/* The commit has added the names that were reset. */
	custom_count = own_count;
}

/* Runs the statement if it is SET regent.settings.  After an error the rollback undoes all of it. */
bool
restore_settings(Node *stmt)
{
	VariableSetStmt *set = (VariableSetStmt *) stmt;

	if (!IsA(stmt, VariableSetStmt) || set->kind != VAR_SET_VALUE || set->is_local ||
		pg_strcasecmp(set->name, "regent.settings") != 0)
		return false;
	reset_settings();
	set_all(ExtractSetVariableArgs(set));
	return true;
}
