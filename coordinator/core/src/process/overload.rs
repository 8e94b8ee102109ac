//! Decides when a node is overloaded, and how many of its agents it asks to report less often.
//! Rule "An overloaded node slows its agents down" in `docs/internals/protocol/availability.md`.

use crate::time::Time;
use std::time::Duration;

/// The factor by which an overloaded node lengthens the suspicion time, and the pauses of its periodic work.
pub const STRETCH: u32 = 4;
/// With fewer agents, reports are not what delays a node, and slowing them down would only cost lease margin.
pub const MANY_AGENTS: usize = 32;
/// Agents are divided into this many cohorts, which return to full speed one at a time.
pub const COHORTS: u32 = 16;
/// The shortest time between two reports that a node with few agents accepts.
pub const SHORTEST_INTERVAL_MS: u32 = 10;

/// A node is late while messages wait longer than this. It is overloaded if it was late for half of a window.
const LATE: Duration = Duration::from_millis(15);
const WINDOW: Duration = Duration::from_millis(500);
/// One stall, however long, counts no more than this.
const LONGEST_SAMPLE: Duration = Duration::from_millis(125);
/// The time without lateness after which the next cohort is released.
const CALM: Duration = Duration::from_secs(1);
/// This many late turns in a window end a release at once, before the queue costs a lease. One stall makes two.
const RELAPSE_TURNS: u32 = 3;
/// The time from then until the next attempt.
const RETRY: Duration = Duration::from_secs(30);
/// The last cohort learns of its release from the answers to its next, still slow, reports.
const AFTERMATH: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub struct Overload {
    sampled_at: Time,
    window: Duration,
    late: Duration,
    late_turns: u32,
    calm: Duration,
    slowed_cohorts: u32,
    retry_at: Time,
    lasts_until: Time,
}

impl Overload {
    /// Notes how long the oldest message of a turn waited for its answer.
    pub fn sample(&mut self, delay: Duration, agents: usize, now: Time) {
        let span = now.since(self.sampled_at).min(LONGEST_SAMPLE);
        self.sampled_at = now;
        self.window += span;
        if delay > LATE && agents >= MANY_AGENTS {
            self.late += span;
            self.late_turns += 1;
        }
        if (1..COHORTS).contains(&self.slowed_cohorts) && self.late_turns >= RELAPSE_TURNS {
            self.slowed_cohorts = COHORTS;
            self.retry_at = now + RETRY;
        }
        if self.window >= WINDOW {
            self.end_window();
        }
        if self.slowed_cohorts > 0 {
            self.lasts_until = now + AFTERMATH;
        }
    }

    fn end_window(&mut self) {
        let window = std::mem::take(&mut self.window);
        let late = std::mem::take(&mut self.late);
        let is_calm = std::mem::take(&mut self.late_turns) < RELAPSE_TURNS && late * 8 < window;
        self.calm = if is_calm { self.calm + window } else { Duration::ZERO };
        if late * 2 >= window {
            self.slowed_cohorts = COHORTS;
        } else if self.calm >= CALM && self.sampled_at >= self.retry_at {
            self.calm = Duration::ZERO;
            self.slowed_cohorts = self.slowed_cohorts.saturating_sub(1);
        }
    }

    pub fn slowed_cohorts(&self) -> u32 {
        self.slowed_cohorts
    }

    /// How often an agent with a thin lease margin may report; 0 for no more than usual. The loss of a region hits all
    /// groups at once, so they share a fixed rate. The steps are coarse, because each is an event for every agent.
    pub fn shortest_interval_ms(&self, agents: usize) -> u32 {
        match u32::try_from(agents / MANY_AGENTS) {
            Ok(steps @ 0..4) if !self.is_active() => SHORTEST_INTERVAL_MS * (steps + 1),
            _ => 0,
        }
    }

    /// Whether any agent may still report slowly.
    pub fn is_active(&self) -> bool {
        self.sampled_at < self.lasts_until
    }
}

/// What becomes of a time limit or a pause at a node in this state.
pub fn stretched(span: Duration, is_overloaded: bool) -> Duration {
    if is_overloaded { span * STRETCH } else { span }
}
