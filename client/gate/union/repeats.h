/*
 * repeats.h - finds the hashes that occur more than once, in bounded memory.
 */
#ifndef REGENT_REPEATS_H
#define REGENT_REPEATS_H

#pragma GCC visibility push(hidden)

/* It is never repeated.  So no real hash may have this value. */
#define NO_HASH 0

typedef struct Repeats Repeats;

extern Repeats *begin_counting(void);
extern void count_hash(Repeats *repeats, uint64 hash);
extern void end_counting(Repeats *repeats);

/* After the counting.  The second can also say yes of a hash that has occurred once. */
extern bool has_repeats(Repeats *repeats);
extern bool may_be_repeated(Repeats *repeats, uint64 hash);

#pragma GCC visibility pop

#endif
