//! The agent beside a PostgreSQL server. It holds the lease, opens and closes the gate, and brings PostgreSQL
//! into the role that the group's decisions give it.
//!
//! Safety rests on three rules:
//! - The gate opens only up to a deadline that promises of a majority cover. The deadline is counted from
//!   this agent's own send times, of this incarnation (`lease`, `links`).
//! - An instance takes over only in an epoch above all in which it took over, declined or stepped down, and
//!   not below the highest decided one (`decisions`). PostgreSQL must also be fit for it: a standby, or the
//!   primary that the decision continues.
//! - A release closes the gate, becomes durable, and only then is sent. A released epoch is never claimed
//!   again.
//!
//! Liveness needs one more: the agent steps down when its PostgreSQL does not serve its clients (`probe`).
//!
//! The agent needs no network to stop being primary: the deadline passes by itself.
//!
//! # The parts
//!
//! | part | state |
//! |---|---|
//! | `decisions` | the group in the log, the newest decision, and what this instance did about it |
//! | `links` | the streams to the witnesses, and when each report was sent |
//! | `lease` | votes, promises, and what the gate was told |
//! | `confirmation` | the standbys that must confirm commits |
//! | `gather` | the positions that an heir asks for before its promotion |
//! | `planned_stop` | a switchover or restart that is under way |
//! | `postgres` | what was seen of PostgreSQL, and the task on it |
//! | `probe` | whether PostgreSQL serves its clients |
//! | `tails` | lost WAL that the log has not recorded yet |
//! | `departure` | why this agent has to end, and what has to happen before |
//!
//! No part can reach the state of another. [`Agent`] passes events to the parts that they concern, tells each
//! part what it needs to know of the others, and returns the effects in order.

mod confirmation;
mod decisions;
mod departure;
mod durable;
mod gather;
mod hindrance;
mod interface;
mod lease;
mod links;
mod planned_stop;
mod postgres;
mod probe;
mod report;
mod spares;
mod stopping;
mod tails;
mod timeline;
mod unanswered;

pub use confirmation::{Confirmers, MOST_PLACES, NOBODY, Waits, Words, satisfied};
pub use departure::{Leaving, Left};
pub use durable::{Decided, Durable};
pub use interface::{Effect, Event, Identity, Note, Observation, OnRewindFailure, Supply, Task, Upstream};
pub use links::REPORT_INTERVAL;
pub use probe::{Answer, Filed, PROBE_TIMEOUT, Probe};
pub use spares::Spares;
pub use unanswered::Unanswered;

use crate::command::Instance;
use crate::ids::{Epoch, InstanceName, Life, NodeId};
use crate::message::{HandOver, KernelFence, Refusal, Report, Role, ToAgent, ToWitness};
use crate::mutant::{self, Mutant};
use crate::quorum::is_majority;
use crate::replication::Mode;
use crate::state::Group;
use crate::switchover::WAIT;
use crate::time::Time;
use crate::vote::{Certificate, Reason};
use confirmation::{Confirmation, Primary};
use decisions::Decisions;
use departure::Departure;
use gather::Gathering;
use interface::Output;
use lease::Lease;
use links::Links;
use planned_stop::{Next, Parts, PlannedStop};
use postgres::Postgres;
use probe::Probes;
use std::time::Duration;
use tails::LostWal;

#[derive(Clone, Hash, Debug)]
pub struct Agent {
    decisions: Decisions,
    links: Links,
    lease: Lease,
    confirmation: Confirmation,
    gathering: Gathering,
    planned_stop: PlannedStop,
    postgres: Postgres,
    probes: Probes,
    lost_wal: LostWal,
    departure: Departure,
    kernel_fence: KernelFence,
    certificate_expires_unix_ms: Option<u64>,
    certificate_needs_renewal: bool,
    /// The durable state of all parts, as last persisted.
    durable: Durable,
}

impl Agent {
    /// Starts an agent with what an earlier run made durable. The first effect persists its new incarnation.
    pub fn new(me: Identity, durable: Option<Durable>, now: Time) -> (Agent, Vec<Effect>) {
        let mut durable = durable.unwrap_or_default();
        durable.incarnation += 1;
        let mut agent = Agent {
            decisions: Decisions::new(me, &durable),
            links: Links::new(durable.incarnation),
            lease: Lease::new(now),
            confirmation: Confirmation::new(&durable),
            gathering: Gathering::default(),
            planned_stop: PlannedStop::default(),
            postgres: Postgres::new(&durable),
            probes: Probes::new(now),
            lost_wal: LostWal::new(&durable),
            departure: Departure::default(),
            kernel_fence: KernelFence::default(),
            certificate_expires_unix_ms: None,
            certificate_needs_renewal: false,
            durable,
        };
        let persist = agent.persist();
        (agent, vec![persist])
    }

    pub fn set_on_rewind_failure(&mut self, then: OnRewindFailure) {
        self.postgres.set_on_rewind_failure(then);
    }

    /// Sets what the next reports say of the kernel fence.
    pub fn set_kernel_fence(&mut self, fence: KernelFence) {
        self.kernel_fence = fence;
    }

    /// Sets what the next reports say of the agent's certificate: when it expires, on the wall clock, and whether it
    /// should be renewed.
    pub fn set_certificate(&mut self, expires_unix_ms: Option<u64>, needs_renewal: bool) {
        self.certificate_expires_unix_ms = expires_unix_ms;
        self.certificate_needs_renewal = needs_renewal;
    }

    /// Sets how long after its last commit a PostgreSQL that hangs is replaced, in place of
    /// [`PROBE_TIMEOUT`].
    pub fn set_probe_timeout(&mut self, timeout: Duration) {
        self.probes.set_timeout(timeout);
    }

    /// Sets the life of this instance, before the agent greets any witness.
    pub fn set_life(&mut self, life: Life) {
        self.decisions.set_life(life);
    }

    /// Registers this instance at another address, or with other tags. A witness takes the last greeting on a
    /// stream.
    pub fn set_place(&mut self, at: Instance) -> Vec<Effect> {
        let mut out = Output::default();
        if self.decisions.set_place(at) {
            let hello = self.decisions.hello();
            self.links.send_all(&hello, &mut out);
        }
        out.effects
    }

    /// Takes one event. Returns what to do about it, in order.
    pub fn step(&mut self, event: Event, now: Time) -> Vec<Effect> {
        let mut out = Output::default();
        self.probes.watch_gate(self.lease.is_open(now), now);
        match event {
            Event::Linked(node) => self.greet(node, &mut out),
            Event::Unlinked(node) => self.links.disconnect(node),
            Event::Heard(node, message) => self.hear(node, message, now, &mut out),
            Event::Dismissed(node) => self.dismissed(node, &mut out),
            Event::Observed(observation) => self.observed(observation, now, &mut out),
            Event::Exited => self.exited(now, &mut out),
            Event::WalEnded(end) => self.wal_ended(end, now, &mut out),
            Event::Kept(tail) => {
                if self.lost_wal.keep(&tail) {
                    out.note(Note::Kept(tail));
                    out.push(self.persist());
                }
            }
            Event::Copied(percent) => self.postgres.copied(percent),
            Event::Done(task, result) => self.done(task, result, now, &mut out),
            Event::Answered { began, answer } => self.probes.answered(began, answer),
            Event::Commits { flushed, waiting } => self.probes.told_of_commits(flushed, waiting, now),
            Event::Probed { began, probe } => self.probes.probed(began, probe, now),
            Event::Reached { instance, flushed } => {
                self.planned_stop.reached(&instance, flushed, &self.decisions);
            }
            Event::NotReached { instance, why } => {
                self.planned_stop.not_reached(&instance, why, &self.decisions);
            }
            Event::Leaving(why) => self.leave(why, now, &mut out),
            Event::Wake => {}
        }
        self.follow_decisions(now, &mut out);
        self.go_on_with_stop(now, &mut out);
        self.planned_stop.keep_asking(&self.decisions, &mut out);
        self.keep_confirmers(now, &mut out);
        self.keep_lease(now, &mut out);
        if self.ends(now, &mut out) {
            return out.effects;
        }
        self.begin_task(now, &mut out);
        self.report_if_due(now, &mut out);
        out.effects
    }

    /// When the next `Wake` is due, if nothing happens before.
    pub fn wake_at(&self) -> Time {
        self.links.report_at()
    }

    /// Goes on under a higher incarnation, for witnesses that have heard a higher one of an earlier agent.
    /// Answers to earlier reports do not count any more. [`Unanswered`] says when.
    pub fn raise_incarnation(&mut self, by: u64) -> Effect {
        self.links.raise_incarnation(by);
        self.confirmation.raise_versions(by);
        self.persist()
    }

    pub fn durable(&self) -> &Durable {
        &self.durable
    }

    /// The group as in the log, as far as this agent has heard.
    pub fn group(&self) -> Option<&Group> {
        self.decisions.group()
    }

    /// Until when promises of a majority run for the present epoch. This is the whole lease. The gate may
    /// close earlier: it is opened no further while commits are held or PostgreSQL is not ready. What a
    /// primary sends to its standbys during a switchover is sent under this lease.
    pub fn leased_until(&self) -> Option<Time> {
        self.lease.until(&self.decisions)
    }

    /// The timeline on which the next stream to this instance begins: that of the decided primary, if it is known which
    /// one its promotion makes. An heir first fetches what it lacks from a standby, on the timeline of both.
    pub fn timeline(&self) -> Option<u32> {
        match self.decisions.own_epoch() {
            Some(_) => Some(self.postgres.seen().position.timeline),
            None => self.group()?.timeline_of(self.decisions.since()?),
        }
    }

    /// The system identifier that a backup must have to restore this instance. None outside of `async`:
    /// a commit may have been acknowledged because this instance had it. A backup may lack that commit, and
    /// nothing would show it. A copy of the present primary does not lack it.
    pub fn restorable(&self) -> Option<u64> {
        self.group().filter(|group| group.terms.mode == Mode::Async)?.system_id
    }

    fn persist(&mut self) -> Effect {
        self.decisions.save(&mut self.durable);
        self.links.save(&mut self.durable);
        self.confirmation.save(&mut self.durable);
        self.postgres.save(&mut self.durable);
        self.lost_wal.save(&mut self.durable);
        Effect::Persist(Box::new(self.durable.clone()))
    }

    fn greet(&mut self, node: NodeId, out: &mut Output) {
        self.links.connect(node);
        out.push(Effect::Send(node, self.decisions.hello()));
        self.show_certificate(node, out);
        // The agent repeats a release to every witness that connects: a release that was not heard has no
        // effect.
        if let Some(release) = self.decisions.release() {
            out.push(Effect::Send(node, ToWitness::Release(release)));
        }
    }

    fn show_certificate(&self, node: NodeId, out: &mut Output) {
        if let Some(certificate) = self.decisions.own_certificate() {
            out.push(Effect::Send(node, ToWitness::Show(certificate.clone())));
        }
    }

    fn hear(&mut self, node: NodeId, message: ToAgent, now: Time, out: &mut Output) {
        if *message.group() != self.decisions.identity().group {
            return;
        }
        self.links.accepted(node);
        let changed = match message {
            ToAgent::Known(group) => {
                let paused = self.decisions.is_paused();
                let changed = self.decisions.learn(*group);
                if paused && !self.decisions.is_paused() {
                    // What took long in the pause gets its whole time again.
                    self.lease.restart_time_limits(now);
                    self.postgres.resume();
                }
                changed
            }
            ToAgent::Promised { epoch, seq, ttl, revision, .. } => {
                if Some(epoch) == self.decisions.own_epoch() {
                    self.confirmation.carries(node, revision);
                }
                if let Some(sent) = self.links.answered(node, seq, now) {
                    self.lease.add_promise(node, epoch, sent, ttl, &self.decisions);
                }
                false
            }
            ToAgent::Heard { seq, refused, promoted, ahead, .. } => {
                self.links.answered(node, seq, now);
                self.gathering.heard_promoted(promoted);
                self.postgres.primary_is_at(ahead, now);
                if matches!(refused, Some(Refusal::NoWord | Refusal::Stale { .. })) {
                    self.show_certificate(node, out);
                }
                false
            }
            ToAgent::Vote(vote) => {
                self.lease.add_vote(vote, self.decisions.me());
                false
            }
            // It rests on a vote from a deleted group with this name.
            ToAgent::Decided(certificate)
                if self.group().is_some_and(|group| !group.counts(&certificate)) =>
            {
                false
            }
            ToAgent::Decided(certificate) => {
                let decided = Decided::by(&certificate);
                self.lease.add_certificate(certificate, self.decisions.me());
                self.decisions.decide(decided)
            }
            ToAgent::Decline { up_to, .. } => self.decisions.decline(up_to),
            ToAgent::HandOver { wish, .. } => {
                self.planned_stop.request(wish, &self.decisions, &self.postgres, now, out);
                false
            }
            ToAgent::Detached { instance, epoch, position, .. } => {
                self.gathering.heard_position(instance, epoch, position);
                false
            }
            ToAgent::Silent { epoch, instances, offered, .. } => {
                if Some(epoch) == self.decisions.own_epoch() {
                    self.confirmation.hear_of_silence(node, instances, offered, now);
                }
                false
            }
            ToAgent::TailRecorded { timeline, from, .. } => self.lost_wal.recorded(timeline, from),
        };
        if changed {
            out.push(self.persist());
        }
    }

    /// A witness no longer counts this instance as one of its group. If a majority says so, the agent forgets
    /// the group. Until a witness accepts it again, a standby receives nothing, and all else stays as it is.
    fn dismissed(&mut self, node: NodeId, out: &mut Output) {
        self.links.dismissed(node);
        let all = |group: &Group| is_majority(&group.electorate, self.links.dismissals());
        if self.group().is_some_and(all) {
            self.decisions.forget_group();
            out.note(Note::Dismissed);
        }
    }

    fn observed(&mut self, seen: Observation, now: Time, out: &mut Output) {
        // Seen before `Event::Exited` came. The data directory may be gone with the server.
        if !matches!(seen.role, Role::Primary | Role::Standby) {
            self.exited(now, out);
        }
        let known = self.postgres.is_observed();
        let heir = self.heir_to_ask().cloned();
        if self.postgres.observe(seen) {
            out.report_now();
            // During a stop, this is a look that began before the end of the process.
            if let Some(epoch) = self.decisions.own_epoch().filter(|_| known && !self.postgres.stops()) {
                out.note(Note::Promoted(epoch));
            }
        }
        self.join_outside_stop(heir, now, out);
        if self.postgres.watch_streaming(&self.decisions, now) {
            out.push(self.persist());
        }
        self.confirmation.observe(self.postgres.seen(), now);
        self.probes.watch_confirmation(self.postgres.seen());
        if self.gathering.detach(self.postgres.detached(&self.decisions), &self.decisions) {
            out.report_now();
        }
    }

    fn exited(&mut self, now: Time, out: &mut Output) {
        if !self.postgres.exit() {
            return;
        }
        if self.decisions.own_epoch().is_none() {
            return self.postgres.died_as_standby(now);
        }
        self.lease.restart_time_limits(now);
        // A stop that was asked for reports its result itself. Any other end is a death, also during a
        // switchover.
        if !self.postgres.stops() {
            self.step_down_after_death(now, out);
        }
    }

    fn done(&mut self, task: Task, result: Result<(), String>, now: Time, out: &mut Output) {
        if !self.postgres.end(&task) {
            return;
        }
        let seen = self.postgres.seen();
        match (task, result) {
            (Task::Checkpoint { .. }, result) => self.planned_stop.checkpointed(result, seen, now, out),
            (Task::StopFor { .. }, result) if self.planned_stop.is_under_way() => {
                self.planned_stop.stopped(result, seen, now, out);
            }
            (task, Ok(())) => self.postgres.succeeded(task, now),
            (task, Err(why)) => {
                out.note(Note::Failed(task.clone(), why.clone()));
                self.postgres.failed(&task, why, now);
                match task {
                    Task::StartPrimary => self.step_down_after_death(now, out),
                    Task::Initialise | Task::Promote { .. } => {
                        self.step_down(None, Reason::PostgresDied, out);
                    }
                    _ => {}
                }
            }
        }
    }

    /// Takes over if a decision makes this instance primary, and nothing is in the way.
    fn follow_decisions(&mut self, now: Time, out: &mut Output) {
        if let Some(group) = self.decisions.group() {
            self.lease.drop_old_votes(group);
        }
        let certificate = self.lease.certificate(&self.decisions);
        if let Some(certificate) = certificate.filter(|_| !mutant::on(Mutant::HeirAwaitsLog)) {
            self.take_over(Decided::by(&certificate), Some(certificate), now, out);
        }
        // The decision that was made durable is no reason to take over. Its certificate may be lost with a
        // restart, and without that there is no electorate to count by.
        if let Some(decided) = self.group().and_then(Decided::logged) {
            self.take_over(decided, None, now, out);
        }
    }

    fn take_over(&mut self, decided: Decided, certificate: Option<Certificate>, now: Time, out: &mut Output) {
        let epoch = decided.epoch;
        let mine = decided.primary == *self.decisions.me()
            && self.decisions.is_itself()
            && self.decisions.may_take_over(epoch);
        if !mine || !self.postgres.is_fit(&decided, &self.decisions, now) {
            return;
        }
        let reason = certificate.as_ref().map_or(Reason::First, Certificate::reason);
        let continues = self.postgres.seen().role == Role::Primary;
        let incarnation = self.durable.incarnation;
        self.confirmation.begin(epoch, certificate.as_ref(), continues, &self.decisions, incarnation);
        self.decisions.take_over(decided, certificate.clone());
        self.planned_stop.forget();
        self.lease.begin(epoch, &self.links, now);
        out.report_now();
        out.push(self.persist());
        if let Some(certificate) = certificate {
            out.note(Note::Certificate(certificate.clone()));
            self.links.send_all(&ToWitness::Show(certificate), out);
        }
        out.note(Note::Acted(epoch, reason));
    }

    fn go_on_with_stop(&mut self, now: Time, out: &mut Output) {
        if !self.planned_stop.is_under_way() {
            return;
        }
        let hindrances = self.hindrances();
        let (decisions, postgres, confirmation) = (&self.decisions, &self.postgres, &self.confirmation);
        let ends_anyway = self.departure.is_shutdown();
        let parts = Parts { decisions, postgres, confirmation, hindrances, ends_anyway };
        match self.planned_stop.go_on(&parts, now, out) {
            Next::Nothing => {}
            Next::CloseGate(why) => self.lease.close(why, out),
            Next::StepDown(to) => {
                self.postgres.hand_to(to.clone());
                self.step_down(Some(to), Reason::Switchover, out);
            }
            // They get the time to come back that they have after a change of primary.
            Next::AwaitStandbys => self.lease.restart_time_limits(now),
        }
    }

    fn keep_confirmers(&mut self, now: Time, out: &mut Output) {
        let before = self.confirmation.names();
        let changed = self.confirmation.keep(&Primary {
            decisions: &self.decisions,
            seen: self.postgres.seen(),
            since: self.lease.primary_since(),
            opened: self.lease.opened().is_some(),
            successor: self.planned_stop.successor(),
            now,
        });
        if changed {
            if self.confirmation.withdraws() {
                out.report_now();
            }
            out.push(self.persist());
            let names = self.confirmation.names();
            if names != before {
                out.note(Note::WaitsFor(names));
            }
        }
    }

    /// Extends the gate as far as the promises reach. Closes it if this instance is not primary, and steps
    /// down if PostgreSQL does not do its part.
    fn keep_lease(&mut self, now: Time, out: &mut Output) {
        let Some(epoch) = self.decisions.own_epoch() else {
            return self.lease.close("this instance is not primary", out);
        };
        self.lease.count_votes(epoch, &self.links); // votes that came after those of the majority
        self.gathering.watch(&self.decisions, self.postgres.seen(), now, out);
        if self.is_overdue(now) {
            let to = self.gathering.better_heir(&self.decisions, self.postgres.seen());
            let to = to.or_else(|| self.complete_heir());
            if let Some(heir) = to.clone().filter(|_| self.postgres.ends()) {
                self.postgres.hand_to(heir); // nothing was written since it has said so
            }
            return self.step_down(to, Reason::PostgresDied, out);
        }
        // Not without an heir: a PostgreSQL that hangs may go on, but one that was stopped has to recover
        // first.
        let bounded = self.confirmation.asked_bounded();
        if self.decisions.has_heir() && self.probes.find_hung(self.postgres.seen(), bounded, now) {
            return self.step_down(None, Reason::PostgresHung, out);
        }
        self.open_gate(epoch, now, out);
    }

    fn is_overdue(&self, now: Time) -> bool {
        // The shell limits how long PostgreSQL may take until its last WAL. What follows can take much longer.
        let stops = self.postgres.stops() && !self.postgres.ends();
        if stops || self.decisions.is_paused() {
            return false;
        }
        // An heir that waits for positions is not overdue: the next heir would wait for them as well.
        let promotable_since = self.gathering.promotable_since(&self.decisions);
        let replaceable = self.complete_heir().is_some() && !self.planned_stop.stays(now);
        self.lease.is_overdue(self.postgres.seen().role, promotable_since, replaceable, now)
    }

    fn complete_heir(&self) -> Option<InstanceName> {
        self.planned_stop.complete_heir(&self.decisions, &self.confirmation)
    }

    fn open_gate(&mut self, epoch: Epoch, now: Time, out: &mut Output) {
        let seen = self.postgres.seen();
        let primary = seen.role == Role::Primary || mutant::on(Mutant::GateBeforePrimary);
        let ready = primary && seen.gate_armed && !self.planned_stop.holds_commits();
        let opened = self.lease.opened() == Some(epoch);
        let ready = ready && (opened || self.confirmation.is_followed(seen, &self.decisions));
        let deadline = self.lease.until(&self.decisions).filter(|deadline| ready && *deadline > now);
        if let Some(deadline) = deadline {
            let requirement = self.confirmation.requirement(seen, &self.decisions);
            let changed = self.confirmation.ask(requirement);
            self.lease.open(epoch, deadline, requirement, changed, out);
        }
    }

    /// PostgreSQL died or did not start. This instance steps down if there is an heir. Without one, the next
    /// epoch would go to this instance as well. So it stays primary and starts PostgreSQL again: a server
    /// that dies at every start does not use up epochs.
    fn step_down_after_death(&mut self, now: Time, out: &mut Output) {
        if self.decisions.has_heir() || mutant::on(Mutant::DeathCostsEpoch) {
            self.step_down(None, Reason::PostgresDied, out);
        } else {
            self.postgres.wait_after_death(now);
            self.lease.close("its PostgreSQL died", out);
        }
    }

    /// Closes the gate, makes the release durable, and then sends it.
    fn step_down(&mut self, to: Option<InstanceName>, reason: Reason, out: &mut Output) {
        let Some(epoch) = self.decisions.own_epoch() else { return };
        self.planned_stop.end(reason, self.decisions.me(), &self.hindrances());
        self.decisions.step_down(epoch, to, reason);
        self.lease.close_for_release(epoch, out);
        let persist = self.persist();
        if !mutant::on(Mutant::ReleaseNotDurable) {
            out.push(persist);
        }
        // Noted before it is sent: a witness may vote within the same millisecond, and the audit tells what
        // came first.
        out.note(Note::Released(epoch, reason));
        if let Some(release) = self.decisions.release() {
            self.links.send_all(&ToWitness::Release(release), out);
        }
    }

    /// This agent has to end. If PostgreSQL ends with it, its heir takes over before.
    fn leave(&mut self, why: Leaving, now: Time, out: &mut Output) {
        self.departure.begin(why, now);
        let heir = self.heir_to_ask().cloned();
        let (Leaving::Shutdown, Some(epoch), Some(to)) = (why, self.decisions.own_epoch(), heir) else {
            return;
        };
        let wish = HandOver { epoch, to, ticket: now.0, wait: WAIT, restart: false, is_forced: false };
        self.planned_stop.request(wish, &self.decisions, &self.postgres, now, out);
    }

    /// Ends this agent if it has to and can. Returns whether it does.
    fn ends(&mut self, now: Time, out: &mut Output) -> bool {
        let asked = self.departure.absence();
        let release = self.decisions.release();
        let hands_over = release.is_some_and(|release| release.reason == Reason::Switchover);
        // The end of this agent may be the end of PostgreSQL, which still archives its last files.
        let stops = self.planned_stop.is_under_way() || self.postgres.ends();
        let open_until = self.lease.open_until(now);
        let left = self.departure.ends(open_until, stops, hands_over, now);
        if self.departure.absence() != asked {
            out.report_now();
        }
        let Some(left) = left else { return false };
        if let Some(epoch) = self.decisions.own_epoch() {
            out.note(Note::Leaves(epoch, left));
        }
        out.push(Effect::Leave);
        true
    }

    /// Begins the next task on PostgreSQL, if one is due.
    fn begin_task(&mut self, now: Time, out: &mut Output) {
        // The end of this agent would break it off.
        if self.departure.is_under_way() && !self.planned_stop.is_under_way() {
            return;
        }
        if self.group().is_none() && self.links.is_dismissed() {
            if let Some((task, why)) = self.postgres.next_when_dismissed() {
                self.postgres.begin(task, why, now, out);
            }
            return;
        }
        // Until it has heard of its group, it cannot tell whether the directory holds the group's database.
        let known = self.postgres.is_observed() && self.group().is_some();
        if !known || self.postgres.is_foreign(&self.decisions) {
            return;
        }
        let seen = self.postgres.seen();
        let untouched = seen.role == Role::Standby && seen.is_locked_out();
        let fencing = self.postgres.next_to_fence(&self.decisions);
        let next = fencing.or_else(|| match self.decisions.own_epoch() {
            _ if untouched => None,
            Some(epoch) => self.next_as_primary(epoch, now),
            None if self.decisions.is_to_stay_stopped() => self.postgres.next_to_stay_stopped(),
            None => {
                let may_lack = self.gathering.primary_may_lack(&self.decisions);
                let restarts = self.planned_stop.stops_standby();
                self.postgres.next_as_standby(&self.decisions, may_lack, restarts, now)
            }
        });
        // A planned stop that was begun before a pause is carried to its end, and so is the start after it.
        let paused = self.decisions.is_paused() && !self.planned_stop.is_under_way();
        let again = self.postgres.has_to_run_again();
        let may_begin = |task: &Task| !paused || task.may_begin_in_pause() || (again && task.is_start());
        if let Some((task, why)) = next.filter(|(task, _)| may_begin(task)) {
            self.postgres.begin(task, why, now, out);
        }
    }

    fn next_as_primary(&self, epoch: Epoch, now: Time) -> Option<(Task, &'static str)> {
        let (decisions, seen) = (&self.decisions, self.postgres.seen());
        let leased = self.lease.runs(decisions, now) || mutant::on(Mutant::PromotesWithoutLease);
        match seen.role {
            Role::Primary => {
                // Not while commits are held: nothing is acknowledged then, and the stop must not have to
                // wait.
                let holds = self.planned_stop.holds_commits();
                let confirming = self.confirmation.next_task(seen, decisions).filter(|_| !holds);
                let ends_anyway = self.departure.is_shutdown();
                confirming.or_else(|| self.planned_stop.next_task(decisions, seen, ends_anyway, now))
            }
            Role::Standby if leased => self.gathering.next_task(epoch, decisions, seen, now),
            Role::Stopped if self.planned_stop.awaits_answer() => None,
            _ => self.postgres.next_to_start(leased, decisions),
        }
    }

    fn report_if_due(&mut self, now: Time, out: &mut Output) {
        let interval = self.report_interval();
        self.links.set_interval(interval);
        // Before the first look at PostgreSQL, there is nothing to report or to claim.
        if !self.links.take_turn(out.reports_now, now) || !self.postgres.is_observed() {
            return;
        }
        let seq = self.links.number_report(self.postgres.seen().position.flushed, now);
        let setup = self.postgres.setup_to_tell(now);
        for node in self.links.connected() {
            let report = Report { setup: setup.clone(), ..self.report(node, seq, now) };
            out.push(Effect::Send(node, ToWitness::Report(Box::new(report))));
        }
        if let Some(release) = self.decisions.release() {
            self.links.send_all(&ToWitness::Release(release), out);
        }
        for tail in self.lost_wal.to_tell(seq.number) {
            let group = self.decisions.identity().group.clone();
            self.links.send_all(&ToWitness::Tail { group, tail: tail.clone() }, out);
        }
    }
}
