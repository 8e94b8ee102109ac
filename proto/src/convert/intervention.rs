//! Conversion of what operators have ordered. On the wire it is part of each change.

use super::field::{ConvertError, fitting, text, texts};
use super::status::regions;
use crate::api::FullHistory;
use crate::v1;
use crate::v1::change::Intervention as Wire;
use regent_core::ids::Epoch;
use regent_core::log::state::{Forcing, Intervention};
use std::collections::BTreeMap;

impl From<Intervention> for Wire {
    fn from(intervention: Intervention) -> Wire {
        match intervention {
            Intervention::Forced(forcing) => Wire::Forcing(v1::ForcedChange {
                operator: fitting(forcing.operator),
                lost_regions: forcing.lost_regions.into_iter().map(Into::into).collect(),
                may_split: forcing.may_split,
            }),
            Intervention::Restore { directory, target_time, reached } => Wire::Restore(v1::RestoredChange {
                directory: fitting(directory),
                target_time: target_time.map(fitting),
                reached: reached.map(fitting),
            }),
            Intervention::Upgrade { major, dropped } => Wire::Upgrade(v1::UpgradedChange {
                major,
                dropped: dropped.into_iter().map(fitting).collect(),
            }),
        }
    }
}

impl TryFrom<Wire> for Intervention {
    type Error = ConvertError;
    fn try_from(wire: Wire) -> Result<Intervention, ConvertError> {
        Ok(match wire {
            Wire::Forcing(forcing) => Intervention::Forced(Forcing {
                operator: text("operator", forcing.operator)?,
                lost_regions: regions("lost_regions", forcing.lost_regions)?.into_iter().collect(),
                may_split: forcing.may_split,
            }),
            Wire::Restore(restore) => Intervention::Restore {
                directory: text("directory", restore.directory)?,
                target_time: restore.target_time.map(|time| text("target_time", time)).transpose()?,
                reached: restore.reached.map(|point| text("reached", point)).transpose()?,
            },
            Wire::Upgrade(upgrade) => Intervention::Upgrade {
                major: upgrade.major,
                dropped: texts("dropped", upgrade.dropped, usize::MAX)?,
            },
        })
    }
}

impl From<FullHistory> for v1::GetHistoryResponse {
    fn from(mut full: FullHistory) -> v1::GetHistoryResponse {
        let mut wire = v1::GetHistoryResponse::from(full.history);
        for change in &mut wire.changes {
            change.intervention = full.interventions.remove(&Epoch(change.epoch)).map(Into::into);
        }
        wire.unacknowledged_epochs = full.unacknowledged_epochs.iter().map(|epoch| epoch.0).collect();
        wire
    }
}

impl TryFrom<v1::GetHistoryResponse> for FullHistory {
    type Error = ConvertError;
    fn try_from(mut wire: v1::GetHistoryResponse) -> Result<FullHistory, ConvertError> {
        let mut interventions = BTreeMap::new();
        for change in &mut wire.changes {
            if let Some(intervention) = change.intervention.take() {
                interventions.insert(Epoch(change.epoch), intervention.try_into()?);
            }
        }
        let unacknowledged_epochs = wire.unacknowledged_epochs.iter().copied().map(Epoch).collect();
        Ok(FullHistory { history: wire.try_into()?, interventions, unacknowledged_epochs })
    }
}
