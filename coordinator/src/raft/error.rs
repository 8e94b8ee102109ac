//! The errors of this module. Each message says what was expected, what was found, and what to do next.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use regent_core::log::level::Outdated;
use regent_core::time::in_words;

use super::settings::SettingsError;

/// What to do about a store that has lost data. Every error about such a store contains this.
pub const REPLACE_NODE: &str = "Do not empty the directory to start again under the same id: a node that \
                                forgot its votes can break the cluster. Keep the directory for inspection, \
                                remove the node from the cluster, and add a new node under an id that was \
                                never used";

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("settings: {0}")]
    Settings(#[from] SettingsError),
    #[error("node {node_id} is not in the configured members {members:?}: add it, or correct `node`")]
    NotAMember {
        node_id: u64,
        /// The ids in the configuration.
        members: Vec<u64>,
    },
    #[error("{}: another process is using this data directory; stop it, or give this node its own directory", .dir.display())]
    Locked { dir: PathBuf },
    /// The directory belongs to another node or cluster. It was left unchanged.
    #[error(
        "{}: expected {expected}, got {got}; nothing was changed. Correct `data_dir`, `cluster` or `node`",
        .file.display()
    )]
    Foreign {
        /// The file that names the other owner.
        file: PathBuf,
        expected: String,
        got: String,
    },
    /// The directory has contents, but no marker file.
    #[error("{}: expected an empty directory or one with the file {marker}, got other files; nothing was \
             changed. Correct data_dir, or bring the file back. {REPLACE_NODE}", .dir.display())]
    Unmarked { dir: PathBuf, marker: &'static str },
    /// The store contains less than it did before.
    #[error("{}: the store has lost data: {what}. {REPLACE_NODE}", .file.display())]
    Lost { file: PathBuf, what: String },
    #[error("{}: damaged: {what}. {REPLACE_NODE}", .file.display())]
    Corrupt { file: PathBuf, what: String },
    #[error("{}: {source}; check the disk, its free space and the permissions, then start again", .file.display())]
    Io { file: PathBuf, source: io::Error },
    #[error(
        "node {node_id}: expected an address like host:port, got {addr:?}; correct it in the configuration"
    )]
    Address {
        node_id: u64,
        /// The address in the configuration.
        addr: String,
    },
    /// The consensus library refused to start.
    #[error("Raft did not start: {0}")]
    Raft(String),
}

impl StartError {
    pub(super) fn io(file: &Path) -> impl FnOnce(io::Error) -> Self + '_ {
        move |source| Self::Io { file: file.to_owned(), source }
    }

    pub(super) fn corrupt(file: &Path, what: impl ToString) -> Self {
        Self::Corrupt { file: file.to_owned(), what: what.to_string() }
    }

    pub(super) fn lost(file: &Path, what: impl ToString) -> Self {
        Self::Lost { file: file.to_owned(), what: what.to_string() }
    }
}

/// What to do when this node cannot answer because it does not lead.
fn ask_leader(leader: Option<u64>) -> String {
    match leader {
        Some(leader) => format!("ask node {leader}"),
        None => "no leader is known now, try again in a moment".to_owned(),
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The command was not proposed.
    #[error("this node does not lead Raft; {}", ask_leader(*.leader))]
    NotLeader {
        /// The leader, as far as this node knows.
        leader: Option<u64>,
    },
    /// The command may take effect now, later, or never.
    #[error(
        "no answer within {}: the command may still take effect; look at the status before you repeat it",
        in_words(*.waited)
    )]
    Undecided { waited: Duration },
    /// The command was not proposed.
    #[error("command of {got} bytes, expected at most {max}; split it")]
    TooLarge {
        /// The size in bytes.
        got: usize,
        max: usize,
    },
    /// The command was not proposed, because a member could not read it.
    #[error(transparent)]
    Outdated(#[from] Outdated),
    /// The command was not proposed.
    #[error("this node is stopping: {0}")]
    Stopped(String),
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MembersError {
    /// Only the leader changes members.
    #[error("this node does not lead Raft; {}", ask_leader(*.leader))]
    NotLeader {
        /// The leader, as far as this node knows.
        leader: Option<u64>,
    },
    /// The change is not possible with the present members.
    #[error("{0}")]
    Refused(String),
    /// The node did not catch up in time, or the change was not decided in time.
    #[error(
        "the change of node {node_id} was not finished within {}, and goes on; look at the status, then \
         repeat the command",
        in_words(*.waited)
    )]
    Unfinished { node_id: u64, waited: Duration },
    #[error("this node is stopping: {0}")]
    Stopped(String),
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PutError {
    #[error("record {name:?} of {got} bytes, expected at most {max}; split it")]
    TooLarge {
        name: String,
        /// The size in bytes.
        got: usize,
        max: usize,
    },
    #[error(transparent)]
    Closed(#[from] super::writer::Closed),
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StepDownError {
    /// No other voter could take over.
    #[error(
        "no other node is connected and up to date; the others elect a leader when this node has stopped"
    )]
    NoHeir,
    #[error(
        "node {heir} did not begin to lead within {} ms; the others elect a leader when this node has \
         stopped",
        waited.as_millis()
    )]
    NotTaken { heir: u64, waited: Duration },
    #[error("this node is stopping: {0}")]
    Stopped(String),
}
