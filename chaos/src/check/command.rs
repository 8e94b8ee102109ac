//! `regent-chaos check` judges the directory of a kept run again.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;

use super::{Finding, Verdict, judge};
use crate::page;
use crate::record::{self, Record};
use crate::terminal::{bold, dim, verdict};

/// What `regent-chaos check` can be asked for.
#[derive(clap::Args)]
pub struct Args {
    /// The directory of a run that `regent-chaos live` kept
    pub dir: PathBuf,
}

/// Judges the record, and writes verdict and timeline into its directory.
pub fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let record = record::read(&args.dir)?;
    let judged = judge(&record);
    println!("{} {}", bold(&record.run.scenario), dim(&record.run.what));
    print(&judged);
    write(&record, &judged)?;
    println!("{}", dim(format!("timeline: {}", page(&args.dir).display())));
    Ok(ExitCode::from(judged.outcome.exit_code()))
}

/// Writes `verdict.json` and `timeline.html`.
pub fn write(record: &Record, judged: &Verdict) -> anyhow::Result<()> {
    let path = record.dir.join("verdict.json");
    let text = serde_json::to_string_pretty(judged)? + "\n";
    fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
    let path = page(&record.dir);
    fs::write(&path, page::html(record, judged)).with_context(|| format!("cannot write {}", path.display()))
}

/// The path of a run's timeline.
pub fn page(dir: &Path) -> PathBuf {
    dir.join("timeline.html")
}

/// Prints a line for each theorem, for the Raft leader, for late links and for idle clients.
pub fn print(judged: &Verdict) {
    for finding in &judged.findings {
        line(finding);
    }
    if let Some(region) = &judged.leader {
        println!("  {:<7} {:<35} was in {region}", "", "Raft leader");
    }
    let late = judged.late.iter().map(|why| ("late", why));
    for (word, why) in late.chain(judged.idle.iter().map(|why| ("idle", why))) {
        println!("  {} {why}", bold(format!("{word:<7}")));
    }
    print_long_gaps(judged);
}

pub fn print_long_gaps(judged: &Verdict) {
    for gap in &judged.long_gaps {
        println!("  {} {gap}", bold("long gap"));
        for step in &gap.steps {
            println!("           {}", dim(step));
        }
    }
}

fn line(finding: &Finding) {
    let Finding { theorem, words, broken, excuse, .. } = finding;
    let mark = match (finding.holds(), excuse.is_some()) {
        (true, _) => verdict(true, "ok     "),
        (false, false) => verdict(false, "BROKEN "),
        (false, true) => dim("late   "),
    };
    println!("  {mark} {theorem:<35} {}", broken.first().unwrap_or(words));
    for sentence in broken.iter().skip(1).take(4) {
        println!("  {:<7} {:<35} {sentence}", "", "");
    }
    if broken.len() > 5 {
        println!("  {:<7} {:<35} and {} more", "", "", broken.len() - 5);
    }
}
