/*
 * parts.h - packs the entries of the outbox into the parts of one batch.
 */
#ifndef REGENT_PARTS_H
#define REGENT_PARTS_H

#include "utils/jsonb.h"

#pragma GCC visibility push(hidden)

/* What the entries of a part have in common.  Its bytes sort in the order of the parts, and it has no padding. */
typedef struct Subject
{
	uint32		table;			/* big-endian, or NO_TABLE */
	char		kind[11];
	bool		is_copy;
} Subject;

#define NO_TABLE PG_UINT32_MAX

typedef struct Packer Packer;

/* Each part is stored and published as soon as it is full. */
extern Packer *begin_packing(int64 number, Jsonb *seen);
extern void pack_entry(Packer *packer, const Subject *subject, Jsonb *content);
extern void end_packing(Packer *packer);

#pragma GCC visibility pop

#endif
