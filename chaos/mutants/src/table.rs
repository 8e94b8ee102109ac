//! The table: a row for each mutant, or for each level that noticed it, and the verdict over all.

use std::collections::BTreeSet;

use anyhow::{Context, bail};
use regent_core::mutant::Mutant;
use regent_world::Theorem;

use crate::hints::Hints;
use crate::levels::{Broke, Caught, Level};
use crate::{Options, worlds};

/// Asks the levels about each mutant and prints their answers. Returns whether every mutant was caught. If
/// all mutants were asked about, one of them must also have broken each theorem of the world first.
pub fn print(options: &Options, mutants: &[Mutant], levels: Vec<Box<dyn Level>>) -> anyhow::Result<bool> {
    let mut asked: Vec<Asked> =
        levels.into_iter().map(|level| Asked { level, sound: false, noticed: 0 }).collect();
    println!(
        "{:<24} {:<8} {:>16}  {:<35} what it does wrong",
        "mutant", "level", "noticed by", "broken first"
    );
    let (mut missed, mut broken) = (Vec::new(), BTreeSet::new());
    let mut hints = Hints::load()?;
    for mutant in mutants {
        if !ask(*mutant, options, &mut asked, &mut hints, &mut broken)? {
            missed.push(mutant.name());
        }
    }
    if options.remember {
        hints.save()?;
    }
    let silent = if options.names.is_empty() { aim(options, &mut broken)? } else { Vec::new() };
    if options.every_level {
        let counts: Vec<String> =
            asked.iter().map(|level| format!("{} {}", level.level.name(), level.noticed)).collect();
        println!("\nnoticed, of {}, by level: {}", mutants.len(), counts.join(", "));
    }
    match missed.len() {
        0 => println!("\n{} mutants, all caught", mutants.len()),
        n => println!("\n{} mutants, {n} not caught: {}", mutants.len(), missed.join(", ")),
    }
    if options.names.is_empty() {
        let judged = Theorem::ALL.len();
        println!(
            "{judged} theorems are judged in the world; {} were broken first by a mutant",
            judged - silent.len()
        );
    }
    for theorem in &silent {
        println!("  no mutant breaks this one first: {theorem}");
    }
    Ok(missed.is_empty() && silent.is_empty())
}

/// The mutants with these names, or all if there are no names.
pub fn chosen(names: &[String]) -> anyhow::Result<Vec<Mutant>> {
    if names.is_empty() {
        return Ok(Mutant::ALL.to_vec());
    }
    let known = || Mutant::ALL.iter().map(|mutant| mutant.name()).collect::<Vec<_>>().join(", ");
    let find = |name: &String| {
        Mutant::named(name).with_context(|| format!("no mutant {name}: known are {}", known()))
    };
    names.iter().map(find).collect()
}

/// A level, and the result of asking it.
struct Asked {
    level: Box<dyn Level>,
    /// Whether the level is known to object to nothing while all rules are in force.
    sound: bool,
    noticed: usize,
}

impl Asked {
    /// The level's answer about a mutant. It counts only if the level objects to nothing without a mutant.
    /// That is checked once, when the level first notices anything.
    fn catch(&mut self, mutant: Mutant) -> anyhow::Result<Option<Caught>> {
        let found = self.level.catch(Some(mutant))?;
        if found.is_some()
            && !std::mem::replace(&mut self.sound, true)
            && let Some(Caught { seen, .. }) = self.level.catch(None)?
        {
            bail!("level {} objects to the rules as they are: {seen}", self.level.name());
        }
        Ok(found)
    }
}

/// Prints one mutant's row, or a row for each level that noticed it. Returns whether any check did.
fn ask(
    mutant: Mutant,
    options: &Options,
    levels: &mut [Asked],
    hints: &mut Hints,
    broken: &mut BTreeSet<Theorem>,
) -> anyhow::Result<bool> {
    if !options.every_level
        && let Some((level, test)) = hints.get(mutant)
        && let Some(asked) = levels.iter().find(|asked| asked.level.name() == level)
        && let Some(found) = asked.level.catch_with(mutant, test)?
    {
        show(mutant, level, &found, options);
        return Ok(true);
    }
    let mut caught = false;
    for asked in levels {
        let Some(found) = asked.catch(mutant)? else { continue };
        show(mutant, asked.level.name(), &found, options);
        if let Some(test) = found.test() {
            hints.set(mutant, asked.level.name(), test);
        }
        match found.broke {
            Broke::Panic => continue,
            Broke::Theorem(theorem) => _ = broken.insert(theorem),
            _ => {}
        }
        (caught, asked.noticed) = (true, asked.noticed + 1);
        if !options.every_level {
            break;
        }
    }
    if !caught {
        row(mutant, "none", "-", "-");
    }
    Ok(caught)
}

/// Tries the mutant that is aimed at each theorem, if no mutant has broken that theorem first so far. Returns
/// the theorems that no mutant breaks first.
fn aim(options: &Options, broken: &mut BTreeSet<Theorem>) -> anyhow::Result<Vec<Theorem>> {
    for (theorem, mutant, profile) in worlds::AIMED {
        if broken.contains(&theorem) {
            continue;
        }
        let Some(found) = worlds::aimed(theorem, mutant, profile)? else { continue };
        show(mutant, "world", &found, options);
        broken.insert(theorem);
    }
    Ok(Theorem::ALL.into_iter().filter(|theorem| !broken.contains(theorem)).collect())
}

fn show(mutant: Mutant, level: &str, found: &Caught, options: &Options) {
    row(mutant, level, &found.by, &found.broke.to_string());
    if options.seen {
        println!("{:<24} {}", "", found.seen);
    }
}

fn row(mutant: Mutant, level: &str, by: &str, broke: &str) {
    println!("{:<24} {level:<8} {by:>16}  {broke:<35} {}", mutant.name(), mutant.breaks());
}
