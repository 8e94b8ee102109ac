//! Runs every target with damaged samples. The seed is always the same, so that a failure comes back.
#![allow(clippy::unwrap_used)] // in a test, an unwrap is an assertion

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use regent_fuzz::{TARGETS, Target};
use std::panic::catch_unwind;
use std::path::{Path, PathBuf};
use std::time::Instant;

const SEED: u64 = 21;
/// The inputs for each target.
const INPUTS: usize = 5_000;
/// Values at which numbers, lengths and quotes go wrong.
const PIECES: [&[u8]; 16] = [
    b"0",
    b"-1",
    b"18446744073709551615",
    b"9223372036854775808",
    b"4294967296",
    b"\"",
    b"'",
    b"\\",
    b"\n",
    b"=",
    b"{",
    b"[",
    b"null",
    b"\xff\xff\xff\xff\xff\xff\xff\xff\x01",
    b"\xf4\x8f\xbf\xbf",
    b"\0\0\0\0",
];

fn corpus(target: &Target) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(target.name)
}

/// The samples, in an order that does not depend on the file system.
fn samples(target: &Target) -> Vec<Vec<u8>> {
    let mut files: Vec<PathBuf> =
        std::fs::read_dir(corpus(target)).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files.iter().map(|file| std::fs::read(file).unwrap()).collect()
}

/// Changes a few places of a sample.
fn damaged(samples: &[Vec<u8>], chance: &mut StdRng) -> Vec<u8> {
    let mut bytes = samples.choose(chance).unwrap().clone();
    for _ in 0..chance.random_range(1..6) {
        let at = chance.random_range(0..=bytes.len());
        let end = bytes.len().min(at + chance.random_range(0..12));
        match chance.random_range(0..5) {
            0 => bytes[at..end].iter_mut().for_each(|byte| *byte ^= 1 << chance.random_range(0..8)),
            1 => drop(bytes.drain(at..end)),
            2 => drop(bytes.splice(at..end, PIECES.choose(chance).unwrap().iter().copied())),
            3 => {
                let other = samples.choose(chance).unwrap();
                let from = chance.random_range(0..=other.len());
                let to = other.len().min(from + chance.random_range(0..200));
                bytes.splice(at..end, other[from..to].iter().copied());
            }
            _ => bytes.truncate(at.max(1)),
        }
    }
    bytes
}

fn read(target: &Target, bytes: &[u8]) {
    if catch_unwind(|| (target.read)(bytes)).is_err() {
        panic!("target {} fails with this input: b\"{}\"", target.name, bytes.escape_ascii());
    }
}

fn feed(target: &Target) {
    let (samples, mut chance) = (samples(target), StdRng::seed_from_u64(SEED));
    samples.iter().for_each(|sample| read(target, sample));
    read(target, b"");
    let begun = Instant::now();
    (0..INPUTS).for_each(|_| read(target, &damaged(&samples, &mut chance)));
    println!("{}: {INPUTS} inputs in {:?}", target.name, begun.elapsed());
}

#[test]
fn no_bytes_make_a_reader_panic() {
    std::thread::scope(|scope| {
        for target in &TARGETS {
            scope.spawn(move || feed(target));
        }
    });
}

/// Nothing else would show that a program for `cargo fuzz` is missing.
#[test]
fn each_target_has_a_program_for_cargo_fuzz() {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR")).join("libfuzzer/Cargo.toml");
    let text = std::fs::read_to_string(manifest).unwrap();
    let programs: Vec<&str> =
        text.split("[[bin]]\nname = \"").skip(1).map(|rest| rest.split('"').next().unwrap()).collect();
    assert_eq!(programs, TARGETS.map(|target| target.name));
}
