//! The lease of this instance: the votes and promises that it rests on, and what the gate was told.

use super::confirmation::Requirement;
use super::decisions::Decisions;
use super::interface::{Effect, Note, Output};
use super::links::Links;
use crate::explanation::{Symptom, SymptomKind};
use crate::ids::{Epoch, InstanceName, NodeId};
use crate::log::state::Group;
use crate::majority::lease::Promises;
use crate::majority::vote::{Certificate, Vote};
use crate::message::Role;
use crate::mutant::{self, Mutant};
use crate::time::Time;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long a promotion may take before this instance steps down for the next in the succession.
const PROMOTION_PATIENCE: Duration = Duration::from_secs(10);
/// The same for a PostgreSQL that has to be initialised or recovered first.
pub(super) const START_PATIENCE: Duration = Duration::from_secs(120);
/// The same for a restart after a clean stop, while another instance has everything and can take over.
/// Commits are refused by then. The time counts from the last WAL, so it covers a stop that waits for its archive.
pub(super) const RESTART_PATIENCE: Duration = Duration::from_millis(1500);

/// Stands for the unknown deadline that an earlier run may have given the gate. It rests on real promises and
/// may pass by itself, but the gate may also have to be closed.
const EARLIER: Time = Time(1);

#[derive(Clone, Hash, Debug)]
pub(super) struct Lease {
    /// Votes that name this instance, the highest of each witness.
    votes: BTreeMap<NodeId, Vote>,
    /// The highest certificate for this instance that was received.
    received: Option<Certificate>,
    promises: Promises,
    /// The last promise of each witness for an epoch in which this instance has not taken over yet, with the
    /// send time of the report that it answers.
    early: BTreeMap<NodeId, (Epoch, Time, Duration)>,
    /// The last deadline that the gate was given; zero if the gate is surely closed.
    open_until: Time,
    /// The epoch for which the gate was opened; 0 if this run has not opened it, or has closed it.
    opened: Epoch,
    /// The last epoch for which a closed gate was noted.
    closed: Epoch,
    /// When this instance last took over, or when its PostgreSQL last stopped or came back after that. The
    /// time limits of a promotion and a start are counted from here.
    primary_since: Time,
}

impl Lease {
    pub fn new(now: Time) -> Lease {
        Lease {
            votes: BTreeMap::new(),
            received: None,
            promises: Promises::default(),
            early: BTreeMap::new(),
            open_until: EARLIER,
            opened: Epoch(0),
            closed: Epoch(0),
            primary_since: now,
        }
    }

    pub fn add_vote(&mut self, vote: Vote, me: &InstanceName) {
        let is_newer = self.votes.get(&vote.witness).is_none_or(|last| last.floor < vote.floor);
        if vote.named == *me && is_newer {
            self.votes.insert(vote.witness, vote);
        }
    }

    pub fn add_certificate(&mut self, certificate: Certificate, me: &InstanceName) {
        for vote in certificate.votes() {
            self.add_vote(vote.clone(), me);
        }
        let is_newer = self.received.as_ref().is_none_or(|last| last.epoch() < certificate.epoch());
        if certificate.named() == me && is_newer {
            self.received = Some(certificate);
        }
    }

    /// Drops what rests on votes from a deleted group with the name of this one.
    /// Rule "A name goes on above its old epochs" in `docs/internals/protocol.md`.
    pub fn drop_old_votes(&mut self, group: &Group) {
        self.votes.retain(|_, vote| group.counts_vote(vote));
        self.received = self.received.take().filter(|certificate| group.counts(certificate));
    }

    /// The certificate for the highest epoch that has enough votes and in which this instance may take over;
    /// without one, the certificate that was received.
    pub fn certificate(&self, decisions: &Decisions) -> Option<Certificate> {
        let floors = self.votes.values().map(|vote| vote.floor);
        let floors: BTreeSet<Epoch> = floors.filter(|floor| decisions.may_take_over(*floor)).collect();
        let collected = floors.into_iter().rev().find_map(|floor| {
            let agreeing = self.votes.values().filter(|vote| vote.floor == floor);
            Certificate::new(agreeing.cloned().collect()).ok()
        });
        collected.or_else(|| self.received.clone())
    }

    /// Adds a promise that answers a report sent at `sent`. It may come before the votes for its epoch. Then
    /// it counts from the moment when this instance takes over.
    pub fn add_promise(
        &mut self,
        witness: NodeId,
        epoch: Epoch,
        sent: Time,
        ttl: Duration,
        decisions: &Decisions,
    ) {
        if Some(epoch) == decisions.own_epoch() {
            self.promises.add(witness, sent, ttl);
        } else if epoch > decisions.acted() {
            self.early.insert(witness, (epoch, sent, ttl));
        }
    }

    /// This instance takes over in that epoch. The votes are the first promises. Each answers the report that
    /// its witness had heard last.
    pub fn begin(&mut self, epoch: Epoch, links: &Links, now: Time) {
        self.primary_since = now;
        self.promises.clear();
        self.count_votes(epoch, links);
    }

    pub fn forget_promises(&mut self) {
        self.promises.clear();
        self.early.clear();
    }

    /// Counts the votes and early promises for that epoch as promises.
    pub fn count_votes(&mut self, epoch: Epoch, links: &Links) {
        for (witness, (_, sent, ttl)) in self.early.iter().filter(|(_, (early, ..))| *early == epoch) {
            self.promises.add(*witness, *sent, *ttl);
        }
        for vote in self.votes.values().filter(|vote| vote.floor == epoch) {
            if let Some(sent) = vote.seq.and_then(|seq| links.sent_at(seq)) {
                self.promises.add(vote.witness, sent, vote.ttl);
            }
        }
    }

    /// Until when promises of a majority run for the epoch that this instance is primary of.
    pub fn until(&self, decisions: &Decisions) -> Option<Time> {
        decisions.own_epoch()?;
        self.promises.deadline(decisions.electorate()?)
    }

    /// Whether promises of a majority run now.
    pub fn runs(&self, decisions: &Decisions, now: Time) -> bool {
        self.until(decisions).is_some_and(|until| now < until)
    }

    pub fn primary_since(&self) -> Time {
        self.primary_since
    }

    /// Counts the time limits of a promotion and a start from now on.
    pub fn restart_time_limits(&mut self, now: Time) {
        self.primary_since = now;
    }

    /// Whether PostgreSQL, which has this role, takes too long to become primary. A standby counts from
    /// `promotable_since`. `None` means that it cannot be promoted yet. `replaceable` means that another
    /// instance has everything and can take over.
    pub fn overdue(
        &self,
        role: Role,
        promotable_since: Option<Time>,
        replaceable: bool,
        now: Time,
    ) -> Option<Symptom> {
        let (since, limit) = match role {
            Role::Primary => return None,
            Role::Standby => (promotable_since?.max(self.primary_since), PROMOTION_PATIENCE),
            _ if replaceable => (self.primary_since, RESTART_PATIENCE),
            _ => (self.primary_since, START_PATIENCE),
        };
        let lasted = now.since(since);
        (lasted >= limit).then_some(Symptom { kind: SymptomKind::NotPrimary, lasted, limit })
    }

    /// The epoch for which this run has opened the gate, unless it has closed it since.
    pub fn opened(&self) -> Option<Epoch> {
        Some(self.opened).filter(|epoch| *epoch != Epoch(0))
    }

    /// Whether commits pass now.
    pub fn is_open(&self, now: Time) -> bool {
        self.open_until(now).is_some()
    }

    /// The deadline of the gate, if commits pass now.
    pub fn open_until(&self, now: Time) -> Option<Time> {
        let open = self.opened().is_some() && now < self.open_until;
        open.then_some(self.open_until)
    }

    /// Whether this run has written the gate. Until then, the deadline of an earlier run counts.
    pub fn is_written(&self) -> bool {
        self.open_until != EARLIER
    }

    /// Opens the gate up to the deadline, if it was told less or other things before. `changed` says whether
    /// the requirement is another one than before.
    pub fn open(
        &mut self,
        epoch: Epoch,
        deadline: Time,
        requirement: Requirement,
        changed: bool,
        out: &mut Output,
    ) {
        if deadline <= self.open_until && self.opened == epoch && !changed {
            return;
        }
        self.open_until = deadline.max(self.open_until);
        let deadline = if mutant::on(Mutant::NoGate) { Time::MAX } else { self.open_until };
        let Requirement { confirm, rpo, durability } = requirement;
        out.push(Effect::Open { epoch, deadline, confirm, rpo, durability });
        if self.opened != epoch {
            self.opened = epoch;
            out.note(Note::Opened(epoch));
            out.report_now(); // watchers wait for it
        }
    }

    /// Closes the gate, unless it surely is closed.
    pub fn close(&mut self, why: &'static str, out: &mut Output) {
        if self.open_until == Time::ZERO {
            return;
        }
        self.open_until = Time::ZERO;
        if !mutant::on(Mutant::NoGate) {
            out.push(Effect::Close);
        }
        if let Some(epoch) = self.opened() {
            out.note(Note::Closed(epoch, why));
            (self.opened, self.closed) = (Epoch(0), epoch);
        }
    }

    /// Closes the gate because this instance steps down from that epoch.
    pub fn close_for_release(&mut self, epoch: Epoch, out: &mut Output) {
        // An earlier run may have opened the gate. Then its closing is not noted yet.
        let unsaid = self.opened().is_some() || self.closed != epoch;
        (self.open_until, self.opened) = (Time::ZERO, Epoch(0));
        if mutant::on(Mutant::GateOpenAtRelease) {
            return;
        }
        out.push(Effect::Close);
        if unsaid {
            out.note(Note::Closed(epoch, "this instance steps down"));
            self.closed = epoch;
        }
    }
}
