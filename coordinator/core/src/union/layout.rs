//! What can change while a union runs: its regions, its home and its topology.

use super::report::{Report, Standing};
use super::{Member, RegionNumber, SharedTable, TableTerms, Union};
use crate::ids::{GroupName, RegionName};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How many bytes of batches a region keeps for an absent one, unless the union says otherwise.
const DEFAULT_KEEP: u64 = 10 << 30;

/// The default is that of a union which no [`LayoutChange`] has touched.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Layout {
    /// The region that should be home. The databases hand that role over, and report who has it.
    pub home: Option<RegionNumber>,
    /// The members that are joining or leaving, and serve no clients.
    pub stages: BTreeMap<RegionNumber, Stage>,
    /// They stay here, because stamps and keys have their numbers.
    pub removed: BTreeMap<RegionNumber, Removed>,
    pub topology: Topology,
    pub keep_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bound: Option<Bound>,
    /// Whether the databases have the list of tables, and replicate DDL.
    pub shares_all: bool,
    /// Stands in for a lower id, so that a group which joins prefers these orders to those of its former union.
    pub rank: u64,
    /// The sum of the revisions of the groups that no longer count in the version of the orders.
    pub former_revisions: u64,
}

/// Commits wait while no other region has stored all that was acknowledged longer ago than `rpo`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Bound {
    pub rpo: Duration,
    /// Whether they also wait in a region that reaches no other one.
    pub blocks: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// It has no links yet, so nobody keeps WAL for it.
    Copying {
        source: RegionNumber,
    },
    CatchingUp,
    /// It refuses writes, and sends its last ones.
    Leaving,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Removed {
    /// `None` once the group is deleted or has joined a union.
    pub group: Option<GroupName>,
    pub region: RegionName,
    /// Takes over if this region turns out to have been home. It never changes, so two regions cannot both do that.
    pub successor: RegionNumber,
}

/// A full mesh by default.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Topology {
    pub hub: Option<RegionNumber>,
    /// The pairs of regions that bypass the hub, with the lower number first.
    pub direct: BTreeSet<[RegionNumber; 2]>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LayoutChange {
    /// Makes a union of one group.
    Found {
        database: String,
        group: GroupName,
    },
    /// The default source is home.
    Add {
        group: GroupName,
        source: Option<GroupName>,
    },
    /// Removes a group once the others have all its writes. `home` is needed if the group is home.
    Leave {
        group: GroupName,
        home: Option<GroupName>,
    },
    /// The same at once.
    Remove {
        group: GroupName,
        home: Option<GroupName>,
    },
    Home {
        group: GroupName,
    },
    Topology(Topology),
    Keep {
        bytes: u64,
    },
    Bound(Option<Bound>),
    /// Deletes the union although it shares tables.
    Dissolve,
}

/// What the Raft leader records when the databases report it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Milestone {
    SharesAll,
    Copied(RegionNumber),
    CaughtUp(RegionNumber),
    Drained(RegionNumber),
}

impl Topology {
    /// Whether two regions send each other batches while all links work.
    pub fn connects(&self, one: RegionNumber, other: RegionNumber) -> bool {
        self.hub.is_none_or(|hub| hub == one || hub == other)
            || self.direct.contains(&[one.min(other), one.max(other)])
    }
}

impl Layout {
    pub fn is_default(&self) -> bool {
        *self == Layout::default()
    }

    pub fn home(&self) -> RegionNumber {
        self.home.unwrap_or(1)
    }

    pub fn keep_bytes(&self) -> u64 {
        self.keep_bytes.unwrap_or(DEFAULT_KEEP)
    }

    pub fn is_active(&self, member: &Member) -> bool {
        !self.stages.contains_key(&member.number)
    }

    pub fn is_copying(&self, region: RegionNumber) -> bool {
        matches!(self.stages.get(&region), Some(Stage::Copying { .. }))
    }

    /// The state of a member, in JSON and for SQL.
    pub fn state(&self, member: &Member) -> &'static str {
        match self.stages.get(&member.number) {
            None => "active",
            Some(Stage::Copying { .. }) => "copying",
            Some(Stage::CatchingUp) => "catching_up",
            Some(Stage::Leaving) => "leaving",
        }
    }

    /// The number that a removed group had.
    pub fn former_number(&self, group: &GroupName) -> Option<RegionNumber> {
        self.removed
            .iter()
            .find(|(_, removed)| removed.group.as_ref() == Some(group))
            .map(|(number, _)| *number)
    }
}

impl Union {
    /// Each union of a group has a higher one than those that the group was in before.
    pub fn rank(&self) -> u64 {
        self.id.max(self.layout.rank)
    }

    /// The groups that get its orders: the members, and the removed ones.
    pub fn groups(&self) -> impl Iterator<Item = &GroupName> {
        self.members.keys().chain(self.layout.removed.values().filter_map(|removed| removed.group.as_ref()))
    }

    /// The member with this number.
    pub fn group(&self, number: RegionNumber) -> Option<&GroupName> {
        self.members.iter().find(|(_, member)| member.number == number).map(|(group, _)| group)
    }

    /// What the report of a member shows, and the log does not have yet.
    pub fn milestone(&self, member: &Member, report: &Report) -> Option<Milestone> {
        let database = &report.database;
        match self.layout.stages.get(&member.number) {
            _ if (database.union_id, database.region) != (self.id, member.number) => None,
            Some(Stage::Copying { .. }) => Some(Milestone::Copied(member.number)),
            Some(Stage::CatchingUp) => {
                (database.standing == Standing::Member).then_some(Milestone::CaughtUp(member.number))
            }
            Some(Stage::Leaving) => (database.standing == Standing::Drained
                && database.home != member.number)
                .then_some(Milestone::Drained(member.number)),
            None => (database.shares_all && !self.layout.shares_all).then_some(Milestone::SharesAll),
        }
    }

    /// Adds the tables that only the databases list, from the report with the newest schema.
    pub fn with_reported_tables<'a>(mut self, reports: impl IntoIterator<Item = &'a Report>) -> Union {
        let newest =
            reports.into_iter().max_by_key(|report| (report.database.schema_version, report.tables.len()));
        let Some(report) = newest else { return self };
        for table in &report.tables {
            let Some(name) = table.name.clone() else { continue };
            let terms = TableTerms { rules: table.rules.clone(), ..TableTerms::default() };
            self.tables.insert(name, SharedTable { number: table.number, terms });
        }
        self
    }
}
