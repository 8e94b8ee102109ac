//! Conversion of the status.

use super::field::{ConvertError, all, epoch, filled, name, nested, node, nodes, required};
use super::problem::{self, wire_problems};
use super::vote::role;
use crate::api::json::millis;
use crate::api::{Forecast, GroupStatus, InstanceStatus, NodeStatus, RoundTrip, Status};
use crate::v1;
use regent_core::ids::{InstanceName, NodeId, RegionName};
use regent_core::log::level::Level;
use regent_core::status::NodeState;
use std::time::Duration;

impl From<Status> for v1::Status {
    fn from(status: Status) -> v1::Status {
        v1::Status {
            routes: Vec::new(),
            cluster: status.cluster,
            node: status.node.0,
            leader: status.leader.map(|id| id.0),
            term: status.term,
            nodes: status.nodes.into_iter().map(Into::into).collect(),
            groups: status.groups.into_iter().map(Into::into).collect(),
            drained: status.drained.into_iter().map(Into::into).collect(),
            level: Level::PRESENT.0,
            problems: wire_problems(status.problems),
        }
    }
}

impl TryFrom<v1::Status> for Status {
    type Error = ConvertError;
    fn try_from(status: v1::Status) -> Result<Status, ConvertError> {
        let nodes = all("nodes", status.nodes)?;
        let problems = match status.problems {
            Some(known) => all("problems", known.problems)?,
            None => problem::of_nodes(&nodes),
        };
        Ok(Status {
            cluster: filled("cluster", status.cluster)?,
            node: node("node", status.node)?,
            leader: status.leader.map(|id| node("leader", id)).transpose()?,
            term: status.term,
            nodes,
            groups: all("groups", status.groups)?,
            drained: regions("drained", status.drained)?,
            problems,
        })
    }
}

pub fn regions(field: &str, list: Vec<String>) -> Result<Vec<RegionName>, ConvertError> {
    list.into_iter().map(|region| name(field, region)).collect()
}

/// An instance. An empty name stands for none.
pub(super) fn optional_instance(field: &str, text: String) -> Result<Option<InstanceName>, ConvertError> {
    (!text.is_empty()).then(|| name(field, text)).transpose()
}

pub(super) fn text_of(name: Option<InstanceName>) -> String {
    name.map(Into::into).unwrap_or_default()
}

impl From<NodeStatus> for v1::NodeStatus {
    fn from(node: NodeStatus) -> v1::NodeStatus {
        v1::NodeStatus {
            id: node.id.0,
            region: node.region.into(),
            address: node.address,
            version: String::new(),
            state: node.state,
            heard_ms_ago: node.heard.map(millis),
            tls: node.tls,
            certificate_expires_in_ms: node.certificate_expires_in_ms,
            certificate_needs_renewal: node.certificate_needs_renewal,
            plain: node.plain,
        }
    }
}

impl TryFrom<v1::NodeStatus> for NodeStatus {
    type Error = ConvertError;
    fn try_from(wire: v1::NodeStatus) -> Result<NodeStatus, ConvertError> {
        Ok(NodeStatus {
            id: node("id", wire.id)?,
            region: name("region", wire.region)?,
            address: wire.address,
            state: NodeState::from(wire.state.as_str()).to_string(),
            heard: wire.heard_ms_ago.map(Duration::from_millis),
            tls: wire.tls,
            certificate_expires_in_ms: wire.certificate_expires_in_ms,
            certificate_needs_renewal: wire.certificate_needs_renewal,
            plain: wire.plain,
        })
    }
}

impl From<GroupStatus> for v1::GroupStatus {
    fn from(status: GroupStatus) -> v1::GroupStatus {
        v1::GroupStatus {
            group: Some(status.group.into()),
            epoch: status.epoch.0,
            primary: text_of(status.primary),
            promised_by: status.promised_by.into_iter().map(|NodeId(id)| id).collect(),
            leased: status.leased,
            instances: status.instances.into_iter().map(Into::into).collect(),
            proxies: Vec::new(),
            last_archived: None,
            backups: None,
            promotion_io_us: 0,
            union_database: None,
            forecast: status.forecast.map(Into::into),
            troubles: status.troubles,
            switching: status.switching.map(Into::into),
            round_trips: status
                .round_trips
                .map(|trips| v1::RoundTrips { round_trips: trips.into_iter().map(Into::into).collect() }),
            problems: wire_problems(status.problems),
        }
    }
}

impl TryFrom<v1::GroupStatus> for GroupStatus {
    type Error = ConvertError;
    fn try_from(status: v1::GroupStatus) -> Result<GroupStatus, ConvertError> {
        let mut converted = GroupStatus {
            group: required("group", nested("group", status.group)?)?,
            epoch: epoch("epoch", status.epoch)?,
            primary: optional_instance("primary", status.primary)?,
            promised_by: nodes("promised_by", status.promised_by)?,
            leased: status.leased,
            instances: all("instances", status.instances)?,
            forecast: status.forecast.map(Forecast::try_from).transpose()?,
            troubles: status.troubles,
            switching: nested("switching", status.switching)?,
            problems: Vec::new(),
            round_trips: status.round_trips.map(|trips| all("round_trips", trips.round_trips)).transpose()?,
        };
        converted.problems = match status.problems {
            Some(known) => all("problems", known.problems)?,
            None => problem::of_texts(&converted),
        };
        Ok(converted)
    }
}

impl From<RoundTrip> for v1::RoundTrip {
    fn from(trip: RoundTrip) -> v1::RoundTrip {
        v1::RoundTrip { instance: trip.instance.into(), witness: trip.witness.0, rtt_us: trip.rtt_us }
    }
}

impl TryFrom<v1::RoundTrip> for RoundTrip {
    type Error = ConvertError;
    fn try_from(wire: v1::RoundTrip) -> Result<RoundTrip, ConvertError> {
        let (instance, witness) = (name("instance", wire.instance)?, node("witness", wire.witness)?);
        Ok(RoundTrip { instance, witness, rtt_us: wire.rtt_us })
    }
}

impl From<InstanceStatus> for v1::InstanceStatus {
    fn from(instance: InstanceStatus) -> v1::InstanceStatus {
        v1::InstanceStatus {
            name: instance.name.into(),
            region: instance.region.into(),
            address: instance.address,
            version: String::new(),
            role: instance.role.map(v1::Role::from).unwrap_or_default().into(),
            streaming: instance.streaming,
            position: instance.position.map(Into::into),
            lag_bytes: instance.lag_bytes,
            heard_ms_ago: instance.heard.map(millis),
            fences: instance.fences,
            place: instance.place.unwrap_or_default(),
            why_not: instance.why_not,
            trouble: instance.trouble,
            kept_out_by_trouble: Some(instance.is_kept_out_by_trouble),
            spare: instance.is_spare,
            postgres_version: String::new(),
            progress: instance.progress,
            pending_restart: instance.pending_restart,
            knows_password: instance.knows_password,
            own_parameters: instance.own_parameters,
            through: text_of(instance.through),
            certificate_expires_in_ms: instance.certificate_expires_in_ms,
            certificate_needs_renewal: instance.certificate_needs_renewal,
        }
    }
}

impl TryFrom<v1::InstanceStatus> for InstanceStatus {
    type Error = ConvertError;
    fn try_from(wire: v1::InstanceStatus) -> Result<InstanceStatus, ConvertError> {
        let heard = wire.heard_ms_ago.map(Duration::from_millis);
        let has_same_text = !wire.trouble.is_empty() && wire.why_not == wire.trouble;
        Ok(InstanceStatus {
            name: name("name", wire.name)?,
            region: name("region", wire.region)?,
            address: wire.address,
            // The wire always has a role, but it means something only if the instance was heard.
            role: heard.map(|_| role("role", wire.role)).transpose()?,
            streaming: wire.streaming,
            position: wire.position.map(Into::into),
            lag_bytes: wire.lag_bytes,
            heard,
            fences: wire.fences,
            place: Some(wire.place).filter(|place| *place > 0),
            why_not: wire.why_not,
            trouble: wire.trouble,
            is_kept_out_by_trouble: wire.kept_out_by_trouble.unwrap_or(has_same_text),
            is_spare: wire.spare,
            progress: wire.progress,
            pending_restart: wire.pending_restart,
            knows_password: wire.knows_password,
            own_parameters: wire.own_parameters,
            through: optional_instance("through", wire.through)?,
            certificate_expires_in_ms: wire.certificate_expires_in_ms,
            certificate_needs_renewal: wire.certificate_needs_renewal,
        })
    }
}

impl From<Forecast> for v1::Forecast {
    fn from(forecast: Forecast) -> v1::Forecast {
        v1::Forecast {
            heir: text_of(forecast.heir),
            outage_ms: millis(forecast.outage),
            lost_bytes: forecast.lost_bytes,
            waits: forecast.waits,
            words: forecast.words,
        }
    }
}

impl TryFrom<v1::Forecast> for Forecast {
    type Error = ConvertError;
    fn try_from(forecast: v1::Forecast) -> Result<Forecast, ConvertError> {
        Ok(Forecast {
            heir: optional_instance("forecast.heir", forecast.heir)?,
            outage: Duration::from_millis(forecast.outage_ms),
            lost_bytes: forecast.lost_bytes,
            waits: forecast.waits,
            words: forecast.words,
        })
    }
}
