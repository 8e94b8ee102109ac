//! The requests about unions, and their answers.

use super::Union;
use regent_core::ids::{GroupName, RegionName, Revision, UnionName};
use regent_core::status::Problem;
use regent_core::union::layout::Layout;
use regent_core::union::question::Operation;
use regent_core::union::report::Report;
use regent_core::union::rule::Rules;
use regent_core::union::{self, RegionNumber};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewUnion {
    pub union: UnionName,
    /// The database with the tables. It has this name in every group.
    pub database: String,
    /// One of each region.
    pub groups: Vec<GroupName>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TableOfUnion {
    pub union: UnionName,
    /// As in SQL. The default schema is `public`.
    pub table: String,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Sharing {
    pub table: TableOfUnion,
    pub rules: Rules,
    /// The table is only checked.
    pub is_dry_run: bool,
}

/// A union as one node sees it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UnionStatus {
    pub union: Union,
    /// A group is missing if its primary does not report.
    pub reports: BTreeMap<GroupName, Report>,
    /// What is wrong in any of its groups.
    pub problems: Vec<Problem>,
}

/// The status of a union, with its home, its topology, and the regions that join or have left.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UnionOverview {
    pub status: UnionStatus,
    pub layout: Layout,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UnionOperation {
    /// Its primary carries the operation out.
    pub group: GroupName,
    pub database: String,
    pub operation: Operation,
    /// A JSON object.
    pub arguments: String,
}

/// The groups to which clients of a union can connect. Of two answers, that with the higher id and revision is newer.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct UnionRoutes {
    pub id: u64,
    /// A drain does not change it.
    pub revision: Revision,
    pub database: String,
    /// The group for migrations and owned tables.
    pub home: GroupName,
    /// Without those that are joining or leaving.
    pub members: Vec<UnionRoute>,
}

/// A group of a union that serves clients.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct UnionRoute {
    pub group: GroupName,
    pub region: RegionName,
    pub number: RegionNumber,
    pub is_drained: bool,
}

impl UnionRoutes {
    /// `None` if its home is not a member, which the log never allows.
    #[doc(hidden)]
    pub fn of(union: &union::Union, drained: &BTreeSet<RegionName>) -> Option<UnionRoutes> {
        let active = union.members.iter().filter(|(_, member)| union.layout.is_active(member));
        let members = active.map(|(group, member)| UnionRoute {
            group: group.clone(),
            region: member.region.clone(),
            number: member.number,
            is_drained: drained.contains(&member.region),
        });
        Some(UnionRoutes {
            id: union.id,
            revision: union.revision,
            database: union.database.clone(),
            home: union.group(union.layout.home())?.clone(),
            members: members.collect(),
        })
    }
}
