//! Delivers one cache's outbox. Each cache has its own task, so one that is down delays no other.

use crate::api::{Api, Failure};
use crate::decide::outbox::{Next, Outbox};
use crate::decide::tags::Tags;
use regent_daemon::now;
use regent_proto::transport::warn_rarely;
use regent_runtime::lock::Lock;
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;
use tokio::time::Instant;

#[derive(Default)]
pub(crate) struct Cache {
    pub state: Mutex<State>,
    has_work: Notify,
    /// After a reload, the new task must not begin while the old one can still confirm a request.
    turn: tokio::sync::Mutex<()>,
}

#[derive(Default)]
pub(crate) struct State {
    pub outbox: Outbox,
    pub problem: Option<String>,
    /// Whether the last failure was a rate limit, which a spare would meet too.
    is_throttled: bool,
    pub confirmed: u64,
    pub failed: u64,
    pub throttled: u64,
}

impl Cache {
    pub fn purge(&self, tags: &Tags) {
        self.state.locked().outbox.add(tags, now());
        self.has_work.notify_one();
    }

    pub async fn deliver(self: Arc<Self>, mut api: Api) {
        let _turn = self.turn.lock().await;
        let mut probe_at = Instant::now();
        loop {
            let next = self.state.locked().outbox.next(&api.limits, now());
            match next {
                Next::Idle => {
                    if tokio::time::timeout_at(probe_at, self.has_work.notified()).await.is_err() {
                        self.state.locked().outbox.probe(now());
                    }
                }
                Next::Wait(pause) => tokio::time::sleep(pause).await,
                Next::Send(tags) => {
                    probe_at = Instant::now() + api.limits.probe_interval();
                    match api.purge(&tags).await {
                        Ok(()) => self.state.locked().confirm(&api, tags.len()),
                        Err(failure) => self.state.locked().fail(&api, failure),
                    }
                }
            }
        }
    }
}

impl State {
    pub fn is_reached(&self) -> bool {
        self.confirmed > 0 && self.problem.is_none()
    }

    pub fn is_lost(&self) -> bool {
        self.problem.is_some() && !self.is_throttled && self.outbox.is_overdue(now())
    }

    fn confirm(&mut self, api: &Api, count: usize) {
        self.outbox.confirm(count, &api.limits);
        self.confirmed += 1;
        if self.problem.take().is_some() {
            tracing::info!("cache {} accepts purges again", api.name);
        }
    }

    fn fail(&mut self, api: &Api, failure: Failure) {
        self.outbox.fail(failure.retry_after, now());
        self.is_throttled = failure.retry_after.is_some();
        match failure.retry_after {
            Some(_) => self.throttled += 1,
            None => self.failed += 1,
        }
        warn_rarely(format!(
            "cache {}: {}. It may serve stale pages until a retry succeeds",
            api.name, failure.why
        ));
        self.problem = Some(failure.why);
    }
}
