/*
 * shadow.h - the shadow of one row while a write of this region changes it.
 */
#ifndef REGENT_SHADOW_H
#define REGENT_SHADOW_H

#include "json.h"
#include "layout.h"

#pragma GCC visibility push(hidden)

typedef struct Shadow
{
	Layout	   *layout;
	Relation	relation;
	TupleTableSlot *stored;		/* empty unless find_shadow() has found one */
	bool		is_first;		/* make_first_shadow() has made it */
	int64		place;			/* of its state, from before the shadow was written */
	Datum		key[INDEX_MAX_KEYS + SHADOW_COLUMNS];	/* and the other columns behind it */
	bool		key_nulls[INDEX_MAX_KEYS + SHADOW_COLUMNS];
	Datum	   *values;			/* those others */
	bool	   *nulls;
} Shadow;

/* The caller sets the key. */
extern void open_shadow(Shadow *shadow, Layout *layout, Relation shadows);
extern void close_shadow(Shadow *shadow);

/* It takes no lock.  Instead, store_shadow() returns false, without a change, if another transaction came first. */
extern bool find_shadow(Shadow *shadow);
extern bool store_shadow(Shadow *shadow);

/* Whether this transaction has written a row version. */
extern bool is_own_version(TupleTableSlot *row);

/* regent.empty_shadow_N and regent.first_shadow_N.  The second returns false if only the SQL can make it. */
extern void make_empty_shadow(Shadow *shadow, int64 generation);
extern bool make_first_shadow(Shadow *shadow, TupleTableSlot *row);

extern void set_field(Shadow *shadow, int field, Datum value);

/* For STAMPS, EVENTS and RECORDS, padded to the length that the layout has now. */
extern Datum *elements_of(Shadow *shadow, int field);
extern void set_elements(Shadow *shadow, int field, Datum *elements);

/* Adds an event of this writer to the vector, and returns its number. */
extern int64 add_event(Shadow *shadow);

/* regent.write_counter, such that the total becomes this numeric. */
extern Datum counter_with_total(Datum counter, Datum total, const char *writer, int64 event);
extern Datum numeric_in_column(Column *column, TupleTableSlot *row);

/* regent.to_texts_N.  Like all rows here, this one has all its values extracted. */
extern Datum texts_of_row(Layout *layout, TupleTableSlot *row);

/* The same with markers for the result of omitted_columns(). */
extern Datum texts_without(Layout *layout, TupleTableSlot *row, const bool *is_omitted);

/* regent.send_N for the state of a shadow, with one more pair or NULL. */
extern void send_state(Shadow *shadow, Datum texts, JsonbPair *extra);

/* capture_keyless.c.  It returns why the SQL has to record that a copy of the row was added or removed, or NULL. */
extern const char *record_copies(Shadow *shadow, TupleTableSlot *row, int added);

#pragma GCC visibility pop

#endif
