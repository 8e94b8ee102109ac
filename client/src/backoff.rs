//! The time to wait before the next attempt. It doubles each time, within bounds, and is random, so that
//! clients do not try again in step.

use rand::RngExt;
use std::time::Duration;

/// The upper bound of the first wait.
const FIRST: Duration = Duration::from_millis(20);
/// The upper bound of all waits. It is short compared to a failover, so that no client sleeps through one.
const LONGEST: Duration = Duration::from_millis(500);

#[derive(Debug, Clone)]
pub(crate) struct Backoff {
    next: Duration,
}

impl Backoff {
    pub fn new() -> Backoff {
        Backoff { next: FIRST }
    }

    /// To be called after a success.
    pub fn reset(&mut self) {
        self.next = FIRST;
    }

    /// A random time between half of the bound and the bound. The bound then doubles.
    pub fn wait(&mut self) -> Duration {
        let bound = self.next;
        self.next = (bound * 2).min(LONGEST);
        rand::rng().random_range(bound / 2..=bound)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_grow_within_bounds_and_begin_anew() {
        let mut backoff = Backoff::new();
        let mut bound = FIRST;
        for _ in 0..50 {
            let wait = backoff.wait();
            assert!(wait >= bound / 2 && wait <= bound, "{wait:?} outside {bound:?}");
            bound = (bound * 2).min(LONGEST);
        }
        backoff.reset();
        assert!(backoff.wait() <= FIRST);
    }

    #[test]
    fn two_clients_do_not_wait_in_step() {
        let waits = || {
            let mut backoff = Backoff::new();
            (0..20).map(|_| backoff.wait()).collect::<Vec<_>>()
        };
        assert_ne!(waits(), waits());
    }
}
