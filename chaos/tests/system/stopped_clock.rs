//! The primary's clock stops for two seconds while its PostgreSQL keeps running. Clients in its region keep
//! their sessions open. The tests show what a mode that relies on no clock must keep then, and that the check
//! would notice a breach.
//!
//! Each test has a cluster of its own, because its processes run under the shim.

use regent_chaos::bench::stopped_clock::{Figures, Variant, measure};
use regent_chaos::cluster::topology::RoundTrips;
use regent_core::log::replication::Mode;

/// One cluster at a time, because this is one machine.
fn once_each(mode: Mode, variants: &[Variant]) -> Vec<Figures> {
    let _alone = crate::alone();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let round_trips = RoundTrips::parse("6,8,14").unwrap();
    runtime.block_on(measure(round_trips, mode, variants, 1)).unwrap()
}

#[test]
fn in_sync_a_stopped_clock_loses_nothing_and_the_old_primary_is_silent() {
    for figures in once_each(Mode::Sync { count: 1 }, &Variant::ALL) {
        assert!(figures.holds(), "{figures:?}");
        assert_eq!(figures.promoted, 1, "the agent was not silent: {figures:?}");
    }
}

/// Regent makes one assumption about clocks: their rate error is bounded. Here it is broken. If the check did
/// not notice it, the test above would prove nothing.
///
/// Only one variant shows it: an agent with a stopped clock closes the gate when it hears of its successor.
/// On a busy machine, the successor may write its first row only when the clock runs again. Then the trial
/// shows nothing, and another one follows.
#[test]
fn in_async_the_same_is_seen_to_break_the_promise() {
    let breaks = |figures: &Figures| {
        eprintln!("{figures:?}");
        figures.after_successor > 0
    };
    let seen = (0..3).any(|_| once_each(Mode::Async, &[Variant::CutFromNodes]).iter().any(breaks));
    assert!(seen, "in no trial did the old primary acknowledge a row after its successor");
}
