/*
 * proxy.h - the server side of regent-proxy.
 *
 * The proxy parses no SQL.  It logs in with regent.report, and the gate tells it
 * what it must know to move that session to another server.  Sessions without
 * that parameter get no reports, markers or further refusals.
 *
 *	hooks.c			the hooks in PostgreSQL and the fence that call these files
 *	state.c			what kind of session this is
 *	text.c			reads numbers and positions, and looks names up in lists
 *	progress.c		WAL positions for the agent, without a query
 *	position.c		regent.position and regent.lineage
 *	reports.c		the messages before ReadyForQuery
 *	tiers.c			strong, causal and eventual, and what each refuses
 *	hidden.c		a causal transaction waits for commits that a standby has shown
 *	refusals.c		exception handlers cannot hide a refusal
 *	pins.c			session state that cannot move
 *	leftovers.c		when temporary objects and channels are gone
 *	settings.c		session settings, which can move
 *	defaults.c		the role and database defaults of the first login
 *	descriptions.c	the types of a prepared statement that has moved
 *	handover.c		a pooled connection passes to the next client
 *	parked.c		a request waits for the lease of a failover candidate
 *	lastval.c		lastval() follows the client
 *	plans.c			caches pass on only under the same role and settings
 *	functions.c		which functions may leave state in a pooled backend
 *	sessions.c		the proxied sessions of this server, in shared memory
 *	outcomes.c		commit markers, and whether a commit in flight took effect
 *	answers.c		the answer to such a commit
 *	reread.c		a lost row of that answer is read from its table
 *	wal_scan.c		reads this server's WAL across timelines
 */
#ifndef REGENT_PROXY_H
#define REGENT_PROXY_H

#include "access/xlogreader.h"
#include "nodes/parsenodes.h"
#include "tcop/cmdtag.h"
#include "utils/guc.h"

#include "../fence/fence.h"

#pragma GCC visibility push(hidden)

/* ---------- state.c ---------- */

extern uint64 ready_count;
extern bool is_in_block;
extern bool has_reports;
extern bool is_pooled;

extern bool is_proxied(void);
extern bool serves_proxy(void);

/* ---------- progress.c ---------- */

extern void define_progress(void);

/* ---------- position.c ---------- */

typedef struct Position
{
	TimeLineID	timeline;
	XLogRecPtr	lsn;
} Position;

#define POSITION_FORMAT "%u:%X/%X"
#define POSITION_ARGS(at) (at).timeline, (uint32) ((at).lsn >> 32), (uint32) (at).lsn
#define POSITION_SIZE 32

extern TimeLineID primary_timeline(void);
extern Position visible_position(void);
extern const char *instance_name(void);
extern bool is_leased_primary(void);
extern void define_position(void);

/* ---------- text.c ---------- */

extern bool parse_number(const char **text, int base, int most_digits, uint64 *number);
extern bool parse_char(const char **text, char expected);
extern bool parse_position(const char **text, Position *position);

#define IS_LISTED(name, names) is_listed(name, names, lengthof(names))

extern bool is_listed(const char *name, const char *const *names, int count);

/* ---------- reports.c ---------- */

extern void start_reports(void);
extern void restart_reports(bool has_new_settings);
extern void note_read(void);
extern void note_commit(XLogRecPtr end);
extern void report_answer(const char *value);

/* ---------- tiers.c ---------- */

typedef enum Tier
{
	TIER_NONE,
	TIER_STRONG,
	TIER_CAUSAL,
	TIER_EVENTUAL
} Tier;

extern char *read_after;

extern Tier session_tier(void);
extern const char *tier_name(Tier tier);
extern bool reads_need_primary(void);
extern bool is_causal_reader(void);
extern void refuse_local_function(Oid function);
extern void refuse_local_tables(List *range_table);
extern void refuse_if_read_only(const char *what);
extern void refuse_causal_pin(const char *what);
extern bool is_from_login(GucSource source);
extern void define_tiers(void (*at_proxy_login) (void));

/* ---------- hidden.c ---------- */

extern Size hidden_size(void);
extern void hidden_startup(void);
extern void note_hidden(void);
extern void note_visible(void);
extern void hidden_before_message(char type, const char **body, size_t *length);
extern void end_failed_wait(void);
extern void repeat_cancel(void);

/* ---------- refusals.c ---------- */

extern void watch_refusals(void);
extern void doom_transaction(void);
extern bool has_unsent_refusal(void);
extern void repeat_refusal(void);
extern void forget_refusal(void);
extern void replace_by_refusal(const char **body, size_t *length);

/* ---------- descriptions.c ---------- */

extern void check_description(char type, const char *body, size_t length);

/* ---------- defaults.c ---------- */

extern const char *login_defaults;

extern void define_defaults(void);

/* ---------- leftovers.c ---------- */

extern void list_temporary_objects(void);
extern void note_dropped_relation(Oid relation);
extern bool settle_temporary_objects(bool is_commit);
extern void note_channel(const char *name, bool is_wanted);
extern bool settle_channels(bool is_commit);

/* ---------- pins.c ---------- */

extern void pin_by_defaults(void);
extern void pins_before_function(Oid function);
extern void pins_before_utility(Node *stmt);
extern void pins_after_utility(NodeTag tag);
extern void pins_at_end(bool is_commit);
extern bool has_pins(void);
extern bool has_unreported_pin(void);
extern const char *changed_pins(bool is_idle);

/* ---------- settings.c ---------- */

/* A proxy reads messages of up to 256 KiB. */
#define LONGEST_REPORT (192 * 1024)

/* These two grow with malloc(), which raises no error. */
typedef struct SettingList
{
	int			count;
	int			capacity;
	struct config_generic **items;
} SettingList;

typedef struct Encoded
{
	char	   *text;			/* NULL while it is empty */
	size_t		length;
	size_t		capacity;
	size_t		limit;			/* of the length */
} Encoded;

typedef struct Assignment
{
	char	   *name;
	char	   *value;
} Assignment;

extern int	longest_settings;

extern const SettingList *own_settings(void);
extern bool append_assignment(Encoded *buffer, const char *name, const char *value);
extern List *parse_assignments(char *text);
extern void note_custom_name(const char *name);
extern void note_custom_names(void);
extern void note_set(void);
extern void settings_before_commit(void);
extern bool has_unreported_settings(void);
extern const char *changed_settings(bool is_login);
extern bool restore_settings(Node *stmt);
extern bool has_privileged_settings(void);
extern bool are_present_settings(const char *text);
extern void take_settings(char *text, bool is_used);
extern void define_settings(void);

/* ---------- handover.c ---------- */

extern const char *join_pool(void);
extern const char *come_to_rest(void);
extern void pool_before_function(Oid function);
extern void pool_before_utility(Node *stmt, bool is_top_level);
extern bool handover_before_message(char type);
extern void end_failed_handover(void);
extern void free_database(Node *stmt);
extern void define_handover(void);

/* ---------- parked.c ---------- */

extern bool is_parked(void);
extern void await_lease(void);

/* ---------- lastval.c ---------- */

extern void take_lastval(const char *value, bool is_other_client);
extern void forget_lastval(void);
extern bool has_sequence_state(void);
extern const char *present_lastval(void);
extern const char *changed_lastval(void);
extern void lastval_before_function(Oid function);
extern void lastval_at_end(bool is_commit);
extern Query *with_carried_lastval(Query *query);
extern void define_lastval(void);

/* ---------- plans.c ---------- */

extern void isolate_caches(void);
extern void plans_before_replay(void);
extern void plans_after_replay(void);
extern bool has_plain_caches(void);
extern bool hand_over_plans(bool is_other_client);
extern void plans_before_utility(NodeTag statement);
extern void plans_after_utility(NodeTag statement);
extern void plans_before_function(Oid function);
extern void plans_before_call(Oid function, Oid language);
extern bool knows_compiled_functions(void);
extern void watch_plans(void);

/* ---------- functions.c ---------- */

extern const char *unknown_state(void);
extern void classify_built_in(Oid function);
extern void classify_language(const char *name);
extern void classify_setting(const char *name);
extern bool holds_resource(void);
extern void watch_functions(void);
extern void define_functions(void);

/* ---------- sessions.c ---------- */

#define SESSION_DIGITS 16

extern char *session_id;

extern bool parse_session(const char **text, uint64 *id);
extern void register_session(void);
extern void register_if_control(void);
extern void note_busy(bool is_busy);
extern bool note_resting(bool is_resting);
extern void terminate_resting(Oid database);
extern bool terminate_session(uint64 id);
extern bool is_proxy_role(void);
extern Size sessions_size(void);
extern void sessions_startup(void);
extern const char *show_proxied(void);
extern const char *show_draining(void);
extern void define_sessions(void);

/* ---------- outcomes.c ---------- */

extern void mark_commit(void);
extern void mark_two_phase(void);
extern void find_outcomes(void);
extern bool lacks_commit(const char *item);
extern void define_outcomes(void);

/* ---------- answers.c ---------- */

struct PlannedStmt;

extern void answer_before_message(char type, const char *body, size_t length);
extern bool is_whole_request(const struct PlannedStmt *statement);
extern void answer_after_run(const struct PlannedStmt *statement, uint64 row_count);
extern void answer_after_utility(const struct PlannedStmt *statement, const QueryCompletion *completion);
extern void send_answer_early(void);
extern bool write_receipt(char *text, int size);
extern void define_answers(void);

/* ---------- reread.c ---------- */

struct QueryDesc;

extern bool is_rereading;

extern void reread_before_run(struct QueryDesc *query);
extern void reread_before_message(char type, const char *body, size_t length);
extern void reread_before_commit(void);
extern bool write_row_receipt(char *text, int size);

/* ---------- wal_scan.c ---------- */

typedef void (*RecordVisitor) (XLogReaderState *record, void *arg);

extern XLogRecPtr scan_wal(List *history, XLogRecPtr from, XLogRecPtr end, RecordVisitor visit, void *arg);

#pragma GCC visibility pop

#endif							/* REGENT_PROXY_H */
