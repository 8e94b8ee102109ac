//! A primary that no longer commits steps down. No gate stays open before a hanging PostgreSQL for longer
//! than the patience. This holds if the agent works and another instance can take over.

use super::{Found, HostId, Theorem};
use crate::clock::MS;
use std::collections::BTreeMap;

/// Allowed beyond the patience: the drift of a clock, and the time of two reports.
const SLACK: u64 = 200 * MS;

/// Since when each gate has been open before a hanging PostgreSQL, for each kind of hang by its allowed time.
#[derive(Default)]
pub struct Hung {
    since: BTreeMap<(HostId, u64), u64>,
}

impl Hung {
    /// Called at every look.
    pub fn looked_at(&mut self, who: HostId, open_and_hung: bool, allowed: u64, found: &mut Found) {
        if !open_and_hung {
            self.since.remove(&(who, allowed));
            return;
        }
        let lasts = found.now - *self.since.entry((who, allowed)).or_insert(found.now);
        found.demand(Theorem::HungGivesUp, lasts <= allowed + SLACK, |names| {
            format!("{}'s gate is open and its PostgreSQL has hung for {} ms", names[who], lasts / MS)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_open_gate_before_a_hung_postgres_is_found() {
        let (mut hung, mut found) = (Hung::default(), Found::default());
        found.names.push("A".to_owned());
        for (ms, open, wrong) in
            [(0, true, 0), (2_000, true, 0), (2_100, false, 0), (2_300, true, 0), (4_501, true, 1)]
        {
            found.now = ms * MS;
            hung.looked_at(0, open, 2_000 * MS, &mut found);
            assert_eq!(found.violations.len(), wrong, "at {ms} ms");
        }
    }
}
