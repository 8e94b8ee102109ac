//! A state of the world: three instances with their agents, a few nodes with their witnesses, and the log. It
//! also holds the messages under way and what was sent. States share their parts.

use crate::configuration::Config;
use crate::kept::{Kept, Known};
use crate::mail::Mail;
use crate::postgres::Postgres;
use crate::theorems::Theorems;
use regent_core::agent::Agent;
use regent_core::ids::Epoch;
use regent_core::log::state::{Group, State};
use regent_core::majority::vote::Certificate;
use regent_core::time::Time;
use regent_core::witness::Witness;
use regent_core::{agent, witness};
use std::hash::{Hash, Hasher};

/// A node: its witness, the witness's durable state, and how much of the log it has applied.
#[derive(Clone, Hash, Debug)]
pub struct Node {
    pub witness: Witness,
    pub durable: Option<witness::Durable>,
    /// The number of the last state of the log that it has applied.
    pub applied: usize,
}

/// An instance: its agent, the agent's durable state, its PostgreSQL and its gate.
#[derive(Clone, Hash, Debug)]
pub struct Host {
    pub agent: Agent,
    pub durable: Option<agent::Durable>,
    pub postgres: Postgres,
    /// The lease file, which outlives the agent: the epoch and the deadline.
    pub gate: Option<(Epoch, Time)>,
}

/// How often each fault may still happen.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Faults {
    /// A node is killed and starts again at once, with its durable state.
    pub node_restarts: u8,
    /// An agent is killed and starts again at once, with its durable state. PostgreSQL and the gate keep
    /// running.
    pub agent_restarts: u8,
    /// The PostgreSQL of a primary dies.
    pub deaths: u8,
    /// A primary is asked to hand over.
    pub hand_overs: u8,
}

#[derive(Clone, Debug)]
pub struct World {
    /// Real time since the beginning, in nanoseconds.
    pub now: u64,
    /// Which of the configuration's sets of clocks runs in this history.
    pub clocks: usize,
    pub nodes: Vec<Kept<Node>>,
    pub hosts: Vec<Kept<Host>>,
    /// The replicated state after each entry of the log.
    pub log: Kept<Vec<State>>,
    /// The decisions that some process holds. A leader, possibly a deposed one, can propose to record them.
    pub certificates: Kept<Vec<Certificate>>,
    /// The messages under way.
    pub mail: Kept<Mail>,
    pub theorems: Kept<Theorems>,
    /// The faults that may still happen.
    pub faults: Faults,
}

impl World {
    /// The group after the last entry of the log.
    pub fn group(&self) -> &Group {
        let state = self.log.last().expect("a log is never empty");
        state.groups.values().next().expect("one group")
    }

    pub fn ticks(&self, config: &Config) -> u64 {
        self.now / config.tick
    }

    /// Hashes the parts again that an action has changed.
    pub fn seal(&mut self, parts: &Parts) {
        self.nodes.iter_mut().for_each(|node| node.seal(&parts.nodes));
        self.hosts.iter_mut().for_each(|host| host.seal(&parts.hosts));
        self.log.seal(&parts.logs);
        self.certificates.seal(&parts.certificates);
        self.mail.seal(&parts.mails);
        self.theorems.seal(&parts.theorems);
    }
}

/// All parts that any state was ever made of.
#[derive(Debug, Default)]
pub struct Parts {
    nodes: Known<Node>,
    hosts: Known<Host>,
    logs: Known<Vec<State>>,
    certificates: Known<Vec<Certificate>>,
    mails: Known<Mail>,
    theorems: Known<Theorems>,
}

impl Hash for World {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.now, self.clocks, self.faults).hash(hasher);
        self.nodes.iter().for_each(|node| hasher.write_u64(node.hash()));
        self.hosts.iter().for_each(|host| hasher.write_u64(host.hash()));
        for hash in [self.log.hash(), self.certificates.hash(), self.mail.hash(), self.theorems.hash()] {
            hasher.write_u64(hash);
        }
    }
}

impl PartialEq for World {
    fn eq(&self, other: &World) -> bool {
        crate::kept::hash_of(self) == crate::kept::hash_of(other)
    }
}
