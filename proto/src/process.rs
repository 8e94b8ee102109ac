//! What every daemon tells the cluster about its own process.

use regent_core::fitness::Trouble;
use regent_core::status::ProblemKind;
use regent_runtime::{log, task};

/// Never blocks.
pub fn warnings() -> Vec<Trouble> {
    let problems = [(ProblemKind::LogBlocked, log::problem()), (ProblemKind::TaskCrashed, task::problem())];
    problems.into_iter().filter_map(|(kind, text)| Some(Trouble::new(kind, text?))).collect()
}
