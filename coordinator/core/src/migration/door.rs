//! What an agent tells its gate about a migration.

use super::Writers;
use crate::agent::{Event, Proxied};
use crate::ids::Revision;
use crate::log::state::Group;
use crate::message::ToAgent;
use crate::mutant::{self, Mutant};
use crate::time::Time;
use std::time::Duration;

/// By then the last transaction of a distant proxy has arrived, as in a planned stop.
const LAST_ARRIVAL: Duration = Duration::from_millis(200);
/// Open transactions are awaited for this long in all. Proxies hold new ones for up to a second.
const LONGEST_WAIT: Duration = Duration::from_millis(400);
/// The same while transactions keep ending.
const LONGEST_DRAIN: Duration = Duration::from_millis(900);

#[derive(Clone, Debug, Default)]
pub struct Door {
    /// The highest revision that a witness had applied when it promised or voted.
    heard: Revision,
    /// What proxies did at PostgreSQL, and when.
    seen: Option<(Proxied, Time)>,
    writers: Option<Writers>,
    /// When `Writers::Last` began.
    since: Option<Time>,
}

impl Door {
    pub fn hear(&mut self, event: &Event) {
        let revision = match event {
            Event::Observed(seen) => return self.seen = Some((seen.proxied, seen.at)),
            Event::Heard(_, ToAgent::Promised { revision, .. }) => *revision,
            Event::Heard(_, ToAgent::Vote(vote)) => vote.revision,
            Event::Heard(_, ToAgent::Decided(certificate)) => {
                certificate.votes().iter().map(|vote| vote.revision).max().unwrap_or_default()
            }
            _ => return,
        };
        self.heard = self.heard.max(revision);
    }

    /// Whether a lease may be written. A witness sends its group before its vote, but a vote can come through another one.
    /// Rule "A lease waits for the log of its witnesses" in `docs/internals/protocol/migration.md`.
    pub fn may_open(&self, group: Option<&Group>) -> bool {
        group.is_some_and(|group| group.revision >= self.heard) || mutant::on(Mutant::LeaseAheadOfLog)
    }

    /// Whether the gate's word must stay. `written` is its revision, and an earlier run's lease may still hold. The first
    /// witness that a new run hears can be behind that.
    pub fn keeps_word(group: &Group, written: Revision, is_open: bool) -> bool {
        is_open && group.revision < written && !mutant::on(Mutant::RestartLiftsFence)
    }

    /// The word for the gate, and the revision of its phase. Write it before any lease that follows. `is_open` says
    /// whether the gate has a lease now.
    pub fn step(&mut self, group: &Group, is_open: bool, now: Time) -> (Writers, Revision) {
        let writers = match (group.writers(), self.writers) {
            // Rule "Only an open gate lingers" in `docs/internals/protocol/migration.md`.
            (Writers::Last, Some(Writers::RowsOnly)) if is_open || mutant::on(Mutant::NewPrimaryLingers) => {
                self.since = Some(now);
                Writers::Last
            }
            (Writers::Last, Some(Writers::Last)) if !self.has_drained(now) => Writers::Last,
            (Writers::Last, _) => Writers::None,
            (writers, _) => writers,
        };
        self.writers = Some(writers);
        (writers, group.migration.as_ref().map_or(Revision(0), |migration| migration.since))
    }

    fn has_drained(&self, now: Time) -> bool {
        let (Some(since), Some((proxied, at))) = (self.since, self.seen) else { return true };
        match proxied {
            Proxied::None => true,
            Proxied::Idle if at >= since + LAST_ARRIVAL => true,
            Proxied::Draining => now >= since + LONGEST_DRAIN,
            Proxied::Idle | Proxied::Busy => now >= since + LONGEST_WAIT,
        }
    }
}
