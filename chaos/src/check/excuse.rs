//! A slow machine excuses only the delay that it has caused, as the harness has measured it beside the cluster.

use regent_core::log::command::Terms;

use crate::clock::ms_between;
use crate::flushes::Slow;
use crate::record::End;

/// The messages in a row from a fault to the next acknowledgement, generously: votes, a lease, the new connections of a
/// standby and a client, and the commit. Each can be late.
const MESSAGES: f64 = 20.0;
/// The silence that leads to a vote lies within this time before it.
const SILENCE_NS: u64 = 1_000_000_000;

/// Why something took this much too long between two moments. Links that are only a little late do not count.
pub fn excuse_for_excess(end: &End, from_ns: u64, to_ns: u64, excess_ms: f64) -> Option<String> {
    let excuse = by_load(end, from_ns, to_ns, excess_ms);
    if end.lateness.is_none_or(|links| links.faithful()) {
        return excuse;
    }
    excuse.or_else(|| by_links(end, MESSAGES, excess_ms))
}

/// Why the time between two moments was longer than allowed.
pub(super) fn for_duration(end: &End, from_ns: u64, to_ns: u64, allowed_ms: u64) -> Option<String> {
    let excess_ms = ms_between(from_ns, to_ns) - allowed_ms as f64;
    by_load(end, from_ns, to_ns, excess_ms).or_else(|| by_links(end, MESSAGES, excess_ms))
}

/// Why a healthy primary was not heard before a vote. Its reports must have been held up for a whole lease.
pub(super) fn for_silence(end: &End, voted_ns: u64) -> Option<String> {
    let lease_ms = Terms::default().ttl.as_secs_f64() * 1e3;
    by_load(end, voted_ns.saturating_sub(SILENCE_NS), voted_ns, lease_ms)
        .or_else(|| by_links(end, 1.0, lease_ms))
}

/// On a busy machine everything takes twice the time, so half of that time is delay.
fn by_load(end: &End, from_ns: u64, to_ns: u64, excess_ms: f64) -> Option<String> {
    let flushes_ms = ms_within(&end.slow_flushes, from_ns, to_ns);
    if flushes_ms >= excess_ms {
        return Some(format!("the machine's disk needed {flushes_ms:.0} ms for flushes meanwhile"));
    }
    let busy_ms = ms_within(&end.busy, from_ns, to_ns);
    (busy_ms / 2.0 >= excess_ms)
        .then(|| format!("the machine had too few processors for {busy_ms:.0} ms meanwhile"))
}

/// The record does not say when links were late. So the worst delay counts once, and the 99.9th percentile for each message.
fn by_links(end: &End, messages: f64, excess_ms: f64) -> Option<String> {
    let links = end.lateness.filter(|links| !links.valid())?;
    let delay_ms = links.max_ms + messages * links.p999_ms;
    (delay_ms >= excess_ms).then(|| {
        format!("links were late by {:.1} ms at p99.9, which explains up to {delay_ms:.0} ms", links.p999_ms)
    })
}

fn ms_within(times: &[Slow], from_ns: u64, to_ns: u64) -> f64 {
    times.iter().map(|time| ms_between(time.from_ns.max(from_ns), time.to_ns.min(to_ns)).max(0.0)).sum()
}
