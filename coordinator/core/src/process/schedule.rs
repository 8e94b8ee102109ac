//! When each group is due next. So the cost of a look follows from the groups that are due, and not from all.

use crate::ids::GroupName;
use crate::time::Time;
use std::collections::{BTreeMap, BTreeSet};

/// Groups in the order in which they are due.
#[derive(Clone, Default, Debug)]
pub struct Schedule {
    due: BTreeSet<(Time, GroupName)>,
    of: BTreeMap<GroupName, Time>,
}

impl Schedule {
    /// Makes a group due at that time, unless it is due before.
    pub fn add(&mut self, group: &GroupName, time: Time) {
        match self.of.get_mut(group) {
            Some(known) if *known <= time => return,
            Some(known) => {
                self.due.remove(&(*known, group.clone()));
                *known = time;
            }
            None => {
                self.of.insert(group.clone(), time);
            }
        }
        self.due.insert((time, group.clone()));
    }

    pub fn next(&self) -> Option<Time> {
        self.due.first().map(|(at, _)| *at)
    }

    /// Removes at most `most` groups that are due, those that wait longest first.
    pub fn take(&mut self, now: Time, most: usize) -> Vec<GroupName> {
        let mut taken = Vec::new();
        while taken.len() < most && self.next().is_some_and(|at| at <= now) {
            let Some((_, group)) = self.due.pop_first() else { break };
            self.of.remove(&group);
            taken.push(group);
        }
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_due_once_and_at_its_earliest_time() {
        let (a, b) = (GroupName::new("a").unwrap(), GroupName::new("b").unwrap());
        let mut schedule = Schedule::default();
        schedule.add(&a, Time(30));
        schedule.add(&b, Time(20));
        schedule.add(&a, Time(10));
        schedule.add(&a, Time(40));
        assert_eq!(schedule.next(), Some(Time(10)));
        assert_eq!(schedule.take(Time(9), 9), []);
        assert_eq!(schedule.take(Time(50), 1), std::slice::from_ref(&a));
        assert_eq!(schedule.take(Time(50), 9), [b]);
        assert_eq!(schedule.next(), None);
        schedule.add(&a, Time(60));
        assert_eq!(schedule.take(Time(60), 9), [a]);
    }
}
