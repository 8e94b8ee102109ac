//! Prints the progress of the runs, and their results.

use std::path::Path;

use super::choice::{Args, Run};
use crate::check::{self, Finding, Outcome, Verdict};
use crate::terminal::{bold, dim, verdict as coloured};

const REVISION: &str = env!("REGENT_REVISION");
/// The theorems whose words are in the line of a run that holds. An ordinary day has the last two.
const SHOWN: [&str; 3] = ["promotions", "the forecast comes true", "announced is done"];

pub fn title(runs: &[Run], args: &Args) {
    let what = if args.ordinary { "ordinary days" } else { "random faults" };
    let number = match (args.minutes, runs.len()) {
        (Some(minutes), _) => format!("{minutes} min of {what}, from seed {}", runs[0].seed),
        (None, 1) => "1 run".to_owned(),
        (None, many) => format!("{many} runs"),
    };
    println!("{} {}", bold("Regent under faults"), dim(format!("{number}, revision {REVISION}")));
}

/// A run that was played to its end: one line if every theorem holds, else all details.
pub fn verdict(judged: &Verdict, kept: Option<&Path>) {
    if judged.findings.iter().all(Finding::holds) && judged.idle.is_empty() {
        let gap = format!("write gap {:.0} ms", judged.gap_ms);
        let shown = judged.findings.iter().filter(|finding| SHOWN.contains(&finding.theorem));
        let shown: Vec<String> =
            shown.map(|finding| format!("{}: {}", finding.theorem, finding.words)).collect();
        let leader = judged.leader.iter().map(|region| format!("; the Raft leader was in {region}"));
        let late = judged.late.iter().map(|late| format!("; {late}"));
        let more = format!("{}{}", shown.join("; "), leader.chain(late).collect::<String>());
        println!("  {}  {gap:<20}{}", word(judged.outcome), dim(more));
        check::print_long_gaps(judged);
    } else {
        check::print(judged);
    }
    if let Some(dir) = kept {
        println!("  {}", dim(format!("kept in {}", dir.display())));
    }
    if judged.outcome == Outcome::Broken {
        println!("  {}", repeat(&judged.again));
    }
}

/// A coloured word, padded to the width of the longest.
pub fn word(outcome: Outcome) -> String {
    let padded = format!("{:<7}", outcome.word());
    match outcome {
        Outcome::Holds | Outcome::Safe => coloured(true, padded),
        Outcome::Broken => coloured(false, padded),
        Outcome::Invalid => bold(padded),
    }
}

/// A run that shows too little, and is played again.
pub fn again(run: &Run) {
    println!("  {}  {}: the machine was too slow for a result", bold("again  "), run.scenario.name);
}

fn repeat(command: &str) -> String {
    bold(format!("again, with revision {}: {command}", REVISION))
}

/// A run that could not be played to its end.
pub fn failed(run: &Run, error: &anyhow::Error, dir: Option<&Path>) {
    println!("\n  {}  {}: {error:#}", coloured(false, "FAILED"), run.scenario.name);
    if let Some(dir) = dir {
        println!("  {}", dim(format!("its record is kept in {}", dir.display())));
    }
    println!("  {}", repeat(&run.again));
}

/// A run that is not possible here.
pub fn skipped(run: &Run, why: &str) {
    println!("  {}  {}: {why}", bold("skipped"), run.scenario.name);
}

/// A random fault that found no target, or a part of an ordinary day that was not possible.
pub fn missed(what: &str) {
    println!("  {}  {what}", dim("missed "));
}

/// Fewer hostile callers than planned.
pub fn fewer(wanted: u32, count: u32) {
    println!(
        "  {}  only {count} of {wanted} callers: the limit of open files allows no more (ulimit -Hn)",
        bold("fewer")
    );
}
