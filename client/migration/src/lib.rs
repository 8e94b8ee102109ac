//! The decisions of `regent migrate` that are not in the log, and its messages to the agents. Nodes pass those on as JSON.
//!
//! An agent surveys each side ([`facts`]), and [`obstacles`] judges the two. `client/agent/src/migration` does the work.

pub mod facts;
pub mod obstacles;
pub mod url;

use obstacles::Kind;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use url::Url;

/// The keys of the advisory lock that commits share. `client/gate/fence/migration.c` has them too.
pub const COMMIT_LOCK: (i32, i32) = (0x5247_4e54, 0x4d49_4752);

/// It has no `Debug`, because it has passwords.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Answered by [`Progress`].
    Progress,
    /// Answered by the [`facts::Server`] of a foreign source, or without one of the agent's own.
    Survey { url: Option<Url>, password: Option<String> },
    /// A source group lets the target's agent log in.
    Admit { password: String },
    /// For a migration that has its plan, only the login and the limits change.
    Prepare(Plan),
    /// Cuts over, or rolls back, from the phase that began at `since`. The same ticket begins nothing new.
    Switch { ticket: u64, since: u64 },
    /// Gives up removing what an ended migration has left on a foreign source.
    Forget,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Plan {
    pub id: u64,
    /// Of a foreign source.
    pub url: Option<Url>,
    pub password: Option<String>,
    pub databases: Vec<String>,
    /// Their size at the source.
    pub bytes: u64,
    pub jobs: u32,
    /// The most WAL that a source without a limit of its own keeps, in bytes.
    pub max_wal: u64,
    pub allowed: BTreeSet<Kind>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// The agent has not looked yet.
    #[default]
    Starting,
    /// For its plan: the command was interrupted.
    Waiting,
    Copying,
    CatchingUp,
    Comparing,
    BackingUp,
    Ready,
    Tidying,
    Done,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    /// The migration that this is about.
    pub id: u64,
    /// A foreign source, without its parameters.
    pub server: Option<String>,
    pub stage: Stage,
    pub detail: String,
    pub problem: Option<String>,
    /// The problem does not pass by itself.
    pub is_blocked: bool,
    /// The size of the copy so far, and that of the source.
    pub copied_bytes: Option<(u64, u64)>,
    pub seconds_left: Option<u64>,
    /// The WAL that the side which takes writes keeps for the other.
    pub lag_bytes: Option<u64>,
    pub copy_ms: Option<u64>,
    /// Transactions that a foreign source has committed after the cutover.
    pub late_writes: u64,
    /// That source has lost a slot, so further ones are not counted.
    pub is_unwatched: bool,
    pub lacks_way_back: bool,
    /// The ticket of the last switch that was called off, and why.
    pub called_off: Option<(u64, String)>,
}

impl Progress {
    /// Why a foreign source may have rows that the target lacks.
    pub fn doubt_about_source(&self) -> Option<String> {
        match self.late_writes {
            _ if self.is_unwatched => Some(
                "the source has lost a slot, so it is not known what it has committed since the cutover"
                    .to_owned(),
            ),
            0 => None,
            late => Some(format!(
                "the source has committed {late} transactions since the cutover, which the target lacks"
            )),
        }
    }
}
