/*
 * packing.h - a part as the bytes in which it is stored.
 */
#ifndef REGENT_PACKING_H
#define REGENT_PACKING_H

#include "utils/jsonb.h"

#pragma GCC visibility push(hidden)

/* PostgreSQL would leave a small value as it is, and compress a large one again for each row of the journal. */
extern Datum compressed_content(Jsonb *content);

/* regent.dialect and regent.packed. */
extern char *own_dialect(void);
extern Datum packed_content(Datum content);

/* regent.unpacked.  `stored` gets the same value as it has arrived, so it need not be compressed again. */
extern Jsonb *unpacked_content(Datum packed, Datum *stored);

#pragma GCC visibility pop

#endif
