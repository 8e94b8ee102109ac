/*
 * chunks.h - writes the states of a statement into few rows of the outbox.
 */
#ifndef REGENT_CHUNKS_H
#define REGENT_CHUNKS_H

#include "layout.h"

#pragma GCC visibility push(hidden)

/* The place for a state whose shadow is written next.  It is odd, so no row that the SQL writes has it. */
extern int64 next_place(void);

/* The caller has locked the outbox. */
extern void append_state(Layout *layout, int64 place, Datum state);

/* Before any SQL can read the outbox or write to it. */
extern void write_chunks(void);

extern void chunks_hooks(void);

#pragma GCC visibility pop

#endif
