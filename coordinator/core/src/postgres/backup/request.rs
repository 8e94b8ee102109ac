//! What `regent backup` asks an agent, and the answers. Nodes pass both on as JSON.

use super::catalog::{Condition, Kind};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Answered by a list of [`Listed`].
    List,
    /// The same `ticket` begins nothing new, and is answered by the present [`Progress`].
    Take { ticket: u64, is_full: bool, takes_over: bool },
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Listed {
    pub repository: u32,
    pub label: String,
    pub kind: Kind,
    pub finished_unix_ms: u64,
    pub bytes: u64,
    pub condition: Condition,
    /// When its files were last read.
    pub verified_unix_ms: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Progress {
    Running,
    /// One for each repository.
    Done(Vec<Listed>),
    Failed(String),
}
