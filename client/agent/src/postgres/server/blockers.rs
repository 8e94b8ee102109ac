//! Sessions that hold up the replay of a standby. PostgreSQL ends them after `max_standby_streaming_delay`,
//! 30 s by default. A promotion cannot wait for that long, and neither can commits that wait for a standby of the new
//! primary.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use tokio_postgres::types::PgLsn;

use super::Server;
use super::process::wake_replay;
use super::session::Session;
use crate::postgres::columns::Columns;

/// Whether the replay waits for a session, for which one, and where. That is one with a lock that the replay
/// needs, or else the one with the oldest snapshot. PostgreSQL does not show the database of a conflict, so the
/// oldest snapshot may be in another one.
const QUESTION: &str = "
select r.waits is not null as waits, pg_last_wal_replay_lsn() as replayed, coalesce(
  case when r.waits is not null then (select held.pid from pg_locks wanted
    join pg_stat_activity a on a.pid = wanted.pid and a.backend_type = 'startup'
    join pg_locks held on (held.locktype, held.database, held.relation) is not distinct from
      (wanted.locktype, wanted.database, wanted.relation)
    where not wanted.granted and held.granted and held.pid not in (wanted.pid, pg_backend_pid()) limit 1) end,
  case when r.waits <> 'Lock' then (select pid from pg_stat_activity where backend_type = 'client backend'
    and backend_xmin is not null and pid <> pg_backend_pid() order by age(backend_xmin) desc limit 1) end) as blocker
from (select (select wait_event_type from pg_stat_activity where backend_type = 'startup'
    and (wait_event_type in ('Lock', 'BufferPin')
      or wait_event in ('RecoveryConflictSnapshot', 'RecoveryConflictTablespace'))) as waits offset 0) r";

/// Most promotions are over by then.
const GRACE: Duration = Duration::from_millis(30);
/// The time between two looks. The replay goes on within it if nothing holds it up any more.
const PAUSE: Duration = Duration::from_millis(5);
/// The same while nothing holds it up. The question shares a session with the observation that opens the gate.
const CALM_PAUSE: Duration = Duration::from_millis(100);

/// The time for the replay to go on after a session was told to end. Before that, another one is not to blame.
const AFTER_END: Duration = Duration::from_millis(50);

/// What holds up the replay.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct HoldUp {
    /// The process of the session, if it is known.
    pub by: Option<i32>,
    replayed: Option<PgLsn>,
}

pub(super) async fn hold_up(session: &Session) -> Result<Option<HoldUp>, tokio_postgres::Error> {
    let row = session.row(QUESTION, &[]).await?;
    let found = || HoldUp { by: row.column("blocker"), replayed: row.column("replayed") };
    Ok(row.column::<bool>("waits").then(found))
}

impl Server {
    /// While this server is being promoted, or has to follow a new primary: ends each session that holds up its replay.
    pub async fn free_replay(&self) -> Infallible {
        tokio::time::sleep(GRACE).await;
        let (mut before, mut ended, mut next) = (None, BTreeSet::new(), Instant::now());
        loop {
            // If it does not answer, the promotion itself notices that.
            let found = self.query(|session| async move { hold_up(&session).await }).await;
            let found = found.ok().flatten();
            // The session may have ended without the replay knowing: that one sleeps for up to a second between
            // two looks. So it is woken, and a session is ended only if nothing has changed after that.
            let stuck = found.filter(|_| found == before && Instant::now() >= next);
            if let Some(blocker) = stuck.and_then(|found| found.by)
                && ended.insert(blocker)
            {
                self.end_session(blocker).await;
                next = Instant::now() + AFTER_END;
            }
            if found.is_some() {
                let data_dir = self.data_dir().to_owned();
                let _ = tokio::task::spawn_blocking(move || wake_replay(&data_dir)).await;
            }
            before = found;
            tokio::time::sleep(if found.is_some() { PAUSE } else { CALM_PAUSE }).await;
        }
    }

    async fn end_session(&self, pid: i32) {
        const END: &str = "select pg_terminate_backend($1)";
        let told = self.query(|session| async move { session.client.query_one(END, &[&pid]).await });
        match told.await {
            Ok(_) => {
                tracing::warn!(
                    "ended the session of process {pid}: it held up the replay, and commits wait for that"
                )
            }
            Err(error) => tracing::warn!(
                "the session of process {pid} holds up the replay, and commits wait for that, but it could not be \
                 ended: {}",
                crate::with_causes(&error)
            ),
        }
    }
}
