//! The results so far, in a file that later runs extend. So a long race can be run in pieces.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::SystemTime;

use anyhow::Context;
use serde::{Deserialize, Serialize};

use super::contestant::Kind;
use super::fault::Fault;
use super::figures::Trial;
use super::installed::Peers;

/// One trial of a contestant.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Entry {
    pub contestant: Kind,
    pub fault: Fault,
    /// Counts from 1.
    pub round: usize,
    #[serde(flatten)]
    pub trial: Trial,
}

/// The contents of the file.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Results {
    pub runs: Vec<Run>,
    pub trials: Vec<Entry>,
    /// Trials without a result.
    pub failed: Vec<Failed>,
}

/// A trial that could not be played to its end.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Failed {
    pub contestant: Kind,
    pub fault: Fault,
    pub why: String,
}

/// The circumstances of a run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Run {
    /// In UTC.
    pub date: String,
    /// The number of processors, and the version of the kernel.
    pub machine: BTreeMap<String, String>,
    pub versions: Vec<String>,
}

impl Results {
    /// The results of earlier runs. Without a file, there are none.
    pub fn read(path: Option<&Path>) -> anyhow::Result<Results> {
        let Some(path) = path.filter(|path| path.exists()) else { return Ok(Results::default()) };
        let text = fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
        serde_json::from_str(&text).with_context(|| format!("{} is no result of a race", path.display()))
    }

    /// Called after each trial, so that an interrupted run loses nothing.
    pub fn write(&self, path: Option<&Path>) -> anyhow::Result<()> {
        let Some(path) = path else { return Ok(()) };
        let text = serde_json::to_string_pretty(self)? + "\n";
        fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
    }
}

impl Run {
    pub fn now(peers: Option<&Peers>) -> anyhow::Result<Run> {
        let date = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
        let processors = std::thread::available_parallelism()?.to_string();
        let kernel = fs::read_to_string("/proc/sys/kernel/osrelease")?.trim().to_owned();
        let machine = [("processors", processors), ("kernel", kernel)];
        let machine = machine.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        let own = format!("regent {}, {}", env!("CARGO_PKG_VERSION"), env!("REGENT_REVISION"));
        let mut versions = vec![own];
        versions.extend(peers.map(Peers::versions).transpose()?.unwrap_or_default());
        Ok(Run { date, machine, versions })
    }
}
