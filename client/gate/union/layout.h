/*
 * layout.h - what the gate knows of a shared table.
 */
#ifndef REGENT_LAYOUT_H
#define REGENT_LAYOUT_H

#include "../compat.h"
#include "rows.h"

#pragma GCC visibility push(hidden)

/* Stamps count from 2020, and PostgreSQL from 2000. */
#define STAMP_EPOCH INT64CONST(631152000000000)
#define MARK_BITS 12
#define MARK_MASK ((1 << MARK_BITS) - 1)

/* The columns of a shadow after its key. */
enum { GENERATION, VECTOR, DELETED, LAST, STAMPS, EVENTS, RECORDS, OVERWRITES, COUNTED, SHADOW_COLUMNS };

/* EXTREME is max or min.  COLLECTION is a set, a flag or a map. */
typedef enum { KEY, STAMPED, COUNTER, EXTREME, COLLECTION } Merging;

/* How a value becomes its text.  USER_CAST is left to the SQL. */
typedef enum { BY_OUTPUT, BY_CAST, AS_STORED, USER_CAST } Spelling;

/* A regent.field. */
typedef struct Column
{
	char	   *name;
	char	   *rule;
	char	   *read_as;		/* NULL if the text is cast straight to the type */
	int			index;			/* in the tuple, from 0 */
	int			place;			/* in the key, the stamps or the records, from 0; or -1 */
	Merging		merging;
	Spelling	spelling;
	FmgrInfo	to_text;
} Column;

typedef struct Layout
{
	Oid			relation;		/* the table or partition that `columns` describes */
	Oid			table;			/* the shared table */
	Oid			owner;			/* of that */
	char	   *name;			/* of that, with its schema */
	bool		is_current;		/* any new lock can clear it */
	MemoryContext memory;

	int			number;
	int			version;
	bool		has_policy;
	bool		deletes_win;
	bool		is_owned;
	bool		is_keyless;		/* then all columns count as its key, and that of the shadow is their hash */
	bool		applies_as_owner;
	bool		has_claims;		/* a unique index has the rule "first" */
	bool		has_parents;	/* regent.join_N looks for missing parents */
	bool		has_user_cast;	/* text_of() cannot spell some column */

	int			column_count;
	int			key_count;
	Column	   *columns;		/* the stored ones: first the key, then by name */
	int			stamp_count;	/* with the places of dropped columns */
	int			record_count;

	Oid			schema;			/* regent */
	int			revision;		/* of that */
	Oid			shadow;			/* it has the expected columns, a plain index and no trigger */
	KeyIndex   *shadow_key;
	KeyIndex   *row_key;		/* see table_key() */
	bool		has_sought_key;
	Oid			trigger_function;
	Oid			generation;
	Oid			outbox;
	bool		can_send;		/* false while a trigger of the outbox refuses writes */

	int			region;
	int			timeline;
	int			mark;
	char	   *writer;
} Layout;

/*
 * Both return NULL if the table is left to the SQL.  They run no SQL and need no rights.  A layout can be read until the
 * transaction ends.  The second locks the table, which may be a partitioned one.
 */
extern Layout *layout_of(Relation relation);
extern Layout *layout_of_number(int number, LOCKMODE lock);

/* For messages.  It reads no catalog, so the result may be outdated, or NULL. */
extern Layout *known_layout(int number);

/* Such as regent.to_row_N for "to_row", or InvalidOid.  `argument` is the type of its only one, if it has one. */
extern Oid	numbered_function(Layout *layout, const char *prefix, Oid argument);

/* Such as the sequence regent.joined_N for "joined", or InvalidOid. */
extern Oid	numbered_relation(Layout *layout, const char *prefix);

/* The unique index on the key of `layout->relation`, or NULL. */
extern KeyIndex *table_key(Layout *layout, Relation relation);

/* regent.timeline.  Once a session can write, it stays. */
extern int	present_timeline(void);

/* As in regent.to_texts_N, under the caller's settings. */
extern char *text_of(Column *column, Datum value);

extern char *body_of(Oid function);

#pragma GCC visibility pop

#endif
