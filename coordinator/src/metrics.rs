//! What a node counts and measures while it runs. `http/metrics.rs` exports it. A process has one node, so any part
//! of it may count here.

use regent_core::explanation::Phase;
use regent_proto::http::metrics::Durations;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

pub static PROMISES: Count = Count::new();
pub static VOTES: Count = Count::new();
pub static NEEDLESS_VOTES: Count = Count::new();
pub static DECISIONS: Count = Count::new();
pub static ELECTIONS: Count = Count::new();

pub static FLUSHES: LazyLock<Durations> =
    LazyLock::new(|| Durations::new("regent_node_flush_seconds", "Time taken to flush the store.", &[]));

pub static PHASES: LazyLock<Durations> = LazyLock::new(|| {
    let help = "The time of each phase of the failovers in which this node voted.";
    let phases = Durations::new("regent_node_failover_phase_seconds", help, &["phase"]);
    Phase::ALL.iter().for_each(|phase| phases.export(&[phase.word()]));
    phases
});

pub struct Count(AtomicU64);

impl Count {
    const fn new() -> Count {
        Count(AtomicU64::new(0))
    }

    pub fn add(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
