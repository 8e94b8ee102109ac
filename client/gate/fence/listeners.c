/*
 * listeners.c - the only ways in which the fence reaches the other parts.
 */
#include "postgres.h"

#include "gate.h"

const Listener *listeners[MOST_LISTENERS];
int			listener_count = 0;

static bool
no(void)
{
	return false;
}

ClientQuestions client = {no, no, no, no, no};

void
add_listener(const Listener *listener)
{
	if (listener_count == MOST_LISTENERS)
		elog(FATAL, "regent gate: too many listeners");
	listeners[listener_count++] = listener;
}

bool
are_verdicts_held(void)
{
	bool		is_held = false;

	TELL_LISTENERS(before_verdict, &is_held);
	return is_held;
}
