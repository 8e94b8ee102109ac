//! What the history keeps of a change that an operator has ordered. No decision may depend on it: nodes of 1.0.0
//! apply the same entries without recording it.

use super::Group;
use crate::ids::RegionName;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Intervention {
    Forced(Forcing),
    Restore {
        directory: String,
        target_time: Option<String>,
        /// Where the recovery ended, as a text for people.
        reached: Option<String>,
    },
    Upgrade {
        major: u32,
        /// What the operator has allowed it to drop, as texts for people.
        dropped: Vec<String>,
    },
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Forcing {
    /// The name in the caller's certificate. Empty if it is not known.
    pub operator: String,
    pub lost_regions: BTreeSet<RegionName>,
    /// Whether the lost nodes could still grant a lease among themselves.
    pub may_split: bool,
}

impl Group {
    /// Adds this to the change that has begun the present epoch.
    pub(super) fn note_intervention(&mut self, intervention: Intervention) {
        if let Some(change) = self.history.iter_mut().rfind(|change| change.epoch == self.epoch) {
            change.intervention = Some(Box::new(intervention));
        }
    }
}
