//! Keeps batches moving on a primary. Sending and applying have a connection each, so that a large incoming batch delays
//! no outgoing one.

use crate::postgres::Server;
use regent_union::{Database, Error};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::failures::Failures;

/// The pause after a look that has found no work.
const POLL: Duration = Duration::from_millis(10);
/// The pause after a batch was sealed. Larger batches cost less for each row.
const GATHER: Duration = Duration::from_millis(20);
/// The time between two looks at requests.
const EXCHANGE: Duration = Duration::from_millis(50);
/// The pause after an error.
const AGAIN: Duration = Duration::from_millis(200);

#[derive(Clone, Copy)]
pub(super) enum Job {
    Send,
    Apply,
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
                let Err(error) = Box::pin(work(job, &server, &database, &outcomes)).await;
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
        };
        let outcome = match self.task.is_finished() {
            true => Err("its task has crashed: restart the agent".to_owned()),
            false => self.outcome.borrow().clone(),
        };
        failures.note(task, outcome);
    }
}

async fn work(
    job: Job,
    server: &Server,
    name: &str,
    outcomes: &watch::Sender<Result<(), String>>,
) -> Result<Infallible, Error> {
    let database = server.union_database(name).await?;
    database.prepare_for_batches().await?;
    let mut exchange_at = Instant::now();
    loop {
        let pause = match job {
            Job::Send => send(&database, &mut exchange_at).await?,
            Job::Apply if database.apply_batches().await? => Duration::ZERO,
            Job::Apply => POLL,
        };
        let _ = outcomes.send(Ok(()));
        sleep(pause).await;
    }
}

/// Returns the pause until the next call.
async fn send(database: &Database, exchange_at: &mut Instant) -> Result<Duration, Error> {
    let has_sealed = database.seal().await?;
    if Instant::now() >= *exchange_at {
        database.exchange().await?;
        *exchange_at = Instant::now() + EXCHANGE;
    }
    Ok(if has_sealed { GATHER } else { POLL })
}
