//! Both sides of a lease: the promise of a witness, and the deadline of the holder, which rests on promises
//! of a majority.
//!
//! Why leases never overlap: a witness has at most one running promise. The promise starts when the request
//! arrives. The holder counts it from when the request was *sent*, less the drift of two clocks. So the
//! holder's deadline ends before each promise it rests on.

use crate::ids::{Epoch, InstanceName, NodeId, Seq};
use crate::majority::quorum::{Electorate, majority};
use crate::time::{Time, held};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long witnesses wait for an agent that restarts.
pub const ABSENCE: Duration = Duration::from_secs(10);

/// The permission of one witness to acknowledge commits. The witness lets no other instance be primary until
/// it ends.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Promise {
    pub epoch: Epoch,
    pub holder: InstanceName,
    /// When it ends, on the witness's clock.
    pub until: Time,
}

impl Promise {
    pub fn runs(&self, now: Time) -> bool {
        now < self.until
    }
}

/// A longer promise, to a primary whose agent restarts.
/// Rule "A restart is announced" in `docs/internals/protocol.md`.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Absence {
    pub epoch: Epoch,
    pub holder: InstanceName,
    /// The report that asked for it.
    pub seq: Seq,
    pub length: Duration,
}

/// The promises that a holder has received for one epoch. For each witness it has the time, on the holder's
/// clock, until which the promise counts.
#[derive(Clone, Hash, Default, Debug)]
pub struct Promises {
    until: BTreeMap<NodeId, Time>,
}

impl Promises {
    /// Adds a promise of `ttl` in answer to a message sent at `sent`. A later answer never shortens an
    /// earlier one.
    pub fn add(&mut self, witness: NodeId, sent: Time, ttl: Duration) {
        let until = sent + held(ttl);
        let latest = self.until.entry(witness).or_insert(until);
        *latest = until.max(*latest);
    }

    /// Forgets all promises, because another epoch begins.
    pub fn clear(&mut self) {
        self.until.clear();
    }

    /// The end of the lease: the latest time until which a majority of the electorate has promised. `None`
    /// while fewer than a majority ever promised.
    pub fn deadline(&self, electorate: &Electorate) -> Option<Time> {
        let mut ends: Vec<Time> =
            electorate.iter().filter_map(|witness| self.until.get(witness).copied()).collect();
        ends.sort_unstable_by(|a, b| b.cmp(a));
        ends.get(majority(electorate.len()) - 1).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(n: u64) -> Time {
        Time(n * 1_000_000)
    }

    #[test]
    fn the_deadline_is_that_of_the_majority_counted_from_sending() {
        let three: Electorate = [1, 2, 3].map(NodeId).into();
        let ttl = Duration::from_millis(250);
        let mut promises = Promises::default();
        assert_eq!(promises.deadline(&three), None);
        promises.add(NodeId(1), ms(100), ttl);
        promises.add(NodeId(9), ms(900), ttl); // a stranger
        assert_eq!(promises.deadline(&three), None);
        promises.add(NodeId(2), ms(50), ttl);
        assert_eq!(promises.deadline(&three), Some(ms(50) + held(ttl)));
        promises.add(NodeId(3), ms(80), ttl);
        assert_eq!(promises.deadline(&three), Some(ms(80) + held(ttl)));
        promises.add(NodeId(3), ms(20), ttl); // a late answer to an older message
        assert_eq!(promises.deadline(&three), Some(ms(80) + held(ttl)));
    }
}
