//! Prints figures as they come, keeps the JSON file up to date, and ends with a table of medians.

use super::{System, name};
use crate::bench::report::{self, Row, quantile};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use serde::Serialize;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Instant;

pub struct Results {
    record: Record,
    json: Option<PathBuf>,
    start: Instant,
    part: String,
    system: System,
}

#[derive(Default, Serialize)]
struct Record {
    is_in_memory: bool,
    rows: Vec<Figure>,
    failures: Vec<String>,
}

#[derive(Default, Serialize)]
struct Figure {
    name: String,
    regent: Runs,
    pglogical: Runs,
    ratio: Option<f64>,
}

#[derive(Default, Serialize)]
struct Runs {
    median: Option<f64>,
    values: Vec<f64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    by_role: Vec<BTreeMap<String, f64>>,
}

impl Results {
    pub fn new(json: Option<PathBuf>) -> anyhow::Result<Results> {
        let dir = std::env::temp_dir();
        let is_in_memory = statfs(&dir).is_ok_and(|found| found.filesystem_type() == TMPFS_MAGIC);
        let medium = if is_in_memory { "in memory" } else { "on a disk" };
        println!("The data is {medium}, in {}. TMPDIR chooses the place.", dir.display());
        let record = Record { is_in_memory, ..Record::default() };
        let results =
            Results { record, json, start: Instant::now(), part: String::new(), system: System::Regent };
        results.save()?;
        Ok(results)
    }

    /// What follows belongs to this part and system.
    pub fn begin(&mut self, part: &str, system: System) {
        self.part = part.to_owned();
        self.system = system;
    }

    pub fn say(&self, text: &str) {
        println!("{:5} s  {} {:9}  {text}", self.start.elapsed().as_secs(), self.part, name(&self.system));
    }

    /// Adds the value of one run.
    pub fn note(&mut self, figure: &str, value: f64) {
        self.note_with_roles(figure, value, BTreeMap::new());
    }

    pub(super) fn note_with_roles(&mut self, figure: &str, value: f64, roles: BTreeMap<String, f64>) {
        let shares: Vec<String> = roles.iter().map(|(role, share)| format!("{role} {share:.0}")).collect();
        self.say(format!("{figure:28} {:>8}  {}", rounded(value), shares.join(", ")).trim_end());
        let name = format!("{}.{figure}", self.part);
        let rows = &mut self.record.rows;
        let place = rows.iter().position(|row| row.name == name).unwrap_or(rows.len());
        if place == rows.len() {
            rows.push(Figure { name, ..Figure::default() });
        }
        let row = &mut rows[place];
        let runs = if self.system == System::Regent { &mut row.regent } else { &mut row.pglogical };
        runs.values.push(value);
        runs.median = Some(quantile(&runs.values, 0.5));
        if !roles.is_empty() {
            runs.by_role.push(roles);
        }
        row.ratio = match (row.regent.median, row.pglogical.median) {
            (Some(ours), Some(theirs)) if theirs > 0.0 => Some(ours / theirs),
            _ => None,
        };
    }

    /// Records a failure, so that the next step can run.
    pub fn conclude(&mut self, step: &str, outcome: anyhow::Result<()>) {
        if let Err(error) = outcome {
            self.say(&format!("{step} FAILED: {error:#}"));
            self.record.failures.push(format!("{} {} {step}: {error:#}", self.part, name(&self.system)));
        }
        if let Err(error) = self.save() {
            eprintln!("{error:#}");
        }
    }

    /// Returns whether no step has failed.
    pub fn finish(self) -> anyhow::Result<bool> {
        report::print(&self.record.rows);
        for failure in &self.record.failures {
            println!("FAILED: {failure}");
        }
        self.save()?;
        Ok(self.record.failures.is_empty())
    }

    fn save(&self) -> anyhow::Result<()> {
        report::write("union", &self.record, self.json.as_deref())
    }
}

impl Row for Figure {
    fn cells(&self) -> Vec<(&'static str, String)> {
        let [regent, pglogical, ratio] = [self.regent.median, self.pglogical.median, self.ratio]
            .map(|value| value.map(rounded).unwrap_or_default());
        vec![("median", self.name.clone()), ("Regent", regent), ("pglogical", pglogical), ("ratio", ratio)]
    }
}

fn rounded(value: f64) -> String {
    if value < 10.0 { format!("{value:.2}") } else { format!("{value:.0}") }
}
