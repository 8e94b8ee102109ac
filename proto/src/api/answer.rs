//! Answers about the primary of a group, and about planned changes.

use super::{Change, Explanation, json};
use regent_core::ids::{Epoch, GroupName, InstanceName, NodeId, RegionName, Revision};
use regent_core::planned::restart::How;
use serde::Serialize;
use std::time::Duration;

/// The primary of a group in an epoch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Assignment {
    pub group: GroupName,
    /// The fencing token. It is 0 exactly when there has been no primary yet.
    pub epoch: Epoch,
    pub primary: Option<Primary>,
    /// The log revision that this rests on. `None` if it rests on a certificate that the log does not hold
    /// yet.
    pub revision: Option<Revision>,
    /// How long ago the answering node last heard the primary claim its lease. Only set in answers to
    /// [`Consistency::Local`](super::Consistency::Local).
    pub age: Duration,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Primary {
    pub instance: InstanceName,
    pub region: RegionName,
    /// `host:port` of its PostgreSQL.
    pub address: String,
}

/// What a switchover would do.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct SwitchoverPlan {
    pub group: GroupName,
    pub from: InstanceName,
    pub to: InstanceName,
    /// The WAL that the new primary lacks, in bytes.
    pub lag_bytes: Option<u64>,
    /// About how long commits will wait. `None` while the round trips are not known.
    #[serde(rename = "commits_wait_ms", serialize_with = "json::optional_span")]
    pub pause: Option<Duration>,
    /// What the WAL archive of the old primary adds to that, or why it has to be mended first. Empty if
    /// there is nothing to say.
    #[serde(serialize_with = "json::text_or_null")]
    pub archive: String,
}

/// What a restart would do, or did.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RestartPlan {
    pub group: GroupName,
    pub instance: InstanceName,
    pub how: How,
    /// About how long commits will wait. `None` if they do not wait, and while the round trips of a
    /// switchover are not known.
    pub pause: Option<Duration>,
    /// Changed parameters that wait for the restart.
    pub pending: Vec<String>,
}

/// A plan with the remarks of its switchover. A restart has remarks only if the primary moves.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct WithRemarks<Plan> {
    #[serde(flatten)]
    pub plan: Plan,
    /// What would not work afterwards, and what else is waited for. Each is a sentence without its full stop.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub remarks: Vec<String>,
}

/// An event for a watcher.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Told {
    pub assignment: Assignment,
    /// Whether this is the state at the time of the call, and not a change.
    pub present: bool,
    /// The epochs that this event skips. They were never decided, or the log recorded them together with this
    /// one.
    pub jumped: Vec<Epoch>,
    /// Why the primary changed, as a text for people.
    pub reason: String,
}

/// The changes of primary of a group, as one node has them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct History {
    /// Those in the log, oldest first.
    pub changes: Vec<Change>,
    /// The node that answers. `None` if it is of an earlier release, which has no explanations.
    pub node: Option<NodeId>,
    /// What that node has heard of the last changes, oldest first.
    pub explanations: Vec<Explanation>,
}
