//! How fast the clients of a primary write WAL.
//!
//! The rate is the median of the last seconds. So a single large transaction does not decide it, and neither does a
//! WAL file that was filled or ended early.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::lsn::Lsn;

const SAMPLE: Duration = Duration::from_secs(1);
const SAMPLES: usize = 5;

#[derive(Debug, Default)]
pub(crate) struct WalRate {
    /// Where the present sample began.
    start: Option<(Instant, Lsn)>,
    bytes_per_second: VecDeque<u64>,
}

impl WalRate {
    pub(crate) fn record(&mut self, written: Lsn, now: Instant) {
        let (since, from) = *self.start.get_or_insert((now, written));
        let elapsed = now.duration_since(since);
        if elapsed >= SAMPLE {
            let bytes = written.0.saturating_sub(from.0);
            self.bytes_per_second.push_front((bytes as f64 / elapsed.as_secs_f64()) as u64);
            self.bytes_per_second.truncate(SAMPLES);
            self.start = Some((now, written));
        }
    }

    /// What clients are expected to write in this time. A missing sample counts as zero.
    pub(crate) fn bytes_in(&self, duration: Duration) -> u64 {
        let mut rates = Vec::from(self.bytes_per_second.clone());
        rates.resize(SAMPLES, 0);
        rates.sort_unstable();
        (rates[SAMPLES / 2] as f64 * duration.as_secs_f64()) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_is_that_of_most_recent_seconds() {
        for (case, interval_ms, positions, expected) in [
            ("no observation", 1000, &[][..], 0),
            ("too few", 1000, &[0, 40, 80], 0),
            ("steady", 1000, &[0, 40, 80, 120], 40),
            ("rare observations", 2000, &[0, 40, 80, 120], 20),
            ("batches", 500, &[0, 40, 40, 80, 80, 120, 120], 40),
            ("a filled file", 1000, &[0, 40, 80, 120, 900, 1600], 40),
            ("an import has ended", 1000, &[0, 40, 80, 120, 160, 160, 160, 160], 0),
            ("a rewind", 1000, &[900, 0, 40, 80, 120], 40),
        ] {
            let mut rate = WalRate::default();
            let mut now = Instant::now();
            for position in positions {
                rate.record(Lsn(*position), now);
                now += Duration::from_millis(interval_ms);
            }
            assert_eq!(rate.bytes_in(Duration::from_millis(500)), expected / 2, "{case}");
        }
    }
}
