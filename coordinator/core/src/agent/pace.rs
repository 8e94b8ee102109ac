//! How often an agent reports to overloaded witnesses, and which witnesses get the additional reports of `margin`.
//! Rules "An overloaded node slows its agents down" and "Running leases come first" in
//! `docs/internals/protocol/availability.md`.

use super::{Agent, REPORT_INTERVAL};
use crate::ids::{GroupName, Lsn, NodeId};
use crate::log::state::Group;
use crate::mutant::{self, Mutant};
use crate::process::overload::STRETCH;
use crate::time::{Time, held};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::time::Duration;

/// Two of these must stay below [`FORGET_AFTER`](crate::leader::succession::FORGET_AFTER).
const SLOWEST: Duration = Duration::from_millis(800);
/// For this long after it was without a lease, a primary gives way to the others.
const PROBATION: Duration = Duration::from_secs(10);
/// The slowest interval has this many slots. Agents that are slowed down together would otherwise report in bursts.
const SLOTS: u32 = 16;
/// By how much the idle round trip may grow with each answer, so that it follows a change of route.
const ROUTE_DRIFT: Duration = Duration::from_micros(100);
/// A witness is silent after this time without an answer: two reports of an heir at rest.
const SILENT: Duration = Duration::from_millis(200);

#[derive(Clone, Debug, Default)]
pub(super) struct Pace {
    overloaded: BTreeSet<NodeId>,
    /// The round trip to each witness without queueing.
    idle_round_trips: BTreeMap<NodeId, Duration>,
    answered_at: BTreeMap<NodeId, Time>,
    /// See [`Event::Capacity`](super::Event::Capacity).
    shortest_intervals: BTreeMap<NodeId, Duration>,
    /// When all witnesses were last sent a report, and the end of the WAL on disk in it.
    reported: Time,
    flushed: Lsn,
    probation_ends: Time,
}

/// The measurements decide nothing until a node reports its load or capacity, so they must not multiply the states of
/// the model checker.
impl Hash for Pace {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        if !self.overloaded.is_empty() || !self.shortest_intervals.is_empty() {
            (&self.answered_at, &self.shortest_intervals).hash(hasher);
            (&self.overloaded, &self.idle_round_trips, self.reported, self.flushed, self.probation_ends)
                .hash(hasher);
        }
    }
}

impl Pace {
    pub fn set_overloaded(&mut self, node: NodeId, is_overloaded: bool) {
        if is_overloaded && !mutant::on(Mutant::OverloadIgnored) {
            self.overloaded.insert(node);
        } else {
            self.overloaded.remove(&node);
        }
    }

    pub fn is_overloaded(&self, node: NodeId) -> bool {
        self.overloaded.contains(&node)
    }

    pub fn set_shortest_interval(&mut self, node: NodeId, interval: Duration) {
        if interval.is_zero() {
            self.shortest_intervals.remove(&node);
        } else {
            self.shortest_intervals.insert(node, interval);
        }
    }

    pub fn shortest_interval(&self, node: NodeId) -> Duration {
        self.shortest_intervals.get(&node).copied().unwrap_or(REPORT_INTERVAL)
    }

    pub fn idle_round_trip(&self, node: NodeId) -> Option<Duration> {
        self.idle_round_trips.get(&node).copied()
    }

    /// The time since the last answer of that witness.
    pub fn silence(&self, node: NodeId, now: Time) -> Duration {
        self.answered_at.get(&node).map_or(Duration::MAX, |at| now.since(*at))
    }

    pub fn is_silent(&self, node: NodeId, now: Time) -> bool {
        self.silence(node, now) >= SILENT
    }

    pub fn answered(&mut self, node: NodeId, round_trip: Duration, now: Time) {
        self.answered_at.insert(node, now);
        let drift = if self.is_overloaded(node) { Duration::ZERO } else { ROUTE_DRIFT };
        let idle = self.idle_round_trips.entry(node).or_insert(round_trip);
        *idle = round_trip.min(*idle + drift);
    }
}

/// The witnesses that get a report.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Audience {
    All,
    NotOverloaded,
    /// Additional reports would pile up before a silent witness, and [`super::Unanswered`] would count them.
    NotSilent,
}

impl Agent {
    /// Says who gets a report now, if one is due or wanted `at_once`, and schedules the next.
    pub(super) fn take_report_turn(&mut self, at_once: bool, now: Time) -> Option<Audience> {
        if self.decisions.own_epoch().is_some() && !self.lease.runs(&self.decisions, now) {
            self.links.pace.probation_ends = now + PROBATION;
        }
        let all_at = self.schedule_report(now);
        if !self.links.take_turn(at_once, now) {
            return None;
        }
        let is_for_all = at_once || all_at.is_none_or(|at| now >= at);
        if is_for_all {
            self.links.pace.reported = now;
            self.links.pace.flushed = self.postgres.seen().position.flushed;
        }
        if all_at.is_some() {
            self.schedule_report(now);
        }
        Some(match is_for_all {
            true => Audience::All,
            false if self.links.pace.overloaded.is_empty() => Audience::NotSilent,
            false => Audience::NotOverloaded,
        })
    }

    pub(super) fn audience(&self, audience: Audience, now: Time) -> impl Iterator<Item = NodeId> + '_ {
        self.links.connected().filter(move |node| {
            let is_due = match audience {
                Audience::All => true,
                Audience::NotOverloaded => !self.links.pace.is_overloaded(*node),
                Audience::NotSilent => !self.links.pace.is_silent(*node, now),
            };
            is_due && !self.withholds_claim(*node, now)
        })
    }

    /// Returns when all witnesses get their next report, if some of them get fewer than others.
    fn schedule_report(&mut self, now: Time) -> Option<Time> {
        let pace = &self.links.pace;
        let (Some(group), false) = (self.group(), pace.overloaded.is_empty()) else {
            let usual = self.report_interval();
            let fast = self.fast_interval(now);
            self.links.set_interval(fast.unwrap_or(usual));
            return fast.map(|_| self.links.pace.reported + usual);
        };
        let all_at = self.slow_report_at(group, now);
        let mut interval = self.links.reported().until(all_at);
        if self.links.connected().any(|node| !pace.is_overloaded(node)) {
            interval = interval.min(self.report_interval());
        }
        self.links.set_interval(interval);
        Some(all_at)
    }

    fn slow_report_at(&self, group: &Group, now: Time) -> Time {
        let pace = &self.links.pace;
        let terms = &group.terms;
        let slowest = SLOWEST.min(terms.suspicion * STRETCH / 2).max(REPORT_INTERVAL);
        let slot = next_slot(&group.name, pace.reported, slowest);
        if self.decisions.own_epoch().is_none() {
            // An old position looks like a lag, and could cost the standby its place in the succession.
            let unreported = self.postgres.seen().position.flushed.0.saturating_sub(pace.flushed.0);
            let is_current = unreported <= terms.max_promotion_lag / 4;
            return if is_current { slot } else { pace.reported + REPORT_INTERVAL * 2 };
        }
        let idle = self.links.of_majority(&pace.idle_round_trips);
        let spare = held(terms.ttl).saturating_sub(idle);
        let renewal = (spare * 3 / 5).min(terms.ttl * 2 / 5).min(slowest);
        // The queueing that would end the lease.
        let margin = spare - renewal;
        let leased_for = PROBATION.saturating_sub(now.until(pace.probation_ends));
        let tolerated = if leased_for < terms.ttl * 2 {
            // It differs between groups, or they would all come back at once and overload the nodes again.
            margin * (32 + rank(&group.name)) / 160
        } else {
            // To give way costs the lease, so one slightly late answer is no reason for it.
            margin * 3 / 4
        };
        let gives_way = leased_for < PROBATION
            && self.links.usual_round_trip() > idle + tolerated
            && !mutant::on(Mutant::LapsedLeaseCompetes);
        if gives_way { slot } else { pace.reported + renewal.max(REPORT_INTERVAL) }
    }
}

/// The group's first slot after that time: at most an interval later.
fn next_slot(group: &GroupName, after: Time, interval: Duration) -> Time {
    let shifted = after + interval * (rank(group) % SLOTS) / SLOTS;
    after + (interval - Duration::from_nanos(shifted.0 % interval.as_nanos() as u64))
}

/// A number below 64 that spreads the groups.
fn rank(group: &GroupName) -> u32 {
    group.as_str().bytes().fold(0, |rank, byte| (rank + u32::from(byte)) * 37 % 64)
}
