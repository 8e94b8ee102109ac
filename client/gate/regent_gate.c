/*
 * regent_gate.c - installs the three parts of the gate.
 *
 *	fence/		no commit is acknowledged without a lease
 *	session/	what serves regent-proxy
 *	union/		shared tables and schema changes, from PostgreSQL 15 on
 *
 * The fence knows neither of the others, and they do not know each other.
 * `make PARTS=` builds it alone.
 */
#include "postgres.h"

#include "fmgr.h"
#include "miscadmin.h"

#include "compat.h"
#include "fence/fence.h"
#ifdef WITH_session
#include "session/session.h"
#endif
#ifdef WITH_union
#include "union/union.h"
#endif

PG_MODULE_MAGIC;

void		_PG_init(void);

/*
 * A hook that is installed later runs earlier, and around the others.  So a statement passes
 *
 *	the session, the fence's first check, the session again, the union, PostgreSQL
 *
 * and returns the same way.  The fence tells its listeners in the order of their installation.
 */
void
_PG_init(void)
{
	if (!process_shared_preload_libraries_in_progress)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("regent_gate must be loaded by shared_preload_libraries"),
				 errhint("Add it there, and restart PostgreSQL.")));

#ifdef WITH_union
	install_union();
#endif
#ifdef WITH_session
	install_session_behind_fence();
#endif
	install_fence();
#ifdef WITH_session
	install_session_before_fence();
#endif
	reserve_prefix("regent");
}
