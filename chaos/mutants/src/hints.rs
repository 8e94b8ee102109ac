//! Which test noticed each mutant last time. That test runs first, which saves running hundreds of others.
//!
//! A hint proves nothing by itself. If it is missing or outdated, all levels are asked.

use std::collections::BTreeMap;
use std::fs;

use anyhow::Context;
use regent_core::mutant::Mutant;

/// Each line is `MUTANT LEVEL TEST`.
const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/hints.txt");

pub struct Hints(BTreeMap<String, String>);

impl Hints {
    pub fn load() -> anyhow::Result<Hints> {
        let text = fs::read_to_string(FILE).with_context(|| format!("cannot read {FILE}"))?;
        let lines = text.lines().filter_map(|line| line.split_once(' '));
        let known = lines.filter(|(name, _)| Mutant::named(name).is_some());
        Ok(Hints(known.map(|(name, hint)| (name.to_owned(), hint.to_owned())).collect()))
    }

    /// The level and the test.
    pub fn get(&self, mutant: Mutant) -> Option<(&str, &str)> {
        self.0.get(mutant.name())?.split_once(' ')
    }

    pub fn set(&mut self, mutant: Mutant, level: &str, test: &str) {
        self.0.insert(mutant.name().to_owned(), format!("{level} {test}"));
    }

    pub fn save(&self) -> anyhow::Result<()> {
        let lines: Vec<String> = self.0.iter().map(|(name, hint)| format!("{name} {hint}\n")).collect();
        fs::write(FILE, lines.concat()).with_context(|| format!("cannot write {FILE}"))
    }
}
