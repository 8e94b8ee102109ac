//! The streams to the witnesses, and the reports that this agent has sent.

use super::durable::Durable;
use super::interface::{Effect, Output};
use super::pace::Pace;
use crate::ids::{Lsn, NodeId, Seq};
use crate::message::ToWitness;
use crate::mutant::{self, Mutant};
use crate::time::Time;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// How often an instance reports, unless it rests.
pub const REPORT_INTERVAL: Duration = Duration::from_millis(50);

/// How many send times are remembered: far more than the reports within a ttl.
const SENDS_KEPT: usize = 2_048;

#[derive(Clone, Hash, Debug)]
pub(super) struct Links {
    /// See [`Durable::incarnation`].
    incarnation: u64,
    connected: BTreeSet<NodeId>,
    /// The nodes that refuse this instance, because it was removed from its group.
    dismissals: BTreeSet<NodeId>,
    /// The number of each report of this run, and when it was sent.
    sends: VecDeque<(u64, Time)>,
    next_number: u64,
    reported: Time,
    /// The end of the WAL on disk in the last report.
    flushed: Lsn,
    /// The present time between two reports.
    interval: Duration,
    round_trips: BTreeMap<NodeId, Duration>,
    /// When each witness was sent its first claim since its last answer.
    open_claims: BTreeMap<NodeId, Time>,
    pub pace: Pace,
}

impl Links {
    pub fn new(incarnation: u64) -> Links {
        Links {
            incarnation,
            connected: BTreeSet::new(),
            dismissals: BTreeSet::new(),
            sends: VecDeque::new(),
            next_number: 1,
            reported: Time::ZERO,
            flushed: Lsn(0),
            interval: Duration::ZERO,
            round_trips: BTreeMap::new(),
            open_claims: BTreeMap::new(),
            pace: Pace::default(),
        }
    }

    pub fn save(&self, durable: &mut Durable) {
        durable.incarnation = self.incarnation;
    }

    pub fn raise_incarnation(&mut self, by: u64) {
        self.incarnation = self.incarnation.saturating_add(by);
    }

    pub fn connect(&mut self, node: NodeId) {
        self.connected.insert(node);
        self.open_claims.remove(&node);
    }

    pub fn disconnect(&mut self, node: NodeId) {
        self.connected.remove(&node);
        self.pace.set_overloaded(node, false);
        self.pace.set_shortest_interval(node, Duration::ZERO);
    }

    pub fn dismissed(&mut self, node: NodeId) {
        self.dismissals.insert(node);
    }

    /// That node has sent a message, so it does not refuse this instance any more.
    pub fn accepted(&mut self, node: NodeId) {
        self.dismissals.remove(&node);
    }

    pub fn dismissals(&self) -> &BTreeSet<NodeId> {
        &self.dismissals
    }

    pub fn is_dismissed(&self) -> bool {
        !self.dismissals.is_empty()
    }

    /// The nodes with an open stream.
    pub fn connected(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.connected.iter().copied()
    }

    pub fn send_all(&self, message: &ToWitness, out: &mut Output) {
        self.connected().for_each(|node| out.push(Effect::Send(node, message.clone())));
    }

    /// When the last report was due.
    pub fn reported(&self) -> Time {
        self.reported
    }

    /// When the next report is due.
    pub fn report_at(&self) -> Time {
        self.reported + self.interval
    }

    /// Sets the time between two reports, also between the last one and the next.
    pub fn set_interval(&mut self, interval: Duration) {
        self.interval = interval;
    }

    /// Whether a report is due now, or wanted `at_once`. If so, the next one is due an interval later.
    pub fn take_turn(&mut self, at_once: bool, now: Time) -> bool {
        let due = at_once || now >= self.report_at();
        if due {
            self.reported = now;
        }
        due
    }

    /// Numbers the report that is sent now. `flushed` is the end of the WAL on disk.
    pub fn number_report(&mut self, flushed: Lsn, now: Time) -> Seq {
        self.flushed = flushed;
        let number = self.next_number;
        self.next_number += 1;
        self.sends.push_back((number, now));
        let extra = self.sends.len().saturating_sub(SENDS_KEPT);
        self.sends.drain(..extra);
        Seq { incarnation: self.incarnation, number }
    }

    /// The present report claims an epoch at every witness.
    pub fn claim(&mut self, now: Time) {
        for node in &self.connected {
            self.open_claims.entry(*node).or_insert(now);
        }
    }

    /// How long that witness has left all claims unanswered.
    pub fn unanswered_for(&self, node: NodeId, now: Time) -> Duration {
        self.open_claims.get(&node).map_or(Duration::ZERO, |sent| now.since(*sent))
    }

    /// When that report was sent, if it is of this incarnation.
    /// Rule "An answer counts for one run of the agent" in `docs/internals/protocol.md`.
    pub fn sent_at(&self, seq: Seq) -> Option<Time> {
        let is_own = seq.incarnation == self.incarnation || mutant::on(Mutant::OldIncarnationCounts);
        if !is_own {
            return None;
        }
        let index = self.sends.binary_search_by_key(&seq.number, |(number, _)| *number).ok()?;
        Some(self.sends[index].1)
    }

    /// A witness has answered a report. Measures the round trip, and returns the time from which a promise in
    /// this answer counts.
    pub fn answered(&mut self, node: NodeId, seq: Seq, now: Time) -> Option<Time> {
        let sent = self.sent_at(seq)?;
        self.round_trips.insert(node, now.since(sent));
        self.pace.answered(node, now.since(sent), now);
        self.open_claims.remove(&node);
        Some(if mutant::on(Mutant::CountedFromReceipt) { now } else { sent })
    }

    /// How many bytes of WAL have been flushed since the last report.
    pub fn unreported(&self, flushed: Lsn) -> u64 {
        flushed.0.saturating_sub(self.flushed.0)
    }

    /// The last round trip to the farthest witness with an open stream.
    pub fn longest_round_trip(&self) -> Duration {
        let measured = self.connected.iter().filter_map(|node| self.round_trips.get(node));
        measured.max().copied().unwrap_or_default()
    }

    /// The round trip within which a majority of the witnesses with an open stream has answered lately.
    pub fn usual_round_trip(&self) -> Duration {
        self.of_majority(&self.round_trips)
    }

    pub fn of_majority(&self, round_trips: &BTreeMap<NodeId, Duration>) -> Duration {
        let measured = self.connected.iter().filter_map(|node| round_trips.get(node));
        let mut measured: Vec<Duration> = measured.copied().collect();
        measured.sort_unstable();
        measured.get(measured.len() / 2).copied().unwrap_or_default()
    }

    /// The last round trip to that witness in microseconds; 0 before its first answer.
    pub fn round_trip_us(&self, node: NodeId) -> u32 {
        let micros = self.round_trips.get(&node).map_or(0, Duration::as_micros);
        u32::try_from(micros).unwrap_or(u32::MAX)
    }
}
