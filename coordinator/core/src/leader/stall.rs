//! Notices a standby that streams by its own report, and gets no further.
//!
//! A WAL receiver that waits for a disk still counts as streaming, and a quiet group lets it fall behind by few bytes.
//! Its promotion would wait for the same disk. Therefore nodes go by the positions: one that stands still although
//! there is more to do has stalled, whatever the cause is.

use crate::ids::Lsn;
use crate::message::Report;
use crate::time::Time;
use std::fmt;
use std::time::Duration;

/// How long a standby may store no new WAL. That is many round trips and many flushes of a busy disk.
const STORES_WITHIN: Duration = Duration::from_secs(2);
/// How long it may replay none of its WAL. One record can take seconds, such as that of a new database.
const REPLAYS_WITHIN: Duration = Duration::from_secs(5);

/// What has stood still, and for how long. The text is a clause that can follow the name of the instance and a colon.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stall {
    Storing(Duration),
    Replaying(Duration),
}

/// The progress of one standby, as a node has watched it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Flow {
    stored: Standstill,
    replayed: Standstill,
}

/// For how long a position has not moved although it should.
#[derive(Clone, Debug, Default)]
struct Standstill {
    since: Option<(Lsn, Time)>,
    lasts: Duration,
}

impl Standstill {
    fn note(&mut self, position: Lsn, has_more: bool, now: Time) {
        self.since.take_if(|(before, _)| !has_more || *before != position);
        if has_more {
            self.since.get_or_insert((position, now));
        }
        self.lasts = self.since.map_or(Duration::ZERO, |(_, since)| now.since(since));
    }
}

impl Flow {
    /// `primary` is how far the primary has flushed, if it is heard.
    pub fn note(&mut self, report: &Report, primary: Option<Lsn>, now: Time) {
        let (position, is_fed) = (report.position, report.streaming && primary.is_some());
        self.stored.note(position.flushed, is_fed && primary > Some(position.flushed), now);
        self.replayed.note(position.replayed, is_fed && position.flushed > position.replayed, now);
    }

    pub fn stall(&self) -> Option<Stall> {
        if self.stored.lasts >= STORES_WITHIN {
            return Some(Stall::Storing(self.stored.lasts));
        }
        (self.replayed.lasts >= REPLAYS_WITHIN).then_some(Stall::Replaying(self.replayed.lasts))
    }
}

impl fmt::Display for Stall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Stall::Storing(lasts) => write!(
                f,
                "it has stored no WAL for {} s, although the primary has more. Look at its disk, its WAL receiver \
                 and the network",
                lasts.as_secs()
            ),
            Stall::Replaying(lasts) => write!(
                f,
                "it has replayed no WAL for {} s, although it has more, and a promotion would wait for that. Look at \
                 its disk and its startup process",
                lasts.as_secs()
            ),
        }
    }
}
