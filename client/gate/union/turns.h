/*
 * turns.h - how a second applier works beside one that has a large batch.
 */
#ifndef REGENT_TURNS_H
#define REGENT_TURNS_H

#pragma GCC visibility push(hidden)

typedef enum Turn
{
	TURN_REFUSED,
	TURN_ALONE,
	TURN_BESIDE					/* another session has a large batch, and stays between two of its parts */
} Turn;

/* It lasts until the transaction ends. */
extern Turn take_turn(void);

/* After TURN_ALONE.  Returns false for a second applier, and while a session waits to exclude all appliers. */
extern bool claim_large_batch(void);

/* Between two parts of that batch.  A waiting applier gets one transaction. */
extern void pass_turn(void);

/* Works in a subtransaction.  Returns NULL, or the error after which that was rolled back. */
extern ErrorData *error_of_attempt(void (*work) (void *argument), void *argument);

/* For TURN_BESIDE.  Returns false, without any change, if the work meets a lock. */
extern bool work_unless_locked(void (*work) (void *argument), void *argument);

#pragma GCC visibility pop

#endif
