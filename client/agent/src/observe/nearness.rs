//! Which standbys receive WAL first.
//!
//! PostgreSQL's `flush_lag` does not tell. Between two flushes of a standby it is the age of WAL that the standby
//! has not reached yet, which can be close to nothing at any distance.

use regent_core::ids::{InstanceName, Lsn};
use std::collections::BTreeMap;

/// Looks that count: about three seconds of steady writing. Fewer make standbys at the same distance take turns.
const MEMORY: u32 = 64;
/// Fewer looks say nothing.
const ENOUGH: u32 = 8;

/// How often each standby was behind others.
#[derive(Default)]
pub(crate) struct Nearness {
    standbys: BTreeMap<InstanceName, Behind>,
}

#[derive(Default)]
struct Behind {
    /// The share of the other standbys that were ahead, averaged over the last looks.
    share: f64,
    looks: u32,
}

impl Nearness {
    /// Notes how far each standby has flushed, by one look at all of them. Equal positions say nothing.
    pub fn note(&mut self, flushed: &BTreeMap<InstanceName, Lsn>) {
        self.standbys.retain(|name, _| flushed.contains_key(name));
        if flushed.values().min() == flushed.values().max() {
            return;
        }
        for (name, own) in flushed {
            let count = |is: fn(&Lsn, &Lsn) -> bool| flushed.values().filter(|other| is(other, own)).count();
            // It is itself among the equal ones.
            let (ahead, equal) = (count(Lsn::gt) as f64, count(Lsn::eq) as f64 - 1.0);
            let share = (ahead + equal / 2.0) / (flushed.len() as f64 - 1.0);
            let behind = self.standbys.entry(name.clone()).or_default();
            behind.looks = (behind.looks + 1).min(MEMORY);
            behind.share += (share - behind.share) / f64::from(behind.looks);
        }
    }

    /// See `Observation::behind`.
    pub fn percent(&self) -> BTreeMap<InstanceName, u8> {
        let known = self.standbys.iter().filter(|(_, behind)| behind.looks >= ENOUGH);
        known.map(|(name, behind)| (name.clone(), (behind.share * 100.0).round() as u8)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_standby_is_far_if_others_are_mostly_ahead_of_it() {
        let name = |name: &str| InstanceName::new(name).unwrap();
        let look = |at: &[(&str, u64)]| at.iter().map(|(of, lsn)| (name(of), Lsn(*lsn))).collect();
        type Looks<'a> = &'a [&'a [(&'a str, u64)]];
        type Percent<'a> = &'a [(&'a str, u8)];
        // What is seen in turns, how often, and how far each standby is found behind.
        let table: [(Looks, usize, Percent); 7] = [
            (&[&[("b", 2), ("c", 1)]], 7, &[]),
            (&[&[("b", 2), ("c", 1)]], 8, &[("b", 0), ("c", 100)]),
            (&[&[("b", 2), ("c", 2)]], 99, &[]),
            (&[&[("b", 2)]], 99, &[]),
            (&[&[("b", 2), ("c", 1)], &[("b", 2), ("c", 2)]], 16, &[("b", 0), ("c", 100)]),
            (&[&[("b", 2), ("c", 1)], &[("b", 2), ("c", 3)]], 32, &[("b", 50), ("c", 50)]),
            (&[&[("b", 3), ("c", 2), ("d", 1)]], 8, &[("b", 0), ("c", 50), ("d", 100)]),
        ];
        for (looks, times, expected) in table {
            let mut nearness = Nearness::default();
            looks.iter().cycle().take(times).for_each(|at| nearness.note(&look(at)));
            let expected = expected.iter().map(|(of, percent)| (name(of), *percent)).collect();
            assert_eq!(nearness.percent(), expected, "{looks:?}, {times} times");
        }
    }

    #[test]
    fn what_was_seen_long_ago_does_not_count() {
        let (b, c) = (InstanceName::new("b").unwrap(), InstanceName::new("c").unwrap());
        let mut nearness = Nearness::default();
        let mut note = |times: usize, of_b: u64, of_c: u64| {
            let at = BTreeMap::from([(b.clone(), Lsn(of_b)), (c.clone(), Lsn(of_c))]);
            (0..times).for_each(|_| nearness.note(&at));
            nearness.percent()[&b]
        };
        assert_eq!(note(1_000, 1, 2), 100);
        assert!(note(300, 2, 1) < 5);
    }
}
