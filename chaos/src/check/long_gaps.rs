//! Long write gaps that the faults of a run do not account for. They break no theorem, but a person should read them.
//!
//! Whether a node or an instance was usable follows from the faults alone, not from what Regent said of itself. In
//! doubt it counts as usable, so an instance that is being rewound does too.

use std::collections::BTreeSet;
use std::fmt;

use regent_core::majority::quorum::majority;
use serde::Serialize;

use crate::clock::ms_between;
use crate::record::{FaultRecord, Record, Run};
use crate::scenario::fault::{Kind, named};

const LONG_MS: f64 = 5_000.0;

#[derive(Clone, Debug, Serialize)]
pub struct LongGap {
    /// From the start of the schedule.
    pub at_ms: f64,
    pub gap_ms: f64,
    /// The part of it with a majority of nodes and enough instances.
    pub available_ms: f64,
    /// The faults and the agents' tasks within it, in order.
    pub steps: Vec<String>,
}

impl fmt::Display for LongGap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [at, gap, available] = [self.at_ms, self.gap_ms, self.available_ms].map(|ms| ms / 1e3);
        write!(f, "{gap:.1} s from second {at:.1}, {available:.1} s of it with a majority and a standby")
    }
}

pub(super) fn find(record: &Record) -> Vec<LongGap> {
    let mut found = Vec::new();
    for (from, to) in super::gaps(record) {
        let gap_ms = ms_between(from, to);
        let available_ms = if gap_ms > LONG_MS { available_ms(&record.run, from, to) } else { 0.0 };
        if available_ms > LONG_MS {
            let at_ms = ms_between(record.run.schedule_ns.min(from), from);
            found.push(LongGap { at_ms, gap_ms, available_ms, steps: steps(record, from, to) });
        }
    }
    found
}

fn available_ms(run: &Run, from: u64, to: u64) -> f64 {
    let changes = run.faults.iter().flat_map(|fault| [fault.from_ns, fault.to_ns]);
    let mut times: Vec<u64> = changes.map(|at| at.clamp(from, to)).chain([from, to]).collect();
    times.sort_unstable();
    times.windows(2).filter(|pair| is_available(run, pair[0])).map(|pair| ms_between(pair[0], pair[1])).sum()
}

fn is_available(run: &Run, at: u64) -> bool {
    let instances = if run.mode.waits_for_standbys() { 2 } else { 1 };
    spared(run, at, stops_node) >= majority(run.regions.len()) && spared(run, at, stops_instance) >= instances
}

/// The number of regions without such a fault.
fn spared(run: &Run, at: u64, stops: fn(&FaultRecord) -> bool) -> usize {
    let active = run.faults.iter().filter(|fault| (fault.from_ns..fault.to_ns).contains(&at) && stops(fault));
    let regions: BTreeSet<&usize> = active.flat_map(|fault| &fault.regions).collect();
    run.regions.len().saturating_sub(regions.len())
}

fn stops_node(fault: &FaultRecord) -> bool {
    named(&fault.name).is_some_and(|row| match row.kind {
        // With more regions, it may be only the link between them.
        Kind::Cut => fault.regions.len() == 1,
        _ => row.silences.node(),
    })
}

fn stops_instance(fault: &FaultRecord) -> bool {
    named(&fault.name).is_some_and(|row| match row.kind {
        Kind::Cut => stops_node(fault),
        Kind::FreezePostgres | Kind::FreezePostmaster | Kind::FreezeStartup | Kind::CrashLoop => true,
        Kind::FreezeDisk | Kind::FillDisk | Kind::ExchangeDatabase => true,
        _ => row.silences.agent(),
    })
}

fn steps(record: &Record, from: u64, to: u64) -> Vec<String> {
    let mut steps = Vec::new();
    for fault in record.run.faults.iter().filter(|fault| fault.from_ns <= to && fault.to_ns >= from) {
        steps.push((fault.from_ns.max(from), format!("fault: {}", fault.words)));
    }
    for event in record.events.iter().filter(|event| (from..to).contains(&event.t_ns)) {
        if let Some(task) = &event.task {
            let failed = if event.event == "task_failed" { " failed" } else { "" };
            steps.push((event.t_ns, format!("{}: {task}{failed}", event.region)));
        }
    }
    steps.sort();
    steps.dedup_by(|later, earlier| later.1 == earlier.1);
    steps.iter().map(|(at, what)| format!("+{:.1} s {what}", ms_between(from, *at) / 1e3)).collect()
}

#[cfg(test)]
mod tests {
    use regent_core::log::replication::Mode;

    use super::*;
    use crate::check::testing::{S, good};
    use crate::invariants::testing::write;

    #[test]
    fn a_gap_is_reported_unless_faults_took_the_majority_or_the_standby() {
        assert!(find(&good()).is_empty());
        let sync = Mode::Sync { count: 1 };
        // Writes stop from 10 s to 18 s. Region 0 is lost until 14 s, and the second fault begins with that.
        for (mode, name, regions, until, expected) in [
            (sync, "clock-ahead", vec![1], 14, Some(8_000.0)),
            (sync, "kill-node", vec![1], 14, None),
            (sync, "kill-node", vec![1], 12, Some(6_000.0)),
            (sync, "kill-node", vec![0], 14, Some(8_000.0)),
            (sync, "cut", vec![1], 14, None),
            (sync, "cut", vec![0, 1], 14, Some(8_000.0)),
            (sync, "crash-loop", vec![2], 14, None),
            (Mode::Async, "crash-loop", vec![2], 14, Some(8_000.0)),
        ] {
            let mut record = good();
            record.run.mode = mode;
            record.writes = vec![write(1, 0, 1, 9 * S, 10 * S), write(2, 1, 2, 17 * S, 18 * S)];
            let loss = record.run.faults[0].clone();
            record.run.faults.push(FaultRecord { name: name.into(), regions, to_ns: until * S, ..loss });
            let found = crate::check::judge(&record).long_gaps;
            assert_eq!(found.first().map(|gap| gap.available_ms), expected, "{name} until {until} in {mode}");
        }
    }
}
