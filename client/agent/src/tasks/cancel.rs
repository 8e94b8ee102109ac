//! When a task that the core has canceled is dropped.

use super::Runner;
use super::work::Work;
use regent_core::agent::{Cancel, Task};
use std::future::pending;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// A task that is idle for this long has stalled, and a source that does not answer for this long is gone.
const STALL: Duration = Duration::from_secs(3);
/// A task that passes this many looks after the order does not need the old primary.
const LOOKS: u32 = 10;

impl Runner {
    /// Returns the reason when the task has to end. Only orders after the subscription count.
    pub(super) async fn until_canceled(&self, task: &Task, mut orders: watch::Receiver<Cancel>) -> String {
        let mut is_watched = false;
        loop {
            tokio::select! {
                Ok(()) = orders.changed() => {
                    if *orders.borrow_and_update() == Cancel::AtOnce {
                        tracing::info!("the running task is not needed any more, and is ended");
                        return "canceled".to_owned();
                    }
                    is_watched = true;
                }
                has_stalled = self.stalls_without_source(task), if is_watched => {
                    if has_stalled {
                        return "ended, because it has stalled and its source does not answer".to_owned();
                    }
                    is_watched = false;
                }
                else => return pending().await,
            }
        }
    }

    async fn stalls_without_source(&self, task: &Task) -> bool {
        let (Task::Clone(from) | Task::Rewind(from) | Task::Keep { from, .. }) = task else { return false };
        let (Some(work), Ok(source)) = (Work::current(), self.route(from)) else { return false };
        for _ in 0..LOOKS {
            sleep(STALL).await;
            if work.idle() < STALL {
                continue;
            }
            // As a part of the task's work, the question would count as its progress.
            let question =
                Work::new(&self.under_way).carry_out(self.server.query_upstream(&source, "select 1"));
            let answer = timeout(STALL, Box::pin(question)).await;
            if !matches!(answer, Ok(Ok(_))) && work.idle() >= STALL {
                return true;
            }
        }
        false
    }
}
