/*
 * descriptions.c - a prepared statement that has moved keeps its types, or fails.
 *
 * The proxy parses the empty statement "--regent.expect LIMIT HASH", and then parses
 * and describes the client's.  If the description has another hash, Describe fails,
 * and PostgreSQL skips the Bind and Execute that are already on their way.
 * client/proxy/core/src/description.rs computes the same hash.
 */
#include "postgres.h"

#include "port/pg_bswap.h"
#include "tcop/tcopprot.h"

#include "proxy.h"

#define EXPECT "--regent.expect "

/* What follows the name of a column in RowDescription. */
#define TYPE_OFFSET 6
#define MODIFIER_OFFSET 12
#define COLUMN_SIZE 18

static bool is_expecting = false;
static uint64 expected;
static uint64 hash;

/* Type OIDs from this one on count as equal. */
static uint64 limit;

/* FNV-1a */
static void
add_bytes(const void *bytes, size_t length)
{
	for (size_t i = 0; i < length; i++)
		hash = (hash ^ ((const unsigned char *) bytes)[i]) * UINT64CONST(0x00000100000001b3);
}

static void
add_type(const char *bytes)
{
	uint32		oid;

	memcpy(&oid, bytes, sizeof(oid));
	if (pg_ntoh32(oid) >= limit)
		oid = InvalidOid;
	add_bytes(&oid, sizeof(oid));
}

static void
note_expectation(const char *text)
{
	if (text == NULL || strncmp(text, EXPECT, strlen(EXPECT)) != 0)
		return;
	text += strlen(EXPECT);
	is_expecting = parse_number(&text, 16, 8, &limit) && parse_char(&text, ' ') && parse_number(&text, 16, 16, &expected);
	hash = UINT64CONST(0xcbf29ce484222325);
}

static void
compare_columns(const char *body, size_t length)
{
	for (size_t at = sizeof(int16); at < length; at += COLUMN_SIZE)
	{
		size_t		name_size = strlen(body + at) + 1;

		add_bytes(body + at, name_size);
		at += name_size;
		add_type(body + at + TYPE_OFFSET);
		add_bytes(body + at + MODIFIER_OFFSET, sizeof(int32));
	}
	is_expecting = false;
	if (hash == expected || !errstart(ERROR, TEXTDOMAIN))
		return;
	/* Drivers prepare the statement again if they see PostgreSQL's own routine name. */
	errcode(ERRCODE_FEATURE_NOT_SUPPORTED);
	errmsg("cached plan must not change result type");
	errfinish(__FILE__, __LINE__, "RevalidateCachedQuery");
}

/* Sees each message before it is sent. */
void
check_description(char type, const char *body, size_t length)
{
	if (type == '1')
		note_expectation(debug_query_string);
	if (type == 'Z')
		is_expecting = false;
	if (is_expecting && type == 't')
		for (size_t at = sizeof(int16); at < length; at += sizeof(Oid))
			add_type(body + at);
	if (is_expecting && (type == 'T' || type == 'n'))
		compare_columns(body, length);
}
