//! The status of the cluster, for an admin with an urgent problem.
//!
//! Where a type derives `Serialize`, that is its format in `-o json` and `-o yaml`: see [`json`].

use super::{Group, json};
use regent_core::fitness::Trouble;
use regent_core::ids::{Epoch, InstanceName, NodeId, Position, RegionName};
use regent_core::message::{Role, Step};
use regent_core::status::{NodeState, Problem};
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// The cluster as one node sees it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Status {
    pub cluster: String,
    /// The node that answers.
    pub node: NodeId,
    /// The Raft leader, if the answering node knows one.
    pub leader: Option<NodeId>,
    pub term: u64,
    pub nodes: Vec<NodeStatus>,
    /// The groups that were asked for.
    pub groups: Vec<GroupStatus>,
    /// The regions that shall have no primary.
    pub drained: Vec<RegionName>,
    /// What is wrong with the nodes. Each group has its own problems.
    pub problems: Vec<Problem>,
}

impl Status {
    pub fn region_of(&self, node: NodeId) -> Option<&RegionName> {
        self.nodes.iter().find(|status| status.id == node).map(|status| &status.region)
    }

    /// The median of all round trips between two regions, in microseconds. The lower name comes first in a key.
    pub fn round_trips(&self) -> BTreeMap<(RegionName, RegionName), u32> {
        let mut measured: BTreeMap<(RegionName, RegionName), Vec<u32>> = BTreeMap::new();
        for status in &self.groups {
            for trip in status.round_trips.iter().flatten() {
                let Some(instance) = status.group.instances.get(&trip.instance) else { continue };
                let Some(region) = self.region_of(trip.witness) else { continue };
                let pair = (region.min(&instance.region).clone(), region.max(&instance.region).clone());
                measured.entry(pair).or_default().push(trip.rtt_us);
            }
        }
        measured.values_mut().for_each(|values| values.sort_unstable());
        measured.into_iter().map(|(pair, values)| (pair, values[values.len() / 2])).collect()
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct NodeStatus {
    pub id: NodeId,
    pub region: RegionName,
    /// `host:port` of its services.
    pub address: String,
    /// `leader`, `follower`, `unreachable`, or `unknown` for a word of a newer release.
    pub state: String,
    /// How long ago the answering node heard it. `None` if it never did.
    #[serde(rename = "heard_ms_ago", serialize_with = "json::optional_span")]
    pub heard: Option<Duration>,
    /// See [`Protection::tls`]. Empty if the answering node does not know it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub tls: String,
    /// The time until its certificate expires. Negative after that. `None` if it has none, or if that is not known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_expires_in_ms: Option<i64>,
    #[serde(skip)]
    pub certificate_needs_renewal: bool,
    /// See [`Protection::plain`].
    #[serde(rename = "connected_without_tls", skip_serializing_if = "Vec::is_empty")]
    pub plain: Vec<String>,
}

impl NodeStatus {
    pub fn parsed_state(&self) -> NodeState {
        NodeState::from(self.state.as_str())
    }
}

/// What a node tells the others of itself: its release, and how its connections are protected.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Protection {
    /// Empty before 1.0.0.
    pub version: String,
    /// `required` or `optional`, as in the configuration. Without a certificate `insecure`, or `local` if only the
    /// node's own machine reaches it. It is a text, so that a newer node may use further words.
    pub tls: String,
    /// When the node's certificate expires. `None` if it has none.
    pub certificate_expires_unix_ms: Option<u64>,
    pub certificate_needs_renewal: bool,
    /// With `optional`: the peers that have connected without TLS in the last day, as texts for people.
    pub plain: Vec<String>,
    /// See [`Tls::expiring_callers`](crate::transport::Tls::expiring_callers).
    pub expiring_callers: BTreeMap<String, u64>,
    /// See [`process::warnings`](crate::process::warnings).
    pub warnings: Vec<Trouble>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupStatus {
    /// The group as the log has it.
    pub group: Group,
    /// The highest decided epoch, which may be ahead of the log.
    pub epoch: Epoch,
    /// The primary of that epoch.
    pub primary: Option<InstanceName>,
    /// The witnesses with a running promise to the primary, as far as the answering node has heard.
    pub promised_by: Vec<NodeId>,
    /// Whether the primary reports that it holds a lease.
    pub leased: bool,
    pub instances: Vec<InstanceStatus>,
    /// What would happen if the primary died now.
    pub forecast: Option<Forecast>,
    /// The texts of `problems`, for programs of earlier releases. Empty when all is well.
    pub troubles: Vec<String>,
    /// The last switchover that the answering node has heard of.
    pub switching: Option<Switching>,
    /// What is wrong in the group. A missing Raft leader is among them, and in those of the nodes.
    pub problems: Vec<Problem>,
    /// What the agents have measured. `None` if the answering node is of an earlier release.
    pub round_trips: Option<Vec<RoundTrip>>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RoundTrip {
    pub instance: InstanceName,
    pub witness: NodeId,
    pub rtt_us: u32,
}

/// A switchover, as the answering node has heard of it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Switching {
    pub from: InstanceName,
    pub to: InstanceName,
    /// How far the old primary is.
    #[serde(serialize_with = "json::word")]
    pub step: Step,
    /// Why the switchover was called off. Empty otherwise.
    #[serde(serialize_with = "json::text_or_null")]
    pub why: String,
    /// How long ago the answering node first heard of it.
    #[serde(rename = "began_ms_ago", serialize_with = "json::span")]
    pub began: Duration,
    /// How long commits have waited for it, exact to a round trip. `None` if they have not waited.
    #[serde(rename = "commits_waited_ms", serialize_with = "json::optional_span")]
    pub held: Option<Duration>,
    /// Whether commits pass again.
    pub over: bool,
}

impl Switching {
    /// In a restart, `from` and `to` both name the instance that restarts.
    pub fn is_restart(&self) -> bool {
        self.from == self.to
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct InstanceStatus {
    pub name: InstanceName,
    pub region: RegionName,
    /// `host:port` of its PostgreSQL.
    pub address: String,
    /// The role of its PostgreSQL. `None` if it never reported.
    pub role: Option<Role>,
    /// Whether it receives WAL as a standby at the moment.
    pub streaming: bool,
    /// `None` if it never reported.
    #[serde(serialize_with = "json::position")]
    pub position: Option<Position>,
    /// Bytes of WAL behind the primary's last reported position.
    pub lag_bytes: Option<u64>,
    /// How long ago its last report came. `None` if it never reported.
    #[serde(rename = "heard_ms_ago", serialize_with = "json::optional_span")]
    pub heard: Option<Duration>,
    /// The fences that are armed: `gate`, `agent`, `kernel`.
    pub fences: Vec<String>,
    /// Its place in the succession: 1 for the heir, `None` if it is not in the succession.
    #[serde(rename = "place_in_succession")]
    pub place: Option<u32>,
    /// Why it cannot take over now. Empty if it can, and for the primary.
    #[serde(serialize_with = "json::text_or_null")]
    pub why_not: String,
    /// The problem that its agent reports. Empty if there is none.
    #[serde(serialize_with = "json::text_or_null")]
    pub trouble: String,
    /// Whether `why_not` repeats `trouble`.
    #[serde(skip)]
    pub is_kept_out_by_trouble: bool,
    /// Whether it has no place in the succession, and is fit for one.
    #[serde(skip)]
    pub is_spare: bool,
    /// The progress of a long task of its agent. Empty if there is none.
    #[serde(serialize_with = "json::text_or_null")]
    pub progress: String,
    /// Changed parameters that wait for a restart.
    pub pending_restart: Vec<String>,
    /// Whether the replication password in its agent's configuration is that of the group's role. `None` if
    /// that is not known.
    #[serde(skip)]
    pub knows_password: Option<bool>,
    /// The parameters of the group for which it has another value of its own, which wins.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub own_parameters: Vec<String>,
    /// The standby from which it receives WAL, if it does not receive from the primary.
    #[serde(rename = "receives_through")]
    pub through: Option<InstanceName>,
    /// The time until its agent's certificate expires. Negative after that. `None` if it has none, or if that is not
    /// known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_expires_in_ms: Option<i64>,
    #[serde(skip)]
    pub certificate_needs_renewal: bool,
}

/// What would happen if the primary died now.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Forecast {
    /// `None` if no instance could take over.
    pub heir: Option<InstanceName>,
    /// About how long writes would stop: from the primary's death to the heir's first commit.
    #[serde(rename = "outage_ms", serialize_with = "json::span")]
    pub outage: Duration,
    /// About how many bytes of WAL only the primary has.
    pub lost_bytes: u64,
    /// Whether commits then wait until another instance comes back, because none would be left to confirm
    /// them.
    #[serde(rename = "waits_for_another")]
    pub waits: bool,
    /// The forecast as a text for people.
    pub words: String,
}
