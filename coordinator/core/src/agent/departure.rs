//! What happens before this agent ends. PostgreSQL goes on without it, and commits pass until the deadline
//! that the gate has.
//!
//! If only the agent restarts, it asks the witnesses to wait for it. It ends as soon as a majority has
//! promised that, and the gate is open for as long.
//! Rule "A restart is announced" in `docs/internals/protocol.md`.
//!
//! If PostgreSQL is about to end as well, a wait would only prolong the outage. Then a primary hands over to
//! its heir first, as in a switchover.

use crate::majority::lease::ABSENCE;
use crate::time::{Time, held};
use std::time::Duration;

/// How long a majority may take to promise that it waits: some round trips and a flush.
const ANSWER: Duration = Duration::from_secs(1);
/// How long this agent stays at most for a planned stop of PostgreSQL and its end.
const LONGEST: Duration = Duration::from_secs(15);

/// Why an agent is told to end.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Leaving {
    /// It is about to start again, and PostgreSQL goes on.
    Restart,
    /// PostgreSQL ends as well, with its machine or its container.
    Shutdown,
}

/// How this agent leaves its instance.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Left {
    /// A majority of the witnesses waits for it, and commits pass.
    Awaited,
    /// The witnesses count its silence as usual.
    Unawaited,
}

#[derive(Clone, Hash, Default, Debug)]
pub(super) struct Departure {
    /// Why this agent has to end, and when it was told.
    told: Option<(Leaving, Time)>,
    /// Since when the witnesses are asked to wait.
    asked: Option<Time>,
}

impl Departure {
    pub fn begin(&mut self, why: Leaving, now: Time) {
        self.told.get_or_insert((why, now));
    }

    pub fn is_under_way(&self) -> bool {
        self.told.is_some()
    }

    /// Whether PostgreSQL ends as well.
    pub fn is_shutdown(&self) -> bool {
        self.told.is_some_and(|(why, _)| why == Leaving::Shutdown)
    }

    /// The length of the promise that the witnesses are asked for.
    pub fn absence(&self) -> Option<Duration> {
        self.asked.map(|_| ABSENCE)
    }

    /// How this agent leaves, if it can end now. `open_until` is the deadline of a gate that is open.
    /// `stops` says whether a planned stop is under way or PostgreSQL still archives after one, and `hands_over`
    /// whether no instance has taken over yet after one.
    pub fn ends(
        &mut self,
        open_until: Option<Time>,
        stops: bool,
        hands_over: bool,
        now: Time,
    ) -> Option<Left> {
        let (why, since) = self.told?;
        // After a restart of the agent, it repeats its release.
        let busy = stops || (hands_over && why == Leaving::Shutdown);
        if busy && now < since + LONGEST {
            return None;
        }
        let (Leaving::Restart, Some(open_until)) = (why, open_until) else {
            return Some(Left::Unawaited);
        };
        let asked_at = *self.asked.get_or_insert(now);
        if open_until >= asked_at + held(ABSENCE) {
            return Some(Left::Awaited);
        }
        (now >= asked_at + ANSWER).then_some(Left::Unawaited)
    }
}
