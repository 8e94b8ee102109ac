//! Makes sure that a promotion replays the WAL that the agent has appended to `pg_wal`.
//!
//! The startup process keeps the WAL page that it has read, and from version 15 on it decodes ahead. Once a promotion
//! is requested, the first invalid record ends recovery (`ReadRecord` in `xlogrecovery.c`), even if it is only the
//! former end of the WAL in such a page. A startup process that waits for WAL reads its next page from the file
//! (`WaitForWALToBecomeAvailable`). So the request must follow a moment in which it has waited.

use std::convert::Infallible;
use std::time::Duration;

use tokio_postgres::types::PgLsn;

use super::Server;
use super::error::PostgresError;
use super::lsn::Lsn;
use crate::postgres::columns::Columns;

const QUESTION: &str = "select pid, coalesce(wait_event, ''), pg_last_wal_replay_lsn() \
    from pg_stat_get_activity(null) where backend_type = 'startup'";
const POLL: Duration = Duration::from_millis(4);
/// Half of the time after which the core gives a promotion up.
const LIMIT: Duration = Duration::from_secs(5);

enum Replay {
    /// It has replayed the appended WAL, or will read it.
    Ready,
    /// Only the request for the promotion ends `recovery_min_apply_delay`.
    Delayed,
    Busy {
        startup: i32,
    },
}

impl Server {
    /// Returns when a promotion would replay the WAL up to `end`, or with a warning. The promotion would have to wait
    /// for the same replay.
    pub(crate) async fn prepare_replay_to(&self, end: Lsn) -> Result<(), PostgresError> {
        let first = self.replay_towards(end).await;
        if let Some(Replay::Ready) = first {
            return Ok(());
        }
        self.close_archive_to_promote().await?;
        if let Some(Replay::Busy { startup }) = first {
            self.prioritize_backend(startup);
        }
        let why = tokio::select! {
            replay = self.until_not_busy(end) => match replay? {
                Replay::Delayed => "recovery_min_apply_delay holds its replay".to_owned(),
                Replay::Ready | Replay::Busy { .. } => return Ok(()),
            },
            () = tokio::time::sleep(LIMIT) => format!("its replay is still behind after {} s", LIMIT.as_secs()),
            never = Box::pin(self.remove_obstacles()) => match never {},
        };
        tracing::warn!("PostgreSQL may be promoted without the appended WAL up to {end}: {why}");
        Ok(())
    }

    async fn until_not_busy(&self, end: Lsn) -> Result<Replay, PostgresError> {
        loop {
            tokio::time::sleep(POLL).await;
            match self.replay_towards(end).await {
                Some(Replay::Busy { .. }) => {}
                Some(replay) => return Ok(replay),
                None => self.must_run()?,
            }
        }
    }

    /// Does what a promotion does to a pause, to readers, and to a receiver that hangs.
    async fn remove_obstacles(&self) -> Infallible {
        const RESUME: &str = "select pg_wal_replay_resume() where pg_is_wal_replay_paused()";
        // If this fails, the wait ends at its limit.
        let _ = self.query(|session| async move { session.client.batch_execute(RESUME).await }).await;
        tokio::select! {
            never = self.free_replay() => never,
            never = self.end_late_receiver() => never,
        }
    }

    /// `None` if the server does not answer.
    async fn replay_towards(&self, end: Lsn) -> Option<Replay> {
        let rows = self.query(|session| async move { session.rows(QUESTION, &[]).await }).await.ok()?;
        let Some(row) = rows.first() else { return Some(Replay::Ready) }; // recovery is over
        let replayed = row.column::<Option<PgLsn>>(2).map(|lsn| Lsn(lsn.into()));
        Some(match row.column::<String>(1).as_str() {
            _ if replayed >= Some(end) => Replay::Ready,
            "RecoveryWalStream" | "RecoveryRetrieveRetryInterval" => Replay::Ready,
            "RecoveryApplyDelay" => Replay::Delayed,
            _ => Replay::Busy { startup: row.column(0) },
        })
    }
}
