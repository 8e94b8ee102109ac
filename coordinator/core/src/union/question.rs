//! What a node asks the agent of a primary. No question changes anything, so none passes through the log.

use super::rule::Rules;
use std::collections::BTreeSet;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Question {
    pub database: String,
    pub topic: Topic,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Topic {
    /// Whether the server can be a member of a union with this many regions.
    Server { regions: u32 },
    /// Whether a table can be shared with these rules.
    Table { table: String, rules: Rules },
    /// What the rows of a table are.
    Rows { table: String, rules: Rules },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    /// The reasons, for people.
    Refused(Vec<String>),
    ServerIsReady,
    Table(TableFacts),
    Rows(Digest),
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TableFacts {
    /// With its schema, and quoted as in SQL.
    pub name: String,
    /// Those of its shape.
    pub lines: Vec<String>,
    pub fingerprint: u64,
    pub parents: BTreeSet<String>,
    pub has_rows: bool,
    /// About how many rows were ever inserted.
    pub former_rows: u64,
    /// `None` from an agent of an earlier release.
    pub respelled: Option<Spelling>,
    /// What may go wrong although the table can be shared, for people.
    pub warnings: Vec<String>,
}

/// The shape of a table as it would be after a dump and a restore, which changes the text of some expressions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Spelling {
    pub lines: Vec<String>,
    pub fingerprint: u64,
}

/// The rows of a table are compared in this many parts, by a hash of their keys.
pub const PARTS: usize = 1_024;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Digest {
    pub rows: u64,
    /// A hash of the rows of each part.
    pub hashes: Vec<u64>,
    /// The parts with a row that was written in the last seconds, which other regions may not have yet.
    pub busy: BTreeSet<u32>,
}

/// What the agent of a primary and a node send each other on their stream.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ToUnionAgent {
    Orders(super::orders::Orders),
    /// The answer has the same number.
    Question(u64, Question),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FromUnionAgent {
    Report(super::report::Report),
    Answer(u64, Answer),
}
