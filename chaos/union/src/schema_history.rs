//! Every order of schema changes, failovers, moves of home and its removal, within bounds. Unlike states, two histories of
//! schema changes cannot be merged, so all members must have prefixes of one. `client/union/sql/ddl/home.sql` has the rules.
//!
//! Any change that was ever made may arrive anywhere at any time, and so may the last report of a former primary. A
//! failover may lose any suffix of the history, and all knowledge of other primaries. It does not lose a removal, which
//! is in the Raft log. The removed region never learns of it, and goes on.

use std::collections::HashSet;

const REGIONS: u8 = 3;
/// The region that may be removed, and the one that then replaces it as home.
const FIRST_HOME: u8 = 0;
const SUCCESSOR: u8 = 1;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Rule {
    /// A new home changes nothing until every region has named its primary.
    HomeAsksAll,
    /// It first applies all changes that their answers count.
    HomeCatchesUp,
    /// Each answer must also take it for home.
    AllAgreeOnHome,
    /// A region that knows of a new primary no longer takes the word of an earlier one.
    RegionLeavesOldWriter,
    /// A promoted standby may have lost that knowledge. It applies no change until home has named it.
    PromotedRegionAsksHome,
}

#[derive(Clone, Copy)]
struct Bounds {
    changes: usize,
    /// Failovers, moves and the removal together.
    upheavals: usize,
    broken: Option<Rule>,
}

impl Bounds {
    fn requires(self, rule: Rule, is_met: bool) -> bool {
        is_met || self.broken == Some(rule)
    }
}

/// A history is the set of its changes, with one bit for each place in `World::changes`.
type History = u8;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Change {
    follows: History,
    region: u8,
    timeline: u8,
    /// Another one than `region` for a move.
    home: u8,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct Primary {
    region: u8,
    history: History,
    home: u8,
    /// The newest that it knows of each region, and its own.
    timelines: [u8; REGIONS as usize],
    /// One bit for each region for which its barrier still waits.
    awaited: u8,
    knows_removal: bool,
}

impl Primary {
    fn timeline_of(&self, region: u8) -> u8 {
        self.timelines[usize::from(region)]
    }

    fn with_home(self, home: u8) -> Primary {
        let home = if self.knows_removal && home == FIRST_HOME { SUCCESSOR } else { home };
        Primary { home, awaited: ((1 << REGIONS) - 1) & !(1 << self.region), ..self }
    }

    fn with_change(self, place: usize, change: Change) -> Primary {
        let next = Primary { history: self.history | 1 << place, ..self };
        if change.home == change.region { next } else { next.with_home(change.home) }
    }

    fn acts_as_home(&self) -> bool {
        self.home == self.region && self.awaited & !(u8::from(self.knows_removal) << FIRST_HOME) == 0
    }

    fn hears(&self, other: &Primary) -> bool {
        other.region != self.region && !(self.knows_removal && other.region == FIRST_HOME)
    }

    fn knows(&self, other: &Primary) -> bool {
        self.timeline_of(other.region) == other.timeline_of(other.region)
    }
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct World {
    primaries: [Primary; REGIONS as usize],
    former_primaries: Vec<Primary>,
    changes: Vec<Change>,
}

impl World {
    fn has_removal(&self) -> bool {
        self.primaries.iter().any(|primary| primary.knows_removal)
    }

    fn upheavals(&self) -> usize {
        let moves = self.changes.iter().filter(|change| change.home != change.region).count();
        moves + self.former_primaries.len() + usize::from(self.has_removal())
    }

    fn has_fork(&self) -> bool {
        let members = &self.primaries[usize::from(self.has_removal())..];
        members.iter().any(|one| {
            members.iter().any(|other| one.history & !other.history != 0 && other.history & !one.history != 0)
        })
    }

    fn with(&self, primary: Primary) -> World {
        let mut next = self.clone();
        next.primaries[usize::from(primary.region)] = primary;
        next
    }

    fn reports_for(&self, own: Primary) -> impl Iterator<Item = &Primary> {
        self.primaries.iter().chain(&self.former_primaries).filter(move |other| own.hears(other))
    }

    fn is_vouched_for(&self, own: Primary, place: usize, bounds: Bounds) -> bool {
        let change = self.changes[place];
        let mut answers = self.reports_for(own).filter(|other| own.knows(other) && other.knows(&own));
        if own.home == own.region {
            !own.acts_as_home() && answers.any(|answer| answer.history & 1 << place != 0)
        } else if change.region == own.home
            && bounds.requires(Rule::RegionLeavesOldWriter, change.timeline >= own.timeline_of(own.home))
        {
            bounds.requires(Rule::PromotedRegionAsksHome, own.timeline_of(own.region) == 0)
                || answers.any(|answer| answer.region == own.home)
        } else {
            answers.any(|answer| answer.region == own.home && answer.history & 1 << place != 0)
        }
    }

    fn after_report(&self, mut own: Primary, other: &Primary, bounds: Bounds) -> World {
        if other.timeline_of(other.region) > own.timeline_of(other.region) {
            own.timelines[usize::from(other.region)] = other.timeline_of(other.region);
        } else if own.home == own.region
            && own.knows(other)
            && bounds.requires(Rule::HomeAsksAll, other.knows(&own))
            && bounds.requires(Rule::HomeCatchesUp, other.history.count_ones() <= own.history.count_ones())
            && bounds.requires(Rule::AllAgreeOnHome, other.home == own.region)
        {
            own.awaited &= !(1 << other.region);
        }
        self.with(own)
    }

    fn after_change(&self, own: Primary, home: u8) -> World {
        let change =
            Change { follows: own.history, region: own.region, timeline: own.timeline_of(own.region), home };
        let mut next = self.with(own.with_change(self.changes.len(), change));
        next.changes.push(change);
        next
    }

    fn after_failover(&self, own: Primary, kept: u32) -> World {
        let mut standby = Primary { history: 0, timelines: Default::default(), ..own }.with_home(FIRST_HOME);
        standby.timelines[usize::from(own.region)] = own.timeline_of(own.region) + 1;
        for place in (0..self.changes.len()).filter(|place| own.history & 1 << place != 0).take(kept as usize)
        {
            standby = standby.with_change(place, self.changes[place]);
        }
        let mut next = self.with(standby);
        next.former_primaries.push(Primary { awaited: 0, ..own });
        next
    }

    fn steps(&self, own: Primary, bounds: Bounds) -> Vec<World> {
        let mut steps: Vec<World> =
            self.reports_for(own).map(|other| self.after_report(own, other, bounds)).collect();
        for (place, change) in self.changes.iter().enumerate() {
            if change.follows == own.history && self.is_vouched_for(own, place, bounds) {
                steps.push(self.with(own.with_change(place, *change)));
            }
        }
        if own.acts_as_home() && self.changes.len() < bounds.changes {
            steps.extend((0..REGIONS).map(|home| self.after_change(own, home)));
        }
        if self.upheavals() < bounds.upheavals {
            steps.extend((0..=own.history.count_ones()).map(|kept| self.after_failover(own, kept)));
        }
        if own.region != FIRST_HOME {
            let informed = Primary { knows_removal: true, ..own };
            steps.push(self.with(if own.home == FIRST_HOME {
                informed.with_home(SUCCESSOR)
            } else {
                informed
            }));
        }
        steps.retain(|next| next != self && next.upheavals() <= bounds.upheavals);
        steps
    }
}

/// Returns all reachable worlds, or the first one with two histories.
fn explore(bounds: Bounds) -> Result<HashSet<World>, World> {
    let primaries = [0, 1, 2].map(|region| Primary { region, ..Primary::default() });
    let mut pending = vec![World { primaries, former_primaries: Vec::new(), changes: Vec::new() }];
    let mut seen = HashSet::new();
    while let Some(world) = pending.pop() {
        if world.has_fork() {
            return Err(world);
        }
        for next in world.primaries.iter().flat_map(|primary| world.steps(*primary, bounds)) {
            if seen.insert(next.clone()) {
                pending.push(next);
            }
        }
    }
    println!("{} worlds", seen.len());
    Ok(seen)
}

#[test]
#[ignore = "slow"]
fn each_region_and_each_primary_can_extend_that_history() {
    let worlds = explore(Bounds { changes: 3, upheavals: 2, broken: None }).unwrap();
    assert!(worlds.iter().any(|world| world.changes.iter().map(|change| change.region).eq(0..REGIONS)));
    assert!(worlds.iter().any(|world| world.changes.iter().map(|change| change.timeline).eq(0..3)));
}

#[test]
fn all_members_have_one_history() {
    explore(Bounds { changes: 2, upheavals: 2, broken: None }).unwrap();
}

#[test]
fn each_rule_is_needed() {
    for rule in [
        Rule::HomeAsksAll,
        Rule::HomeCatchesUp,
        Rule::AllAgreeOnHome,
        Rule::RegionLeavesOldWriter,
        Rule::PromotedRegionAsksHome,
    ] {
        assert!(explore(Bounds { changes: 2, upheavals: 2, broken: Some(rule) }).is_err(), "{rule:?}");
    }
}
