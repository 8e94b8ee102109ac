//! What the tests of several crates share. This crate is only ever a dev-dependency.

#![allow(clippy::unwrap_used, reason = "a test ends where it cannot go on")]

pub mod fake;
pub mod server;

use std::io::Write;
use std::path::Path;

const ALLOWED_SKIPS: &str = ".ci/allowed-skips";

/// The root of the workspace.
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap()
}

/// Reports that the current test, or a part of it, cannot run here. The test's name is that of the calling
/// thread.
///
/// # Panics
///
/// If the variable `CI` is set, and `.ci/allowed-skips` does not list the test.
#[track_caller]
pub fn skip(reason: &str) {
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("a test");
    let is_ci = std::env::var_os("CI").is_some_and(|value| !value.is_empty());
    assert!(
        !is_ci || is_skip_allowed(test),
        "{test} cannot run in CI: {reason}. Provide what it needs, or list it in {ALLOWED_SKIPS}"
    );
    // The test runner captures `eprintln!`, and hides it if the test passes.
    let _ = std::io::stderr().write_all(format!("skipped: {test}: {reason}\n").as_bytes());
}

fn is_skip_allowed(test: &str) -> bool {
    let list = std::fs::read_to_string(root().join(ALLOWED_SKIPS)).expect(ALLOWED_SKIPS);
    list.lines().any(|line| line.split_whitespace().next() == Some(test))
}
