/*
 * joining.h - what the files behind join.h share.
 *
 *	join.c	the states of one part: subtransaction, role and fallback
 *	join_row.c	one state, as regent.join_N
 *	join_rules.c	vectors and counters, as rules.sql
 *	join_sets.c	sets, flags and maps, as rules.sql
 *	join_losses.c	lost writes, as losses.sql
 *	join_values.c	reads texts, and calls the table's functions
 *	join_table.c	finds and writes the table's rows
 */
#ifndef REGENT_JOINING_H
#define REGENT_JOINING_H

#include "executor/executor.h"

#include "json.h"
#include "layout.h"

#pragma GCC visibility push(hidden)

/* The values of a row, in the order of its layout's columns. */
typedef NullableDatum *Row;

/* The table while one part is joined.  All of it is in the executor's memory. */
typedef struct Target
{
	Layout	   *layout;
	EState	   *executor;
	Relation	table;
	Relation	shadows;
	TupleTableSlot *shadow;
	struct Writing *writing;
	struct Reader *readers;		/* one for each column */
	ResultRelInfo *conflicts;	/* opened at the first loss */
	FmgrInfo	join;			/* these are looked up at their first call */
	FmgrInfo	note;
	FmgrInfo	first_shadow;
	FmgrInfo	find_parents;
	int			joined_count;
	int			concurrent_count;
	int			new_count;		/* of the latest states, those in a row whose key was unknown */
	struct Guessing *guessing;
} Target;

/* After some new keys, the next is inserted without a lookup.  If it does exist, a unique index raises an error. */
typedef struct Guessing
{
	int			after;			/* so many new keys */
	bool		has_guessed;
} Guessing;

/* What states and shadows have in common. */
typedef struct History
{
	int32		generation;
	Jsonb	   *vector;
	Jsonb	   *deleted;		/* or NULL */
	Jsonb	   *overwrites;
	int64	   *stamps;
	Jsonb	  **records;
} History;

/* A state has left this stamp out, together with its value. */
#define NO_STAMP PG_INT64_MIN

/* The join of one state. */
typedef struct RowJoin
{
	Target	   *target;
	Layout	   *layout;
	JsonbContainer *state;
	JsonbContainer *texts;
	Row			incoming;		/* read on demand, by incoming_value() */
	bool	   *is_read;
	Row			present;		/* NULL without a row */
	Row			merged;
	History		theirs;
	History		ours;
	History		joined;
	Datum		events;
	Jsonb	   *counted;		/* or NULL */
	bool		has_shadow;
	bool		is_concurrent;
	List	   *losses;
} RowJoin;

/* Returns NULL, or why regent.join_N has to do it.  Then nothing has changed. */
extern const char *join_row(Target *target, JsonbContainer *state);

/* join_rules.c.  Any error hands the part to the SQL, which decides what becomes of a malformed state. */
extern void expect_of_state(bool condition);
extern JsonbValue *state_field(JsonbContainer *object, const char *key);
extern JsonbContainer *state_container(JsonbValue *value, uint32 kind);
extern int64 state_integer(JsonbValue *value);
extern bool is_same_json(Jsonb *one, Jsonb *other);
extern Jsonb *join_vectors(Jsonb *ours, Jsonb *theirs);
extern Jsonb *join_overwrites(Jsonb *ours, Jsonb *theirs);
extern Jsonb *join_counters(Jsonb *ours, Jsonb *theirs);
extern char *counter_total(Jsonb *counter);

/* join_sets.c, for a column whose two records differ */
extern void join_collection(RowJoin *join, int index);

/* join_losses.c */
extern void add_loss(RowJoin *join, Datum texts, int64 winning_stamp);
extern void judge_stamps(RowJoin *join, int place);
extern void note_losses(RowJoin *join);

/* join_values.c */
extern void make_readers(Target *target);
extern NullableDatum read_total(Target *target, int column, char *total);
extern NullableDatum incoming_value(RowJoin *join, int column);
extern void check_domains(RowJoin *join);
extern JsonbValue json_text(Target *target, int column, NullableDatum value);
extern char *call_join(Target *target, JsonbValue *state);
extern void call_note(Target *target, const char *what, Datum detail);
extern Datum call_first_shadow(Target *target, Row present);
extern void call_find_parents(Target *target, Row merged, Row present);

/* join_table.c.  Closing fires the triggers that check foreign keys and deferrable constraints. */
extern bool has_replica_actions(Relation relation);
extern Target *open_target(Layout *layout, Relation table, EState *executor);
extern void close_target(Target *target);
extern ResultRelInfo *open_result(EState *executor, Relation relation, Index place);

/* Returns NULL if there is no such row.  change_row() then writes the row of that key, or deletes it for NULL. */
extern Row	lock_row(Target *target, Datum *key);
extern void expect_no_row(Target *target, Datum *key);
extern void change_row(Target *target, Row row);

#pragma GCC visibility pop

#endif
