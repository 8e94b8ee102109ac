/*
 * json.h - builds and reads the JSON of shadows and states.
 */
#ifndef REGENT_JSON_H
#define REGENT_JSON_H

#include "utils/jsonb.h"

#pragma GCC visibility push(hidden)

#define JSON_NULL ((JsonbValue) {.type = jbvNull})

extern JsonbValue json_string(const char *text);
extern JsonbValue json_number(int64 number);
extern JsonbValue json_container(Datum datum);
extern JsonbPair json_pair(const char *key, JsonbValue value);

/* A nested value must be a json_container().  The keys must differ, and are sorted in place. */
extern Datum build_array(const JsonbValue *elements, int count);
extern Datum build_object(JsonbPair *pairs, int count);
extern Datum empty_object(void);

/* The order of two JsonbPairs in a stored object. */
extern int	compare_keys(const void *one, const void *other);

/* NULL for a missing key. */
extern JsonbValue *value_at(JsonbContainer *object, const char *key);

/* The table's owner can write its shadow, so nothing in there is trusted.  These raise an error for another form. */
extern void expect_of_shadow(bool condition);
extern JsonbContainer *object_in(Datum datum);
extern Datum with_pair(Datum object, const char *key, JsonbValue value);
extern Datum numeric_of(JsonbValue *value);

/* 0 for a missing key. */
extern int64 number_at(Datum object, const char *key);

#pragma GCC visibility pop

#endif
