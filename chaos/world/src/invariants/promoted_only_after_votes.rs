//! S3: an instance is primary of an epoch only by a certificate or by the log. A lease rests on promises of a
//! majority.
//!
//! A witness votes only when its promise to any other instance no longer binds it. That is the case when the
//! promise has ended, or when a majority has passed it. It is also the case when the holder has released it
//! after its gate had closed.

use super::epochs::Epochs;
use super::{Found, HostId, Theorem};
use regent_core::ids::{Epoch, InstanceName, NodeId};
use regent_core::majority::quorum::{Electorate, is_majority};
use regent_core::majority::vote::{Certificate, Reason, Vote};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub struct Votes {
    votes: BTreeMap<(Epoch, HostId), BTreeMap<NodeId, Vote>>,
    /// When the first of these votes was cast.
    first: BTreeMap<(Epoch, HostId), u64>,
    certified: BTreeSet<(Epoch, HostId)>,
    /// For each witness and holder: the highest epoch promised, and the end of the promise on the world's
    /// clock.
    promises: BTreeMap<(NodeId, HostId), (Epoch, u64)>,
    /// The longer promises to holders whose agents restart, until the witness has ended them.
    waits: BTreeMap<(NodeId, HostId), (Epoch, u64)>,
    released: BTreeMap<HostId, Epoch>,
}

impl Votes {
    /// A witness made a promise to `holder` that ends at `until` on the world's clock.
    pub fn promised(&mut self, by: NodeId, holder: HostId, epoch: Epoch, until: u64) {
        let known = self.promises.entry((by, holder)).or_insert((epoch, until));
        *known = (known.0.max(epoch), known.1.max(until));
    }

    /// A witness promised to wait for the agent of `holder` until then.
    pub fn waits(&mut self, by: NodeId, holder: HostId, epoch: Epoch, until: u64) {
        self.waits.insert((by, holder), (epoch, until));
    }

    /// A witness no longer waits for the agent of `holder`. If the gate of that instance is open, until
    /// `open_until`, it must rest on other promises now.
    pub fn waits_no_more(
        &mut self,
        by: NodeId,
        holder: HostId,
        open_until: Option<u64>,
        electorates: &[Electorate],
        found: &mut Found,
    ) {
        self.waits.remove(&(by, holder));
        if let Some(until) = open_until {
            self.rests_on_promises(holder, until, electorates, found);
        }
    }

    /// A witness cast a vote. Returns whether the vote completes a certificate.
    pub fn voted(
        &mut self,
        vote: &Vote,
        named: HostId,
        until: u64,
        epochs: &Epochs,
        found: &mut Found,
    ) -> bool {
        let released = |who: &HostId| self.released.get(who).copied().unwrap_or_default();
        let broke = self.promises.iter().chain(&self.waits).find(|((by, holder), (epoch, until))| {
            let runs = *by == vote.witness && *holder != named && found.now < *until;
            runs && released(holder) < *epoch && !epochs.passed(*epoch)
        });
        let broke = broke.map(|((_, holder), _)| *holder);
        found.demand(Theorem::PromotedOnlyAfterVotes, broke.is_none(), |names| {
            let to = &names[broke.unwrap_or_default()];
            format!("witness {} votes {} while its promise to {to} runs", vote.witness, vote.floor)
        });
        let key = (vote.floor, named);
        self.first.entry(key).or_insert(found.now);
        let votes = self.votes.entry(key).or_default();
        votes.insert(vote.witness, vote.clone());
        let decides =
            !self.certified.contains(&key) && Certificate::new(votes.values().cloned().collect()).is_ok();
        if decides {
            self.certified.insert(key);
        }
        self.promised(vote.witness, named, vote.floor, until);
        decides
    }

    /// When a witness first named that instance for that epoch, and the standbys that could have been named
    /// instead. `None` if a leader or a primary had asked for any of the votes.
    pub fn chosen(&self, epoch: Epoch, named: HostId) -> Option<(u64, &[InstanceName])> {
        let unasked =
            |vote: &Vote| matches!(vote.reason, Reason::Silent | Reason::PostgresDied | Reason::Joined);
        let votes = self.votes.get(&(epoch, named))?;
        let shortest = votes.values().map(|vote| &vote.rest[..]).min_by_key(|rest| rest.len())?;
        votes.values().all(unasked).then(|| (self.first[&(epoch, named)], shortest))
    }

    /// An agent durably released an epoch.
    pub fn released(&mut self, who: HostId, epoch: Epoch, gate_open: bool, found: &mut Found) {
        self.released.insert(who, epoch);
        found.demand(Theorem::PromotedOnlyAfterVotes, !gate_open, |names| {
            format!("{} released {epoch} with its gate open", names[who])
        });
    }

    /// A gate is opened until `until`, or stays open until then.
    pub fn opened(
        &self,
        who: HostId,
        epoch: Epoch,
        until: u64,
        logged: bool,
        electorates: &[Electorate],
        found: &mut Found,
    ) {
        let word = logged || self.certified.contains(&(epoch, who));
        found.demand(Theorem::PromotedOnlyAfterVotes, word, |names| {
            format!("{} opens {epoch} without a certificate or a record in the log", names[who])
        });
        self.rests_on_promises(who, until, electorates, found);
    }

    fn rests_on_promises(&self, who: HostId, until: u64, electorates: &[Electorate], found: &mut Found) {
        let vouching: Vec<NodeId> = self
            .promises
            .iter()
            .chain(&self.waits)
            .filter(|((_, holder), (_, end))| *holder == who && until <= *end)
            .map(|((by, _), _)| *by)
            .collect();
        let vouched = electorates.iter().rev().any(|electorate| is_majority(electorate, &vouching));
        found.demand(Theorem::PromotedOnlyAfterVotes, vouched, |names| {
            format!("{} holds a lease that no majority promised ({vouching:?})", names[who])
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use regent_core::ids::{GroupName, Revision};
    use std::time::Duration;

    fn vote(witness: u64, floor: u64) -> Vote {
        Vote {
            group: GroupName::new("g").unwrap(),
            witness: NodeId(witness),
            floor: Epoch(floor),
            named: InstanceName::new("b").unwrap(),
            since: Epoch(floor),
            rest: Vec::new(),
            seq: None,
            ttl: Duration::from_millis(250),
            basis: Epoch(1),
            revision: Revision(5),
            electorate: [1, 2, 3].map(NodeId).into(),
            configuration: None,
            reason: Reason::Silent,
        }
    }

    fn found() -> Found {
        Found { names: vec!["A".to_owned(), "B".to_owned()], now: 100, ..Found::default() }
    }

    #[test]
    fn a_lease_after_votes_after_promises_passes() {
        let (mut votes, epochs, mut found) = (Votes::default(), Epochs::default(), found());
        votes.promised(NodeId(2), 0, Epoch(1), 100);
        assert!(!votes.voted(&vote(2, 2), 1, 350, &epochs, &mut found));
        assert!(votes.voted(&vote(3, 2), 1, 350, &epochs, &mut found));
        votes.opened(1, Epoch(2), 340, false, &[[1, 2, 3].map(NodeId).into()], &mut found);
        assert_eq!(found.violations, []);
    }

    #[test]
    fn a_vote_beside_a_promise_is_found_unless_it_was_released() {
        let (mut votes, epochs, mut found) = (Votes::default(), Epochs::default(), found());
        votes.promised(NodeId(2), 0, Epoch(1), 101);
        votes.voted(&vote(2, 2), 1, 350, &epochs, &mut found);
        assert_eq!(found.violations.len(), 1);
        votes.promised(NodeId(3), 0, Epoch(1), 101);
        votes.released(0, Epoch(1), false, &mut found);
        votes.voted(&vote(3, 2), 1, 350, &epochs, &mut found);
        assert_eq!(found.violations.len(), 1);
        votes.released(0, Epoch(1), true, &mut found);
        assert_eq!(found.violations.len(), 2);
    }

    #[test]
    fn a_wait_binds_until_it_is_ended_and_the_gate_may_not_rest_on_it_then() {
        let (mut votes, epochs, mut found) = (Votes::default(), Epochs::default(), found());
        let three: Vec<Electorate> = vec![[1, 2, 3].map(NodeId).into()];
        (1..=2).for_each(|witness| votes.waits(NodeId(witness), 0, Epoch(1), 10_000));
        votes.voted(&vote(2, 2), 1, 350, &epochs, &mut found);
        assert_eq!(found.violations.len(), 1);
        votes.waits_no_more(NodeId(2), 0, Some(9_000), &three, &mut found);
        assert_eq!(found.violations.len(), 2);
        votes.waits_no_more(NodeId(1), 0, None, &three, &mut found);
        assert_eq!(found.violations.len(), 2, "the gate is closed");
    }

    #[test]
    fn an_opening_without_word_or_majority_is_found() {
        let (mut votes, mut found) = (Votes::default(), found());
        let three: Vec<Electorate> = vec![[1, 2, 3].map(NodeId).into()];
        votes.promised(NodeId(1), 1, Epoch(2), 300);
        votes.promised(NodeId(2), 1, Epoch(2), 200);
        votes.opened(1, Epoch(2), 200, false, &three, &mut found);
        assert_eq!(found.violations.len(), 1); // no certificate
        votes.opened(1, Epoch(2), 201, true, &three, &mut found);
        assert_eq!(found.violations.len(), 2); // the promise of one witness ends earlier
    }
}
