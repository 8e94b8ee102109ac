//! Every order of schema changes and failovers, within bounds. Unlike states, two histories of schema changes cannot be
//! merged, so all regions must have prefixes of one. This models the rules; no product code has them yet.
//!
//! A primary of home *vouches* for its history. Whatever it has ever vouched for may arrive anywhere at any later time,
//! which covers relays, stored batches, and a former primary that still sends its WAL. A failover may lose any suffix.

use std::collections::BTreeSet;

const MOST_CHANGES: usize = 3;
const MOST_WRITERS: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Rule {
    /// A new primary of home changes nothing until every region has acknowledged it.
    HomeAsksAll,
    /// It first applies all changes that those acknowledgements name.
    HomeCatchesUp,
    /// After its acknowledgement, a region applies only what that primary or a later one vouches for.
    RegionLeavesOldWriter,
    /// A promoted standby may have lost that promise. It applies no change until a living primary of home has answered it.
    PromotedRegionAsksHome,
}

/// The writer of each schema change.
type History = Vec<usize>;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
struct Region {
    history: History,
    /// The lowest writer of home whose word it takes. `None` if it takes none.
    trusted: Option<usize>,
    /// The length of its history in its last acknowledgement to the present writer.
    acknowledged: Option<usize>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
struct World {
    /// By writer. The present one is the next number.
    former_homes: Vec<History>,
    home: History,
    others: [Region; 2],
}

impl World {
    fn has_fork(&self) -> bool {
        let histories = [&self.home, &self.others[0].history, &self.others[1].history];
        histories
            .iter()
            .any(|one| histories.iter().any(|other| !one.starts_with(other) && !other.starts_with(one)))
    }

    fn with(&self, change: impl FnOnce(&mut World)) -> World {
        let mut next = self.clone();
        change(&mut next);
        next
    }

    fn steps_of_home(&self, broken: Option<Rule>) -> Vec<World> {
        let writer = self.former_homes.len();
        let mut steps = Vec::new();
        let may_change = self.others.iter().all(|region| match region.acknowledged {
            None => broken == Some(Rule::HomeAsksAll),
            Some(length) => length <= self.home.len() || broken == Some(Rule::HomeCatchesUp),
        });
        if may_change && self.home.len() < MOST_CHANGES {
            steps.push(self.with(|next| next.home.push(writer)));
        }
        // Only from a region that has applied it. A stored batch may belong to a history that an earlier primary has given up.
        for change in self.others.iter().filter_map(|region| next_change(&self.home, &region.history)) {
            steps.push(self.with(|next| next.home.push(change)));
        }
        if writer + 1 < MOST_WRITERS {
            steps.extend((0..=self.home.len()).map(|kept| {
                self.with(|next| {
                    next.former_homes.push(self.home.clone());
                    next.home.truncate(kept);
                    next.others.iter_mut().for_each(|region| region.acknowledged = None);
                })
            }));
        }
        steps
    }

    fn steps_of_region(&self, region: &Region, broken: Option<Rule>) -> Vec<Region> {
        let trusted = if broken == Some(Rule::RegionLeavesOldWriter) { 0 } else { self.former_homes.len() };
        let mut steps = vec![Region {
            trusted: Some(trusted),
            acknowledged: Some(region.history.len()),
            ..region.clone()
        }];
        let vouched =
            self.former_homes.iter().chain([&self.home]).skip(region.trusted.unwrap_or(MOST_WRITERS));
        for change in vouched.filter_map(|history| next_change(&region.history, history)) {
            steps.push(Region { history: [&region.history[..], &[change]].concat(), ..region.clone() });
        }
        steps.extend((0..=region.history.len()).map(|kept| Region {
            history: region.history[..kept].to_vec(),
            trusted: (broken == Some(Rule::PromotedRegionAsksHome)).then_some(0),
            ..region.clone()
        }));
        steps
    }
}

fn next_change(ours: &[usize], theirs: &[usize]) -> Option<usize> {
    theirs.strip_prefix(ours)?.first().copied()
}

/// Returns all reachable worlds, or the first one with two histories.
fn explore(broken: Option<Rule>) -> Result<BTreeSet<World>, Box<World>> {
    let mut seen = BTreeSet::new();
    let mut pending = vec![World::default()];
    while let Some(world) = pending.pop() {
        if world.has_fork() {
            return Err(Box::new(world));
        }
        let mut steps = world.steps_of_home(broken);
        for (index, region) in world.others.iter().enumerate() {
            let regions = world.steps_of_region(region, broken);
            steps.extend(regions.into_iter().map(|region| world.with(|next| next.others[index] = region)));
        }
        for mut next in steps {
            // The two regions are interchangeable.
            next.others.sort();
            if seen.insert(next.clone()) {
                pending.push(next);
            }
        }
    }
    Ok(seen)
}

#[test]
fn all_regions_have_one_history_and_each_writer_can_extend_it() {
    let worlds = explore(None).unwrap();
    println!("{} worlds", worlds.len());
    assert!(worlds.iter().any(|world| world.others.iter().all(|region| region.history == [0, 1, 2])));
}

#[test]
fn each_rule_is_needed() {
    for rule in
        [Rule::HomeAsksAll, Rule::HomeCatchesUp, Rule::RegionLeavesOldWriter, Rule::PromotedRegionAsksHome]
    {
        assert!(explore(Some(rule)).is_err(), "{rule:?}");
    }
}
