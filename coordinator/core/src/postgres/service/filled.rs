//! Which connection limits count as filled. A pool may touch its limit now and then.

use std::collections::{BTreeMap, BTreeSet};

/// In how many inspections in a row a limit has to be filled.
const LASTING: u32 = 3;

/// The limits that are filled, each with the number of inspections in a row.
#[derive(Debug, Default)]
pub struct FilledLimits(BTreeMap<String, u32>);

impl FilledLimits {
    /// Notes the limits that an inspection has found filled, and returns those that count.
    pub fn note(&mut self, filled: &BTreeSet<String>) -> BTreeSet<String> {
        self.0.retain(|name, _| filled.contains(name));
        for name in filled {
            let count = self.0.entry(name.clone()).or_default();
            *count = count.saturating_add(1);
        }
        self.0.iter().filter(|(_, count)| **count >= LASTING).map(|(name, _)| name.clone()).collect()
    }
}

#[test]
fn a_limit_counts_when_it_stays_filled() {
    let mut limits = FilledLimits::default();
    let (filled, free) = (BTreeSet::from(["role shop".to_owned()]), BTreeSet::new());
    let counted =
        [&filled, &filled, &free, &filled, &filled, &filled, &free].map(|seen| limits.note(seen).len());
    assert_eq!(counted, [0, 0, 0, 0, 0, 1, 0]);
}
