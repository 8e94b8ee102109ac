//! Runs the copy of a joining region until it succeeds, and reports on it.

use super::failures::Failures;
use crate::postgres::{Remote, Server};
use regent_core::union::RegionNumber;
use regent_core::union::report::{DatabaseReport, Report};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

/// The first and the longest pause after a failure. The source needs a moment to allow the copy, but each further attempt
/// may read its whole database.
const AGAIN: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(60));
/// An attempt that has run this long no longer reports the failure of the one before.
const PROMISING: Duration = Duration::from_secs(10);

/// Dropping it rolls the copy back.
pub(super) struct Joining {
    pub source: Remote,
    pub region: RegionNumber,
    progress: watch::Receiver<String>,
    /// The last failure, and until when it is reported.
    failure: watch::Receiver<Option<(String, Instant)>>,
    _task: AbortOnDropHandle<()>,
}

impl Joining {
    pub fn start(server: Arc<Server>, source: Remote, region: RegionNumber) -> Joining {
        let (steps, progress) = watch::channel("waiting for the source".to_owned());
        let (failures, failure) = watch::channel(None);
        let remote = source.clone();
        let task = tokio::spawn(async move {
            let mut pause = AGAIN.0;
            while let Err(error) = Box::pin(server.copy_region(&remote, region, &steps)).await {
                if pause >= 4 * AGAIN.0 {
                    failures.send_replace(Some((super::reason(&error), Instant::now() + pause + PROMISING)));
                }
                steps.send_replace("waiting for the next attempt".to_owned());
                sleep(pause).await;
                pause = AGAIN.1.min(2 * pause);
            }
            tracing::info!("the database of the union is copied");
        });
        Joining { source, region, progress, failure, _task: AbortOnDropHandle::new(task) }
    }

    pub fn report(&self) -> Report {
        let copy_progress = Some(self.progress.borrow().clone());
        Report {
            database: DatabaseReport { copy_progress, ..DatabaseReport::default() },
            ..Report::default()
        }
    }

    pub fn note(joining: Option<&Joining>, failures: &mut Failures) {
        let outcome = match joining.and_then(|joining| joining.failure.borrow().clone()) {
            Some((reason, until)) if Instant::now() < until => Err(reason),
            _ => Ok(()),
        };
        failures.note("the database cannot be copied", outcome);
    }
}
