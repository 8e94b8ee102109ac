//! Whether CPU throttling or late renewals put the lease at risk. This is for people: no decision depends on it.

use crate::fitness::Trouble;
use crate::status::{Degree, ProblemKind};
use crate::time::Time;
use std::collections::VecDeque;
use std::time::Duration;

const WINDOW_SECONDS: u64 = 60;
/// A margin is thin below this fraction of the ttl.
const THIN_DIVISOR: u32 = 10;
/// In so many seconds of the window the margin must be thin, unless throttling explains it. Every machine and every
/// network stalls now and then.
const THIN_SECONDS: usize = 5;
/// Throttling explains a thin margin within so many seconds. It is sampled, so it may be noticed later.
const NEARBY_SECONDS: u64 = 2;

#[derive(Debug, Default)]
pub struct Pressure {
    throttled: Seconds,
    thin: Seconds,
    /// A lease that is never renewed, as in a partition, counts once.
    counted_deadline: Time,
}

impl Pressure {
    pub fn note_throttling(&mut self, now: Time) {
        self.throttled.mark(now);
    }

    /// Called on a primary before each event, with the deadline that its lease has until then.
    pub fn note_lease(&mut self, deadline: Time, ttl: Duration, now: Time) {
        if now.until(deadline) < ttl / THIN_DIVISOR && deadline != self.counted_deadline {
            self.counted_deadline = deadline;
            self.thin.mark(now);
        }
    }

    pub fn warnings(&self, now: Time) -> Vec<Trouble> {
        let mut warnings = Vec::new();
        let throttled = self.throttled.recent(now).count();
        if throttled > 0 {
            let text = format!(
                "a CPU limit throttled its agent in {throttled} of the last {WINDOW_SECONDS} seconds, which can cause a \
                 failover: raise or remove the limit of its container or unit"
            );
            warnings.push(Trouble::new(ProblemKind::CpuThrottled, text));
        }
        let thin = self.thin.recent(now).count();
        let is_explained = self
            .thin
            .recent(now)
            .any(|second| self.throttled.recent(now).any(|other| other.abs_diff(second) <= NEARBY_SECONDS));
        if thin >= THIN_SECONDS || is_explained {
            let text = format!(
                "its lease expired or nearly expired in {thin} of the last {WINDOW_SECONDS} seconds: check CPU load and \
                 network latency to the nodes"
            );
            warnings.push(Trouble::new(ProblemKind::LeaseMarginThin, text));
        }
        warnings
    }

    /// The degree of one of a report's `warnings`. A busy machine is only a note. A limit that eats into the lease is
    /// a problem, because the next load spike will hit it again.
    pub(crate) fn degree(kind: ProblemKind, warnings: &[Trouble]) -> Degree {
        let is_thin = warnings.iter().any(|warning| warning.kind == ProblemKind::LeaseMarginThin);
        match kind {
            ProblemKind::CpuThrottled if !is_thin => Degree::Note,
            ProblemKind::LeaseMarginThin | ProblemKind::ProgramReplaced => Degree::Note,
            ProblemKind::OlderBackupDamaged => Degree::Note,
            _ => Degree::Problem,
        }
    }
}

/// The last seconds in which something happened, the newest first.
#[derive(Debug, Default)]
struct Seconds(VecDeque<u64>);

impl Seconds {
    fn mark(&mut self, now: Time) {
        if self.0.front() != Some(&second_of(now)) {
            self.0.push_front(second_of(now));
            self.0.truncate(WINDOW_SECONDS as usize);
        }
    }

    fn recent(&self, now: Time) -> impl Iterator<Item = u64> {
        self.0.iter().copied().take_while(move |second| second + WINDOW_SECONDS > second_of(now))
    }
}

fn second_of(time: Time) -> u64 {
    time.since(Time::ZERO).as_secs()
}
