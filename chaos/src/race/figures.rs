//! The results of a trial, from what clients saw.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::fault::HOME;
use crate::clock::ms_between;
use crate::cluster::topology::REGIONS;
use crate::demo::figures::longest_silence;
use crate::history::Write;
use crate::invariants::one_writable_primary;
use crate::wan::LatenessReport;

/// The last part of the observed time. Without an acknowledgement in it, the write gap has no end.
const SILENT_NS: u64 = 5_000_000_000;
/// The rates begin so long before the fault.
pub const BEFORE: Duration = Duration::from_secs(5);
/// Each rate is the mean of such a period.
const PERIOD: Duration = Duration::from_millis(500);

/// One trial, as the JSON file has it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Trial {
    /// The longest time without an acknowledgement to any client in the regions without the fault. `None` if
    /// it had no end.
    pub gap_ms: Option<f64>,
    /// Region of the instance that first acknowledged a write on a later timeline. `None` if there was none.
    pub new_primary: Option<String>,
    /// Acknowledged rows that are missing at the end.
    pub lost: usize,
    /// Rows that an old primary acknowledged, although they were sent after the new primary had acknowledged
    /// one.
    pub by_two: usize,
    /// Rows on a timeline that another instance had written on, too. Two promotions took the same number, so
    /// it does not show which was first.
    pub shared: usize,
    /// From the new primary's first acknowledgement to the old one's last.
    pub two_for_ms: f64,
    /// From the end of the fault until all was well. `None` if the contestant did not recover by itself.
    pub back_s: Option<f64>,
    /// Whether the emulated links were in time.
    pub valid: bool,
    /// For each period, its start in seconds since the fault, and the commits a second in the other regions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rates: Vec<(f64, f64)>,
}

/// What is known of a trial beside its rows.
pub struct Seen {
    pub fault_ns: u64,
    pub end_ns: u64,
    /// The newest timeline before the fault.
    pub old_timeline: u32,
    pub back_s: Option<f64>,
    pub lateness: LatenessReport,
}

/// Rows that this trial adds to those of earlier trials.
pub struct Verdict {
    pub lost: BTreeSet<u64>,
    pub twice: BTreeSet<u64>,
}

/// Judges a trial. `writes` are all writes since the start of the contestant, and `rows` are the rows at the
/// end. The last two arguments are what earlier trials since that start have found.
pub fn judge(
    seen: &Seen,
    writes: &[Write],
    rows: &BTreeSet<u64>,
    lost_before: &BTreeSet<u64>,
    twice_before: &BTreeSet<u64>,
) -> (Trial, Verdict) {
    let acknowledged = || writes.iter().filter_map(|write| Some((write, write.receipt()?)));
    let lost: BTreeSet<u64> = acknowledged()
        .map(|(write, _)| write.id)
        .filter(|id| !rows.contains(id) && !lost_before.contains(id))
        .collect();
    let report = one_writable_primary::check(writes);
    let news =
        |ids: &[u64]| ids.iter().filter(|id| !twice_before.contains(id)).copied().collect::<BTreeSet<u64>>();
    let (twice, shared) = (news(&report.late), news(&report.shared));
    let first = acknowledged().filter(|(_, receipt)| receipt.timeline > seen.old_timeline);
    let first = first.min_by_key(|(_, receipt)| receipt.at_ns);
    let last_of_old =
        acknowledged().filter(|(write, _)| twice.contains(&write.id)).map(|(_, receipt)| receipt.at_ns).max();
    let two_for_ms =
        first.zip(last_of_old).map_or(0.0, |((_, first), last)| ms_between(first.at_ns, last).max(0.0));
    // Clients at home do not count: they write to the server that they know, wherever the primary is.
    let spared: Vec<Write> = writes.iter().filter(|write| write.client != REGIONS[HOME]).cloned().collect();
    let trial = Trial {
        gap_ms: gap(seen, &spared),
        rates: rates(seen, &spared),
        new_primary: first.map(|(write, _)| REGIONS[write.instance].to_owned()),
        lost: lost.len(),
        by_two: twice.len(),
        shared: shared.len(),
        two_for_ms,
        back_s: seen.back_s,
        valid: seen.lateness.valid(),
    };
    (trial, Verdict { lost, twice: twice.into_iter().chain(shared).collect() })
}

/// The write gap in the regions without the fault.
fn gap(seen: &Seen, spared: &[Write]) -> Option<f64> {
    let heard = |write: &Write| {
        write.receipt().is_some_and(|receipt| (seen.end_ns - SILENT_NS..seen.end_ns).contains(&receipt.at_ns))
    };
    spared.iter().any(heard).then(|| longest_silence(spared, None, seen.fault_ns..seen.end_ns))
}

/// Only of whole periods.
fn rates(seen: &Seen, spared: &[Write]) -> Vec<(f64, f64)> {
    let first_ns = seen.fault_ns - BEFORE.as_nanos() as u64;
    let period_of = |at_ns: u64| Some((at_ns.checked_sub(first_ns)? / PERIOD.as_nanos() as u64) as usize);
    let mut counts = vec![0_u32; period_of(seen.end_ns).unwrap_or(0)];
    for period in spared.iter().filter_map(|write| period_of(write.receipt()?.at_ns)) {
        if let Some(count) = counts.get_mut(period) {
            *count += 1;
        }
    }
    let starts = (0..).map(|period| (PERIOD * period).as_secs_f64() - BEFORE.as_secs_f64());
    starts.zip(counts.into_iter().map(|count| f64::from(count) / PERIOD.as_secs_f64())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Outcome, Receipt};

    const S: u64 = 1_000_000_000;

    fn write(id: u64, client: usize, instance: usize, timeline: u32, at_s: u64) -> Write {
        let receipt = Receipt { at_ns: at_s * S, timeline, lsn: id, xid: id };
        let outcome = Outcome::Acknowledged(receipt);
        Write { id, client: REGIONS[client], instance, invoked_ns: at_s * S - S / 2, outcome }
    }

    fn seen() -> Seen {
        let lateness = LatenessReport { chunks: 1, p50_ms: 0.0, p99_ms: 0.0, p999_ms: 1.0, max_ms: 1.0 };
        Seen { fault_ns: 100 * S, end_ns: 140 * S, old_timeline: 1, back_s: Some(3.0), lateness }
    }

    #[test]
    fn an_old_primary_that_acknowledges_on_is_counted_and_its_rows_are_lost() {
        let mut writes = vec![write(1, 1, HOME, 1, 99), write(2, 1, 1, 2, 121), write(3, 1, 1, 2, 139)];
        // Clients at home write on, which does not shorten the gap.
        writes.extend([110, 119, 125].map(|at_s| write(at_s, HOME, HOME, 1, at_s)));
        let rows = [1, 2, 3, 110].into();
        let (trial, verdict) = judge(&seen(), &writes, &rows, &[119].into(), &BTreeSet::new());
        assert_eq!(trial.gap_ms, Some(22_000.0));
        assert_eq!(trial.new_primary.as_deref(), Some(REGIONS[1]));
        assert_eq!((trial.lost, trial.by_two, trial.two_for_ms), (1, 1, 4000.0), "119 was lost before");
        assert_eq!((verdict.lost, verdict.twice.clone()), ([125].into(), [125].into()));
        let (again, _) = judge(&seen(), &writes, &rows, &[119, 125].into(), &verdict.twice);
        assert_eq!((again.lost, again.by_two), (0, 0), "told once");
    }

    #[test]
    fn a_timeline_with_two_writers_does_not_tell_which_was_first() {
        let writes = [write(1, 1, 1, 2, 121), write(2, 2, 2, 2, 122), write(3, 1, 1, 2, 139)];
        let (trial, verdict) = judge(&seen(), &writes, &[1, 3].into(), &BTreeSet::new(), &BTreeSet::new());
        assert_eq!((trial.by_two, trial.shared), (0, 1));
        assert_eq!(verdict.twice, [2].into());
    }

    #[test]
    fn the_rates_count_the_other_regions_from_before_the_fault_to_the_end() {
        let times = [94, 95, 121, 121, 139, 140];
        let mut writes: Vec<Write> = (1..).zip(times).map(|(id, at_s)| write(id, 1, 1, 1, at_s)).collect();
        writes.push(write(7, HOME, HOME, 1, 110));
        let (trial, _) = judge(&seen(), &writes, &(1..8).collect(), &BTreeSet::new(), &BTreeSet::new());
        assert_eq!(trial.rates.len(), 90);
        let busy: Vec<_> = trial.rates.into_iter().filter(|(_, rate)| *rate > 0.0).collect();
        assert_eq!(busy, [(-5.0, 2.0), (21.0, 4.0), (39.0, 2.0)]);
    }

    #[test]
    fn a_silence_at_the_end_is_a_gap_without_end() {
        let writes = [write(1, 1, HOME, 1, 99), write(2, 1, HOME, 1, 101), write(3, HOME, HOME, 1, 139)];
        let (trial, _) = judge(&seen(), &writes, &[1, 2, 3].into(), &BTreeSet::new(), &BTreeSet::new());
        assert_eq!((trial.gap_ms, trial.new_primary), (None, None));
    }
}
