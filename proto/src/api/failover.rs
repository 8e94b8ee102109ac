//! A failover by command.

use regent_core::agent::Upstream;
use regent_core::ids::{Epoch, GroupName, InstanceName, NodeId, RegionName, Revision};
use serde::Serialize;
use std::collections::BTreeSet;

/// A request to replace a primary that cannot hand over.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Failover {
    pub group: GroupName,
    /// Without it, the most advanced instance.
    pub to: Option<InstanceName>,
    /// The regions to go on without.
    pub lost_regions: BTreeSet<RegionName>,
}

impl Failover {
    pub fn new(group: GroupName) -> Failover {
        Failover { group, to: None, lost_regions: BTreeSet::new() }
    }
}

/// What a [`Failover`] would do.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[non_exhaustive]
pub struct FailoverPlan {
    pub group: GroupName,
    /// The last known primary.
    pub from: InstanceName,
    /// The next primary, which may be the same. `None` while the position of a rebooted instance is unknown.
    pub to: Option<InstanceName>,
    /// How much WAL it lacked at the last report of the primary.
    pub lag_bytes: Option<u64>,
    /// The age of that report.
    pub silent_ms: Option<u64>,
    /// Whether the lost regions could keep a primary of their own.
    pub split_brain_possible: bool,
    /// In the two-region layout, a restarted region accepts no writes.
    pub two_regions: bool,
    /// Whether the regions still have to be abandoned.
    pub abandons: bool,
    /// Their nodes that the survivors reach again. They are fenced, because an interrupted command has to be completed.
    pub returned_nodes: Vec<NodeId>,
    /// Further consequences, for people.
    pub remarks: Vec<String>,
}

/// What the return of a region would discard.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[non_exhaustive]
pub struct RejoinPlan {
    /// Whether the region is still given up. If not, there is nothing to discard.
    pub lost: bool,
    pub instances: Vec<Divergence>,
}

/// The WAL that an instance has and its group's primary does not.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[non_exhaustive]
pub struct Divergence {
    pub group: GroupName,
    pub instance: InstanceName,
    /// Can include a few of Regent's own.
    pub commits: u64,
    pub bytes: u64,
    /// Its transaction id and time, for people.
    pub first_commit: Option<String>,
    pub last_commit: Option<String>,
    /// Why there may be more commits. `None` if all were counted.
    pub uncertainty: Option<String>,
}

impl Divergence {
    /// One in which no commit was found.
    pub fn new(group: GroupName, instance: InstanceName, uncertainty: Option<String>) -> Divergence {
        Divergence {
            group,
            instance,
            commits: 0,
            bytes: 0,
            first_commit: None,
            last_commit: None,
            uncertainty,
        }
    }
}

/// Asks an agent in a lost region for its [`Divergence`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Inquiry {
    pub ticket: u64,
    pub group: GroupName,
    pub primary: Upstream,
}

/// Asks whether the voters of a group are still moving.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct VoterQuery {
    pub group: GroupName,
    /// What the caller has seen. A node that lags behind it knows nothing of the move yet.
    pub epoch: Epoch,
    pub revision: Revision,
    pub is_for_any_layout: bool,
}

impl VoterQuery {
    /// About the majority of a two-region group, which follows the primary of this epoch.
    pub fn majority(group: GroupName, epoch: Epoch) -> VoterQuery {
        VoterQuery { group, epoch, revision: Revision(0), is_for_any_layout: false }
    }

    /// About any change of the voters that is due at this revision.
    pub fn all(group: GroupName, revision: Revision) -> VoterQuery {
        VoterQuery { group, epoch: Epoch(0), revision, is_for_any_layout: true }
    }
}
