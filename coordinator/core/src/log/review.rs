//! What a restore or an upgrade would change, and what the operator has agreed to.
//! Rule "A database is compared before it is replaced" in `docs/internals/protocol/log.md`.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// What nobody expects of a restore or an upgrade. A confirmation does not cover it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Difference {
    MissingWal,
    MissedTarget,
    OtherDatabase,
    LostSlots,
    StoppedSubscriptions,
    EmptyUnlogged,
}

impl Difference {
    pub const OF_RESTORE: [Self; 3] = [Self::MissingWal, Self::MissedTarget, Self::OtherDatabase];
    pub const OF_UPGRADE: [Self; 3] = [Self::LostSlots, Self::StoppedSubscriptions, Self::EmptyUnlogged];

    /// The value of `--allow`, and the name on the wire.
    pub fn name(self) -> &'static str {
        match self {
            Self::MissingWal => "missing-wal",
            Self::MissedTarget => "missed-target",
            Self::OtherDatabase => "other-database",
            Self::LostSlots => "lost-slots",
            Self::StoppedSubscriptions => "stopped-subscriptions",
            Self::EmptyUnlogged => "empty-unlogged",
        }
    }

    pub fn named(name: &str) -> Option<Self> {
        Self::OF_RESTORE.into_iter().chain(Self::OF_UPGRADE).find(|kind| kind.name() == name)
    }

    pub fn list<'a>(kinds: impl IntoIterator<Item = &'a Self>) -> String {
        kinds.into_iter().map(|kind| kind.name()).collect::<Vec<_>>().join(",")
    }
}

#[derive(Clone, PartialEq, Eq, Hash, Default, Debug, Serialize, Deserialize)]
pub struct Consent {
    /// By `--yes`, or by the answer to the question.
    pub is_confirmed: bool,
    pub allowed: BTreeSet<Difference>,
}

/// The source's comparison with the live group. The texts are for people.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug, Serialize, Deserialize)]
pub struct Review {
    /// Where the recovery of a backup has ended.
    pub reached: Option<String>,
    /// What the group has beyond that.
    pub discarded: Option<String>,
    pub unexpected: BTreeMap<Difference, String>,
}

impl Review {
    /// Why the database must not be replaced. The option comes first, because long texts are cut.
    pub fn objection(&self, allowed: &BTreeSet<Difference>) -> Option<String> {
        let refused = self.unexpected.iter().filter(|(kind, _)| !allowed.contains(kind));
        let reasons: Vec<&str> = refused.map(|(_, why)| why.as_str()).collect();
        (!reasons.is_empty()).then(|| {
            let kinds = Difference::list(self.unexpected.keys());
            format!("fix the following, or accept it with `--allow {kinds}`: {}", reasons.join("; "))
        })
    }
}
