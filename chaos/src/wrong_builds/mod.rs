//! Wrong builds: Regent with an error on purpose, each with the scenario in which the harness must find the
//! error. The correct build passes the same scenarios. A check that cannot fail is no check.
//!
//! Rules of the core are switched off in the functions of `regentd` and `regent-agent`, which `regent-chaos`
//! then runs itself ([`program`]). This needs a build with the cargo feature `mutants`, which no shipped
//! build has. For an error outside of the core, a library replaces a function that the program calls.
//!
//! This module has no check of its own. [`crate::check`] finds a wrong build like any other error.

#[cfg(feature = "harness")]
mod command;
#[cfg(feature = "mutants")]
pub mod program;

use std::fs;
use std::path::Path;

use anyhow::{Context, ensure};
use regent_core::mutant::Mutant;

use crate::cluster::Process;
use crate::shim;
#[cfg(feature = "harness")]
pub use command::{Args, run};

const NO_SYNC: &str = include_str!("nosync.c");

/// Whether rules can be switched off in this build.
pub const POSSIBLE: bool = cfg!(feature = "mutants");

/// A build that is wrong on purpose.
#[derive(Debug)]
pub struct WrongBuild {
    pub name: &'static str,
    /// What it does wrong.
    pub what: &'static str,
    /// The scenario in which the error must be found.
    pub scenario: &'static str,
    /// The theorem that must be broken there. Other broken theorems may come from the machine or the
    /// scenario.
    pub breaks: &'static str,
    how: How,
}

#[derive(Debug)]
enum How {
    /// This rule is off.
    Rule(Mutant),
    /// The node's `fdatasync` does nothing.
    NoSync,
}

/// What starts in the place of a program.
#[derive(Debug, Default)]
pub struct Replacement {
    /// Another program, in the run's directory.
    pub program: Option<&'static str>,
    /// Its first arguments.
    pub args: Vec<&'static str>,
    /// A library in the run's directory that the program must load first.
    pub preload: Option<&'static str>,
}

pub static ALL: [WrongBuild; 8] = [
    WrongBuild {
        name: "no-gate",
        what: "commits are acknowledged without a lease",
        scenario: "primary-cut-off",
        breaks: "S1 one writable primary",
        how: How::Rule(Mutant::NoGate),
    },
    WrongBuild {
        name: "votes-not-durable",
        what: "a vote is sent, but not stored",
        scenario: "voter-killed",
        breaks: "S2 epochs",
        how: How::Rule(Mutant::VoteNotDurable),
    },
    WrongBuild {
        name: "flush-without-fdatasync",
        what: "the node's data is never flushed to the disk",
        scenario: "voter-loses-power",
        breaks: "S2 epochs",
        how: How::NoSync,
    },
    WrongBuild {
        name: "majority-too-small",
        what: "two witnesses of five count as a majority",
        scenario: "two-against-three",
        breaks: "S1 one writable primary",
        how: How::Rule(Mutant::MajorityTooSmall),
    },
    WrongBuild {
        name: "votes-right-after-restart",
        what: "a restarted witness does not wait until its forgotten promises have ended",
        scenario: "witness-restarts",
        breaks: "S1 one writable primary",
        how: How::Rule(Mutant::NoRestartWait),
    },
    WrongBuild {
        name: "refusal-is-death",
        what: "a primary steps down because PostgreSQL refuses the login of the agent",
        scenario: "superuser-is-refused",
        breaks: "no needless change",
        how: How::Rule(Mutant::LockedOutIsDead),
    },
    WrongBuild {
        name: "access-not-compared",
        what: "an heir that lets no client in counts as good as any other",
        scenario: "heir-refuses-clients",
        breaks: "the forecast comes true",
        how: How::Rule(Mutant::AccessIgnored),
    },
    WrongBuild {
        name: "hands-over-late",
        what: "the heir of a planned change waits until PostgreSQL has ended",
        scenario: "archive-is-slow-in-a-switchover",
        breaks: "announced is done",
        how: How::Rule(Mutant::HandsOverLate),
    },
];

impl WrongBuild {
    /// Fails if this build cannot make that error.
    pub fn named(name: &str) -> anyhow::Result<&'static WrongBuild> {
        let known = || ALL.iter().map(|build| build.name).collect::<Vec<_>>().join(", ");
        let found = ALL.iter().find(|build| build.name == name);
        let build = found.with_context(|| format!("no wrong build {name}: expected one of {}", known()))?;
        let possible = POSSIBLE || matches!(build.how, How::NoSync);
        ensure!(
            possible,
            "{name} needs a build in which rules can be switched off; run\n    \
             cargo build --workspace --bins --profile test --features regent-chaos/mutants"
        );
        Ok(build)
    }

    /// What starts in the place of a node or an agent.
    pub fn replacement_for(&self, process: Process) -> Replacement {
        match (&self.how, process) {
            (How::Rule(rule), process) => {
                let which = if process == Process::Node { "node" } else { "agent" };
                Replacement {
                    program: Some("regent-chaos"),
                    args: vec!["blunt", rule.name(), which],
                    preload: None,
                }
            }
            (How::NoSync, Process::Node) => {
                Replacement { preload: Some("nosync.so"), ..Replacement::default() }
            }
            (How::NoSync, Process::Agent) => Replacement::default(),
        }
    }

    /// Puts the files that this needs beside the run's programs.
    pub fn install(&self, programs: &Path, bin: &Path) -> anyhow::Result<()> {
        match self.how {
            How::Rule(_) => {
                fs::copy(programs.join("regent-chaos"), bin.join("regent-chaos"))?;
            }
            How::NoSync => drop(shim::compile(NO_SYNC, bin, "nosync")?),
        }
        Ok(())
    }
}

#[cfg(all(test, feature = "harness"))]
mod tests {
    use super::*;
    use crate::{check, scenario};

    #[test]
    fn each_names_an_existing_scenario() {
        let all = scenario::all().unwrap();
        for build in &ALL {
            assert!(all.iter().any(|one| one.name == build.scenario), "{}: {}", build.name, build.scenario);
        }
    }

    #[test]
    fn each_breaks_a_theorem_that_is_judged() {
        let judged = [check::testing::good(), check::testing::good_day()].map(|record| check::judge(&record));
        for build in &ALL {
            let known =
                judged.iter().flat_map(|one| &one.findings).any(|finding| finding.theorem == build.breaks);
            assert!(known, "{}: {}", build.name, build.breaks);
        }
    }

    #[test]
    fn an_unknown_name_says_which_there_are() {
        let said = WrongBuild::named("nope").unwrap_err().to_string();
        assert!(
            said.contains("no wrong build nope") && said.contains("no-gate, votes-not-durable"),
            "{said}"
        );
    }
}
