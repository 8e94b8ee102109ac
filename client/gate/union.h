/*
 * union.h - the files of the gate that serve the shared tables of a union.
 *
 *	union_rights.c	runs the functions of a table as its owner
 *	union_capture.c	records the usual inserts and updates without PL/pgSQL
 *
 * The schema "regent" has no function in C.  The gate steps in when one of its
 * PL/pgSQL functions is called, so a dump can be restored without the gate.
 */
#ifndef REGENT_UNION_H
#define REGENT_UNION_H

#include "commands/trigger.h"

#pragma GCC visibility push(hidden)

extern void union_hooks(void);
extern void define_capture(void);

/* Returns false, without any change, for an event that the trigger's own function has to record. */
extern bool capture_event(TriggerData *event);

/* Whether an update changes no column that regent.adjust_N looks at.  False in doubt. */
extern bool needs_no_adjustment(TriggerData *event);

/* Until AtEOXact_GUC() with the returned level. */
extern int	use_safe_path(void);

#pragma GCC visibility pop

#endif
