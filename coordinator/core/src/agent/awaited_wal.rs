//! Decides whether a promotion waits for the WAL of other standbys. It does so only if this standby is known to be behind.
//! Rule "An heir buffers what its standbys have" in `docs/internals/protocol/availability.md`.

use crate::ids::InstanceName;
use crate::mutant::{self, Mutant};
use crate::time::Time;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

/// A long round trip. It counts from the first request, so it passes during the silence of a primary.
const FIRST_ANSWER: Duration = Duration::from_millis(250);
/// A source that sends no WAL for this long is given up. TCP slow start pauses for a round trip.
const STALL: Duration = Duration::from_millis(400);
const LONGEST_WAIT: Duration = Duration::from_secs(1);

/// What is known of the WAL that others have on this standby's timeline.
#[derive(Default, Clone)]
pub struct WalProgress {
    primary_end: u64,
    asked_at: Option<Time>,
    /// Those that have answered since then.
    sources: BTreeMap<InstanceName, Source>,
}

#[derive(Clone)]
struct Source {
    held: u64,
    /// When it last sent WAL, or told of more.
    advanced_at: Time,
}

impl WalProgress {
    pub fn hear_of_primary(&mut self, end: u64) {
        self.primary_end = self.primary_end.max(end);
    }

    /// Requests begin after a pause, so earlier answers are out of date.
    pub fn ask(&mut self, now: Time) {
        self.asked_at = Some(now);
        self.sources.clear();
    }

    /// An answer of a source whose WAL ends at `held`.
    pub fn add(&mut self, name: &InstanceName, held: u64, has_wal: bool, now: Time) {
        let source = self.sources.entry(name.clone()).or_insert(Source { held: 0, advanced_at: now });
        if held > source.held || has_wal {
            *source = Source { held: source.held.max(held), advanced_at: now };
        }
    }

    /// The source with the most WAL after `end`, and the number of those bytes.
    pub fn missing(&self, end: u64) -> Option<(&InstanceName, u64)> {
        let (name, source) = self.sources.iter().max_by_key(|(_, source)| source.held)?;
        (source.held > end).then(|| (name, source.held - end))
    }
}

/// The wait of one promotion.
pub struct AwaitedWal {
    began: Time,
    /// The first missing position that each source told of. It stays, because a fenced primary may still send WAL.
    targets: BTreeMap<InstanceName, u64>,
}

impl AwaitedWal {
    pub fn since(began: Time) -> AwaitedWal {
        AwaitedWal { began, targets: BTreeMap::new() }
    }

    /// `room` reaches from the end of the WAL that is here to the bound of the buffer. A source beyond it is rewound
    /// anyway. `asked` is the number of sources.
    pub fn goes_on(&mut self, progress: &WalProgress, asked: usize, room: Range<u64>, now: Time) -> bool {
        let mut is_arriving = false;
        for (name, source) in progress.sources.iter().filter(|(_, source)| source.held > room.start) {
            let target = *self.targets.entry(name.clone()).or_insert(source.held);
            is_arriving |= target > room.start && target <= room.end && now < source.advanced_at + STALL;
        }
        let is_answer_due = progress.primary_end > room.start
            && progress.sources.len() < asked
            && progress.asked_at.is_some_and(|at| now < at + FIRST_ANSWER);
        (is_arriving || is_answer_due)
            && now < self.began + LONGEST_WAIT
            && !mutant::on(Mutant::HeirAwaitsNoWal)
    }
}
