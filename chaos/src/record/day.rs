//! The record of an ordinary day, as a part of `end.json`.

use serde::{Deserialize, Serialize};

use crate::scenario::day::DayEvent;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct DayRecord {
    pub actions: Vec<ActionRecord>,
    /// The status after the actions and before the event.
    pub forecast: ForecastRecord,
    pub event: EventRecord,
    /// The calls of all clients with new connections, in the order of their ends.
    pub calls: Vec<Call>,
    /// Why the first primary could not be the primary again. `None` if it could.
    pub no_way_back: Option<String>,
    /// What changed on the server that has nothing to do with Regent, one sentence each.
    pub neighbour: Vec<String>,
    /// What the clients of the actions lack at the end of the day, one sentence each.
    #[serde(default)]
    pub lacking: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ActionRecord {
    pub name: String,
    pub command: String,
    pub regions: Vec<usize>,
    pub from_ns: u64,
    pub to_ns: u64,
}

/// What `regent status` said.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ForecastRecord {
    pub at_ns: u64,
    /// The instance that would take over, and how long writes would stop.
    pub heir: Option<String>,
    pub outage_ms: f64,
    /// Whether commits would wait after that, because no standby would be left to confirm them.
    #[serde(default)]
    pub waits: bool,
    pub problems: Vec<ProblemRecord>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProblemRecord {
    pub kind: String,
    pub instance: Option<String>,
    pub text: String,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct EventRecord {
    pub event: DayEvent,
    pub region: usize,
    pub from_ns: u64,
    /// When it was over. For a lost region: when it began to come back.
    pub to_ns: u64,
    pub planned: Option<PlannedRecord>,
}

/// A change that a person asked for.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct PlannedRecord {
    /// How long commits would wait, as a dry run said.
    pub announced_ms: Option<f64>,
    /// Why the dry run said that it is not possible.
    pub refused_before: Option<String>,
    /// Why the change was refused. `None` if it was carried out.
    pub refused: Option<String>,
    /// Whether that answer has a cause, and not only a time limit.
    pub has_cause: bool,
}

/// A client that opens a connection for each of its rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Caller {
    /// With the role of the writers, and without TLS.
    Plain,
    /// With `sslmode=require`.
    Tls,
    /// With a role and a database of its own.
    OwnDatabase,
    /// The client of the server that has nothing to do with Regent.
    Neighbour,
}

/// One row, with its connection.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Call {
    pub caller: Caller,
    pub from_ns: u64,
    pub to_ns: u64,
    /// The last error, if the row was not acknowledged.
    pub error: Option<String>,
}
