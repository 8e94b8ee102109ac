//! WAL positions, and whether one server's history contains them.
//!
//! Two promotions never share a timeline, and a later one has a higher number. So a position names the same WAL on
//! every server, but LSNs can be compared only within one lineage.

use crate::mutant::{self, Mutant};
use std::fmt;

/// Ordered by timeline first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Position {
    pub timeline: u32,
    pub lsn: u64,
}

impl Position {
    /// Like `5:0/3A01F28`.
    pub fn parse(text: &str) -> Option<Position> {
        let (timeline, lsn) = text.trim().split_once(':')?;
        let (high, low) = lsn.split_once('/')?;
        let [high, low] = [high, low].map(|half| u32::from_str_radix(half, 16).ok().map(u64::from));
        Some(Position { timeline: timeline.parse().ok()?, lsn: high? << 32 | low? })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{:X}/{:X}", self.timeline, self.lsn >> 32, self.lsn as u32)
    }
}

/// The timeline history of a server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lineage {
    /// Where each ancestor ended, oldest first.
    pub(crate) ends: Vec<Position>,
    pub timeline: u32,
}

impl Lineage {
    /// Like `1:0/3000000 2:0/5000120 5`.
    pub fn parse(text: &str) -> Option<Lineage> {
        let mut words = text.split_whitespace();
        let timeline = words.next_back()?.parse().ok()?;
        Some(Lineage { ends: words.map(Position::parse).collect::<Option<_>>()?, timeline })
    }

    fn contains(&self, position: Position) -> bool {
        position.timeline == self.timeline
            || self.ends.iter().any(|end| end.timeline == position.timeline && position.lsn <= end.lsn)
    }

    /// Whether a failover has cut the position off. One on a newer timeline is not lost: this lineage is old.
    pub fn has_lost(&self, position: Position) -> bool {
        position.timeline < self.timeline && !self.contains(position)
    }

    pub fn has_lost_timeline(&self, timeline: u32) -> bool {
        self.has_lost(Position { timeline, lsn: 0 })
    }

    /// Whether a server at `replayed` has everything that survives of the WAL up to `required`.
    pub fn has_reached(&self, replayed: Position, required: Position) -> bool {
        if mutant::on(Mutant::LsnComparedAlone) {
            return replayed.lsn >= required.lsn;
        }
        if required.timeline > self.timeline && !mutant::on(Mutant::OldLineageTrusted) {
            return false;
        }
        let lsn = if self.contains(required) {
            required.lsn
        } else {
            // Whatever survives of it ends where the next timeline begins.
            self.ends.iter().rfind(|end| end.timeline <= required.timeline).map_or(0, |end| end.lsn)
        };
        self.contains(replayed) && replayed.lsn >= lsn
    }
}
