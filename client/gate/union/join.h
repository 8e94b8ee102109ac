/*
 * join.h - joins arriving states into a shared table without PL/pgSQL.
 */
#ifndef REGENT_JOIN_H
#define REGENT_JOIN_H

#include "fmgr.h"
#include "utils/jsonb.h"

#pragma GCC visibility push(hidden)

/*
 * Joins an array of states in a subtransaction.  Returns NULL, or the states that
 * are left to regent.apply_in_sql.  Those are all of them if one needs
 * regent.translate_states first.  The caller is a superuser with a snapshot.
 */
extern Jsonb *join_states(int table_number, JsonbValue *states);

/* Stands in for regent.join_in_gate. */
extern Datum join_in_gate(PG_FUNCTION_ARGS);

#pragma GCC visibility pop

#endif
