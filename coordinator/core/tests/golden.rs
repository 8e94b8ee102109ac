//! Plays every script of `tests/scripts` in the simulated world (`regent-world`), and compares the transcript
//! with the file, byte for byte.
//!
//! A script is a transcript. Lines that begin with `>` are commands, lines that begin with `#` are comments,
//! and all others say what happened.
//!
//! `UPDATE_GOLDEN=1 cargo test -p regent-core --test golden` writes what happens now. Read the difference
//! before you keep it. What a script `expect`s, and what the world checks at every step, cannot be rewritten
//! that way.
//!
//! `SCRIPT=name` plays only the scripts with that text in their name. With the feature `mutants`,
//! `MUTANT=name` plays them with that rule of the core switched off, until one fails (`regent-mutants`).

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

fn scripts() -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts");
    let wanted =
        std::env::var_os("SCRIPT").map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let mut found: Vec<PathBuf> = std::fs::read_dir(folder)
        .expect("the folder of scripts")
        .map(|entry| entry.expect("an entry").path())
        .filter(|path| path.file_name().expect("a name").to_string_lossy().contains(&wanted))
        .collect();
    assert!(!found.is_empty(), "SCRIPT={wanted} matches no script: give a part of a name in tests/scripts");
    found.sort();
    found
}

fn difference(expected: &str, got: &str) -> Option<String> {
    let (mut old, mut new) = (expected.lines(), got.lines());
    for number in 1.. {
        let (old, new) = (old.next(), new.next());
        if old.is_none() && new.is_none() {
            return None;
        }
        if old != new {
            return Some(format!("line {number}: expected {old:?}, got {new:?}"));
        }
    }
    None
}

#[cfg(feature = "mutants")]
fn switch_off() {
    use regent_core::mutant::{Mutant, select};
    let name = std::env::var_os("MUTANT").map(|name| name.to_string_lossy().into_owned());
    select(name.map(|name| Mutant::named(&name).expect("the name of a mutant")));
}

/// Plays a script. Returns what is wrong with it. With `update`, another transcript is no error, but written.
fn failure(path: &Path, update: bool) -> Option<String> {
    let name = path.file_stem().expect("a name").to_string_lossy().into_owned();
    let text = std::fs::read_to_string(path).expect("a script");
    let (transcript, broken) = regent_world::play(&text);
    if !broken.is_empty() {
        return Some(format!("{name}: {}\n{transcript}", broken.join("; ")));
    }
    if update {
        std::fs::write(path, &transcript).expect("the script can be written");
        return None;
    }
    Some(format!("{name}: {}", difference(&text, &transcript)?))
}

#[test]
fn every_script_plays_as_written() {
    #[cfg(feature = "mutants")]
    switch_off();
    let update = std::env::var_os("UPDATE_GOLDEN").is_some();
    // The first script that fails shows that a mutant is noticed.
    let one_is_enough = std::env::var_os("MUTANT").is_some();
    let (scripts, next, enough) = (scripts(), AtomicUsize::new(0), AtomicBool::new(false));
    let failed = Mutex::new(BTreeMap::new());
    let play = || {
        while !enough.load(Ordering::Relaxed)
            && let Some(path) = scripts.get(next.fetch_add(1, Ordering::Relaxed))
        {
            if let Some(why) = failure(path, update) {
                failed.lock().expect("no thread panics while it holds this").insert(path, why);
                enough.store(one_is_enough, Ordering::Relaxed);
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, NonZeroUsize::get) {
            scope.spawn(play);
        }
    });
    let played = next.into_inner().min(scripts.len());
    let failed = failed.into_inner().expect("no thread has panicked");
    let (many, why) = (failed.len(), failed.into_values().collect::<Vec<_>>());
    assert!(why.is_empty(), "{many} of {played} scripts: {}", why.join("\n\n"));
}
