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
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/guc_tables.h"
#include "utils/memutils.h"
#include "utils/varlena.h"

#include "proxy.h"

#define PLAIN_PUNCTUATION "_.+/:-"

/* Stands in the list like a setting, which is all that it is to an older gate. */
#define EMPTY_NAMES "regent_proxy.empty"
#define MOST_NAMES 64

/* Their checks depend on the role and the catalog, and PostgreSQL repeats them whenever it uses the value. */
static const char *const checked_at_use[] = {
	"default_table_access_method", "default_tablespace", "default_text_search_config", "temp_tablespaces"
};

/* regent_proxy.longest_settings.  Proxies up to 1.1.0 do not set it. */
int			longest_settings = 0;

/* Since the value was last built. */
static bool may_have_set = false;

static bool is_unreported = false;
static char *reported = NULL;	/* from malloc(); NULL is empty */

/* Whether the value has a setting that another connection might refuse. */
static bool has_privileged = false;

/* A replay begins as this role. */
static Oid	login_role = InvalidOid;

/* The session has got a setting that this role may not set, through SET ROLE or SECURITY DEFINER. */
static bool exceeds_login_role = false;

/* A custom setting exists from its first use on, and is empty after a reset or a rollback. */
static char custom_names[MOST_NAMES][2 * NAMEDATALEN];
static int	custom_count = 0;

/* ---------- finding the session's own settings ---------- */

static bool
is_named(const Setting *setting, const char *name)
{
	return strcmp(setting->name, name) == 0;
}

/* Beside the two identities, RESET ALL spares only the seed and the modes of a transaction. */
static bool
add_if_movable(Setting *setting, void *argument)
{
	SettingList *list = argument;

	if ((setting->flags & GUC_NO_RESET_ALL) && !is_named(setting, "role") && !is_named(setting, "session_authorization"))
		return true;
	if (list->count == list->capacity)
	{
		int			capacity = Max(2 * list->capacity, 32);
		Setting   **items = realloc(list->items, capacity * sizeof(Setting *));

		if (items == NULL)
			return false;
		list->items = items;
		list->capacity = capacity;
	}
	list->items[list->count++] = setting;
	return true;
}

/* Valid until the next call.  NULL if memory is short. */
const SettingList *
own_settings(void)
{
	static SettingList own;

	own.count = 0;
	return visit_own_settings(add_if_movable, &own) ? &own : NULL;
}

/*
 * Likewise, those that this transaction has changed.  After RESET or
 * set_config(name, NULL, ...) they are no longer the session's own.
 */
static const SettingList *
find_changed(void)
{
	static SettingList changed;

	changed.count = 0;
	return visit_changed_settings(add_if_movable, &changed) ? &changed : NULL;
}

void
note_custom_name(const char *name)
{
	if (name == NULL || strchr(name, '.') == NULL)
		return;
	classify_setting(name);
	if (custom_count == MOST_NAMES)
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
	const SettingList *changed = may_have_set ? find_changed() : NULL;

	for (int i = 0; changed != NULL && i < changed->count; i++)
		note_custom_name(changed->items[i]->name);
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

static bool
is_granted_to_login_role(const Setting *setting)
{
	if (setting->context != PGC_SUSET)
		return true;
	return may_set(setting, login_role);
}

bool
has_unreported_settings(void)
{
	return is_unreported;
}

/* ---------- the report ---------- */

/* A setting is replayed as the role that has set it, or else as that of the login. */
static int
replay_rank(const Setting *setting)
{
	if (is_named(setting, "session_authorization"))
		return 1;
	if (is_named(setting, "role"))
		return 2;
	return is_of_present_role(setting) ? 3 : 0;
}

/* A SECURITY DEFINER function may have set what its caller must not read, or could not set again. */
static bool
can_replay(const Setting *setting)
{
	return !(setting->flags & GUC_SUPERUSER_ONLY) &&
		(setting->context != PGC_SUSET || !exceeds_login_role || is_of_present_role(setting));
}

static int
compare_for_replay(const void *a, const void *b)
{
	const Setting *one = *(Setting *const *) a;
	const Setting *other = *(Setting *const *) b;
	int			order = replay_rank(one) - replay_rank(other);

	return order != 0 ? order : strcmp(one->name, other->name);
}

static bool
is_plain(char byte)
{
	return (byte >= 'a' && byte <= 'z') || (byte >= 'A' && byte <= 'Z') || (byte >= '0' && byte <= '9') ||
		strchr(PLAIN_PUNCTUATION, byte) != NULL;
}

static bool
reserve(Encoded *buffer, size_t capacity)
{
	char	   *text;

	if (capacity <= buffer->capacity)
		return true;
	capacity = Max(capacity, 2 * buffer->capacity + 256);
	text = realloc(buffer->text, capacity);
	if (text == NULL)
		return false;
	buffer->text = text;
	buffer->capacity = capacity;
	return true;
}

/* Returns false if the text and its terminator do not fit. */
static bool
append_encoded(Encoded *buffer, const char *text, char terminator)
{
	size_t		length = strlen(text);
	char	   *end;

	if (buffer->length + length >= buffer->limit || !reserve(buffer, buffer->length + length * strlen("%00") + sizeof(",")))
		return false;
	for (end = buffer->text + buffer->length; *text != '\0'; text++)
	{
		if (is_plain(*text))
		{
			*end++ = *text;
			continue;
		}
		*end++ = '%';
		*end++ = "0123456789ABCDEF"[(unsigned char) *text >> 4];
		*end++ = "0123456789ABCDEF"[*text & 15];
	}
	*end++ = terminator;
	*end = '\0';
	buffer->length = end - buffer->text;
	return buffer->length <= buffer->limit;
}

bool
append_assignment(Encoded *buffer, const char *name, const char *value)
{
	return append_encoded(buffer, name, '=') && append_encoded(buffer, value != NULL ? value : "", ',');
}

static bool
append_empty_names(Encoded *buffer)
{
	for (int i = 0; i < custom_count; i++)
	{
		const char *name = custom_names[i];
		const char *value = GetConfigOption(name, true, false);

		if ((GetConfigOptionFlags(name, true) & GUC_CUSTOM_PLACEHOLDER) && (value == NULL || *value == '\0') &&
			!append_assignment(buffer, EMPTY_NAMES, name))
			return false;
	}
	return true;
}

/* The caller frees the text, also after a failure. */
static bool
encode_settings(Encoded *buffer)
{
	const SettingList *own = own_settings();

	if (own == NULL || !append_empty_names(buffer))
		return false;
	has_privileged = false;
	if (own->count > 1)
		qsort(own->items, own->count, sizeof(Setting *), compare_for_replay);
	for (int i = 0; i < own->count; i++)
	{
		const Setting *setting = own->items[i];
		const char *value;

		if (!can_replay(setting))
			return false;
		has_privileged |= setting->context == PGC_SUSET;
		value = GetConfigOption(setting->name, true, false);
		/* In older minor versions the text outlives SET SESSION AUTHORIZATION and DISCARD ALL. */
		if (is_named(setting, "role") && !OidIsValid(GetCurrentRoleId()))
			value = "none";
		if (!append_assignment(buffer, setting->name, value))
			return false;
	}
	if (buffer->length > 0)
		buffer->text[--buffer->length] = '\0';
	return true;
}

static bool
can_report(void)
{
	Encoded		trial = {.limit = Max(longest_settings, LONGEST_REPORT)};
	bool		is_encoded = encode_settings(&trial);

	free(trial.text);
	return is_encoded;
}

void
settings_before_commit(void)
{
	const SettingList *changed;

	if (!may_have_set)
		return;
	changed = find_changed();
	is_unreported |= changed == NULL;
	for (int i = 0; changed != NULL && i < changed->count; i++)
	{
		const Setting *setting = changed->items[i];

		note_custom_name(setting->name);
		if (!outlasts_transaction(setting))
			continue;
		is_unreported = true;
		exceeds_login_role |= !is_granted_to_login_role(setting);
	}
	/* Pinned to a standby, a causal session would end with its next statement. */
	if (is_unreported && is_causal_reader() && !can_report())
		refuse_causal_pin("keep a setting that cannot move to another server");
}

static bool
is_reported(const char *text)
{
	return strcmp(text != NULL ? text : "", reported != NULL ? reported : "") == 0;
}

/* Between transactions: the new value, or NULL if there is none to report. */
const char *
changed_settings(bool is_login)
{
	Encoded		present = {.limit = Max(is_login ? 0 : longest_settings, LONGEST_REPORT)};

	if (is_login)
		login_role = GetOuterUserId();
	if (!may_have_set)
		return NULL;
	may_have_set = false;
	is_unreported = !encode_settings(&present);
	if (is_unreported || is_reported(present.text))
	{
		free(present.text);
		return NULL;
	}
	free(reported);
	reported = present.text;
	return reported != NULL ? reported : "";
}

bool
has_privileged_settings(void)
{
	return has_privileged;
}

bool
are_present_settings(const char *text)
{
	return !is_unreported && is_reported(text);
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
	run_inner_utility(plan, text);
}

/* SET would quote a whole list as one name, so it gets each by itself. */
static char *
arguments_of_set(const Assignment *item)
{
	StringInfo	arguments = makeStringInfo();
	List	   *names;
	ListCell   *cell;

	if (!(GetConfigOptionFlags(item->name, true) & GUC_LIST_QUOTE) ||
		!SplitIdentifierString(pstrdup(item->value), ',', &names) || names == NIL)
		return quote_literal_cstr(item->value);
	foreach(cell, names)
		appendStringInfo(arguments, "%s%s", arguments->len > 0 ? ", " : "", quote_literal_cstr(lfirst(cell)));
	return arguments->data;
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

/* The session has passed the check, perhaps as another role or before a DROP. */
static void
set_unchecked(const Assignment *item)
{
	struct config_string *setting = as_string_setting(find_setting(item->name));
	GucStringCheckHook check = setting->check_hook;

	setting->check_hook = NULL;
	PG_TRY();
	{
		set_as_user(item);
	}
	PG_FINALLY();
	{
		setting->check_hook = check;
	}
	PG_END_TRY();
}

/* This code makes the proxy try another connection. */
static void
blame_connection(void *argument)
{
	errcode(ERRCODE_ADMIN_SHUTDOWN);
}

/* A library that an earlier client has loaded may refuse what a new connection takes for a custom setting. */
static void
set_on_used_connection(const Assignment *item)
{
	ErrorContextCallback callback = {.previous = error_context_stack,.callback = blame_connection};

	error_context_stack = &callback;
	set_as_user(item);
	error_context_stack = callback.previous;
}

static void
set_all(char *text, bool is_used)
{
	ListCell   *cell;

	foreach(cell, parse_assignments(text))
	{
		const Assignment *item = lfirst(cell);

		if (IS_LISTED(item->name, checked_at_use))
			set_unchecked(item);
		else if (is_used && strchr(item->name, '.') != NULL)
			set_on_used_connection(item);
		else
			set_as_user(item);
	}
}

/* For the next client of a pooled connection, which has not used the former one's custom settings. */
void
take_settings(char *text, bool is_used)
{
	int			own_count;

	reset_settings();
	custom_count = 0;
	set_all(text, is_used);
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
	set_all(ExtractSetVariableArgs(set), false);
	return true;
}

/* ---------- start ---------- */

static bool
check_longest(int *value, void **extra, GucSource source)
{
	return is_from_login(source);
}

void
define_settings(void)
{
	DefineCustomIntVariable("regent_proxy.longest_settings", "How many bytes of a session's settings regent-proxy keeps.",
							NULL, &longest_settings, 0, 0, MaxAllocSize / 4, PGC_BACKEND, UNLISTED, check_longest, NULL, NULL);
}
