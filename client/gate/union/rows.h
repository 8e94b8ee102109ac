/*
 * rows.h - finds and writes rows without a statement.
 *
 * Nothing here checks a privilege or increments the command counter.
 */
#ifndef REGENT_ROWS_H
#define REGENT_ROWS_H

#include "access/skey.h"
#include "executor/tuptable.h"
#include "nodes/lockoptions.h"
#include "storage/lockdefs.h"
#include "utils/relcache.h"
#include "utils/snapshot.h"

#pragma GCC visibility push(hidden)

/* A unique B-tree with its equality operators. */
typedef struct KeyIndex
{
	Oid			index;
	int			count;
	ScanKeyData keys[FLEXIBLE_ARRAY_MEMBER];
} KeyIndex;

extern KeyIndex *describe_key(Oid index, MemoryContext memory);

/* As SELECT does, without and with a locking clause.  `key` has no null, and `found` is from table_slot_create(). */
extern bool find_by_key(Relation relation, KeyIndex *index, Datum *key, TupleTableSlot *found);
extern bool lock_by_key(Relation relation, KeyIndex *index, Datum *key, LockTupleMode mode, TupleTableSlot *found);

/* Whether the next three can write it: a heap with no enabled trigger, no check, and only B-trees on columns. */
extern bool is_plain(Relation relation);
extern void insert_plain(Relation relation, Datum *values, bool *nulls);

/* Returns false, without waiting and without a change, if the key exists or another transaction is writing it. */
extern bool insert_plain_if_new(Relation relation, Datum *values, bool *nulls);

/* Needs no lock on the row.  Returns false, without a change, if another transaction has replaced that version. */
extern bool update_plain(Relation relation, ItemPointer former, Datum *values, bool *nulls);

/* A column whose type is passed by value.  They return false for a null.  The second names a table in the schema "regent". */
extern bool read_first_row(Oid table, const char *column, Snapshot snapshot, Datum *value);
extern bool read_only_row(const char *table, const char *column, Snapshot snapshot, Datum *value);

/* pg_sequence_last_value(), which does check the privilege. */
extern int64 last_value_or(Oid sequence, int64 unused);

#pragma GCC visibility pop

#endif
