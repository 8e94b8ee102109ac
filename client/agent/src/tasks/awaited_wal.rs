//! Decides whether a promotion waits for the WAL of other standbys. It does so only if this standby is known to be behind.
//! Rule "An heir buffers what its standbys have" in `docs/internals/protocol/availability.md`.

use crate::postgres::WalPiece;
use regent_core::ids::InstanceName;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

/// A long round trip. It counts from the first request, so it passes during the silence of a primary.
const FIRST_ANSWER: Duration = Duration::from_millis(250);
/// A source that sends no WAL for this long is given up. TCP slow start pauses for a round trip.
const STALL: Duration = Duration::from_millis(400);
const LONGEST_WAIT: Duration = Duration::from_secs(1);

/// What is known of the WAL that others have on this standby's timeline.
#[derive(Default, Clone)]
pub(super) struct Progress {
    primary_end: u64,
    asked_at: Option<Instant>,
    /// Those that have answered since then.
    sources: BTreeMap<InstanceName, Source>,
}

#[derive(Clone)]
struct Source {
    held: u64,
    /// When it last sent WAL, or told of more.
    advanced_at: Instant,
}

impl Progress {
    pub(super) fn hear_of_primary(&mut self, end: u64) {
        self.primary_end = self.primary_end.max(end);
    }

    /// Requests begin after a pause, so earlier answers are out of date.
    pub(super) fn ask(&mut self, now: Instant) {
        self.asked_at = Some(now);
        self.sources.clear();
    }

    pub(super) fn add(&mut self, piece: &WalPiece, now: Instant) {
        let source = self.sources.entry(piece.source.clone()).or_insert(Source { held: 0, advanced_at: now });
        if piece.held > source.held || !piece.bytes.is_empty() {
            *source = Source { held: source.held.max(piece.held), advanced_at: now };
        }
    }

    /// The source with the most WAL after `end`, and the number of those bytes.
    pub(super) fn missing(&self, end: u64) -> Option<(&InstanceName, u64)> {
        let (name, source) = self.sources.iter().max_by_key(|(_, source)| source.held)?;
        (source.held > end).then(|| (name, source.held - end))
    }
}

/// The wait of one promotion.
pub(super) struct Awaited {
    began: Instant,
    /// The first missing position that each source told of. It stays, because a fenced primary may still send WAL.
    targets: BTreeMap<InstanceName, u64>,
}

impl Awaited {
    pub(super) fn since(began: Instant) -> Awaited {
        Awaited { began, targets: BTreeMap::new() }
    }

    /// `room` reaches from the end of the WAL that is here to the bound of the buffer. A source beyond it is rewound
    /// anyway. `asked` is the number of sources.
    pub(super) fn goes_on(
        &mut self,
        progress: &Progress,
        asked: usize,
        room: Range<u64>,
        now: Instant,
    ) -> bool {
        let mut is_arriving = false;
        for (name, source) in progress.sources.iter().filter(|(_, source)| source.held > room.start) {
            let target = *self.targets.entry(name.clone()).or_insert(source.held);
            is_arriving |= target > room.start && target <= room.end && now < source.advanced_at + STALL;
        }
        let is_answer_due = progress.primary_end > room.start
            && progress.sources.len() < asked
            && progress.asked_at.is_some_and(|at| now < at + FIRST_ANSWER);
        (is_arriving || is_answer_due) && now < self.began + LONGEST_WAIT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// When the promotion goes on, in ms after the first request. The standby has WAL up to 100, and room up to 200.
    /// Each answer has its time, the end of the source's WAL, and a number of bytes.
    fn promoted_at(vote: u64, primary_end: u64, answers: &[(u64, u64, usize)]) -> u64 {
        let zero = Instant::now();
        let mut progress = Progress::default();
        progress.hear_of_primary(primary_end);
        progress.ask(zero);
        let mut awaited = Awaited::since(zero + Duration::from_millis(vote));
        let mut end = 100;
        for ms in 0..5000 {
            let now = zero + Duration::from_millis(ms);
            for &(_, held, length) in answers.iter().filter(|answer| answer.0 == ms) {
                let source = InstanceName::new("c").unwrap();
                progress.add(&WalPiece { source, round: 1, held, start: end, bytes: vec![0; length] }, now);
                end += length as u64;
            }
            if ms >= vote && !awaited.goes_on(&progress, 1, end..200, now) {
                return ms;
            }
        }
        panic!("the wait does not end");
    }

    #[test]
    fn the_usual_failover_does_not_wait() {
        assert_eq!(promoted_at(0, 100, &[]), 0, "it has all WAL of the primary");
        assert_eq!(promoted_at(300, 150, &[]), 300, "the source is lost too");
        assert_eq!(promoted_at(300, 150, &[(140, 0, 0)]), 300, "the source has no more");
        assert_eq!(promoted_at(300, 150, &[(140, 110, 10)]), 300, "all has arrived");
        assert_eq!(promoted_at(300, 150, &[(140, 201, 10)]), 300, "the source is beyond the bound");
    }

    #[test]
    fn wal_that_is_arriving_is_awaited_within_limits() {
        assert_eq!(promoted_at(300, 0, &[(140, 200, 10), (420, 200, 30), (560, 200, 60)]), 560);
        assert_eq!(promoted_at(300, 0, &[(140, 120, 10), (420, 190, 10)]), 420, "the target stays");
        assert_eq!(promoted_at(300, 0, &[(140, 120, 10), (420, 120, 0)]), 540, "the source stalls");
        assert_eq!(promoted_at(300, 0, &[200, 500, 800, 1100].map(|ms| (ms, 200, 1))), 1300);
    }

    #[test]
    fn without_a_silence_a_standby_that_is_behind_awaits_the_answers() {
        assert_eq!(promoted_at(0, 150, &[(140, 150, 0), (280, 150, 50)]), 280);
        assert_eq!(promoted_at(0, 150, &[(2, 0, 0)]), 2);
        assert_eq!(promoted_at(0, 150, &[]), 250);
    }
}
