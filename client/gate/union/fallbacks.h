/*
 * fallbacks.h - the switch for the union's paths in C, and their counters.
 *
 * The SQL defines each step.  C handles the usual case and leaves the rest to it.
 */
#ifndef REGENT_FALLBACKS_H
#define REGENT_FALLBACKS_H

#pragma GCC visibility push(hidden)

/* Capture and join count rows, and the others batches. */
typedef enum Step
{
	STEP_CAPTURE,
	STEP_SEAL,
	STEP_STORE,
	STEP_APPLY,
	STEP_JOIN
} Step;

/* The setting regent.fast_capture.  While it is off, SQL does every step, and nothing is counted. */
extern bool fast_paths;

extern void count_handled(Step step, int count);

/* Administrators read the reason.  It is a fixed phrase of under 48 bytes. */
extern void count_fallbacks(Step step, const char *reason, int count);

/* Counts one fallback, and returns false. */
extern bool fall_back(Step step, const char *reason);

extern void define_fallbacks(void);
extern Size fallbacks_size(void);
extern void fallbacks_startup(void);

#pragma GCC visibility pop

#endif
