//! The figures of a trial, and the table's row for a case.

use std::fmt;

use serde::Serialize;

use super::Case;
use super::critical_path::CriticalPath;
use crate::bench::report::Row;
use crate::demo::figures::Spread;
use crate::workload::application::Incidents;

/// A figure is absent if the case does not measure it.
#[derive(Default, Serialize)]
pub struct Trial {
    pub new_primary: Option<&'static str>,
    /// From the loss until each region has committed a write that began after it.
    pub first_commit_ms: Option<f64>,
    /// Of each session, its longest write counts, with all retries.
    pub median_session_ms: Option<f64>,
    pub slowest_session_ms: Option<f64>,
    /// From the first acknowledged transaction of pgbench that was lost, to its last one.
    pub lost_ms: Option<f64>,
    /// The WAL that only the other standby had when the silence began.
    pub behind_bytes: Option<u64>,
    /// The commits in that WAL that the new primary lacks.
    pub discarded_commits: Option<u64>,
    pub in_doubt: Option<u64>,
    pub committed_in_doubt: Option<u64>,
    pub lost_results: Option<u64>,
    pub lease_lapses: Option<u64>,
    pub needless_failovers: Option<u64>,
    /// New epochs without a promotion, as after the vote of a single witness.
    pub reaffirmations: Option<u64>,
    pub pgbench_tps: Option<f64>,
    pub was_updating: Option<bool>,
    pub incidents: Incidents,
    pub critical_path: CriticalPath,
    pub problems: Vec<String>,
}

impl Trial {
    pub fn failed(error: &anyhow::Error) -> Trial {
        Trial { problems: vec![format!("{error:#}")], ..Trial::default() }
    }
}

impl fmt::Display for Trial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(region) = self.new_primary {
            write!(f, "to {region}, ")?;
        }
        for (heading, cell) in columns(std::slice::from_ref(self)) {
            if let Some(cell) = cell {
                write!(f, "{heading} {cell}, ")?;
            }
        }
        if let Some(tps) = self.pgbench_tps {
            write!(f, "pgbench {tps:.0}/s, ")?;
        }
        if self.was_updating == Some(false) {
            write!(f, "the UPDATE had ended, ")?;
        }
        write!(f, "errors: {}{}", self.incidents.error_list(), self.critical_path)?;
        self.problems.iter().try_for_each(|problem| write!(f, "\n    FAILED: {problem}"))
    }
}

#[derive(Serialize)]
pub(super) struct Figures {
    pub case: Case,
    pub trials: Vec<Trial>,
}

impl Row for Figures {
    fn cells(&self) -> Vec<(&'static str, String)> {
        let good = self.trials.iter().filter(|trial| trial.problems.is_empty()).count();
        let mut cells =
            vec![("case", self.case.name()), ("good", format!("{good} of {}", self.trials.len()))];
        cells.extend(columns(&self.trials).map(|(heading, cell)| (heading, cell.unwrap_or_default())));
        cells
    }
}

fn columns(trials: &[Trial]) -> [(&'static str, Option<String>); 13] {
    [
        ("promotion", spread(trials, |trial| trial.critical_path.promotion_ms())),
        ("first commit", spread(trials, |trial| trial.first_commit_ms)),
        ("median session", spread(trials, |trial| trial.median_session_ms)),
        ("slowest", spread(trials, |trial| trial.slowest_session_ms)),
        ("ms lost", spread(trials, |trial| trial.lost_ms)),
        ("kB behind", spread(trials, |trial| Some(trial.behind_bytes? as f64 / 1024.0))),
        ("discarded", total(trials, |trial| trial.discarded_commits)),
        ("in doubt", total(trials, |trial| trial.in_doubt)),
        ("committed", total(trials, |trial| trial.committed_in_doubt)),
        ("RG002", total(trials, |trial| trial.lost_results)),
        ("lapses", total(trials, |trial| trial.lease_lapses)),
        ("reaffirmed", total(trials, |trial| trial.reaffirmations)),
        ("needless failovers", total(trials, |trial| trial.needless_failovers)),
    ]
}

fn spread(trials: &[Trial], figure: fn(&Trial) -> Option<f64>) -> Option<String> {
    let Spread { median, worst } = Spread::of(trials.iter().filter_map(figure));
    match trials.iter().filter_map(figure).count() {
        0 => None,
        1 => Some(format!("{median:.0}")),
        _ => Some(format!("{median:.0} ({worst:.0})")),
    }
}

fn total(trials: &[Trial], figure: fn(&Trial) -> Option<u64>) -> Option<String> {
    trials.iter().filter_map(figure).reduce(|sum, count| sum + count).map(|sum| sum.to_string())
}
