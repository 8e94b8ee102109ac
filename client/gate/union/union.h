/*
 * union.h - all that the gate's part for unions offers.  tables.h, batches.h and ddl.h list its files.
 */
#ifndef REGENT_UNION_H
#define REGENT_UNION_H

#pragma GCC visibility push(hidden)

extern void install_union(void);

#pragma GCC visibility pop

#endif
