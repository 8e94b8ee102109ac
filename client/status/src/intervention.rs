//! Restores, upgrades and forced failovers in words, for the history and for `regent explain`.

use crate::words::list;
use regent_core::log::state::{Forcing, Intervention};
use regent_core::majority::vote::Reason;
use regent_proto::api::{Change, FullHistory};

/// Whether a restore or an upgrade has made this change. Release 1.0.0 recorded only another first primary.
pub(crate) fn is_replacement(change: &Change, full: &FullHistory) -> bool {
    let is_later = full.history.changes.first().is_some_and(|first| first.epoch < change.epoch);
    change.reason == Reason::First && (is_later || full.interventions.contains_key(&change.epoch))
}

/// The reason of a change, for a table.
pub fn reason(change: &Change, full: &FullHistory) -> String {
    match full.interventions.get(&change.epoch) {
        Some(Intervention::Restore { .. }) => "restore".to_owned(),
        Some(Intervention::Upgrade { major, .. }) => format!("upgrade to PostgreSQL {major}"),
        Some(Intervention::Forced(forcing)) if !forcing.operator.is_empty() => {
            format!("{} by {}", change.reason, forcing.operator)
        }
        None if is_replacement(change, full) => "restore or upgrade".to_owned(),
        _ => change.reason.to_string(),
    }
}

pub(crate) fn cause(intervention: &Intervention) -> String {
    match intervention {
        Intervention::Forced(Forcing { operator, lost_regions, .. }) => {
            let operator = if operator.is_empty() { "An operator" } else { operator };
            format!("{operator} ran `regent failover`. Regions given up: {}.", list(lost_regions))
        }
        Intervention::Restore { directory, target_time, .. } => format!(
            "An operator restored the backup in {directory}, up to {}.",
            target_time.as_deref().unwrap_or("its own recovery target or the end of the WAL")
        ),
        Intervention::Upgrade { major, .. } => {
            format!("An operator upgraded the group to PostgreSQL {major}.")
        }
    }
}

pub(crate) fn fencing(intervention: Option<&Intervention>) -> Option<String> {
    let Intervention::Forced(forcing) = intervention? else { return None };
    Some(if forcing.may_split {
        format!(
            "Not complete: a primary in {} could accept writes until the regions reached each other.",
            list(&forcing.lost_regions)
        )
    } else {
        "Complete: the old primary's lease had ended before the new one began.".to_owned()
    })
}

pub(crate) fn loss_of_replacement(intervention: Option<&Intervention>) -> Vec<String> {
    match intervention {
        Some(Intervention::Upgrade { dropped, .. }) => {
            dropped.iter().cloned().chain(["No commit to a logged table was lost.".to_owned()]).collect()
        }
        Some(Intervention::Restore { reached, .. }) => {
            let rest = "The restore discarded all changes after the point that it reached. Each host keeps its old data \
                        directory beside data_dir.";
            let kept = reached.as_ref().map(|point| format!("Kept: everything up to {point}."));
            kept.iter().flat_map(|text| text.lines()).chain([rest]).map(String::from).collect()
        }
        _ => vec![
            "If this was a restore, it discarded all changes after the point that it reached.".to_owned(),
        ],
    }
}
