//! How much more often an agent reports when the loss of a witness has left only a distant majority.
//! Rule "A thin margin is renewed more often" in `docs/internals/protocol/availability.md`.

use super::{Agent, REPORT_INTERVAL};
use crate::budget::of_majority;
use crate::mutant::{self, Mutant};
use crate::time::{Time, held};
use std::time::Duration;

/// The delay of a renewal that a lease should survive. A ttl below the default gets proportionally less.
const WANTED_MARGIN: Duration = Duration::from_millis(100);
/// For so many suspicion times after a witness fell silent, the heir expects votes.
const VOTES_EXPECTED: u32 = 3;

impl Agent {
    /// The time between two reports to the witnesses that answer, if it is shorter than usual.
    pub(super) fn fast_interval(&self, now: Time) -> Option<Duration> {
        let group = self.group()?;
        let pace = &self.links.pace;
        let voters = group.electorate.iter().copied();
        let silent = voters.clone().filter(|node| pace.is_silent(*node, now));
        let silence = silent.map(|node| pace.silence(node, now)).min()?;
        // The first lease rests on the reports from before the votes.
        let expects_votes = group.succession.first() == Some(self.decisions.me())
            && silence < group.terms.suspicion * VOTES_EXPECTED
            && !mutant::on(Mutant::FirstLeaseThin);
        let needs_lease = self.decisions.own_epoch().is_some() || expects_votes;
        let ttl = group.terms.ttl;
        if !needs_lease || self.links.usual_round_trip() >= ttl || mutant::on(Mutant::ThinMarginIgnored) {
            return None;
        }
        // Queueing must not count as distance: more reports would add to it.
        let answering = voters.filter(|node| !pace.is_silent(*node, now));
        let round_trips = answering.filter_map(|node| pace.idle_round_trip(node));
        let spare = held(ttl).checked_sub(of_majority(round_trips, group.electorate.len())?)?;
        let wanted = spare.saturating_sub(WANTED_MARGIN.min(ttl * 2 / 5));
        let recipients = self.links.connected().filter(|node| !pace.is_silent(*node, now));
        let interval = recipients.map(|node| pace.shortest_interval(node)).max()?.max(wanted);
        (interval < REPORT_INTERVAL).then_some(interval)
    }
}
