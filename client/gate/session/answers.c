/*
 * answers.c - the answer to a statement outlives the server that commits it.
 *
 * PostgreSQL keeps an answer in its send buffer until after the commit.  The gate
 * sends it before, followed by the report regent.answer, "LASTVAL,TAG".  TAG is the
 * CommandComplete that PostgreSQL will send after the commit, if any.  The proxy
 * holds all this back until it knows the outcome.
 *
 * The WAL can still arrive where the answer does not.  So if the whole answer is a
 * row count, the WAL also has it as a receipt, such as "U3,LASTVAL" for UPDATE 3.
 * A batch has one like "I1x20-U3,LASTVAL": 20 times INSERT 0 1, then UPDATE 3.
 * An answer with one row can have another kind of receipt (reread.c).
 */
#include "postgres.h"

#include "../gate_port.h"

#include "libpq/libpq.h"
#include "tcop/pquery.h"
#include "utils/builtins.h"

#include "proxy.h"

/* The proxy passes on a longer answer at once, except for a CommandComplete at its end. */
#define LONGEST_HELD (16 * 1024)
#define HEADER_SIZE 5

/* A receipt has no room for more. */
#define MOST_RUNS 24

/* Consecutive statements with the same tag. */
typedef struct Run
{
	char		command;
	uint64		row_count;
	uint64		length;
} Run;

/* What was sent since the last ReadyForQuery. */
typedef struct Answer
{
	uint64		bytes;
	uint64		tag_count;
	char		last_type;
	bool		has_content;	/* anything that a receipt cannot stand for */
	bool		has_rows;
	int			run_count;
	Run			runs[MOST_RUNS];
	QueryCompletion owed;		/* of a statement that has run, until its tag is sent */
} Answer;

static Answer answer;

/* Proxies of 1.0 have no use for either, and neither has a union. */
static bool is_wanted = false;

/* Returns false if a receipt cannot have it. */
static bool
add_tag(Answer *to, const char *tag)
{
	static const char *const commands[] = {"INSERT 0 ", "UPDATE ", "DELETE ", "MERGE "};
	Run		   *last = to->run_count > 0 ? &to->runs[to->run_count - 1] : NULL;
	Run			next = {.command = tag[0],.length = 1};
	const char *digits = NULL;

	for (int i = 0; i < lengthof(commands); i++)
		if (strncmp(tag, commands[i], strlen(commands[i])) == 0)
			digits = tag + strlen(commands[i]);
	if (digits == NULL || !parse_number(&digits, 10, 19, &next.row_count) || to->run_count == MOST_RUNS)
		return false;
	if (last != NULL && last->command == next.command && last->row_count == next.row_count)
		last->length++;
	else
		to->runs[to->run_count++] = next;
	return true;
}

void
answer_before_message(char type, const char *body, size_t length)
{
	reread_before_message(type, body, length);
	if (!is_wanted)
		return;
	if (type == 'Z')
	{
		answer = (Answer) {0};
		return;
	}
	answer.bytes += HEADER_SIZE + length;
	answer.has_content |= strchr("123tnCSTDs", type) == NULL;
	/* A statement may be described without being run.  The proxy knows whether it still owes that description. */
	answer.has_rows |= type == 'D' || type == 's' || (type == 'T' && answer.last_type != 't');
	answer.last_type = type;
	if (type == 'C')
	{
		answer.tag_count++;
		answer.has_content |= !add_tag(&answer, body);
	}
	if (type == 'C' || type == 's' || type == 'E')
		InitializeQueryCompletion(&answer.owed);
}

/* Functions, triggers and cursors have other plans or named portals.  A rule may add statements. */
bool
is_whole_request(const PlannedStmt *statement)
{
	return is_wanted && ActivePortal != NULL && ActivePortal->name[0] == '\0' &&
		list_length(ActivePortal->stmts) == 1 && linitial(ActivePortal->stmts) == statement && statement->canSetTag;
}

void
answer_after_run(const PlannedStmt *statement, uint64 row_count)
{
	if (is_whole_request(statement))
		SetQueryCompletion(&answer.owed, ActivePortal->commandTag, row_count);
}

/* As PortalRunMulti() chooses the tag.  A utility statement with rows is counted only later. */
void
answer_after_utility(const PlannedStmt *statement, const QueryCompletion *completion)
{
	if (completion != NULL && is_whole_request(statement) && ActivePortal->strategy == PORTAL_MULTI_QUERY)
		answer.owed = completion->commandTag == CMDTAG_UNKNOWN ? ActivePortal->qc : *completion;
}

static bool
owes_tag(void)
{
	return answer.owed.commandTag != CMDTAG_UNKNOWN;
}

static const char *
owed_tag(void)
{
	static char text[COMPLETION_TAG_BUFSIZE];
	CommandTag	tag = answer.owed.commandTag;

	if (!command_tag_display_rowcount(tag))
		return GetCommandTagName(tag);
	snprintf(text, sizeof(text), "%s %s" UINT64_FORMAT, GetCommandTagName(tag), tag == CMDTAG_INSERT ? "0 " : "", answer.owed.nprocessed);
	return text;
}

/* A procedure commits while it runs.  The proxy knows the answer to a lone COMMIT. */
static bool
has_answer(void)
{
	return is_wanted && serves_proxy() && ActivePortal == NULL && !(is_in_block && answer.tag_count == 0);
}

/* After the deferred triggers, and before the commit record.  What the socket does not take now follows the commit. */
void
send_answer_early(void)
{
	char		text[MAXINT8LEN + 1 + COMPLETION_TAG_BUFSIZE];

	if (!has_answer() || (answer.bytes > LONGEST_HELD && !owes_tag() && answer.last_type != 'C'))
		return;
	snprintf(text, sizeof(text), "%s,%s", present_lastval(), owes_tag() ? owed_tag() : "");
	report_answer(text);
	(void) pq_flush_if_writable();
}

/* Returns whether this answer has one. */
bool
write_receipt(char *text, int size)
{
	Answer		whole = answer;
	int			length = 0;

	if (!has_answer() || answer.has_content)
		return false;
	if (answer.has_rows)
		return write_row_receipt(text, size);
	if ((owes_tag() && !add_tag(&whole, owed_tag())) || whole.run_count == 0)
		return false;
	for (int i = 0; i < whole.run_count && length < size; i++)
	{
		const Run  *run = &whole.runs[i];

		length += snprintf(text + length, size - length, "%s%c" UINT64_FORMAT, i > 0 ? "-" : "", run->command, run->row_count);
		if (run->length > 1 && length < size)
			length += snprintf(text + length, size - length, "x" UINT64_FORMAT, run->length);
	}
	return length < size && length + snprintf(text + length, size - length, ",%s", present_lastval()) < size;
}

void
define_answers(void)
{
	DefineCustomBoolVariable("regent_proxy.answers", "regent-proxy wants the answer to a statement before its commit.",
							 NULL, &is_wanted, false, PGC_BACKEND, UNLISTED, NULL, NULL, NULL);
}
