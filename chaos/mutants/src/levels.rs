//! The levels of tests, the quickest first. The tests of the core's rules and its golden scripts come first.
//! Simulated worlds follow: they know only what is promised, and not how it is kept. The model check is last.

use std::fmt;

use regent_core::mutant::Mutant;
use regent_world::Theorem;

use crate::{models, tests_of_core, worlds};

pub trait Level {
    fn name(&self) -> &'static str;

    /// Looks for a violation while that rule is switched off. With `None` all rules are in force, and there
    /// must be no violation.
    fn catch(&self, mutant: Option<Mutant>) -> anyhow::Result<Option<Caught>>;

    /// The same with only one test, which has to pass while all rules are in force.
    fn catch_with(&self, _mutant: Mutant, _test: &str) -> anyhow::Result<Option<Caught>> {
        Ok(None)
    }
}

/// What a level noticed.
pub struct Caught {
    /// How soon, or how widely: `7 worlds`, `3 of 39 scripts`.
    pub by: String,
    /// What was broken first.
    pub broke: Broke,
    /// The violation in words.
    pub seen: String,
}

impl Caught {
    /// The name of the test or script that failed.
    pub fn test(&self) -> Option<&str> {
        let (test, _) = self.seen.split_once(": ")?;
        matches!(self.broke, Broke::Rule | Broke::Script).then_some(test)
    }
}

/// What a level found broken first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Broke {
    /// A theorem, in the simulated world.
    Theorem(Theorem),
    /// A theorem, in the model check.
    Modelled(&'static str),
    /// The expectation of a rule's test.
    Rule,
    /// The expectation of a script.
    Script,
    /// No claim was broken, but the world panicked. No check has failed, so the mutant counts as missed.
    Panic,
}

impl fmt::Display for Broke {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Broke::Theorem(theorem) => theorem.fmt(f),
            Broke::Modelled(theorem) => f.pad(theorem),
            Broke::Rule => f.pad("a rule's test"),
            Broke::Script => f.pad("a script"),
            Broke::Panic => f.pad("only a panic"),
        }
    }
}

/// All levels, in the order in which they are asked.
pub fn all() -> Vec<Box<dyn Level>> {
    let [rules, golden] = tests_of_core::all();
    vec![Box::new(rules), Box::new(golden), Box::new(worlds::Worlds), Box::new(models::Models)]
}
