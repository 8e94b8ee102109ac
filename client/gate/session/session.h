/*
 * session.h - all that the server side of regent-proxy offers.  proxy.h lists its files.
 */
#ifndef REGENT_SESSION_H
#define REGENT_SESSION_H

#pragma GCC visibility push(hidden)

/* What it notes of a result is there before the fence refuses that result. */
extern void install_session_behind_fence(void);

/* Its own refusals come before the fence waits for a lease. */
extern void install_session_before_fence(void);

#pragma GCC visibility pop

#endif
