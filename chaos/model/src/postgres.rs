//! A PostgreSQL server that obeys at once and never fails. What an agent does with a faulty server is not
//! checked here.

use crate::words::instance;
use regent_core::agent::{Observation, Task, Upstream};
use regent_core::ids::{Epoch, InstanceName, Lsn};
use regent_core::message::Role;
use std::collections::BTreeMap;

/// The largest number of instances in any configuration.
const MOST: usize = 3;

#[derive(Clone, Hash, Debug)]
pub struct Postgres {
    role: Role,
    was_primary: bool,
    following: Option<Upstream>,
    /// The epoch in which it last became primary by promotion.
    pub stint: Epoch,
}

impl Postgres {
    /// A standby that has everything, and has no upstream yet.
    pub fn standby() -> Postgres {
        Postgres { role: Role::Standby, was_primary: false, following: None, stint: Epoch(0) }
    }

    pub fn observe(&self) -> Observation {
        Observation {
            role: self.role,
            was_primary: self.was_primary,
            streaming: self.role == Role::Standby && self.following.is_some(),
            following: self.following.clone(),
            turned: self.role == Role::Standby && self.following.is_some(),
            asks: self.role == Role::Standby,
            standbys: self.standbys(),
            system_id: Some(7),
            gate_armed: true,
            ..Observation::default()
        }
    }

    /// All other instances have everything: whether a switchover may continue is not checked here.
    fn standbys(&self) -> BTreeMap<InstanceName, Lsn> {
        let others = (0..MOST).map(|at| (instance(at), Lsn(0)));
        if self.role == Role::Primary { others.collect() } else { BTreeMap::new() }
    }

    /// The server stops, for any reason.
    pub fn stop(&mut self) {
        self.was_primary = self.role == Role::Primary;
        self.role = Role::Stopped;
        self.following = None;
    }

    /// Carries out a task in the epoch `acted`.
    pub fn does(&mut self, task: &Task, acted: Epoch) {
        match task {
            Task::Promote { .. } => {
                (self.role, self.following, self.stint) = (Role::Primary, None, acted);
            }
            Task::Initialise | Task::Clone(_) | Task::Rewind(_) => {
                (self.role, self.was_primary, self.following) = (Role::Stopped, false, None);
            }
            Task::Keep { .. } => {}
            Task::StartPrimary => self.role = Role::Primary,
            Task::StartStandby(upstream) => {
                (self.role, self.following) = (Role::Standby, upstream.clone());
            }
            // The model checks only `async`, where commits wait for no standby.
            Task::Synchronise(_) => {}
            Task::Follow(upstream) => self.following = Some(upstream.clone()),
            Task::Detach => self.following = None,
            Task::Checkpoint { .. } => {}
            Task::StopImmediately | Task::StopCleanly | Task::StopFor { .. } => self.stop(),
        }
    }
}
