//! What nodes and agents have in common: a loop that handles one message at a time. It carries out the core's
//! effects in order, so that nothing after a `Persist` happens before it is durable.

use crate::invariants::HostId;
use crate::world::{Mail, NodeIndex};
use regent_core::{agent, witness};
use std::collections::VecDeque;

/// How long a flush takes.
pub const FLUSH: u64 = crate::clock::MS;

/// An effect that a process has to carry out.
pub enum Work {
    Node(NodeIndex, witness::Effect),
    Host(HostId, agent::Effect),
}

#[derive(Default)]
pub struct Process {
    pub up: bool,
    /// Whether it is stopped with SIGSTOP: messages wait.
    pub frozen: bool,
    /// Whether it waits for a flush.
    pub flushing: bool,
    /// When its last flush began.
    pub flush_began: u64,
    /// Whether its disk accepts no writes: a flush waits.
    pub disk_stuck: bool,
    /// Whether nothing but work delayed it when its queue was last checked.
    pub went_on: bool,
    /// Grows with every kill. Events of an earlier life are ignored.
    pub life: u64,
    pub inbox: VecDeque<Mail>,
    /// The effects of the last message that are still to be carried out.
    pub to_do: VecDeque<Work>,
    /// When it is woken next.
    pub wake: Option<u64>,
}

impl Process {
    /// A running process.
    pub fn new() -> Self {
        Process { up: true, life: 1, ..Process::default() }
    }

    /// SIGKILL: effects that were not carried out or flushed never will be. Returns the effect that was being
    /// flushed.
    pub fn kill(&mut self) -> Option<Work> {
        let unsynced = if self.flushing { self.to_do.pop_front() } else { None };
        *self = Process { up: false, life: self.life + 1, disk_stuck: self.disk_stuck, ..Process::new() };
        unsynced
    }

    /// Whether nothing but work delays it.
    pub fn goes_on(&self) -> bool {
        self.up && !self.frozen && !self.disk_stuck
    }

    /// Whether nothing but work delays it now, nor did at the last call. Only then must its queue not grow: a
    /// process that has just resumed has a backlog.
    pub fn has_gone_on(&mut self) -> bool {
        let goes_on = self.goes_on();
        std::mem::replace(&mut self.went_on, goes_on) && goes_on
    }

    /// Whether it can take its next step now.
    pub fn works(&self) -> bool {
        self.up && !self.frozen && !self.flushing
    }
}
