//! The log's record of one group, and how the group gets its instances and its first primary.

use super::{Applied, Pause, Rejected};
use crate::ids::{Epoch, GroupName, InstanceName, Life, NodeId, Position, Revision};
use crate::log::command::{Instance, Terms};
use crate::log::repair::Repairs;
use crate::log::replication::Configuration;
use crate::log::tail::Tail;
use crate::majority::quorum::Electorate;
use crate::majority::vote::Reason;
use crate::message::Role;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Group {
    pub name: GroupName,
    /// Grows with every change of a field below.
    pub revision: Revision,
    /// Its witnesses promise nothing and cast no votes any more.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deleted: bool,
    /// Epochs up to this one belong to deleted groups of this name; 0 if there was none.
    #[serde(default, skip_serializing_if = "Epoch::is_zero")]
    pub above: Epoch,
    /// The revision with which this group began, if a deleted group had the name before; else 0. Votes with a
    /// lower one were cast in a deleted group. A forced failover raises it too.
    #[serde(default, skip_serializing_if = "Revision::is_zero")]
    pub first_revision: Revision,
    /// The last recorded epoch; 0 before the first primary.
    pub epoch: Epoch,
    pub primary: Option<InstanceName>,
    /// Since which epoch the primary has been so without interruption.
    pub since: Epoch,
    /// The heir comes first.
    pub succession: Vec<InstanceName>,
    /// The version of the offer that the succession was taken from in this epoch; 0 if there is none.
    #[serde(default)]
    pub offered: u64,
    /// The configuration of the last offer that was taken, in any epoch. The next heir gathers by it. `None`
    /// in `async`, and until the first offer after it.
    #[serde(default)]
    pub configuration: Option<Configuration>,
    /// The witnesses that govern the next epoch.
    pub electorate: Electorate,
    /// The electorate before its last change.
    pub former_electorate: Option<Electorate>,
    /// The electorate that the group shall have in the end.
    pub desired_electorate: Option<Electorate>,
    pub terms: Terms,
    /// The longest ttl before the last change of the terms; 0 if they never changed.
    #[serde(default, skip_serializing_if = "Duration::is_zero")]
    pub former_ttl: Duration,
    #[serde(default, skip_serializing_if = "super::Recovery::is_unused")]
    pub recovery: super::Recovery,
    /// The PostgreSQL parameters that all instances share. The names are in lower case.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub parameters: BTreeMap<String, String>,
    /// The revision of the last change of the parameters; 0 if they never changed.
    #[serde(default, skip_serializing_if = "Revision::is_zero")]
    pub parameters_since: Revision,
    /// The revision of the last change to `async` or from it; 0 for never.
    #[serde(default)]
    pub mode_since: Revision,
    /// The revision at which the mode last began to allow less loss; 0 for never.
    #[serde(default)]
    pub tightened: Revision,
    /// The value of `tightened` under which the members of the last offer have confirmed.
    #[serde(default)]
    pub offered_under: Revision,
    /// The requested first primary.
    pub first: Option<InstanceName>,
    pub instances: BTreeMap<InstanceName, Instance>,
    #[serde(default, skip_serializing_if = "Repairs::is_unused")]
    pub repairs: Repairs,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub migration: Option<Box<crate::migration::Migration>>,
    /// The life of each instance that counts. Without one, each process with the name of the instance does.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub lives: BTreeMap<InstanceName, Life>,
    /// The names that shall not be instances any more. One that is still in `instances` is about to leave.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub removed: BTreeSet<InstanceName>,
    /// The instances whose PostgreSQL an operator has stopped. Their agents do not start it.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub stopped: BTreeSet<InstanceName>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused: Option<Pause>,
    /// The system identifier of the group's database, once known.
    pub system_id: Option<u64>,
    /// A promotion makes the timeline with the number of its epoch plus this (`agent/timeline`). It is 0 if
    /// the group's first primary made the database. It becomes known together with `system_id`. Before that,
    /// it is the base of the deleted group with this name.
    #[serde(default)]
    pub timeline_base: u32,
    /// The last changes of epoch, oldest first.
    pub history: Vec<Change>,
}

/// One change of a group's epoch, as the log recorded it.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Change {
    /// The revision that it made.
    pub revision: Revision,
    pub epoch: Epoch,
    pub primary: InstanceName,
    /// Less than `epoch` if the primary stayed.
    pub since: Epoch,
    pub reason: Reason,
    /// The witnesses that voted for it.
    pub voters: Vec<NodeId>,
    /// Where each instance was, as far as known.
    pub positions: BTreeMap<InstanceName, Position>,
    /// Wall clock of the proposer, for display only.
    pub at_unix_ms: u64,
    /// The lost WAL of this change, as far as found.
    #[serde(default)]
    pub tails: Vec<Tail>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub intervention: Option<Box<super::Intervention>>,
}

impl Group {
    /// The registered instance, or a rejection that lists those there are.
    pub fn instance(&self, name: &InstanceName) -> Result<&Instance, Rejected> {
        self.instances.get(name).ok_or_else(|| Rejected::UnknownInstance {
            group: self.name.clone(),
            got: name.clone(),
            known: self.instances.keys().cloned().collect(),
        })
    }

    /// Whether a PostgreSQL in that role has this group's data, or may still create it.
    pub fn holds_data(&self, role: Role) -> bool {
        match role {
            Role::Stopped | Role::Standby | Role::Primary => true,
            Role::Preparing => self.system_id.is_none(),
            Role::Refused => false,
        }
    }

    /// The timeline that a promotion in this epoch makes. `None` if the number is too high for PostgreSQL.
    pub fn timeline_of(&self, epoch: Epoch) -> Option<u32> {
        u32::try_from(epoch.ordinal()).ok()?.checked_add(self.timeline_base)
    }

    pub(super) fn changed(&mut self) -> Applied {
        self.revision = self.revision.next();
        Applied::Group(self.name.clone(), self.revision)
    }

    pub(super) fn register(&mut self, name: &InstanceName, place: &Instance) -> Result<Applied, Rejected> {
        if self.instances.get(name) == Some(place) {
            return Ok(Applied::Unchanged);
        }
        self.accepts(name, place)?;
        self.instances.insert(name.clone(), place.clone());
        Ok(self.changed())
    }

    pub(super) fn begin(&mut self, primary: &InstanceName, at_unix_ms: u64) -> Result<Applied, Rejected> {
        self.instance(primary)?;
        if self.epoch != Epoch(0) {
            return Err(Rejected::Begun { group: self.name.clone(), epoch: self.epoch });
        }
        self.epoch = self.last_epoch().next();
        self.since = self.epoch;
        self.primary = Some(primary.clone());
        self.removed.remove(primary);
        self.stopped.remove(primary);
        let applied = self.changed();
        self.remember(Change {
            revision: self.revision,
            epoch: self.epoch,
            primary: primary.clone(),
            since: self.since,
            reason: Reason::First,
            voters: Vec::new(),
            positions: BTreeMap::new(),
            at_unix_ms,
            tails: Vec::new(),
            intervention: None,
        });
        Ok(applied)
    }

    /// How long the promises of any witness can last, whatever terms it has applied.
    /// Rule "A shorter ttl ends no promise" in `docs/internals/protocol.md`.
    pub fn longest_ttl(&self) -> Duration {
        self.former_ttl.max(self.terms.ttl)
    }

    pub(super) fn set_terms(
        &mut self,
        terms: Terms,
        first: Option<&InstanceName>,
    ) -> Result<Applied, Rejected> {
        if first.is_some() && self.primary.is_some() {
            return Err(Rejected::Begun { group: self.name.clone(), epoch: self.epoch });
        }
        let first = first.or(self.first.as_ref()).cloned();
        if (&self.terms, &self.first) == (&terms, &first) {
            return Ok(Applied::Unchanged);
        }
        self.former_ttl = self.longest_ttl();
        (self.terms, self.first) = (terms, first);
        Ok(self.changed())
    }

    pub(super) fn set_system(&mut self, system_id: u64, timeline_base: u32) -> Result<Applied, Rejected> {
        match self.system_id {
            Some(there) if there == system_id => Ok(Applied::Unchanged),
            Some(expected) => {
                Err(Rejected::OtherSystem { group: self.name.clone(), expected, got: system_id })
            }
            None => {
                self.system_id = Some(system_id);
                self.timeline_base = timeline_base;
                Ok(self.changed())
            }
        }
    }
}
