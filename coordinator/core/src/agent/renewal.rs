//! How a primary keeps its lease while a `Persist` waits for a slow disk.
//! Rule "A flush ends no lease" in `docs/internals/protocol.md`.
//!
//! The effects behind the `Persist` wait, and so do new events. The agent only repeats what it has said before: its
//! last report with a new number and position, and its last word to the gate with a later deadline.

use super::confirmation::Requirement;
use super::interface::Output;
use super::pace::Audience;
use super::probe::DISK_HANGS;
use super::{Agent, Effect, Event, Task};
use crate::ids::{Epoch, NodeId, Position};
use crate::message::{Report, ToAgent, ToWitness};
use crate::mutant::{self, Mutant};
use crate::time::Time;
use std::time::Duration;

/// The shell keeps one beside its [`Agent`]. It knows only effects that were carried out, and so only durable state.
#[derive(Clone, Default, Debug)]
pub struct Renewal {
    /// The last report, if it claimed a lease.
    claim: Option<Box<Report>>,
    gate: Option<Gate>,
}

#[derive(Clone, Copy, Debug)]
struct Gate {
    epoch: Epoch,
    deadline: Time,
    requirement: Requirement,
}

impl Renewal {
    /// How often the shell calls [`Renewal::renew`] during a flush. Most flushes end before the first call.
    pub const INTERVAL: Duration = Duration::from_millis(5);

    /// Takes each effect just before it is carried out. One that has waited for a flush gets the renewed deadline.
    pub fn follow(&mut self, effect: &mut Effect) {
        match effect {
            Effect::Send(_, ToWitness::Report(report)) => {
                self.claim = report.claims.map(|_| report.clone());
            }
            Effect::Open { epoch, deadline, confirm, rpo, durability } => {
                if let Some(gate) = self.gate.filter(|gate| gate.epoch == *epoch) {
                    *deadline = gate.deadline.max(*deadline);
                }
                let requirement = Requirement { confirm: *confirm, rpo: *rpo, durability: *durability };
                self.gate = Some(Gate { epoch: *epoch, deadline: *deadline, requirement });
            }
            Effect::Close => self.gate = None,
            _ => {}
        }
    }

    /// Offers an event that arrives during a flush. Returns whether it is used up; all others wait for the flush.
    pub fn hear(&self, agent: &mut Agent, event: &Event, now: Time) -> bool {
        let Some((own, claim)) = self.kept(agent) else { return false };
        match event {
            Event::Heard(node, ToAgent::Promised { group, epoch, seq, ttl, revision })
                if *group == claim.group && *epoch == own && revision.generation() == generation(agent) =>
            {
                if let Some(sent) = agent.links.answered(*node, *seq, now) {
                    agent.lease.add_promise(*node, own, sent, *ttl, &agent.decisions);
                }
            }
            Event::Answered { began, answer } => agent.probes.answered(*began, answer.clone()),
            Event::Commits { flushed, waiting } => agent.probes.told_of_commits(*flushed, *waiting, now),
            Event::Probed { began, probe } => agent.probes.probed(*began, probe.clone(), now),
            _ => return false,
        }
        true
    }

    /// Returns the effects that may overtake the flush that `began` then. `waiting` are the events that wait for it.
    pub fn renew(&self, agent: &mut Agent, waiting: &[&Event], began: Time, now: Time) -> Vec<Effect> {
        let Some((epoch, claim)) = self.kept(agent) else { return Vec::new() };
        let is_frozen = now >= began + DISK_HANGS || is_hung(agent, waiting, now);
        if (is_frozen && !mutant::on(Mutant::FrozenFlushRenews))
            || waiting.iter().any(|event| may_end(agent, epoch, event))
        {
            return Vec::new();
        }
        let mut out = Output::default();
        if let Some(gate) = self.gate
            && gate.epoch == epoch
            && agent.lease.opened() == Some(epoch)
            && agent.can_open_gate()
            && let Some(deadline) = agent.lease.until(&agent.decisions).filter(|deadline| *deadline > now)
        {
            agent.lease.open(epoch, deadline, gate.requirement, false, &mut out);
        }
        repeat_claim(agent, claim, waiting, now, &mut out);
        out.effects
    }

    /// The epoch that both the stored and the pending state claim, with its last report.
    fn kept(&self, agent: &Agent) -> Option<(Epoch, &Report)> {
        let (claim, epoch) = (self.claim.as_deref()?, agent.decisions.own_epoch()?);
        let is_same = claim.claims == Some(epoch) && claim.seq.incarnation == agent.durable.incarnation;
        let is_leaving = agent.departure.absence().is_some() || claim.away.is_some();
        (is_same && !is_leaving && !mutant::on(Mutant::FlushEndsLease)).then_some((epoch, claim))
    }
}

fn repeat_claim(agent: &mut Agent, claim: &Report, waiting: &[&Event], now: Time, out: &mut Output) {
    let Some(audience) = agent.take_report_turn(false, now) else { return };
    let position = position(claim, waiting);
    let seq = agent.links.number_report(position.flushed, now);
    if audience == Audience::All {
        agent.links.claim(now);
    }
    let leased = agent.lease.runs(&agent.decisions, now);
    for node in agent.audience(audience, now).filter(|node| !has_other_stream(*node, waiting)) {
        let rtt_us = agent.links.round_trip_us(node);
        let mut report = Report { seq, position, leased, rtt_us, setup: None, ..claim.clone() };
        if mutant::on(Mutant::PendingStateReported) {
            report = agent.report(node, seq, now);
        }
        out.push(Effect::Send(node, ToWitness::Report(Box::new(report))));
    }
}

fn generation(agent: &Agent) -> u64 {
    agent.group().map_or(agent.decisions.seen().generation(), |group| group.revision.generation())
}

/// Commits go on, so the lag of the standbys has to count from the present end of the WAL.
fn position(claim: &Report, waiting: &[&Event]) -> Position {
    let newest = waiting.iter().rev().find_map(|event| match event {
        Event::Observed(seen) if seen.role == claim.role => Some(seen.position),
        _ => None,
    });
    newest.unwrap_or(claim.position)
}

/// A new stream needs a greeting first.
fn has_other_stream(node: NodeId, waiting: &[&Event]) -> bool {
    waiting
        .iter()
        .any(|event| matches!(event, Event::Linked(other) | Event::Unlinked(other) if *other == node))
}

/// Whether the agent would step down now if it could store that.
fn is_hung(agent: &mut Agent, waiting: &[&Event], now: Time) -> bool {
    let mut seen = agent.postgres.seen();
    for event in waiting {
        if let Event::Observed(newer) = event {
            agent.probes.watch_confirmation(newer);
            seen = newer;
        }
    }
    let symptom = agent.probes.find_hung(seen, agent.confirmation.asked_bounded(), now);
    (agent.decisions.has_heir() && symptom.is_some()) || agent.overdue(now).is_some()
}

/// Whether this event may close the gate or change the voters, once its turn comes.
fn may_end(agent: &Agent, epoch: Epoch, event: &Event) -> bool {
    match event {
        Event::Exited | Event::Dismissed(_) => true,
        Event::Done(Task::Promote { .. } | Task::StartPrimary | Task::Initialise, Err(_)) => true,
        Event::Observed(seen) => {
            let before = agent.postgres.seen();
            (before.role.runs() && !seen.role.runs()) || (before.gate_armed && !seen.gate_armed) || seen.stops
        }
        Event::Heard(_, ToAgent::Decided(certificate)) => certificate.epoch() > epoch,
        Event::Heard(_, ToAgent::Known(group)) => {
            let has_other_voters = agent.decisions.electorate() != Some(&group.electorate);
            group.epoch > epoch
                || (group.epoch == epoch && has_other_voters)
                || group.revision.generation() > generation(agent)
        }
        _ => false,
    }
}
