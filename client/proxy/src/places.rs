//! The places for connections that have not logged in yet.

use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{sleep, timeout};

/// The time for each of a client's own parts of the login.
const PATIENCE: Duration = Duration::from_secs(15);
/// The same while others wait for a place.
const SHORT_PATIENCE: Duration = Duration::from_secs(2);
/// So many connections from outside `networks` are told why they are refused. Further ones are just closed.
pub(crate) const MOST_STRANGERS: usize = 16;

pub(crate) struct Places {
    clients: Arc<Semaphore>,
    strangers: Arc<Semaphore>,
    /// The number of ports that wait for a place.
    queues: watch::Sender<usize>,
}

impl Places {
    pub fn new(count: usize) -> Places {
        Places {
            clients: Arc::new(Semaphore::new(count)),
            strangers: Arc::new(Semaphore::new(MOST_STRANGERS)),
            queues: watch::Sender::new(0),
        }
    }

    /// `None` if the connection is to be closed. Not cancel safe.
    pub async fn take(&self, is_in_networks: bool) -> Option<OwnedSemaphorePermit> {
        if !is_in_networks {
            return self.strangers.clone().try_acquire_owned().ok();
        }
        if let Ok(place) = self.clients.clone().try_acquire_owned() {
            return Some(place);
        }
        self.queues.send_modify(|queues| *queues += 1);
        let place = self.clients.clone().acquire_owned().await;
        self.queues.send_modify(|queues| *queues -= 1);
        place.ok()
    }

    /// Runs a step whose pace the client sets.
    pub async fn limit<T>(&self, step: impl Future<Output = T>) -> io::Result<T> {
        tokio::select! {
            biased;
            result = timeout(PATIENCE, step) => Ok(result?),
            () = self.until_needed() => Err(io::ErrorKind::TimedOut.into()),
        }
    }

    /// Delays a login after failures. `None` if others need its place before that time has passed.
    pub async fn delay(&self, time: Duration) -> Option<()> {
        (time.is_zero() || timeout(time, self.until_full()).await.is_err()).then_some(())
    }

    async fn until_needed(&self) {
        sleep(SHORT_PATIENCE).await;
        self.until_full().await;
    }

    async fn until_full(&self) {
        drop(self.queues.subscribe().wait_for(|queues| *queues > 0).await);
    }
}
