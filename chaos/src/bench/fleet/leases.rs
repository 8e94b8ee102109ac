//! Which region held the lease of each group, and when. Computed from the records of the played agents.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::clock::ms_between;
use crate::played_agents::record::Event;

/// All times are in nanoseconds since boot.
#[derive(Debug, Default)]
pub struct Leases {
    /// By group, in the order of the records.
    of: BTreeMap<u32, Vec<Held>>,
    /// Renewals with the time at which they were counted.
    renewed: Vec<(u64, u64)>,
}

/// A time for which one instance held its lease without a break.
#[derive(Clone, Copy, Debug)]
struct Held {
    region: usize,
    from_ns: u64,
    /// `None` while the lease goes on.
    to_ns: Option<u64>,
}

impl Held {
    fn at(&self, t_ns: u64) -> bool {
        self.from_ns <= t_ns && self.to_ns.is_none_or(|to| to > t_ns)
    }
}

/// What became of the leases when a region was lost.
#[derive(Debug, PartialEq, Serialize)]
pub struct AfterLoss {
    /// For each group with its primary in the lost region, sorted: the time until another instance had a lease.
    pub replaced_ms: Vec<f64>,
    /// The number of such groups that have no lease yet.
    pub waiting: usize,
    /// The number of groups with their primary in another region.
    pub others: usize,
    /// How many of these have lost their lease, if only for a moment.
    pub broken: usize,
    /// The longest time for which one of these had no lease.
    pub longest_break_ms: f64,
}

impl Leases {
    /// From the events of each region.
    pub fn of(regions: &[Vec<Event>]) -> Leases {
        let mut leases = Leases::default();
        for (region, events) in regions.iter().enumerate() {
            for event in events {
                leases.add(region, *event);
            }
        }
        leases
    }

    fn add(&mut self, region: usize, event: Event) {
        match event {
            Event::Begins { group, t_ns } => {
                self.of.entry(group).or_default().push(Held { region, from_ns: t_ns, to_ns: None });
            }
            Event::Ends { group, t_ns } => {
                let own = self.of.entry(group).or_default().iter_mut().rfind(|held| held.region == region);
                if let Some(held) = own {
                    held.to_ns = Some(t_ns);
                }
            }
            Event::Renewed { count, t_ns } => self.renewed.push((t_ns, count)),
        }
    }

    /// The number of groups with a lease at that moment.
    pub fn held_at(&self, t_ns: u64) -> usize {
        self.of.values().filter(|held| held.iter().any(|held| held.at(t_ns))).count()
    }

    /// The number of groups that held one lease, without a break, between these moments.
    pub fn kept(&self, from_ns: u64, to_ns: u64) -> usize {
        self.of.values().filter(|held| held.iter().any(|held| held.at(from_ns) && held.at(to_ns))).count()
    }

    /// How many leases were renewed between these moments: in time, and too late.
    pub fn renewals(&self, from_ns: u64, to_ns: u64) -> (u64, u64) {
        let within = |t_ns: u64| (from_ns..to_ns).contains(&t_ns);
        let in_time = self.renewed.iter().filter(|(t_ns, _)| within(*t_ns)).map(|(_, count)| count).sum();
        let late = self.of.values().flatten().filter(|held| within(held.from_ns)).count();
        (in_time, late as u64)
    }

    /// `region` was lost at `lost_ns`. Its record ends there, without the ends of its leases.
    pub fn after_loss(&self, region: usize, lost_ns: u64, now_ns: u64) -> AfterLoss {
        let mut after =
            AfterLoss { replaced_ms: Vec::new(), waiting: 0, others: 0, broken: 0, longest_break_ms: 0.0 };
        for held in self.of.values() {
            let Some(before) = held.iter().find(|held| held.at(lost_ns)) else { continue };
            if before.region != region {
                after.others += 1;
                after.broken += usize::from(before.to_ns.is_some());
                let longest = breaks_ms(held, lost_ns, now_ns).fold(after.longest_break_ms, f64::max);
                after.longest_break_ms = longest;
                continue;
            }
            let next = held.iter().filter(|held| held.region != region && held.from_ns > lost_ns);
            match next.map(|held| held.from_ns).min() {
                Some(from_ns) => after.replaced_ms.push(ms_between(lost_ns, from_ns)),
                None => after.waiting += 1,
            }
        }
        after.replaced_ms.sort_by(f64::total_cmp);
        after
    }
}

/// The times without a lease that began after `since_ns`.
fn breaks_ms(held: &[Held], since_ns: u64, now_ns: u64) -> impl Iterator<Item = f64> {
    held.iter().filter_map(|held| held.to_ns).filter(move |to| *to > since_ns).map(move |to| {
        let next = held.iter().map(|held| held.from_ns).filter(|from| *from >= to).min();
        ms_between(to, next.unwrap_or(now_ns))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    fn begins(group: u32, ms: u64) -> Event {
        Event::Begins { group, t_ns: ms * MS }
    }

    fn ends(group: u32, ms: u64) -> Event {
        Event::Ends { group, t_ns: ms * MS }
    }

    #[test]
    fn a_lost_region_concerns_its_own_groups_and_no_others() {
        let lost = vec![begins(0, 1), begins(1, 1), begins(2, 1)];
        let second = vec![begins(0, 1_500), begins(3, 2), begins(4, 2), ends(4, 1_200), begins(4, 1_250)];
        let third = vec![begins(1, 1_600), begins(5, 3), ends(5, 900)];
        let leases = Leases::of(&[lost, second, third]);
        let expected = AfterLoss {
            replaced_ms: vec![500.0, 600.0],
            waiting: 1,
            others: 2,
            broken: 1,
            longest_break_ms: 50.0,
        };
        assert_eq!(leases.after_loss(0, 1_000 * MS, 2_000 * MS), expected);
        assert_eq!((leases.held_at(800 * MS), leases.held_at(1_000 * MS)), (6, 5));
    }

    #[test]
    fn a_lease_that_begins_anew_was_renewed_too_late() {
        let renewed = |count, ms: u64| Event::Renewed { count, t_ns: ms * MS };
        let events =
            vec![begins(0, 1), renewed(20, 1_000), ends(0, 1_300), begins(0, 1_310), renewed(19, 2_000)];
        let leases = Leases::of(&[events]);
        assert_eq!(leases.renewals(1_000 * MS, 2_000 * MS), (20, 1));
        assert_eq!(leases.renewals(1_500 * MS, 2_500 * MS), (19, 0));
        assert_eq!((leases.kept(1_000 * MS, 2_000 * MS), leases.kept(1_500 * MS, 2_500 * MS)), (0, 1));
    }
}
