/*
 * outcomes.c - did a commit in flight take effect?
 *
 * A proxied transaction logs the marker "SESSION/COUNT" before its commit record.
 * A proxy that has lost the connection asks the primary for it:
 *
 *	SET regent.ask = 'POSITION/SESSION/COUNT ...'; SHOW regent.outcomes
 *
 * The proxy repeats a statement after "absent", so that answer must be final.
 * This rests on the order of these steps:
 *
 * 1. No backend of that session exists here, so none can still commit.
 * 2. All WAL is flushed, asynchronous commits included, and read from POSITION on.
 *    A later timeline never reuses the xid of a marker that it has replayed.
 * 3. The standbys have confirmed a record of this timeline, and then there is a
 *    lease.  So no later primary has more of an older timeline than this one.
 */
#include "postgres.h"

#include "access/timeline.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "miscadmin.h"
#include "replication/message.h"
#include "utils/hsearch.h"
#include "utils/memutils.h"

#include "proxy.h"

#define MARKER_PREFIX "regent.marker"
#define MARKER_SIZE 72

/* A receipt (answers.c) follows its marker under the same prefix.  Gates of 1.0 skip what is no marker. */
#define RECEIPT_CHARACTERS "IUDMRx0123456789,-"

/* Ends the marker of a commit after which the proxy could not continue the session. */
#define INCOMPLETE "?"

/* Ends that of a commit which must survive its region.  An older gate takes it for incomplete. */
#define CROSS_REGION "!"

#define MOST_QUESTIONS 2000
#define MOST_WAL_BYTES (UINT64CONST(256) * 1024 * 1024)

/* Each parked request reads the WAL by itself. */
#define MOST_PARKED_WAL_BYTES (UINT64CONST(8) * 1024 * 1024)

typedef enum Outcome
{
	OUTCOME_IN_WAL,				/* the WAL decides */
	OUTCOME_ABSENT,
	OUTCOME_UNKNOWN,
	OUTCOME_PENDING
} Outcome;

typedef struct Question
{
	Position	since;
	uint64		session;
	uint64		count;
	Outcome		outcome;
} Question;

/* What the WAL has of a session.  Its counts only grow, so the last of each kind is enough. */
typedef struct Trace
{
	uint64		session;		/* hash key */
	uint64		committed_count;
	uint64		recent;			/* bit N: committed_count - N has committed */
	XLogRecPtr	committed_end;
	XLogRecPtr	cross_region_end;
	uint64		unknown_count;
	char		receipts[64][MARKER_SIZE];	/* of the recent commits, by count modulo 64 */
} Trace;

typedef struct Marker
{
	TransactionId xid;			/* hash key */
	Trace	   *trace;
	uint64		count;
	bool		is_complete;
	bool		is_cross_region;
	char		receipt[MARKER_SIZE];
} Marker;

typedef struct Search
{
	HTAB	   *traces;			/* of the sessions in question */
	HTAB	   *markers;		/* theirs that have no commit record so far */
} Search;

static char *ask = NULL;

/* Proxies of 1.0 accept nothing behind the position of a commit. */
static bool is_itemized = false;
static bool shows_receipts = false;

/* The proxy has use for an outcome that another failover could still overturn. */
static bool is_tentative = false;

/*
 * The last search.  A distant proxy repeats its question for a round trip, and
 * what the WAL has of sessions that had ended before the search cannot change.
 */
static struct
{
	MemoryContext memory;
	char	   *ask;			/* NULL unless all its sessions had ended */
	List	   *questions;
	HTAB	   *traces;
}			findings;

/* For the SHOW that is running. */
static char *answer = NULL;

/* ---------- writing markers ---------- */

static void
log_text(const char *text, bool is_transactional)
{
	log_message(MARKER_PREFIX, text, is_transactional);
}

static void
log_marker(bool is_transactional, bool is_complete)
{
	char		text[MARKER_SIZE];
	const char *ending = !is_complete ? INCOMPLETE : commit_keeper() == KEEPER_GROUP ? CROSS_REGION : "";

	if (!serves_proxy() || session_id[0] == '\0' || RecoveryInProgress())
		return;
	snprintf(text, sizeof(text), "%s/" UINT64_FORMAT "%s", session_id, ready_count, ending);
	log_text(text, is_transactional);
	if (is_complete && write_receipt(text, sizeof(text)))
		log_text(text, true);
}

/*
 * A write to an unlogged table must not be repeated either.  But its commit waits
 * for no disk and no standby, so the marker does not count as WAL of the transaction.
 */
void
mark_commit(void)
{
	bool		has_wal = !XLogRecPtrIsInvalid(XactLastRecEnd);

	/* The WAL does not tell whether another region of a union has a commit. */
	log_marker(true, !has_unreported_settings() && !has_unreported_pin() && commit_keeper() <= KEEPER_GROUP);
	if (!has_wal)
		XactLastRecEnd = InvalidXLogRecPtr;
}

/* The transaction manager resolves these.  The marker only prevents "absent". */
void
mark_two_phase(void)
{
	log_marker(false, false);
}

/* ---------- finding them ---------- */

static bool
parse_marker(const char **text, uint64 *session, uint64 *count)
{
	return parse_session(text, session) && parse_char(text, '/') && parse_number(text, 10, 19, count) && *count > 0;
}

/* Any user can log a message with this prefix, so its content is checked. */
static void
visit_message(Search *search, xl_logical_message *message, TransactionId xid)
{
	char		text[MARKER_SIZE] = "";
	const char *rest = text;
	uint64		session;
	uint64		count;
	Trace	   *trace;
	Marker	   *marker;

	if (strcmp(message->message, MARKER_PREFIX) != 0 || message->message_size >= sizeof(text))
		return;
	memcpy(text, message->message + message->prefix_size, message->message_size);
	marker = hash_search(search->markers, &xid, HASH_FIND, NULL);
	if (marker != NULL && strspn(text, RECEIPT_CHARACTERS) == strlen(text))
		strcpy(marker->receipt, text);
	if (!parse_marker(&rest, &session, &count))
		return;
	trace = hash_search(search->traces, &session, HASH_FIND, NULL);
	if (trace == NULL)
		return;
	if (message->transactional)
		*(Marker *) hash_search(search->markers, &xid, HASH_ENTER, NULL) =
			(Marker) {xid, trace, count, *rest == '\0' || strcmp(rest, CROSS_REGION) == 0, strcmp(rest, CROSS_REGION) == 0, ""};
	else
		trace->unknown_count = count;
}

static void
visit_commit(Search *search, TransactionId xid, XLogRecPtr end)
{
	Marker	   *marker = hash_search(search->markers, &xid, HASH_FIND, NULL);
	uint64		distance;

	if (marker == NULL)
		return;
	distance = marker->count - marker->trace->committed_count;
	marker->trace->recent = 1 | (distance < 64 ? marker->trace->recent << distance : 0);
	marker->trace->committed_count = marker->count;
	marker->trace->committed_end = end;
	if (marker->is_cross_region)
		marker->trace->cross_region_end = end;
	strcpy(marker->trace->receipts[marker->count % 64], marker->receipt);
	if (!marker->is_complete)
		marker->trace->unknown_count = marker->count;
	hash_search(search->markers, &xid, HASH_REMOVE, NULL);
}

static void
visit_record(XLogReaderState *record, void *search)
{
	if (XLogRecGetRmid(record) == RM_LOGICALMSG_ID)
		visit_message(search, (xl_logical_message *) XLogRecGetData(record), XLogRecGetXid(record));
	else if (XLogRecGetRmid(record) == RM_XACT_ID && (XLogRecGetInfo(record) & XLOG_XACT_OPMASK) == XLOG_XACT_COMMIT)
		visit_commit(search, XLogRecGetXid(record), record->EndRecPtr);
}

static HTAB *
make_table(Size key_size, Size entry_size)
{
	HASHCTL		control = {.keysize = key_size,.entrysize = entry_size,.hcxt = CurrentMemoryContext};

	return hash_create("regent outcomes", 64, &control, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
}

/* Gives up the questions that need WAL from before `readable`.  Returns the earliest position of the others. */
static XLogRecPtr
earliest_answerable(List *questions, XLogRecPtr readable)
{
	XLogRecPtr	earliest = PG_UINT64_MAX;
	ListCell   *cell;

	foreach(cell, questions)
	{
		Question   *question = lfirst(cell);

		if (question->outcome != OUTCOME_IN_WAL)
			continue;
		if (question->since.lsn < readable)
			question->outcome = OUTCOME_UNKNOWN;
		else
			earliest = Min(earliest, question->since.lsn);
	}
	return earliest;
}

/* Returns the traces.  A gap in the WAL spoils only the questions that begin before it. */
static HTAB *
search_wal(List *questions, List *history, uint64 most_bytes)
{
	Search		search = {make_table(sizeof(uint64), sizeof(Trace)), make_table(sizeof(TransactionId), sizeof(Marker))};
	XLogRecPtr	end = flush_all_wal();
	XLogRecPtr	from = earliest_answerable(questions, end - Min(end, most_bytes));
	ListCell   *cell;

	foreach(cell, questions)
	{
		uint64		session = ((Question *) lfirst(cell))->session;

		*(Trace *) hash_search(search.traces, &session, HASH_ENTER, NULL) = (Trace) {.session = session};
	}
	while (from < end)
	{
		XLogRecPtr	reached = scan_wal(history, from, end, visit_record, &search);

		if (reached >= end)
			break;
		from = earliest_answerable(questions, reached + 1);
	}
	return search.traces;
}

/* ---------- answering ---------- */

static List *
parse_questions(const char *text)
{
	List	   *questions = NIL;

	while (*text != '\0')
	{
		Question   *question = palloc0(sizeof(Question));

		questions = lappend(questions, question);
		if (list_length(questions) > MOST_QUESTIONS ||
			!(parse_position(&text, &question->since) && parse_char(&text, '/') &&
			  parse_marker(&text, &question->session, &question->count) && (*text == '\0' || parse_char(&text, ' '))))
			ereport(ERROR,
					(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
					 errmsg("item %d of regent.ask is invalid", list_length(questions)),
					 errhint("Give up to %d items such as \"5:0/3A01F28/00ab00ab00ab00ab/7\", separated by spaces.", MOST_QUESTIONS)));
	}
	return questions;
}

/* Nothing that was written after a position on an abandoned branch is here. */
static Outcome
outcome_by_history(Position since, List *history)
{
	TimeLineHistoryEntry *newest = linitial(history);
	TimeLineHistoryEntry *oldest = llast(history);
	ListCell   *cell;

	if (since.timeline > newest->tli || since.timeline < oldest->tli)
		return OUTCOME_UNKNOWN;
	foreach(cell, history)
	{
		TimeLineHistoryEntry *entry = lfirst(cell);

		if (entry->tli == since.timeline && (entry == newest || since.lsn <= entry->end))
			return OUTCOME_IN_WAL;
	}
	return OUTCOME_ABSENT;
}

static const char *
outcome_word(const Question *question, HTAB *traces, List *history, XLogRecPtr confirmed, XLogRecPtr across_regions)
{
	Trace	   *trace = hash_search(traces, &question->session, HASH_FIND, NULL);
	Position	commit;
	char		items[64 + 1] = "";
	StringInfoData word;

	if (question->outcome == OUTCOME_PENDING)
		return "pending";
	if (question->outcome == OUTCOME_UNKNOWN || trace->unknown_count >= question->count)
		return "unknown";
	if (trace->committed_count < question->count)
		return "absent";
	if (trace->committed_end > confirmed || trace->cross_region_end > across_regions)
		return "pending";
	commit = (Position) {tliOfPointInHistory(trace->committed_end - 1, history), trace->committed_end};
	if (is_itemized && trace->committed_count - question->count < 64)
		for (int i = 0, last = trace->committed_count - question->count; i <= last; i++)
			items[i] = (trace->recent >> (last - i)) & 1 ? '+' : '-';
	initStringInfo(&word);
	appendStringInfo(&word, "committed@" POSITION_FORMAT "%s", POSITION_ARGS(commit), items);
	for (int i = 0; shows_receipts && items[i] != '\0'; i++)
		appendStringInfo(&word, ";%s", items[i] == '+' ? trace->receipts[(question->count + i) % 64] : "");
	return word.data;
}

static const char *
tentative_word(const Question *question, const char *word)
{
	if (question->outcome == OUTCOME_PENDING)
		return "pending";
	return strcmp(word, "absent") == 0 ? "lacking" : "unconfirmed";
}

/* In the order of a commit's second check: first the standbys, then the lease. */
static bool
is_history_final(List *history, XLogRecPtr *confirmed)
{
	*confirmed = confirmed_by(lease_asked());
	return *confirmed > ((TimeLineHistoryEntry *) linitial(history))->begin && lease_is_open();
}

/* Steps 1 and 2 for regent.ask. */
static void
renew_findings(List *history)
{
	MemoryContext caller;
	bool		have_all_ended = true;
	ListCell   *cell;

	findings.ask = NULL;
	if (findings.memory == NULL)
		findings.memory = AllocSetContextCreate(TopMemoryContext, "regent outcomes", ALLOCSET_DEFAULT_SIZES);
	MemoryContextReset(findings.memory);
	caller = MemoryContextSwitchTo(findings.memory);
	findings.questions = parse_questions(ask);
	foreach(cell, findings.questions)
	{
		Question   *question = lfirst(cell);

		question->outcome = terminate_session(question->session) ? OUTCOME_PENDING : outcome_by_history(question->since, history);
		have_all_ended &= question->outcome != OUTCOME_PENDING;
	}
	findings.traces = search_wal(findings.questions, history, MOST_WAL_BYTES);
	if (have_all_ended)
		findings.ask = pstrdup(ask);
	MemoryContextSwitchTo(caller);
}

static const char *
answer_questions(void)
{
	List	   *history;
	XLogRecPtr	confirmed;
	XLogRecPtr	across_regions;
	bool		is_final;
	StringInfoData words;
	ListCell   *cell;

	if (!is_leased_primary())
		return "pending";
	history = readTimeLineHistory(primary_timeline());
	if (!is_tentative && !is_history_final(history, &confirmed))
		return "pending";
	if (findings.ask == NULL || strcmp(findings.ask, ask) != 0)
		renew_findings(history);
	across_regions = confirmed_across_regions();
	is_final = is_history_final(history, &confirmed);
	if (!is_final && !is_tentative)
		return "pending";
	if (are_verdicts_held())
		confirmed = InvalidXLogRecPtr;
	initStringInfo(&words);
	foreach(cell, findings.questions)
	{
		const char *word = outcome_word(lfirst(cell), findings.traces, history, confirmed, across_regions);

		appendStringInfo(&words, "%s%s", words.len == 0 ? "" : " ", is_final ? word : tentative_word(lfirst(cell), word));
	}
	return words.data;
}

/* Step 2 alone, on a primary.  The item is about a session of another server, so step 1 holds. */
bool
lacks_commit(const char *item)
{
	List	   *questions = list_truncate(parse_questions(item), 1);
	List	   *history = readTimeLineHistory(primary_timeline());
	Question   *question = linitial(questions);
	HTAB	   *traces;

	question->outcome = outcome_by_history(question->since, history);
	traces = search_wal(questions, history, MOST_PARKED_WAL_BYTES);
	/* The empty record is no write of the request that follows. */
	XactLastRecEnd = InvalidXLogRecPtr;
	return strcmp(outcome_word(question, traces, history, InvalidXLogRecPtr, InvalidXLogRecPtr), "absent") == 0;
}

/* Runs before SHOW regent.outcomes.  PostgreSQL also calls the show hook to describe the result. */
void
find_outcomes(void)
{
	if (!superuser() && !is_proxy_role())
		ereport(ERROR,
				(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
				 errmsg("permission denied to show regent.outcomes"),
				 errdetail("Only the role regent_proxy and superusers may ask for the outcomes of commits.")));
	(void) parse_questions(ask);	/* a standby rejects invalid ones too */
	answer = MemoryContextStrdup(TopMemoryContext, answer_questions());
}

static const char *
show_outcomes(void)
{
	char	   *words;

	if (answer == NULL)
		return "pending";
	words = pstrdup(answer);
	pfree(answer);
	answer = NULL;
	return words;
}

void
define_outcomes(void)
{
	static char *outcomes;

	DefineCustomBoolVariable("regent_proxy.itemize", "Outcomes say which exchanges of a pipeline have committed.",
							 NULL, &is_itemized, false, PGC_USERSET, UNLISTED, NULL, NULL, NULL);
	DefineCustomBoolVariable("regent_proxy.receipts", "Itemized outcomes have the row counts of the commits.",
							 NULL, &shows_receipts, false, PGC_USERSET, UNLISTED, NULL, NULL, NULL);
	DefineCustomBoolVariable("regent_proxy.tentative", "Outcomes say which commits an unconfirmed history lacks.",
							 NULL, &is_tentative, false, PGC_USERSET, UNLISTED, NULL, NULL, NULL);
	DefineCustomStringVariable("regent.ask", "The commits whose outcomes regent-proxy wants to know.",
							   NULL, &ask, "", PGC_USERSET, UNLISTED, NULL, NULL, NULL);
	DefineCustomStringVariable("regent.outcomes", "The outcomes of the commits in regent.ask.",
							   NULL, &outcomes, "", PGC_INTERNAL, UNLISTED, NULL, NULL, show_outcomes);
}
