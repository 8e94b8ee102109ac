/*
 * state.c - what kind of session this is, and how far it has come.  Every other file may ask, and this one calls none.
 */
#include "postgres.h"

#include "storage/ipc.h"

#include "proxy.h"

/* ReadyForQuery messages sent so far.  The proxy counts them too. */
uint64		ready_count = 0;

/* From BEGIN until the session is idle.  IsTransactionBlock() is also true within an exception handler. */
bool		is_in_block = false;

bool		has_reports = false;
bool		is_pooled = false;

bool
is_proxied(void)
{
	return has_reports;
}

/* Login triggers and the cleanup at exit are no statements of the proxy's client. */
bool
serves_proxy(void)
{
	return ready_count > 0 && !proc_exit_inprogress;
}
