/*
 * context.h - errors, warnings and logged lock waits name what is being applied.
 *
 * Each function pushes an error context.  Its caller ends that with
 * `error_context_stack = x.context.previous`, and keeps the arguments until then.
 */
#ifndef REGENT_CONTEXT_H
#define REGENT_CONTEXT_H

#include "utils/jsonb.h"

#pragma GCC visibility push(hidden)

typedef struct ArrivingBatch
{
	ErrorContextCallback context;
	const char *writer;
	int64		number;
} ArrivingBatch;

typedef struct ArrivingRow
{
	ErrorContextCallback context;
	int			table_number;
	JsonbContainer *state;		/* or NULL, for what concerns the whole table */
} ArrivingRow;

extern void name_batch_in_errors(ArrivingBatch *batch, const char *writer, int64 number);
extern void name_row_in_errors(ArrivingRow *row, int table_number, JsonbContainer *state);

#pragma GCC visibility pop

#endif
