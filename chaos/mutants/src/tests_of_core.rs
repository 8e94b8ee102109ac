//! The core's own tests as levels: the tests of its rules, and its golden scripts. They are built with the
//! mutants when they are first needed. The environment variable `MUTANT` tells them which rule to switch off.

use std::cell::OnceCell;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use regent_core::mutant::Mutant;

use crate::levels::{Broke, Caught, Level};

/// All scripts are one test of this program.
const GOLDEN: &str = "golden";

/// A test program of the core.
pub struct Tests {
    name: &'static str,
    program: OnceCell<PathBuf>,
}

/// The tests of the rules, and the golden scripts.
pub fn all() -> [Tests; 2] {
    ["rules", GOLDEN].map(|name| Tests { name, program: OnceCell::new() })
}

fn build(name: &str) -> anyhow::Result<PathBuf> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let built = Command::new(cargo)
        // This builds the whole workspace, as this program was built. For a single package the libraries
        // would have other features, and would be built again.
        .args([
            "test",
            "--no-run",
            "--message-format=json",
            "--workspace",
            "--features=regent-mutants/mutants",
        ])
        // Both are built at once, so that the second call finds them built.
        .args(["--test", "rules", "--test", "golden"])
        .current_dir(workspace())
        .output()
        .context("running cargo to build the core's tests")?;
    let log = String::from_utf8_lossy(&built.stderr);
    ensure!(built.status.success(), "the core's tests cannot be built:\n{log}");
    let messages = String::from_utf8_lossy(&built.stdout);
    program(&messages, name)
}

fn workspace() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
}

/// The path at which cargo put a test program.
fn program(messages: &str, name: &str) -> anyhow::Result<PathBuf> {
    let built = messages.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
    let ours = built.filter(|message| message["target"]["name"] == name);
    let program = ours.filter_map(|message| Some(PathBuf::from(message["executable"].as_str()?))).next();
    program.with_context(|| format!("cargo built no test program {name}"))
}

impl Tests {
    /// The program is built when it is first needed.
    fn program(&self) -> anyhow::Result<&Path> {
        if self.program.get().is_none() {
            let program = build(self.name)?;
            self.program.get_or_init(|| program);
        }
        self.program.get().map(PathBuf::as_path).context("it was built a moment ago")
    }

    fn run(&self, mutant: Option<Mutant>, only: Option<&str>) -> anyhow::Result<Option<Caught>> {
        let program = self.program()?;
        let mut test = Command::new(program);
        test.env_remove("MUTANT").env_remove("SCRIPT").env_remove("UPDATE_GOLDEN");
        test.env("RUST_BACKTRACE", "0").current_dir(workspace().join("coordinator/core"));
        if let Some(mutant) = mutant {
            test.env("MUTANT", mutant.name());
        }
        if let Some(only) = only {
            if self.name == GOLDEN {
                test.env("SCRIPT", only);
            } else {
                test.args(["--exact", only]);
            }
        }
        let ended = test.output().with_context(|| format!("running {}", program.display()))?;
        let output = String::from_utf8_lossy(&ended.stdout);
        Ok((!ended.status.success()).then(|| verdict(&output)))
    }
}

impl Level for Tests {
    fn name(&self) -> &'static str {
        self.name
    }

    fn catch(&self, mutant: Option<Mutant>) -> anyhow::Result<Option<Caught>> {
        self.run(mutant, None)
    }

    fn catch_with(&self, mutant: Mutant, test: &str) -> anyhow::Result<Option<Caught>> {
        if self.run(None, Some(test))?.is_some() {
            return Ok(None);
        }
        self.run(Some(mutant), Some(test))
    }
}

/// Summarises the output of failed tests: the first test that panicked, and how many failed.
fn verdict(output: &str) -> Caught {
    let mut lines = output.lines().skip_while(|line| !line.contains(" panicked at "));
    let (at, why) = (lines.next().unwrap_or_default(), lines.next().unwrap_or_default());
    // The scripts are one test, which counts them itself.
    if let Some((scripts, why)) = why.split_once(" scripts: ") {
        return Caught { by: format!("{scripts} scripts"), broke: Broke::Script, seen: why.to_owned() };
    }
    let test = at.split('\'').nth(1).unwrap_or_default();
    let result = output.lines().rev().find_map(|line| line.strip_prefix("test result: FAILED. "));
    let count = |what: &str| {
        let part = result.unwrap_or_default().split("; ").find_map(|part| part.strip_suffix(what));
        part.and_then(|number| number.trim().parse::<usize>().ok()).unwrap_or(0)
    };
    let (passed, failed) = (count(" passed"), count(" failed"));
    Caught {
        by: format!("{failed} of {} tests", passed + failed),
        broke: Broke::Rule,
        seen: format!("{test}: {why}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_failed_is_told_and_counted() {
        let rules = "running 3 tests\n\
             thread 'one_rule' (77) panicked at coordinator/core/tests/rules.rs:9:5:\n\
             it is broken\n\
             test result: FAILED. 1 passed; 2 failed; 0 ignored; 0 measured\n";
        let caught = verdict(rules);
        assert_eq!((caught.by.as_str(), caught.seen.as_str()), ("2 of 3 tests", "one_rule: it is broken"));
        assert_eq!(caught.test(), Some("one_rule"));
        let golden = "thread 'every_script' (77) panicked at coordinator/core/tests/golden.rs:9:5:\n\
             4 of 39 scripts: a_switchover: line 3: expected one thing\n\
             test result: FAILED. 0 passed; 1 failed; 0 ignored\n";
        let caught = verdict(golden);
        assert_eq!(caught.test(), Some("a_switchover"));
        assert_eq!(caught.by, "4 of 39 scripts");
        assert_eq!(caught.seen, "a_switchover: line 3: expected one thing");
    }
}
