/*
 * partial.h - states that leave unchanged large values out.
 */
#ifndef REGENT_PARTIAL_H
#define REGENT_PARTIAL_H

#include "json.h"
#include "layout.h"

#pragma GCC visibility push(hidden)

/* In bytes, as in regent.marker_statements and regent.omit_statements. */
#define LARGE_VALUE 2000

/* The key that only a partial state has. */
#define PARTIAL_KEY "u"

/* Whether an update omits each column of the layout, or NULL if it omits none.  It reads no value. */
extern bool *omitted_columns(Layout *layout, TupleTableSlot *row, const bool *is_changed);

extern JsonbValue marker_of(Column *column);

/* The place of the stamp if this value of a row is a marker, or else -1.  It can be NULL. */
extern int	marked_place(JsonbValue *value);

/* regent.supersede. */
extern Jsonb *with_earlier_values(Jsonb *earlier, Jsonb *later);

/* Whether the text of a row may be too large for a state. */
extern bool is_huge(Layout *layout, TupleTableSlot *row);

#pragma GCC visibility pop

#endif
