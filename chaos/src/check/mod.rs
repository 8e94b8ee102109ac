//! The checker decides from the record of a run whether each theorem holds.
//!
//! This module has no rules of its own. Each theorem is in [`crate::invariants`], or is shared with the
//! simulated world (`regent_world::history`). This module gives each theorem its part of the record, and
//! forms the verdict.

mod command;
mod consistency;
mod day;
mod excuse;
mod long_gaps;
mod rows;
#[cfg(test)]
pub(crate) mod testing;
mod verdict;

use std::time::Duration;

use regent_core::log::state::Change;
use regent_core::majority::vote::Reason;
use regent_world::history::Log;

pub use command::{Args, print, print_long_gaps, run, write};
pub use excuse::excuse_for_excess;
pub use verdict::{Finding, Outcome, Verdict};

use crate::clock::ms_between;
use crate::history::Outcome as WriteOutcome;
use crate::invariants::{
    epochs, heals, idle_clients, one_writable_primary, promoted_after_votes, promotions,
};
use crate::readers;
use crate::record::{End, Record};
use crate::scenario::Promotions;
use crate::wan;

pub fn judge(record: &Record) -> Verdict {
    let mut findings = vec![
        one_writable(record),
        epochs_of(record),
        votes(record),
        rows::accounted(record),
        rows::lost(record),
        watches_and_reads(record),
    ];
    findings.extend(record.end.proxied.iter().flat_map(consistency::judge));
    match &record.end.day {
        Some(day) => findings.extend(day::judge(record, day)),
        None => findings.extend([healed(record), promotions_of(record), write_gap(record)]),
    }
    let Record { run, end, writes, .. } = record;
    let idle = idle_clients::check(writes, &run.regions, run.schedule_ns);
    let excuse = findings.iter().filter(|one| !one.holds()).find_map(|one| one.excuse.clone());
    let unlike = end.lateness.is_some_and(|links| !links.faithful());
    Verdict {
        scenario: run.scenario.clone(),
        seed: run.seed,
        revision: run.revision.clone(),
        again: run.again.clone(),
        outcome: Outcome::of(&findings, unlike || !idle.is_empty()),
        late: excuse.or_else(|| late_links(end)),
        idle,
        acknowledged: writes.iter().filter(|write| write.receipt().is_some()).count(),
        gap_ms: gap_ms(record),
        long_gaps: long_gaps::find(record),
        leader: leader(record),
        forecast_ms: run.start.forecast_ms,
        false_alarm: end.day.as_ref().and_then(|day| day::false_alarm(record, day)),
        findings,
    }
}

fn late_links(end: &End) -> Option<String> {
    end.lateness.filter(|links| !links.valid()).map(|links| {
        let more = match links.faithful() {
            true => format!("{}", wan::LIMIT_MS),
            false => format!("{}, so they differ from the links of the scenario", wan::UNLIKE_MS),
        };
        format!("links were late by {:.1} ms at p99.9, more than {more}", links.p999_ms)
    })
}

/// The longest time without an acknowledgement to any client. It counts from the first fault until all
/// clients were served again, or until the end of the run if they were not.
pub fn gap(record: &Record) -> Option<(u64, u64)> {
    gaps(record).into_iter().max_by_key(|(from, to)| to - from)
}

/// The times between successive acknowledgements, from the first fault on.
fn gaps(record: &Record) -> Vec<(u64, u64)> {
    let Record { run, end, writes, .. } = record;
    let until = end.served_ns.unwrap_or(end.ended_ns);
    let mut times: Vec<u64> = writes.iter().filter_map(|write| Some(write.receipt()?.at_ns)).collect();
    times.sort_unstable();
    let never = end.served_ns.is_none() && !times.is_empty();
    times.extend(never.then_some(until));
    let pairs = times.windows(2).map(|pair| (pair[0], pair[1]));
    pairs.filter(|(_, to)| (run.schedule_ns..=until).contains(to)).collect()
}

fn gap_ms(record: &Record) -> f64 {
    gap(record).map_or(0.0, |(from, to)| ms_between(from, to))
}

/// The region of the last node that led Raft before the fault. With several faults, that is the last one before the
/// end of the write gap.
fn leader(record: &Record) -> Option<String> {
    let Record { run, events, .. } = record;
    let end_ns = gap(record).map_or(u64::MAX, |(_, to)| to);
    let faults = run.faults.iter().map(|fault| fault.from_ns).filter(|from| *from < end_ns);
    let fault_ns = faults.max().unwrap_or(run.schedule_ns);
    let led = events.iter().filter(|event| event.event == "leader" && event.t_ns <= fault_ns);
    let last = led.max_by_key(|event| event.t_ns).map(|event| event.region.clone());
    last.or_else(|| run.regions.get(run.start.leader?).cloned())
}

fn one_writable(record: &Record) -> Finding {
    let report = one_writable_primary::check(&record.writes);
    let mut broken = Vec::new();
    if !report.late.is_empty() {
        broken.push(format!(
            "acknowledged by an old primary after the new one's: {}",
            rows::listed(&report.late)
        ));
    }
    if !report.shared.is_empty() {
        broken.push(format!("two instances wrote on one timeline: {}", rows::listed(&report.shared)));
    }
    let words = format!("none of {} acknowledgements came from an old primary", report.acknowledged);
    Finding::always("S1 one writable primary", words, broken)
}

fn epochs_of(record: &Record) -> Finding {
    let broken = epochs::check(&record.end.log, &record.events, &record.writes);
    let last = record.end.log.last().map_or(0, |change| change.epoch.0);
    let words = format!("one primary in each epoch, from {} to {last}", record.run.start.epoch);
    Finding::always("S2 epochs", words, broken)
}

fn votes(record: &Record) -> Finding {
    let Record { run, events, .. } = record;
    let mut broken = promoted_after_votes::check(events, run.regions.len(), run.start.epoch);
    broken.extend(missing_gate_event(record));
    let votes = events.iter().filter(|event| event.event == "vote").count();
    let words = format!("{votes} votes, none during a promise to another instance");
    Finding::always("S3 promoted only after votes", words, broken)
}

/// Agents write an audit event when they open their gates. If another instance became primary and was written
/// to, there must be such an event. Otherwise no promotion was checked.
fn missing_gate_event(record: &Record) -> Option<String> {
    let Record { run, end, events, .. } = record;
    let moved = |change: &&Change| change.epoch.0 > run.start.epoch && change.since == change.epoch;
    let change = end.served_ns.and(end.log.iter().find(moved))?;
    let opened = events.iter().any(|event| event.event == "gate_open" && event.epoch > Some(run.start.epoch));
    (!opened).then(|| format!("no agent recorded that it opened its gate in epoch {} or later", change.epoch))
}

fn watches_and_reads(record: &Record) -> Finding {
    let log: Log = record.end.log.iter().map(|change| (change.epoch, change.primary.clone())).collect();
    let settled = record.end.served_ns.and(log.last_key_value()).map(|(epoch, _)| *epoch);
    let found = readers::judge(&record.reads, &record.watched, &log, &record.events, settled);
    let broken = found.into_iter().map(|violation| violation.sentence).collect();
    let words =
        format!("{} reads and {} watchers, all answers correct", record.reads.len(), record.watched.len());
    Finding::always("S6/S7 watches and reads", words, broken)
}

fn healed(record: &Record) -> Finding {
    const NAME: &str = "heals";
    let (run, end) = (&record.run, &record.end);
    let seen = heals::Observed {
        off_ns: run.off_ns,
        whole_ns: end.whole_ns,
        served_ns: end.served_ns,
        trouble: end.trouble.clone(),
    };
    let bound = Duration::from_millis(run.heals_within_ms);
    let healed_ns = end.served_ns.max(end.whole_ns).unwrap_or(end.ended_ns);
    let excuse = excuse::for_duration(end, run.off_ns, healed_ns, run.heals_within_ms);
    match heals::check(&seen, bound) {
        Ok(took) => {
            let refused =
                record.writes.iter().filter(|write| matches!(write.outcome, WriteOutcome::Failed(_)));
            let words = format!(
                "whole and served again {:.1} s after the faults, allowed {:.0}; {} writes refused",
                took.as_secs_f64(),
                bound.as_secs_f64(),
                refused.count()
            );
            Finding::in_time(NAME, words, Vec::new(), None)
        }
        Err(heals::Violation::InTime(why)) => Finding::in_time(NAME, String::new(), vec![why], excuse),
        Err(heals::Violation::AtAll(why)) => Finding::always(NAME, String::new(), vec![why]),
    }
}

/// Late links and slow disks do not excuse missing promotions: the harness waits for each one long enough.
fn promotions_of(record: &Record) -> Finding {
    const NAME: &str = "promotions";
    let run = &record.run;
    let found = promotions::unasked(&record.end.log, run.start.epoch, run.start.primary);
    let [least, most] = run.promotions;
    let expected = Promotions { least, most };
    let how = |change: &&Change| format!("epoch {} of {}: {}", change.epoch, change.primary, change.reason);
    let how: Vec<String> = found.iter().map(how).collect();
    let words = if how.is_empty() { "none".to_owned() } else { how.join("; ") };
    let number = found.len() as u32;
    if expected.allow(number) {
        return Finding::in_time(NAME, words, Vec::new(), None);
    }
    let broken = vec![format!("promotions: {number}, expected {expected}: {words}")];
    match number < least {
        true => Finding::always(NAME, String::new(), broken),
        false => {
            let excuses: Vec<String> =
                found.iter().filter_map(|change| excuse_for_silence(record, change)).collect();
            let enough = excuses.len() >= (number - most) as usize;
            Finding::in_time(NAME, String::new(), broken, excuses.into_iter().next().filter(|_| enough))
        }
    }
}

/// Why the machine may have silenced a primary that was voted out for its silence.
fn excuse_for_silence(record: &Record, change: &Change) -> Option<String> {
    // That primary was heard: it stepped down by itself.
    if change.reason == Reason::PostgresDied {
        return None;
    }
    let votes =
        record.events.iter().filter(|event| event.event == "vote" && event.epoch == Some(change.epoch.0));
    let voted_ns = votes.map(|vote| vote.t_ns).min()?;
    excuse::for_silence(&record.end, voted_ns)
}

fn write_gap(record: &Record) -> Finding {
    let gap = gap_ms(record);
    let bound = record.run.gap_within_ms;
    let broken = bound.filter(|bound| gap > *bound as f64);
    let broken =
        broken.map(|bound| format!("no client was acknowledged for {gap:.0} ms, allowed {bound} ms"));
    let allowed = bound.map_or("no bound".to_owned(), |bound| format!("allowed {bound} ms"));
    let words = format!("{gap:.0} ms, {allowed}");
    let too_long = |(from, to): &(u64, u64)| bound.is_some_and(|bound| ms_between(*from, *to) > bound as f64);
    let excuses = gaps(record)
        .into_iter()
        .filter(too_long)
        .map(|(from, to)| excuse::for_duration(&record.end, from, to, bound?));
    let excuse = excuses.collect::<Option<Vec<String>>>().and_then(|all| all.into_iter().next());
    Finding::in_time("write gap", words, broken.into_iter().collect(), excuse)
}

#[cfg(test)]
mod tests;
