/*
 * ddl_json.c - appends the members of a JSON object.
 */
#include "postgres.h"

#include "utils/json.h"

#include "ddl.h"

void
separate(StringInfo json)
{
	if (strchr("[{", json->data[json->len - 1]) == NULL)
		appendStringInfoChar(json, ',');
}

/* `value` is JSON, or the beginning of it. */
void
add_json(StringInfo json, const char *key, const char *value)
{
	separate(json);
	escape_json(json, key);
	appendStringInfo(json, ":%s", value);
}

void
add_text(StringInfo json, const char *key, const char *value)
{
	if (value == NULL)
		return;
	add_json(json, key, "");
	escape_json(json, value);
}

void
add_flag(StringInfo json, const char *key, bool value)
{
	add_json(json, key, value ? "true" : "false");
}

void
add_oids(StringInfo json, const char *key, List *oids)
{
	ListCell   *cell;

	add_json(json, key, "[");
	foreach(cell, oids)
	{
		separate(json);
		appendStringInfo(json, "%u", lfirst_oid(cell));
	}
	appendStringInfoChar(json, ']');
}
