//! Accounts for every row after an episode. Beyond [`accounted_rows`], a restore may discard rows after its target,
//! if a replaced data directory still has them.

use std::collections::BTreeSet;
use std::fmt;

use anyhow::ensure;

use crate::history::Write;
use crate::invariants::accounted_rows::{self, Tail};

pub type Rows = BTreeSet<u64>;

/// What a restore must reach.
#[derive(Clone)]
pub struct Target {
    /// For `--target-time`. `None` means the end of the archive.
    pub time: Option<String>,
    /// Rows that were committed before the target, and are archived.
    pub before: Rows,
    /// Rows that were sent after the target time.
    pub after: Rows,
    /// The revision of the restore before this one.
    pub last_replacement: u64,
}

/// What exists after an episode.
#[derive(Default)]
pub struct Evidence {
    pub present: Rows,
    pub lost_wal: Vec<Tail>,
    /// If a restore took effect: its target, and the rows in the data directories that it replaced.
    pub restore: Option<(Target, Rows)>,
}

#[derive(Default)]
pub struct Ledger {
    /// The table after the last episode.
    pub rows: Rows,
    acknowledged: usize,
    lost: usize,
    discarded: usize,
}

impl Ledger {
    /// Adds the writes of one episode. Changes nothing if it fails.
    pub fn add(&mut self, writes: &[Write], evidence: &Evidence) -> anyhow::Result<()> {
        let Evidence { present, lost_wal, restore } = evidence;
        expect_none(&(&self.rows - present), "of earlier episodes are gone")?;
        let report = accounted_rows::check(writes, &(present - &self.rows), lost_wal, &Rows::new());
        expect_none(&report.from_nowhere, "are present, but were refused, lost earlier or never written")?;
        let mut missing: Rows = report.unaccounted.iter().copied().collect();
        if let Some((target, replaced)) = restore {
            expect_none(&(&target.before - present), "from before the target were not restored")?;
            expect_none(&(&target.after & present), "from after the target were restored")?;
            missing = &missing - replaced;
        }
        expect_none(&missing, "were acknowledged, and are neither present nor kept anywhere")?;
        self.rows.clone_from(present);
        self.acknowledged += report.acknowledged;
        self.lost += report.lost.len();
        self.discarded += report.unaccounted.len();
        Ok(())
    }
}

pub fn expect_same(copy: &Rows, primary: &Rows) -> anyhow::Result<()> {
    expect_none(&(primary - copy), "of the primary are missing")?;
    expect_none(&(copy - primary), "are not on the primary")
}

pub fn expect_none<'a>(rows: impl IntoIterator<Item = &'a u64>, what: &str) -> anyhow::Result<()> {
    let rows: Vec<&u64> = rows.into_iter().collect();
    ensure!(rows.is_empty(), "{} rows {what}, first {:?}", rows.len(), &rows[..rows.len().min(5)]);
    Ok(())
}

impl fmt::Display for Ledger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Ledger { acknowledged, lost, discarded, .. } = self;
        write!(
            f,
            "{acknowledged} acknowledged rows: {} present, {lost} in saved lost WAL, {discarded} in replaced data directories",
            acknowledged - lost - discarded
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::testing::write;

    /// Earlier episodes have kept row 1 and lost row 2. A restore has its target between rows 3 and 4.
    fn verdict(present: &[u64], replaced: Option<&[u64]>) -> String {
        let target = Target { time: None, before: [1, 3].into(), after: [4].into(), last_replacement: 0 };
        let evidence = Evidence {
            present: present.iter().copied().collect(),
            lost_wal: Vec::new(),
            restore: replaced.map(|rows| (target, rows.iter().copied().collect())),
        };
        let mut ledger = Ledger { rows: [1].into(), ..Ledger::default() };
        match ledger.add(&[write(3, 0, 1, 0, 1), write(4, 0, 1, 2, 3)], &evidence) {
            Ok(()) => ledger.to_string(),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn without_a_restore_no_row_goes_or_returns() {
        assert!(verdict(&[1, 3, 4], None).contains("2 present"));
        assert!(verdict(&[3, 4], None).contains("earlier episodes are gone"));
        assert!(verdict(&[1, 2, 3, 4], None).contains("lost earlier"));
        assert!(verdict(&[1, 3], None).contains("neither present nor kept"));
    }

    #[test]
    fn a_restore_reaches_its_target_and_keeps_what_it_discards() {
        assert!(verdict(&[1, 3], Some(&[1, 3, 4])).contains("1 in replaced"));
        assert!(verdict(&[1], Some(&[1, 3, 4])).contains("before the target"));
        assert!(verdict(&[1, 3, 4], Some(&[1, 3, 4])).contains("after the target"));
        assert!(verdict(&[1, 3], Some(&[1, 3])).contains("neither present nor kept"));
    }
}
