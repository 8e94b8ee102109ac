//! Finds the commit for `version::COMMIT`.

use std::env;
use std::path::Path;
use std::process::Command;

const OVERRIDE: &str = "REGENT_BUILD_COMMIT";

fn main() {
    println!("cargo::rerun-if-env-changed={OVERRIDE}");
    let commit = match env::var(OVERRIDE) {
        Ok(commit) if !commit.is_empty() => commit,
        _ if env::var("PROFILE").is_ok_and(|profile| profile == "release") => {
            checked_out().unwrap_or_else(|| "unknown".to_owned())
        }
        // Following the repository would rebuild every program after each commit, and a stale commit misleads.
        _ => "dev".to_owned(),
    };
    println!("cargo::rustc-env=BUILD_COMMIT={commit}");
}

fn checked_out() -> Option<String> {
    // Unpacked sources may lie inside the repository of another project.
    if !Path::new("../../.git").exists() {
        return None;
    }
    for name in ["HEAD", "logs/HEAD", "refs/heads"] {
        let path = git(&["rev-parse", "--git-path", name])?;
        // Cargo takes a missing path for one that always changes.
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "--short=8", "HEAD"])
}

fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").args(args).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
