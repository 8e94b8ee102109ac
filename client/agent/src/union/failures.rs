//! What the agent has tried for its union without success.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;
use tokio::time::Instant;

/// A failure is told after this time. Shorter ones are normal while regions follow the same orders.
const TOLD_AFTER: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct Failures(BTreeMap<String, Failure>);

struct Failure {
    since: Instant,
    last: Instant,
    reason: String,
    is_logged: bool,
}

impl Failures {
    /// Notes how an attempt has ended. `task` is the beginning of a sentence about its failure.
    pub fn note<T>(&mut self, task: &str, result: Result<T, impl Display>) -> Option<T> {
        let reason = match result {
            Ok(value) => {
                self.0.remove(task);
                return Some(value);
            }
            Err(error) => error.to_string().split_whitespace().collect::<Vec<_>>().join(" "),
        };
        let now = Instant::now();
        let failure = Failure { since: now, last: now, reason: String::new(), is_logged: false };
        let failure = self.0.entry(task.to_owned()).or_insert(failure);
        failure.is_logged &= failure.reason == reason;
        (failure.last, failure.reason) = (now, reason);
        if !failure.is_logged && now - failure.since >= TOLD_AFTER {
            tracing::warn!("{task}: {}", failure.reason);
            failure.is_logged = true;
        }
        None
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether this task has failed less than that long ago.
    pub fn has_failed_within(&self, task: &str, span: Duration) -> bool {
        self.0.get(task).is_some_and(|failure| failure.last.elapsed() < span)
    }

    /// The lasting ones. A task that was not tried for `stale` is no longer needed.
    pub fn texts(&mut self, stale: Duration) -> Vec<String> {
        self.0.retain(|_, failure| failure.last.elapsed() < stale);
        let lasting = self.0.iter().filter(|(_, failure)| failure.last - failure.since >= TOLD_AFTER);
        lasting.map(|(task, failure)| format!("{task}: {}", failure.reason)).collect()
    }
}
