//! Tells the chronicle what the node hears of changes of primary, passes its news on, and stores its explanations.
//!
//! Each is a small record beside the log. An earlier release reads none of them, so a node can still go back to it. One
//! that cannot be read costs only that explanation.

use super::Node;
use crate::raft::{Durable as Store, PART, Record};
use crate::{clock, metrics};
use regent_core::explanation::{Chronicle, Explanation, KEPT, News, Scene};
use regent_core::ids::GroupName;
use regent_core::log::level::Level;
use regent_core::time::Time;
use std::collections::BTreeMap;
use std::time::Duration;

/// The records have the names `changes/GROUP/PLACE`, with the oldest explanation at place 0. A free place is empty.
const RECORDS: &str = "changes/";
/// The first release refuses a store with a value in several parts. The rest is for the header of a record.
const LARGEST: usize = PART - 64;
/// Explanations are stored when no group has changed for this long: a vote would have to wait for their flush.
const QUIET: Duration = Duration::from_secs(1);
/// Or after this time, if groups change all the time.
const LATEST: Duration = Duration::from_secs(30);
/// The most groups in one write.
const GROUPS: usize = 256;

/// When explanations are stored.
#[derive(Default)]
pub(super) struct Storing {
    last_write: Time,
    last_change: Time,
}

pub(super) fn restore(store: &Store) -> Chronicle {
    let mut groups: BTreeMap<GroupName, Vec<Explanation>> = BTreeMap::new();
    for (name, bytes) in store.scan(RECORDS).into_iter().filter(|(_, bytes)| !bytes.is_empty()) {
        let group = name[RECORDS.len()..].split('/').next().unwrap_or_default();
        match (GroupName::new(group), serde_json::from_slice(&bytes)) {
            (Ok(group), Ok(explanation)) => groups.entry(group).or_default().push(explanation),
            _ => tracing::warn!(
                "record {name:?} of the store cannot be read, perhaps because a later release wrote it: `regent \
                 explain` has to ask another node for this change"
            ),
        }
    }
    let mut chronicle = Chronicle::default();
    groups.into_iter().for_each(|(group, explanations)| chronicle.restore(group, explanations));
    chronicle
}

/// An explanation that is too large loses its last votes, or its last candidates.
fn encode(explanation: &Explanation) -> Vec<u8> {
    let mut explanation = explanation.clone();
    loop {
        let bytes = serde_json::to_vec(&explanation).unwrap_or_default();
        if bytes.len() <= LARGEST {
            return bytes;
        }
        if explanation.ballots.len() > explanation.candidates.len() {
            explanation.ballots.pop();
        } else if explanation.candidates.pop().is_none() {
            return Vec::new();
        }
    }
}

impl Node {
    /// Nothing is noted of a group that the witness does not know yet.
    pub(super) fn chronicle(
        &mut self,
        group: &GroupName,
        now: Time,
        note: impl FnOnce(&mut Chronicle, Scene<'_>),
    ) {
        self.storing.last_change = now;
        let knowledge = &mut self.knowledge;
        let (me, view) = (knowledge.me, knowledge.view.group(group));
        if let Some(group) = knowledge.witness.group(group) {
            note(&mut knowledge.chronicle, Scene { me, group, view, now, now_unix_ms: clock::unix_ms() });
        }
    }

    /// Comes last in a turn, so that watchers and nodes hear of a decision before they hear what followed it.
    pub(super) fn pass_on_changes(&mut self) {
        for news in self.knowledge.chronicle.take_news() {
            match news {
                News::Writable(group, epoch) => self.turn.then(move |node| node.hub.opened(&group, epoch)),
                News::Testimony(testimony) => self.turn.then(move |node| {
                    node.outboxes.values().for_each(|outbox| outbox.testify(&testimony));
                }),
                News::FailedOver(moments) => {
                    for (phase, duration) in moments.phases() {
                        metrics::PHASES.observe(&[phase.word()], duration);
                    }
                }
                News::NeedlessVote => metrics::NEEDLESS_VOTES.add(),
            }
        }
    }

    pub(super) fn store_changes_if_quiet(&mut self, now: Time) {
        let Storing { last_write, last_change } = self.storing;
        if now >= (last_write.max(last_change) + QUIET).min(last_write + LATEST) {
            self.storing.last_write = now;
            self.store_changes(GROUPS);
        }
    }

    pub(super) fn store_changes(&mut self, most_groups: usize) {
        let chronicle = &mut self.knowledge.chronicle;
        let mut records = Vec::new();
        for group in chronicle.take_unstored(most_groups) {
            for place in 0..KEPT {
                let name = format!("{RECORDS}{group}/{place}");
                let value = chronicle.explanations(&group).get(place).map(encode).unwrap_or_default();
                if self.store.get(&name).unwrap_or_default() != value {
                    records.push(Record { level: Level::FIRST, name, value });
                }
            }
        }
        if !records.is_empty()
            && let Err(error) = self.store.put_without_waiting(records)
        {
            tracing::warn!(
                "a restart of this node will lose what it has heard of the last changes of primary: {error}"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use regent_core::explanation::{BALLOTS, Ballot, Candidate, Condition, Moments};
    use regent_core::ids::{Epoch, InstanceName, NodeId};
    use regent_core::log::state::MAX_INSTANCES;
    use regent_core::majority::vote::Reason;

    #[test]
    fn the_largest_explanation_fits_into_one_part() {
        let (name, epoch, reason) =
            (InstanceName::new("a".repeat(40)).unwrap(), Epoch(u64::MAX), Reason::Silent);
        let (witness, heard_after) = (NodeId(1), Duration::MAX);
        let ballot = Ballot { witness, epoch, named: name.clone(), reason, heard_after, silence: None };
        let candidate =
            Candidate { instance: name.clone(), place: Some(1), lag_bytes: None, condition: Condition::Fit };
        let bytes = encode(&Explanation {
            epoch,
            from: name,
            to: None,
            reason,
            at_unix_ms: 0,
            symptom: None,
            ballots: vec![ballot; BALLOTS],
            candidates: vec![candidate; MAX_INSTANCES],
            moments: Moments::default(),
        });
        let stored: Explanation = serde_json::from_slice(&bytes).unwrap();
        assert!(bytes.len() <= LARGEST && stored.ballots.len() >= 5 && stored.candidates.len() >= 5);
    }
}
