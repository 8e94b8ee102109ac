//! The format of the witness's durable record in the store.
//!
//! A witness that is cut off votes again and again for the one instance that it hears. Each vote is one epoch
//! higher, and the witness must remember all of them until the log moves. A value of the store is limited in
//! size, so such a run is stored as its last vote and its first epoch. Only the last vote is ever sent again.
//! Of the others only the epoch and the name count.

use regent_core::ids::Epoch;
use regent_core::witness::{Durable, Link};
use serde::de::Error;
use serde::{Deserialize, Serialize};

/// The most epochs of a record. A witness that is cut off for a month votes 400,000 times.
const MOST_EPOCHS: u64 = 1 << 22;

#[derive(Serialize, Deserialize)]
struct Stored {
    /// Its chain holds only the last link of each run.
    durable: Durable,
    /// The first epoch of each run.
    runs: Vec<Epoch>,
}

pub fn encode(durable: &Durable) -> Result<Vec<u8>, serde_json::Error> {
    let mut stored = Stored { durable: durable.clone(), runs: Vec::new() };
    for link in std::mem::take(&mut stored.durable.chain) {
        match stored.durable.chain.last_mut().filter(|last| goes_on(last, &link)) {
            Some(last) => *last = link,
            None => {
                stored.runs.push(link.epoch);
                stored.durable.chain.push(link);
            }
        }
    }
    serde_json::to_vec(&stored)
}

fn goes_on(last: &Link, next: &Link) -> bool {
    next.epoch == last.epoch.next()
        && (&next.named, next.since, &next.rest) == (&last.named, last.since, &last.rest)
}

pub fn decode(bytes: &[u8]) -> Result<Durable, serde_json::Error> {
    let Stored { mut durable, runs } = serde_json::from_slice(bytes)?;
    let last = std::mem::take(&mut durable.chain);
    let lengths = runs.iter().zip(&last).map(|(first, last)| last.epoch.0.checked_sub(first.0));
    let epochs = lengths.sum::<Option<u64>>();
    if runs.len() != last.len() || epochs.is_none_or(|epochs| epochs > MOST_EPOCHS) {
        return Err(Error::custom(format!("expected {} runs of epochs, got {runs:?}", last.len())));
    }
    durable.chain = runs.iter().zip(last).flat_map(|(first, last)| run(*first, last)).collect();
    Ok(durable)
}

fn run(first: Epoch, last: Link) -> impl Iterator<Item = Link> {
    let before = (first.0..last.epoch.0).map(Epoch);
    let link = last.clone();
    before.map(move |epoch| Link { epoch, vote: None, ..link.clone() }).chain([last])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::MAX_VALUE;
    use crate::watch::testing;
    use regent_core::ids::{GroupName, InstanceName, NodeId, RegionName, Revision};
    use regent_core::log::command::Instance;
    use regent_core::log::replication::Configuration;
    use regent_core::log::state::{Group, MAX_INSTANCES, MAX_PAUSE, MAX_WITNESSES, Pause};
    use regent_core::log::tags::Tags;
    use regent_core::majority::quorum::Electorate;
    use regent_core::majority::vote::{Reason, Vote};
    use std::time::Duration;

    fn group() -> Group {
        let state = testing::begun();
        Group { history: Vec::new(), ..state.groups[&testing::group()].clone() }
    }

    fn link(epoch: u64, named: &str, rest: &[&str]) -> Link {
        let name = |name: &str| InstanceName::new(name).unwrap();
        let rest: Vec<_> = rest.iter().map(|one| name(one)).collect();
        let vote = Vote {
            group: GroupName::new("g").unwrap(),
            witness: NodeId(1),
            floor: Epoch(epoch),
            named: name(named),
            since: Epoch(2),
            rest: rest.clone(),
            seq: None,
            ttl: Duration::from_millis(250),
            basis: Epoch(1),
            revision: Revision(1),
            electorate: [NodeId(1)].into(),
            configuration: Some(Configuration { members: rest.iter().cloned().collect(), count: 1 }),
            reason: Reason::Silent,
        };
        Link { epoch: Epoch(epoch), named: name(named), since: Epoch(2), rest, vote: Some(vote) }
    }

    fn brief(durable: &Durable) -> Vec<(u64, String, usize)> {
        let brief = |link: &Link| (link.epoch.0, link.named.to_string(), link.rest.len());
        durable.chain.iter().map(brief).collect()
    }

    #[test]
    fn every_link_and_the_last_vote_come_back() {
        let chain = vec![
            link(2, "b", &["c"]),
            link(3, "b", &["c"]),
            link(4, "c", &[]),
            link(7, "c", &[]),
            link(8, "c", &[]),
            link(9, "c", &[]),
        ];
        let durable = Durable { chain, floor: Epoch(9), ..Durable::new(group()) };
        let back = decode(&encode(&durable).unwrap()).unwrap();
        assert_eq!(brief(&back), brief(&durable));
        assert_eq!(back.chain.last(), durable.chain.last());
        assert_eq!((back.floor, &back.group), (durable.floor, &durable.group));
        let none = Durable::new(group());
        assert_eq!(decode(&encode(&none).unwrap()).unwrap(), none);
    }

    #[test]
    fn a_month_of_votes_in_vain_fits_into_a_value() {
        let chain = (2..=400_000).map(|epoch| link(epoch, "b", &["c"])).collect();
        let durable = Durable { chain, ..Durable::new(group()) };
        assert!(encode(&durable).unwrap().len() < 4_096);
    }

    /// Each vote for another instance leaves fewer instances to name after it. So the chain has at most as
    /// many runs as there are instances.
    #[test]
    fn the_largest_group_with_the_longest_names_fits_into_a_value() {
        let long = |letter: char, i: usize| format!("{}{i:02}", letter.to_string().repeat(61));
        let names: Vec<String> = (0..MAX_INSTANCES).map(|i| long('i', i)).collect();
        let instance = |name: &String| InstanceName::new(name.clone()).unwrap();
        let at = Instance {
            region: RegionName::new(long('r', 0)).unwrap(),
            address: format!("{}:65535", long('h', 0).repeat(4)),
            tags: Tags {
                no_promote: true,
                priority: u32::MAX,
                no_load_balance: true,
                replicate_from: Some(instance(&names[0])),
            },
        };
        let electorate: Electorate = (1..=MAX_WITNESSES as u64).map(|id| NodeId(u64::MAX - id)).collect();
        let group = Group {
            name: GroupName::new(long('g', 0)).unwrap(),
            primary: Some(instance(&names[0])),
            succession: names.iter().map(instance).collect(),
            electorate: electorate.clone(),
            former_electorate: Some(electorate.clone()),
            desired_electorate: Some(electorate.clone()),
            instances: names.iter().map(|name| (instance(name), at.clone())).collect(),
            removed: names.iter().map(instance).collect(),
            stopped: names.iter().map(instance).collect(),
            paused: Some(Pause { begun: Revision(u64::MAX), lasts: Some(MAX_PAUSE), at_unix_ms: u64::MAX }),
            ..group()
        };
        let run = |i: usize| {
            let rest: Vec<&str> = names[i + 1..].iter().map(String::as_str).collect();
            let mut link = link(u64::MAX / 2 + 2 * i as u64, &names[i], &rest);
            if let Some(vote) = &mut link.vote {
                vote.electorate = electorate.clone();
            }
            link
        };
        let durable = Durable { chain: (0..MAX_INSTANCES).map(run).collect(), ..Durable::new(group) };
        let size = encode(&durable).unwrap().len();
        assert!(size < MAX_VALUE, "{size} bytes");
    }
}
