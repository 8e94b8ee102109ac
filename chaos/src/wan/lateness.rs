//! How late the emulator itself was. On a machine that is too busy, a delay shows nothing about failover.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The period of the timer that measures oversleeping.
pub(super) const TICK: Duration = Duration::from_millis(5);
const BUCKET_US: u64 = 20;
const BUCKETS: usize = 10_000;
/// At the 99.9th percentile. Above this, late links may be the reason if something was not in time.
pub const LIMIT_MS: f64 = 2.0;
/// At the 99.9th percentile. Above this, the links differ from those that were asked for, because packets
/// that wait for the forwarder outlive a short cut. This is a sixth of the shortest cut in a scenario, and
/// half of the shortest random cut.
pub const UNLIKE_MS: f64 = 50.0;

/// Two histograms of the one thread that delays.
///
/// `chunks` (parts of a stream for the relays, packets for the forwarder) has the time from when a chunk was
/// due until it was written. Chunks behind a slow reader or a cut link do not count.
///
/// `ticks` has how much a 5 ms timer overslept. This shows what `chunks` cannot: how long a chunk lay in the
/// kernel before the thread could read it.
#[derive(Default)]
pub struct Lateness {
    chunks: Histogram,
    ticks: Histogram,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct LatenessReport {
    pub chunks: u64,
    /// The median of chunks.
    pub p50_ms: f64,
    /// The 99th percentile of chunks.
    pub p99_ms: f64,
    /// The 99.9th percentile: the worse of chunks and ticks.
    pub p999_ms: f64,
    /// The worst of chunks and ticks.
    pub max_ms: f64,
}

impl LatenessReport {
    /// Whether the links were in time. Only then may times over them be compared.
    pub fn valid(&self) -> bool {
        self.p999_ms <= LIMIT_MS
    }

    /// Whether the links were those that were asked for, though perhaps late. Otherwise a run over them shows
    /// nothing.
    pub fn faithful(&self) -> bool {
        self.p999_ms <= UNLIKE_MS
    }
}

impl Lateness {
    pub(super) fn chunk(&self, late: Duration) {
        self.chunks.record(late);
    }

    pub(super) fn tick(&self, late: Duration) {
        self.ticks.record(late);
    }

    pub(super) fn report(&self) -> LatenessReport {
        LatenessReport {
            chunks: self.chunks.count(),
            p50_ms: self.chunks.percentile_ms(0.5),
            p99_ms: self.chunks.percentile_ms(0.99),
            p999_ms: self.chunks.percentile_ms(0.999).max(self.ticks.percentile_ms(0.999)),
            max_ms: self.chunks.max_ms().max(self.ticks.max_ms()),
        }
    }

    pub(super) fn forget(&self) {
        self.chunks.clear();
        self.ticks.clear();
    }
}

struct Histogram {
    buckets: Vec<AtomicU64>,
    max_us: AtomicU64,
}

impl Default for Histogram {
    fn default() -> Self {
        Histogram { buckets: (0..BUCKETS).map(|_| AtomicU64::new(0)).collect(), max_us: AtomicU64::new(0) }
    }
}

impl Histogram {
    fn record(&self, late: Duration) {
        let us = late.as_micros() as u64;
        let bucket = ((us / BUCKET_US) as usize).min(BUCKETS - 1);
        self.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        self.max_us.fetch_max(us, Ordering::Relaxed);
    }

    fn count(&self) -> u64 {
        self.buckets.iter().map(|b| b.load(Ordering::Relaxed)).sum()
    }

    /// The upper edge of the bucket with the percentile, but never more than the worst value.
    fn percentile_ms(&self, share: f64) -> f64 {
        let wanted = (self.count() as f64 * share).ceil() as u64;
        let mut seen = 0;
        let edge = self.buckets.iter().position(|b| {
            seen += b.load(Ordering::Relaxed);
            seen >= wanted.max(1)
        });
        edge.map_or(0.0, |i| ((i as u64 + 1) * BUCKET_US) as f64 / 1e3).min(self.max_ms())
    }

    fn max_ms(&self) -> f64 {
        self.max_us.load(Ordering::Relaxed) as f64 / 1e3
    }

    fn clear(&self) {
        self.buckets.iter().for_each(|b| b.store(0, Ordering::Relaxed));
        self.max_us.store(0, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_upper_edges_and_a_late_run_is_invalid() {
        let lateness = Lateness::default();
        (0..998).for_each(|_| lateness.chunk(Duration::from_micros(110)));
        assert!(lateness.report().valid());
        (0..2).for_each(|_| lateness.chunk(Duration::from_millis(7)));
        let report = lateness.report();
        assert_eq!(report.chunks, 1000);
        assert_eq!((report.p50_ms, report.p99_ms), (0.12, 0.12));
        assert_eq!(report.p999_ms, 7.0);
        assert!(!report.valid());
        lateness.forget();
        assert_eq!(lateness.report().max_ms, 0.0);
    }
}
