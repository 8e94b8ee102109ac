/*
 * ddl.h - what the files share that replicate the schema changes of a union.
 *
 *	ddl.c			calls client/union/sql/ddl around each statement
 *	ddl_describe.c	what only the parse tree knows of a statement
 *	ddl_json.c		the JSON in which they describe it
 *	ddl_objects.c	the objects that a statement has touched
 *	ddl_replay.c	runs a statement of the home region in another one
 *	ddl_watch.c		restricts a statement at home, and notes what it uses
 *	ddl_settings.c	the settings that travel with it
 *	ddl_writes.c	stops writes to shared tables that would not be captured
 *
 * docs/internals/protocol/schema.md has the protocol.
 */
#ifndef REGENT_DDL_H
#define REGENT_DDL_H

#include "fmgr.h"
#include "lib/stringinfo.h"
#include "catalog/objectaccess.h"
#include "nodes/parsenodes.h"
#include "nodes/plannodes.h"

#include "../compat.h"

#pragma GCC visibility push(hidden)

typedef enum Reach
{
	REACH_LOCAL,				/* temporary objects, or this server alone */
	REACH_SHARED,				/* a permanent relation */
	REACH_UNKNOWN				/* local if it turns out to use a temporary object */
} Reach;

/* ---------- ddl.c ---------- */

extern void ddl_hooks(void);
extern void seal_schema_changes(void);

/* ---------- ddl_describe.c ---------- */

extern Reach reach_of(Node *stmt);
extern bool is_concurrent(Node *stmt);
extern char *describe_statement(PlannedStmt *pstmt, const char *source, bool is_nested);
extern char *describe_conversions(Node *stmt);

/* ---------- ddl_json.c ---------- */

extern void separate(StringInfo json);
extern void add_json(StringInfo json, const char *key, const char *value);
extern void add_text(StringInfo json, const char *key, const char *value);
extern void add_flag(StringInfo json, const char *key, bool value);
extern void add_oids(StringInfo json, const char *key, List *oids);

/* ---------- ddl_replay.c ---------- */

extern bool run_replay_command(Node *stmt);
extern PlannedStmt *adapt_for_replay(PlannedStmt *pstmt, const char *source);
extern bool is_replaying(void);
extern bool is_restoring_region(void);
extern bool is_script_of_superuser(Node *stmt);
extern List **function_options(Node *stmt);
extern void forbid_shared_writes(void);

/* ---------- ddl_watch.c ---------- */

typedef struct Watch Watch;

extern void watch_hooks(void);
extern Watch *begin_watch(Node *stmt);
extern void end_watch(Watch *own);
extern bool is_watching(void);
extern void watch_relation(Oid relation, bool is_written);
extern void watch_utility(Node *stmt);
extern Datum call_unwatched(PGFunction function, FunctionCallInfo call);
extern bool was_only_temporary(Watch *own);
extern void describe_use(StringInfo json, Watch *own);

/* ---------- ddl_settings.c ---------- */

extern void add_settings(StringInfo json);
extern void watch_custom_settings(void);
extern void unwatch_custom_settings(void);
extern void add_custom_settings(StringInfo json);
extern List *stored_settings(Node *stmt);
extern void add_stored_settings(StringInfo json, Node *stmt);

/* ---------- ddl_writes.c ---------- */

#define FORBIDS_WRITES "regent_union.forbids_writes"

typedef struct Truncation
{
	MemoryContext memory;
	List	   *tables;
} Truncation;

extern Truncation *truncation;

extern void write_hooks(void);
extern void note_function_start(Oid function);
extern void note_truncation(Oid relation);

/* ---------- ddl_objects.c ---------- */

extern void list_object(StringInfo objects, ObjectAccessType access, Oid catalog, Oid object, int column, void *detail);
extern char *describe_objects(StringInfo objects, Node *stmt);

/* ---------- schema.c ---------- */

extern bool is_tracked(void);
extern Oid	schema_of(Oid catalog, Oid object);

/* ---------- locks.c ---------- */

extern void union_lock_hooks(void);
extern bool holds_schema_lock(void);
extern void release_schema_lock(void);

#pragma GCC visibility pop

#endif							/* REGENT_DDL_H */
