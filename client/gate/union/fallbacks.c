/*
 * fallbacks.c - counts what the union does in C, and what it leaves to SQL.
 *
 * The schema has no function in C, so the view regent.code_paths reads the
 * counters from a setting.  They include work that was rolled back.
 */
#include "postgres.h"

#include <time.h>

#include "common/hashfn.h"
#include "miscadmin.h"
#include "storage/shmem.h"
#include "storage/spin.h"
#include "utils/guc.h"
#include "utils/json.h"

#include "fallbacks.h"

#define BUCKET_COUNT 64
#define BUCKET_SIZE 8

typedef struct Path
{
	Oid			database;
	Step		step;
	char		reason[48];		/* empty for what C has handled */
} Path;

typedef struct Counter
{
	Path		path;
	time_t		used_at;
	int64		total;
	int64		this_minute;	/* that of used_at */
	int64		last_minute;
} Counter;

typedef struct Bucket
{
	slock_t		lock;
	Counter		counters[BUCKET_SIZE];
} Bucket;

static const char *const step_names[] = {
	[STEP_CAPTURE] = "capture", [STEP_SEAL] = "seal", [STEP_STORE] = "store", [STEP_APPLY] = "apply", [STEP_JOIN] = "join"
};

bool		fast_paths = true;
static Bucket *buckets = NULL;

/* A new path takes the counter that was unused for longest, so dropped databases need no cleanup. */
static Counter *
counter_of(Bucket *bucket, const Path *path)
{
	Counter    *oldest = bucket->counters;

	for (Counter *counter = bucket->counters; counter < bucket->counters + BUCKET_SIZE; counter++)
	{
		if (memcmp(&counter->path, path, sizeof(Path)) == 0)
			return counter;
		if (counter->used_at < oldest->used_at)
			oldest = counter;
	}
	*oldest = (Counter) {.path = *path};
	return oldest;
}

static void
advance(Counter *counter, time_t now)
{
	int64		minutes = now / 60 - counter->used_at / 60;

	/* Another process may have read the clock later, and got the lock first. */
	if (minutes == -1)
		return;
	if (minutes != 0)
	{
		counter->last_minute = minutes == 1 ? counter->this_minute : 0;
		counter->this_minute = 0;
	}
	counter->used_at = now;
}

void
count_fallbacks(Step step, const char *reason, int count)
{
	Path		path = {.database = MyDatabaseId, .step = step};
	time_t		now = time(NULL);
	Bucket	   *bucket;
	Counter    *counter;

	if (!buckets || !fast_paths || count == 0)
		return;
	strlcpy(path.reason, reason, sizeof(path.reason));
	bucket = &buckets[hash_bytes((unsigned char *) &path, sizeof(path)) % BUCKET_COUNT];
	SpinLockAcquire(&bucket->lock);
	counter = counter_of(bucket, &path);
	advance(counter, now);
	counter->total += count;
	counter->this_minute += count;
	SpinLockRelease(&bucket->lock);
}

void
count_handled(Step step, int count)
{
	count_fallbacks(step, "", count);
}

bool
fall_back(Step step, const char *reason)
{
	count_fallbacks(step, reason, 1);
	return false;
}

/* The counters of this database, as a JSON array. */
static const char *
show_work(void)
{
	StringInfo	list = makeStringInfo();

	for (int place = 0; buckets && OidIsValid(MyDatabaseId) && place < BUCKET_COUNT; place++)
	{
		Counter		counters[BUCKET_SIZE];

		SpinLockAcquire(&buckets[place].lock);
		memcpy(counters, buckets[place].counters, sizeof(counters));
		SpinLockRelease(&buckets[place].lock);
		for (Counter *counter = counters; counter < counters + BUCKET_SIZE; counter++)
		{
			if (counter->path.database != MyDatabaseId)
				continue;
			advance(counter, time(NULL));
			appendStringInfo(list, "%s{\"step\": \"%s\", \"reason\": ", list->len > 0 ? ", " : "", step_names[counter->path.step]);
			escape_json(list, counter->path.reason);
			appendStringInfo(list, ", \"total\": " INT64_FORMAT ", \"recent\": " INT64_FORMAT "}",
							 counter->total, counter->this_minute + counter->last_minute);
		}
	}
	return psprintf("[%s]", list->data);
}

void
define_fallbacks(void)
{
	static char *unused;

	DefineCustomBoolVariable("regent.fast_capture", "Records, sends and applies the usual writes to shared tables without PL/pgSQL.",
							 NULL, &fast_paths, true, PGC_SUSET, GUC_NOT_IN_SAMPLE, NULL, NULL, NULL);
	DefineCustomStringVariable("regent.union_work", "Shows what the union of this database has done in C and in SQL.",
							   NULL, &unused, "", PGC_INTERNAL, GUC_NOT_IN_SAMPLE | GUC_DISALLOW_IN_FILE | GUC_NO_SHOW_ALL | GUC_NO_RESET_ALL,
							   NULL, NULL, show_work);
}

Size
fallbacks_size(void)
{
	return BUCKET_COUNT * sizeof(Bucket);
}

void
fallbacks_startup(void)
{
	bool		found;

	buckets = ShmemInitStruct("regent_gate fallbacks", fallbacks_size(), &found);
	if (found)
		return;
	memset(buckets, 0, fallbacks_size());
	for (int place = 0; place < BUCKET_COUNT; place++)
		SpinLockInit(&buckets[place].lock);
}
