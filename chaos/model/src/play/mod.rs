//! Plays one action to its end. A process handles an event and carries out the core's effects in order.
//! Messages that are delivered at once follow in turn.
//!
//! What may enter: running the core and carrying out its effects. What may not: a rule of the protocol.

mod host;
mod node;

pub use host::{NEVER_HANGS, identity};

use crate::clock::Clock;
use crate::configuration::{Config, Delivery, Letters};
use crate::mail::Letter;
use crate::words::{group, instance, node as id_of, number_of, place_of};
use crate::world::{Parts, World};
use regent_core::ids::NodeId;
use regent_core::leader::view::View;
use regent_core::log::command::Command;
use regent_core::majority::vote::Certificate;
use regent_core::message::{ToAgent, ToNode, ToWitness};
use regent_core::time::Time;
use regent_core::{agent, witness};
use std::collections::VecDeque;

/// An action under way.
pub struct Play<'a> {
    pub config: &'a Config,
    pub world: World,
    /// How messages are delivered.
    pub letters: Letters,
    /// The lost region: the number of its node and of its instance.
    pub lost: Option<usize>,
    /// A leader that plans, and what its node has heard.
    pub leader: Option<(NodeId, View)>,
    /// What happened, for a trace.
    pub told: Option<Vec<String>>,
    at_once: VecDeque<Letter>,
}

impl<'a> Play<'a> {
    /// Begins an action in a state.
    pub fn new(config: &'a Config, world: World) -> Play<'a> {
        let letters = config.letters;
        Play { config, world, letters, lost: None, leader: None, told: None, at_once: VecDeque::new() }
    }

    /// Ends the action. Returns the new state and what happened.
    pub fn end(mut self, parts: &Parts) -> (World, Vec<String>) {
        self.world.seal(parts);
        (self.world, self.told.unwrap_or_default())
    }

    pub fn tell(&mut self, what: impl FnOnce() -> String) {
        if let Some(told) = &mut self.told {
            told.push(what());
        }
    }

    pub fn node_clock(&self, at: usize) -> Clock {
        self.config.clocks[self.world.clocks][at]
    }

    pub fn host_clock(&self, at: usize) -> Clock {
        self.config.clocks[self.world.clocks][self.config.nodes + at]
    }

    pub fn lost(&self, at: usize) -> bool {
        self.lost == Some(at)
    }

    /// Time passes, and all processes wake. Agents wake first, because their reports are the older news.
    pub fn pass(&mut self, nanos: u64) {
        self.world.now += nanos;
        let now = self.world.now;
        self.world.theorems.change().forget(now);
        for at in 0..self.world.hosts.len() {
            self.host_steps(at, agent::Event::Wake);
            self.settle();
        }
        for at in 0..self.world.nodes.len() {
            self.node_steps(at, witness::Event::Wake);
            self.settle();
        }
    }

    /// Sends a message, and delivers it as messages of its kind are delivered.
    fn send(&mut self, letter: Letter) {
        match delivery(&self.letters, &letter) {
            Delivery::AtOnce => self.at_once.push_back(letter),
            Delivery::Free if self.world.mail.holds(&letter) => {}
            Delivery::Free => self.world.mail.change().send(letter, self.config.reports),
            Delivery::Never => {}
        }
    }

    /// Delivers the messages that arrive at once, and those that follow from them.
    pub fn settle(&mut self) {
        while let Some(letter) = self.at_once.pop_front() {
            self.deliver(&letter);
        }
    }

    pub fn deliver(&mut self, letter: &Letter) {
        match letter.clone() {
            Letter::Witness(from, ..) if self.lost(number_of(&from)) => {}
            Letter::Agent(from, ..) | Letter::Node(from, ..) if self.lost(place_of(from)) => {}
            Letter::Witness(_, to, message) => {
                if let (Some((view, now)), ToWitness::Report(report)) = (self.view_of(to), &message) {
                    view.report(report, now);
                }
                let event = match message {
                    ToWitness::Hello { .. } | ToWitness::Tail { .. } => return,
                    ToWitness::Report(report) => witness::Event::Report(report),
                    ToWitness::Release(release) => witness::Event::Release(release),
                    ToWitness::Show(shown) => witness::Event::Show(shown),
                };
                self.node_steps(place_of(to), event);
            }
            Letter::Agent(from, to, message) => {
                self.host_steps(number_of(&to), agent::Event::Heard(from, message))
            }
            Letter::Node(_, to, message) => {
                self.note_standing(to, &message);
                self.node_steps(place_of(to), witness::Event::Node(message));
            }
        }
    }

    /// The view and the time of a node, if it leads. The view learns what the witness of its node hears.
    pub fn view_of(&mut self, node: NodeId) -> Option<(&mut View, Time)> {
        let now = self.node_clock(place_of(node)).read(self.world.now);
        let (leader, view) = self.leader.as_mut()?;
        (*leader == node).then_some((view, now))
    }

    fn note_standing(&mut self, to: NodeId, message: &ToNode) {
        if let (Some((view, now)), ToNode::Standing(standing)) = (self.view_of(to), message) {
            view.standing(standing, now);
        }
    }

    /// A process holds a decision: from now on a leader can propose to record it.
    fn holds(&mut self, certificate: &Certificate) {
        self.world.theorems.change().owned(certificate.epoch(), certificate.named());
        if !self.world.certificates.contains(certificate) {
            let held = self.world.certificates.change();
            held.push(certificate.clone());
            held.sort_by_key(|held| {
                let voters: Vec<(NodeId, u64)> =
                    held.votes().iter().map(|vote| (vote.witness, vote.basis.0)).collect();
                (held.epoch(), voters)
            });
        }
    }

    /// Appends to the log. Returns whether that changed anything.
    pub fn propose(&mut self, command: &Command) -> bool {
        let mut state = self.world.log.last().expect("a log is never empty").clone();
        let revision = state.groups[&group()].revision;
        if state.apply(command).is_err() || state.groups[&group()].revision == revision {
            return false;
        }
        let group = state.groups[&group()].clone();
        if let Some(primary) = &group.primary {
            self.world.theorems.change().logged(group.epoch, primary, &group.succession, &group.electorate);
        }
        self.world.log.change().push(state);
        true
    }

    pub fn apply(&mut self, at: usize) {
        let next = self.world.nodes[at].applied + 1;
        let word = self.world.log[next].groups[&group()].clone();
        self.world.nodes[at].change().applied = next;
        self.node_steps(at, witness::Event::Applied(Box::new(word)));
        self.settle();
    }

    fn instances(&self) -> impl Iterator<Item = regent_core::ids::InstanceName> + use<> {
        (0..self.world.hosts.len()).map(instance)
    }

    pub fn ids(&self) -> impl Iterator<Item = NodeId> + use<> {
        (0..self.world.nodes.len()).map(id_of)
    }
}

fn delivery(letters: &Letters, letter: &Letter) -> Delivery {
    match letter {
        Letter::Witness(_, _, ToWitness::Report(report)) if report.claims.is_some() => letters.claims,
        Letter::Witness(_, _, ToWitness::Report(_)) => Delivery::AtOnce,
        Letter::Witness(_, _, ToWitness::Release(_)) => letters.releases,
        Letter::Witness(_, _, ToWitness::Show(_)) => letters.decisions,
        Letter::Witness(_, _, ToWitness::Hello { .. } | ToWitness::Tail { .. }) => Delivery::Never,
        Letter::Agent(_, _, ToAgent::Known(_)) => letters.word,
        Letter::Agent(_, _, ToAgent::Promised { .. }) => letters.answers,
        Letter::Agent(_, _, ToAgent::Vote(_)) => letters.votes,
        Letter::Agent(_, _, ToAgent::Decided(_)) => letters.decisions,
        // Of these answers only a refusal matters: it makes an agent show the certificate that it holds.
        Letter::Agent(_, _, ToAgent::Heard { refused, .. }) if refused.is_none() => Delivery::Never,
        Letter::Agent(..) => Delivery::AtOnce,
        Letter::Node(_, _, ToNode::Vote(_)) => letters.ballots,
        Letter::Node(_, _, ToNode::Decided(_)) => letters.decisions,
        Letter::Node(..) => Delivery::AtOnce,
    }
}
