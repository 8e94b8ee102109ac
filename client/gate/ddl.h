/*
 * ddl.h - what the files share that replicate the schema changes of a union.
 *
 *	ddl.c			calls client/union/sql/ddl around each statement
 *	ddl_describe.c	what only the parse tree knows of a statement
 *	ddl_replay.c	runs a statement of the home region in another one
 *
 * docs/internals/protocol/schema.md has the protocol.
 */
#ifndef REGENT_DDL_H
#define REGENT_DDL_H

#include "nodes/parsenodes.h"
#include "nodes/plannodes.h"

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

/* ---------- ddl_replay.c ---------- */

extern bool run_replay_command(Node *stmt);
extern PlannedStmt *adapt_for_replay(PlannedStmt *pstmt, const char *source);
extern bool is_restoring_region(void);

#pragma GCC visibility pop

#endif							/* REGENT_DDL_H */
