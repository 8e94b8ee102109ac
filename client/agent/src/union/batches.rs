//! Keeps batches moving on a primary. Sending and applying have a connection each, so that a large incoming batch delays
//! no outgoing one.

use crate::postgres::Server;
use regent_union::{Error, REVISION};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::failures::Failures;
use super::priority::Priority;

/// The time between two looks for an index to build.
const POLL: Duration = Duration::from_secs(1);
/// The pause after an error.
const AGAIN: Duration = Duration::from_millis(200);
/// A call of the applier ends after a second, unless a batch takes longer.
const OVERDUE: Duration = Duration::from_millis(1100);

#[derive(Clone, Copy)]
pub(super) enum Job {
    Send,
    Apply,
    /// Runs the schema changes that cannot be in a transaction.
    Build,
}

/// Dropping it ends its task. A statement that has begun still runs to its end.
pub(super) struct Worker {
    job: Job,
    outcome: watch::Receiver<Result<(), String>>,
    task: AbortOnDropHandle<()>,
}

impl Worker {
    pub fn start(job: Job, server: Arc<Server>, database: String) -> Worker {
        let (outcomes, outcome) = watch::channel(Ok(()));
        let task = tokio::spawn(async move {
            loop {
                let Err(error) = Box::pin(work(job, &server, &database, &outcomes)).await else { continue };
                let _ = outcomes.send(Err(error.to_string()));
                sleep(AGAIN).await;
            }
        });
        Worker { job, outcome, task: AbortOnDropHandle::new(task) }
    }

    pub fn report(&self, failures: &mut Failures) {
        let task = match self.job {
            Job::Send => "writes cannot be sent to the other regions",
            Job::Apply => "writes of the other regions cannot be applied",
            Job::Build => "indexes cannot be built concurrently",
        };
        let outcome = match self.task.is_finished() {
            true => Err("its task has crashed: restart the agent".to_owned()),
            false => self.outcome.borrow().clone(),
        };
        failures.note(task, outcome);
    }
}

/// Ends when it needs a new session: PostgreSQL cannot undefine a custom setting that a replay has brought.
async fn work(
    job: Job,
    server: &Server,
    name: &str,
    outcomes: &watch::Sender<Result<(), String>>,
) -> Result<(), Error> {
    let database = server.union_database(name).await?;
    match job {
        Job::Send | Job::Apply => database.prepare_for_batches().await?,
        Job::Build => database.client().batch_execute("set lock_timeout = 0").await?,
    }
    let mut priority = match job {
        Job::Apply => Priority::watch(&database).await?,
        Job::Send | Job::Build => None,
    };
    let first_replay = database.last_replay().await?;
    loop {
        if let Some(priority) = &mut priority
            && priority.adjust(server, &database).await?.is_break()
        {
            return Ok(());
        }
        match job {
            Job::Send => database.keep_sending().await?,
            Job::Apply => tokio::select! {
                applied = database.keep_applying() => applied?,
                never = Box::pin(stand_in(server, name, outcomes)) => match never {},
            },
            Job::Build => {
                database.run_statements().await?;
                sleep(POLL).await;
            }
        }
        let _ = outcomes.send(Ok(()));
        if matches!(job, Job::Apply)
            && (database.last_replay().await? != first_replay || database.has_stale_defaults().await?)
        {
            return Ok(());
        }
    }
}

/// Applies the batches of other regions while a large one keeps the applier's session.
async fn stand_in(server: &Server, name: &str, outcomes: &watch::Sender<Result<(), String>>) -> Infallible {
    sleep(OVERDUE).await;
    loop {
        let Err(error) = apply_beside(server, name).await;
        let _ = outcomes.send(Err(error.to_string()));
        sleep(AGAIN).await;
    }
}

async fn apply_beside(server: &Server, name: &str) -> Result<Infallible, Error> {
    let database = server.union_database(name).await?;
    if database.revision().await? < REVISION {
        return std::future::pending().await;
    }
    database.prepare_for_batches().await?;
    loop {
        if database.is_beside_large_batch().await? {
            database.keep_applying().await?;
        } else {
            sleep(AGAIN).await;
        }
    }
}
