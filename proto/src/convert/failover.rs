//! Conversion of a failover by command.

use super::field::{ConvertError, address, all, fitting, name, optional_name, text};
use super::status::regions;
use crate::api::{Divergence, Failover, FailoverPlan, Inquiry, RejoinPlan, VoterQuery};
use crate::v1;
use prost::Message;
use regent_core::agent::Upstream;
use regent_core::ids::{Epoch, NodeId, Revision};
use tonic::Status;
use tonic::metadata::MetadataValue;

const INQUIRY: &str = "regent-inquiry-bin";

impl From<Failover> for v1::FailoverRequest {
    fn from(request: Failover) -> v1::FailoverRequest {
        v1::FailoverRequest {
            group: request.group.into(),
            to: request.to.map(Into::into),
            lost_regions: request.lost_regions.into_iter().map(Into::into).collect(),
        }
    }
}

impl TryFrom<v1::FailoverRequest> for Failover {
    type Error = ConvertError;
    fn try_from(request: v1::FailoverRequest) -> Result<Failover, ConvertError> {
        Ok(Failover {
            group: name("group", request.group)?,
            to: optional_name("to", request.to)?,
            lost_regions: regions("lost_regions", request.lost_regions)?.into_iter().collect(),
        })
    }
}

impl TryFrom<v1::FailoverPlan> for FailoverPlan {
    type Error = ConvertError;
    fn try_from(plan: v1::FailoverPlan) -> Result<FailoverPlan, ConvertError> {
        Ok(FailoverPlan {
            group: name("group", plan.group)?,
            from: name("from", plan.from)?,
            to: optional_name("to", plan.to)?,
            lag_bytes: plan.lag_bytes,
            silent_ms: plan.silent_ms,
            split_brain_possible: plan.split_brain_possible,
            two_regions: plan.two_regions,
            abandons: plan.abandons,
            returned_nodes: plan.returned_nodes.into_iter().map(NodeId).collect(),
            remarks: plan.remarks,
        })
    }
}

impl TryFrom<v1::RejoinPlan> for RejoinPlan {
    type Error = ConvertError;
    fn try_from(plan: v1::RejoinPlan) -> Result<RejoinPlan, ConvertError> {
        Ok(RejoinPlan { lost: plan.lost, instances: all("instances", plan.instances)? })
    }
}

impl From<Divergence> for v1::Divergence {
    fn from(divergence: Divergence) -> v1::Divergence {
        v1::Divergence {
            group: divergence.group.into(),
            instance: divergence.instance.into(),
            commits: divergence.commits,
            bytes: divergence.bytes,
            first_commit: divergence.first_commit.map(fitting),
            last_commit: divergence.last_commit.map(fitting),
            uncertainty: divergence.uncertainty.map(fitting),
        }
    }
}

impl TryFrom<v1::Divergence> for Divergence {
    type Error = ConvertError;
    fn try_from(wire: v1::Divergence) -> Result<Divergence, ConvertError> {
        Ok(Divergence {
            group: name("group", wire.group)?,
            instance: name("instance", wire.instance)?,
            commits: wire.commits,
            bytes: wire.bytes,
            first_commit: wire.first_commit.map(|commit| text("first_commit", commit)).transpose()?,
            last_commit: wire.last_commit.map(|commit| text("last_commit", commit)).transpose()?,
            uncertainty: wire.uncertainty.map(|why| text("uncertainty", why)).transpose()?,
        })
    }
}

impl Inquiry {
    /// Agents of earlier releases see only the refusal.
    pub fn attach_to(self, refusal: &mut Status) {
        let wire = v1::Inquiry {
            ticket: self.ticket,
            group: self.group.into(),
            primary: self.primary.instance.into(),
            address: self.primary.address,
        };
        refusal.metadata_mut().insert_bin(INQUIRY, MetadataValue::from_bytes(&wire.encode_to_vec()));
    }

    pub fn attached_to(refusal: &Status) -> Option<Inquiry> {
        let wire = v1::Inquiry::decode(refusal.metadata().get_bin(INQUIRY)?.to_bytes().ok()?).ok()?;
        let primary = Upstream {
            instance: name("primary", wire.primary).ok()?,
            address: address("address", wire.address).ok()?,
        };
        Some(Inquiry { ticket: wire.ticket, group: name("group", wire.group).ok()?, primary })
    }
}

impl From<VoterQuery> for v1::GetVoterMoveRequest {
    fn from(query: VoterQuery) -> v1::GetVoterMoveRequest {
        v1::GetVoterMoveRequest {
            group: query.group.into(),
            epoch: query.epoch.0,
            revision: query.revision.0,
            any_layout: query.is_for_any_layout,
        }
    }
}

impl TryFrom<v1::GetVoterMoveRequest> for VoterQuery {
    type Error = ConvertError;
    fn try_from(request: v1::GetVoterMoveRequest) -> Result<VoterQuery, ConvertError> {
        Ok(VoterQuery {
            group: name("group", request.group)?,
            epoch: Epoch(request.epoch),
            revision: Revision(request.revision),
            is_for_any_layout: request.any_layout,
        })
    }
}
