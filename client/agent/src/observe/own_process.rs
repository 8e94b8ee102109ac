//! What the agent reports about its own process. Unlike the monitor's warnings, this needs no answer from PostgreSQL,
//! which an overloaded machine would delay.

use crate::now;
use regent_core::agent::{Agent, Pressure};
use regent_core::fitness::Trouble;
use regent_proto::lock::Lock;
use regent_runtime::cgroup::Throttling;
use regent_runtime::task;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Five periods of a CPU limit.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, Default)]
pub(crate) struct OwnProcess(Arc<Mutex<Pressure>>);

impl OwnProcess {
    pub fn watch() -> OwnProcess {
        let process = OwnProcess::default();
        task::auxiliary("CPU throttling", process.clone().sample(Throttling::of_this_process()));
        process
    }

    /// Call this before the agent handles an event, which may renew the lease.
    pub fn note_lease(&self, agent: &Agent) {
        if let (Some(deadline), Some(group)) = (agent.leased_until(), agent.group()) {
            self.0.locked().note_lease(deadline, group.terms.ttl, now());
        }
    }

    pub fn warnings(&self) -> Vec<Trouble> {
        let mut warnings = regent_proto::process::warnings();
        warnings.extend(self.0.locked().warnings(now()));
        warnings
    }

    async fn sample(self, throttling: Throttling) {
        let throttling = Arc::new(Mutex::new(throttling));
        loop {
            let throttling = throttling.clone();
            if let Ok(true) = tokio::task::spawn_blocking(move || throttling.locked().sample()).await {
                self.0.locked().note_throttling(now());
            }
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    }
}
