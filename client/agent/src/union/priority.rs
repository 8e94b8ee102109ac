//! Gives the applier the agent's CPU priority while it is behind.
//!
//! One process applies the writes of many clients. Lag brings conflicts and late writes, which cost more, so with the
//! share of one client it might never catch up. At other times, priority would only make its batches smaller.

use crate::postgres::Server;
use regent_union::{Database, Error};
use std::ops::ControlFlow;
use std::time::{Duration, Instant};
use tokio_postgres::Statement;

/// How long the priority outlasts the lag. It ends with the session, and a new one has cold caches.
const LINGER: Duration = Duration::from_secs(10);

pub(super) struct Priority {
    pid_if_late: Statement,
    last_late: Option<Instant>,
}

impl Priority {
    /// `None` for a schema of 1.0.0, which does not measure the lag.
    pub(super) async fn watch(database: &Database) -> Result<Option<Priority>, Error> {
        if database.revision().await? < 6 {
            return Ok(None);
        }
        let query = "select pg_backend_pid() where regent.is_applying_late()";
        Ok(Some(Priority { pid_if_late: database.client().prepare(query).await?, last_late: None }))
    }

    /// Breaks when the session has to end.
    pub(super) async fn adjust(
        &mut self,
        server: &Server,
        database: &Database,
    ) -> Result<ControlFlow<()>, Error> {
        if let Some(row) = database.client().query_opt(&self.pid_if_late, &[]).await?
            && (self.last_late.is_some() || server.prioritize_backend(row.try_get(0)?))
        {
            self.last_late = Some(Instant::now());
        }
        let has_caught_up = self.last_late.is_some_and(|time| time.elapsed() > LINGER);
        Ok(if has_caught_up { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    }
}
