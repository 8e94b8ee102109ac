//! The record of a run: a directory with everything about it, which can be judged again at any time.
//!
//! | file | holds |
//! |---|---|
//! | `run.json` | the scenario, its seed, and its faults with their places and times |
//! | `history.jsonl` | every write of every client: one line when it was sent, one when it was answered |
//! | `told.jsonl` | what readers and watchers heard of the primary |
//! | `REGION/node.audit`, `REGION/agent.audit` | the audit events of the processes |
//! | `end.json` | the rows at the end, the log, the lost WAL of old primaries, the operations through proxies |
//! | `REGION/*.log` | the logs of the processes |
//! | `verdict.json`, `timeline.html` | the results |
//!
//! The results are made from the other files ([`crate::check`]), and from nothing else.

mod day;
mod files;
mod ids;

use std::path::PathBuf;

use regent_core::log::replication::Mode;
use regent_core::log::state::Change;
use regent_world::history::linearizable_assignment::Operation;
use regent_world::history::watch;
use serde::{Deserialize, Serialize};

use crate::flushes::Slow;
use crate::history::Write;
use crate::invariants::accounted_rows::Tail;
use crate::invariants::fresh_reads;
use crate::timeline::Event;
use crate::wan::LatenessReport;
pub use day::{
    ActionRecord, Call, Caller, DayRecord, EventRecord, ForecastRecord, PlannedRecord, ProblemRecord,
};
pub use files::{Unreadable, read, write_end, write_run, write_told};
pub use ids::Ids;

/// `run.json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Run {
    pub scenario: String,
    pub class: String,
    /// The scenario in one sentence.
    pub what: String,
    pub seed: u64,
    pub revision: String,
    /// The command that repeats the run.
    pub again: String,
    pub mode: Mode,
    /// Names of the regions, in the order of their nodes' ids.
    pub regions: Vec<String>,
    /// By pair of regions.
    pub round_trips_ms: Vec<f64>,
    pub start: Start,
    /// When clients began to write.
    pub begun_ns: u64,
    /// When all of them were writing, and the schedule began.
    pub schedule_ns: u64,
    /// When every fault was over.
    pub off_ns: u64,
    #[serde(rename = "strikes")]
    pub faults: Vec<FaultRecord>,
    /// How often the primary had to move, and how often it was allowed to.
    pub promotions: [u32; 2],
    /// How long it was allowed to take until the cluster was whole.
    pub heals_within_ms: u64,
    /// The longest time that no client at all had to be acknowledged, if there was a limit.
    pub gap_within_ms: Option<u64>,
}

/// The state when a run began. Regions are positions in [`Run::regions`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Start {
    pub primary: usize,
    pub leader: Option<usize>,
    pub epoch: u64,
    /// The last row from before the run.
    pub last_id: u64,
    /// The forecast of `regent status`: the time without writes if the primary's region were lost then.
    #[serde(default)]
    pub forecast_ms: Option<f64>,
}

/// A fault as it happened.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FaultRecord {
    pub name: String,
    /// The fault and its place, in words.
    pub words: String,
    pub regions: Vec<usize>,
    pub from_ns: u64,
    /// When it was over. For a fault that happens at once, this is `from_ns`.
    pub to_ns: u64,
}

/// `end.json`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct End {
    /// When the cluster was whole again. `None` if it never was.
    pub whole_ns: Option<u64>,
    /// Why it was not whole again, or another problem meanwhile.
    pub trouble: Option<String>,
    /// When the writers and readers of every region had been served again.
    pub served_ns: Option<u64>,
    pub ended_ns: u64,
    /// Rows from before the run.
    pub before: Ids,
    /// Rows of earlier runs on the same cluster that were never answered. They can still arrive, because a
    /// cut can hold a packet up for a minute.
    #[serde(default)]
    pub unanswered: Ids,
    /// Rows at the end. `None` if no server could be asked.
    pub rows: Option<Ids>,
    /// Every change of the group's epoch in the log.
    pub log: Vec<Change>,
    /// The lost WAL of old primaries, from their own files.
    pub tails: Vec<Tail>,
    pub lateness: Option<LatenessReport>,
    /// Flushes of the machine's own disk that took long.
    #[serde(default)]
    pub slow_flushes: Vec<Slow>,
    /// Times in which the machine had too few processors for all regions.
    #[serde(default)]
    pub busy: Vec<Slow>,
    /// For an ordinary day.
    #[serde(default)]
    pub day: Option<DayRecord>,
    /// For a run with the client `proxied`.
    #[serde(default)]
    pub proxied: Option<Proxied>,
}

/// What the clients of the causal and the eventual port saw.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Proxied {
    pub max_staleness_ms: u64,
    pub operations: Vec<fresh_reads::Operation>,
    /// The versions that the primary had at the end.
    pub present: Ids,
}

#[derive(Clone, Debug)]
pub struct Record {
    pub dir: PathBuf,
    /// `run.json`
    pub run: Run,
    /// `end.json`
    pub end: End,
    /// `history.jsonl`
    pub writes: Vec<Write>,
    /// `told.jsonl`: reads with their answers.
    pub reads: Vec<Operation>,
    /// `told.jsonl`: events, by watcher.
    pub watched: Vec<Vec<watch::Event>>,
    /// The audit files, in the order of time.
    pub events: Vec<Event>,
}
