//! The requests about unions, and their answers.

use super::Union;
use regent_core::ids::{GroupName, UnionName};
use regent_core::status::Problem;
use regent_core::union::report::Report;
use regent_core::union::rule::Rules;
use std::collections::BTreeMap;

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
