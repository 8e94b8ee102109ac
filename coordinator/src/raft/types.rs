//! The data that Raft replicates, and the type names that the library needs.

use std::fmt;

use regent_core::log::command::Command;
use regent_core::log::state::{Applied, Rejected};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub region: String,
    /// `host:port` of its Raft service, as the other nodes reach it.
    pub addr: String,
}

/// The content of a log entry. This newtype exists because the library requires a `Display`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Proposal(pub Command);

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

/// The result of an entry. `None` for the entries that Raft writes for itself.
pub type Outcome = Option<Result<Applied, Rejected>>;

openraft::declare_raft_types!(
    pub Types:
        D = Proposal,
        R = Outcome,
        NodeId = u64,
        Node = Member,
);

pub type Entry = openraft::type_config::alias::EntryOf<Types>;
pub type LogId = openraft::type_config::alias::LogIdOf<Types>;
pub type Vote = openraft::type_config::alias::VoteOf<Types>;
pub type StoredMembership = openraft::type_config::alias::StoredMembershipOf<Types>;
/// A watch on the library's own metrics.
pub type MetricsWatch = openraft::type_config::alias::WatchReceiverOf<Types, openraft::RaftMetrics<Types>>;
pub type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<Types>;
