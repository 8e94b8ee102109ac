//! When a status is judged, and what a restore owes then. Time is passed in, and nothing is read here.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

use crate::cluster::lost_wal::parse_lsn;
use crate::recovery::ledger::{Rows, expect_none};

/// The digits in the name of a WAL segment.
const SEGMENT_NAME: usize = 24;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Light {
    Red,
    Green,
    /// It has been green for long enough to be judged.
    Steady,
}

/// Measures how long the status has been green without a break.
pub struct Streak {
    needed: Duration,
    /// The product cannot know of the fault before this.
    counts_from: Instant,
    since: Option<Instant>,
}

impl Streak {
    pub fn new(needed: Duration, counts_from: Instant) -> Streak {
        Streak { needed, counts_from, since: None }
    }

    pub fn observe(&mut self, now: Instant, is_green: bool) -> Light {
        self.since = is_green.then(|| self.since.unwrap_or(now));
        match self.since {
            None => Light::Red,
            Some(since) if now >= since.max(self.counts_from) + self.needed => Light::Steady,
            Some(_) => Light::Green,
        }
    }
}

/// Rows that the primary had committed before a position in its WAL.
pub struct Commits {
    pub rows: Rows,
    pub lsn: u64,
    /// The name of the WAL segment that ends after `lsn`.
    pub segment: String,
}

impl Commits {
    pub fn timeline(&self) -> anyhow::Result<u32> {
        let digits = self.segment.get(..8).context("expected the name of a WAL file")?;
        Ok(u32::from_str_radix(digits, 16)?)
    }

    /// Whether a status with this last archived file calls them archived. Only a whole segment of their timeline counts.
    pub fn are_archived_by(&self, file: &str) -> bool {
        file.len() == SEGMENT_NAME && file.get(..8) == self.segment.get(..8) && file >= self.segment.as_str()
    }

    /// `output` is that of a rehearsal that has succeeded.
    pub fn expect_reached(&self, output: &str) -> anyhow::Result<()> {
        let (lsn, timeline) = reached(output).with_context(|| format!("it names no position:\n{output}"))?;
        let own = self.timeline()?;
        ensure!(timeline == own, "it has followed timeline {timeline}, but the group is on {own}");
        ensure!(lsn >= self.lsn, "it has stopped {} bytes before the archived commits end", self.lsn - lsn);
        Ok(())
    }

    /// `live` has the primary's rows at a time after the last WAL that the restore could read.
    pub fn expect_restored(&self, restored: &Rows, live: &Rows) -> anyhow::Result<()> {
        expect_none(
            self.rows.difference(restored),
            &format!("of {} archived ones are missing", self.rows.len()),
        )?;
        expect_none(restored.difference(live), "are from a history that is not the group's")
    }
}

/// Compares the timelines in a repository, while the group itself has begun none.
pub fn expect_one_writer(before: &BTreeSet<String>, after: &BTreeSet<String>) -> anyhow::Result<()> {
    let added: Vec<&str> = after.difference(before).map(String::as_str).collect();
    ensure!(added.is_empty(), "a second writer has added to the repository: {}", added.join(", "));
    Ok(())
}

fn reached(output: &str) -> Option<(u64, u32)> {
    let point = output.lines().find_map(|line| line.split_once("Recovered to: "))?.1;
    let (lsn, rest) = point.split_once(" on timeline ")?;
    Some((parse_lsn(lsn)?, rest.split([',', '.', ' ']).next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::Light::{Green, Red, Steady};
    use super::*;

    fn lights(counts_from: u64, looks: &[(u64, bool)]) -> Vec<Light> {
        let start = Instant::now();
        let mut streak = Streak::new(Duration::from_secs(120), start + Duration::from_secs(counts_from));
        looks
            .iter()
            .map(|(at, is_green)| streak.observe(start + Duration::from_secs(*at), *is_green))
            .collect()
    }

    fn commits() -> Commits {
        Commits { rows: [1, 2].into(), lsn: 0x500_0100, segment: "0000000A0000000000000005".to_owned() }
    }

    #[test]
    fn only_an_unbroken_green_is_judged() {
        assert_eq!(lights(0, &[(0, true), (119, true), (120, true)]), [Green, Green, Steady]);
        let broken = [(0, true), (100, false), (101, true), (220, true), (221, true), (222, false)];
        assert_eq!(lights(0, &broken), [Green, Red, Green, Green, Steady, Red]);
    }

    #[test]
    fn damage_counts_from_the_next_verification() {
        assert_eq!(lights(60, &[(0, true), (179, true), (180, true)]), [Green, Green, Steady]);
    }

    #[test]
    fn only_a_whole_segment_of_the_timeline_calls_commits_archived() {
        for (file, expected) in [
            ("0000000A0000000000000004", false),
            ("0000000A0000000000000005", true),
            ("0000000A0000000100000000", true),
            ("0000000A0000000000000005.00000028.backup", false),
            ("0000000A0000000000000005.partial", false),
            ("0000000B0000000000000006", false),
            ("0000000B.history", false),
        ] {
            assert_eq!(commits().are_archived_by(file), expected, "{file}");
        }
    }

    #[test]
    fn a_rehearsal_reaches_the_commits_on_their_timeline() {
        for (output, expected) in [
            ("Recovered to: 0/5000100 on timeline 10. This is from an older backup", true),
            ("fetching\nRecovered to: 1/0 on timeline 10, last commit at 12:00\ndone", true),
            ("Recovered to: 0/50000FF on timeline 10", false),
            ("Recovered to: 1/0 on timeline 11", false),
            ("the rehearsal has succeeded", false),
        ] {
            assert_eq!(commits().expect_reached(output).is_ok(), expected, "{output}");
        }
    }

    #[test]
    fn timelines_may_expire_but_none_may_appear() {
        let before = ["1", "2"].map(str::to_owned).into();
        expect_one_writer(&before, &["2".to_owned()].into()).unwrap();
        assert!(expect_one_writer(&before, &["2", "3"].map(str::to_owned).into()).is_err());
    }

    #[test]
    fn a_restore_has_every_archived_row_and_none_of_another_writer() {
        let live = [1, 2, 3].into();
        commits().expect_restored(&[1, 2].into(), &live).unwrap();
        commits().expect_restored(&live, &live).unwrap();
        let short = commits().expect_restored(&[1, 3].into(), &live).unwrap_err();
        assert!(short.to_string().starts_with("1 rows of 2 archived"), "{short}");
        let foreign = commits().expect_restored(&[1, 2, 9].into(), &live).unwrap_err();
        assert!(foreign.to_string().contains("not the group's"), "{foreign}");
    }
}
