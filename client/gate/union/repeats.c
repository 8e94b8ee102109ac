/*
 * repeats.c - finds the hashes that occur more than once, in bounded memory.
 */
#include "postgres.h"

#include "catalog/pg_operator.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/tuplesort.h"

#include "../compat.h"
#include "repeats.h"

/* The filter has this many bits for each hash, up to a limit. */
#define BITS_FOR_EACH 64
#define MOST_BITS ((uint64) 1 << 26)

struct Repeats
{
	Tuplesortstate *hashes;
	uint64		bit_count;
	uint8	   *filter;			/* NULL if nothing is repeated */
};

Repeats *
begin_counting(void)
{
	Repeats    *repeats = palloc0(sizeof(Repeats));

	repeats->hashes = tuplesort_begin_datum(INT8OID, Int8LessOperator, InvalidOid, false, work_mem, NULL, TUPLESORT_NONE);
	return repeats;
}

void
count_hash(Repeats *repeats, uint64 hash)
{
	if (hash == NO_HASH)
		return;
	tuplesort_putdatum(repeats->hashes, UInt64GetDatum(hash), false);
	repeats->bit_count = Min(repeats->bit_count + BITS_FOR_EACH, MOST_BITS);
}

void
end_counting(Repeats *repeats)
{
	uint64		former = NO_HASH;
	Datum		hash;
	bool		is_null;

	tuplesort_performsort(repeats->hashes);
	for (; next_sorted(repeats->hashes, &hash, &is_null); former = DatumGetUInt64(hash))
	{
		uint64		bit = former % repeats->bit_count;

		if (DatumGetUInt64(hash) != former)
			continue;
		if (!repeats->filter)
			repeats->filter = palloc0(repeats->bit_count / BITS_PER_BYTE);
		repeats->filter[bit / BITS_PER_BYTE] |= 1 << bit % BITS_PER_BYTE;
	}
	tuplesort_end(repeats->hashes);
}

bool
has_repeats(Repeats *repeats)
{
	return repeats->filter != NULL;
}

bool
may_be_repeated(Repeats *repeats, uint64 hash)
{
	uint64		bit = repeats->filter ? hash % repeats->bit_count : 0;

	return repeats->filter && hash != NO_HASH && repeats->filter[bit / BITS_PER_BYTE] >> bit % BITS_PER_BYTE & 1;
}
