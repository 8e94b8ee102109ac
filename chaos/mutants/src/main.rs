//! `regent-mutants` proves that the checks can fail. It switches the core's rules off, one at a time, and
//! shows which level of tests notices.
//!
//! A check that cannot fail is no check. So the command fails when
//! - no level catches a mutant (a panic is no check, and does not count),
//! - no mutant breaks a theorem of the world first,
//! - a level objects to the rules as they are.
//!
//! The rules can be switched off only in a build with the cargo feature `mutants`, which no shipped build
//! has. This is a program of its own, so that such a build contains the core and its worlds alone.

#[cfg(feature = "mutants")]
mod hints;
#[cfg(feature = "mutants")]
mod levels;
#[cfg(feature = "mutants")]
mod models;
#[cfg(feature = "mutants")]
mod table;
#[cfg(feature = "mutants")]
mod tests_of_core;
#[cfg(feature = "mutants")]
mod worlds;

use std::process::ExitCode;

use clap::Parser;

/// Switches the rules off one at a time and shows which tests notice; exit 1 if none does
#[derive(Parser)]
#[command(version)]
struct Options {
    /// The mutants to try; all if none is given
    names: Vec<String>,
    /// Ask every level of tests, also after one has noticed the mutant
    #[arg(long)]
    every_level: bool,
    /// Print the violations that were seen
    #[arg(long)]
    seen: bool,
    /// Note in chaos/mutants/hints.txt which test noticed each mutant, so that later runs try it first
    #[arg(long)]
    remember: bool,
}

fn main() -> ExitCode {
    // SAFETY: this is a plain system call, before there are threads. The reader of the output may leave
    // early, as `| head` does, and the signal then ends this program. It has started nothing that would be
    // left behind.
    unsafe { libc::signal(libc::SIGPIPE, libc::SIG_DFL) };
    match run(&Options::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("regent-mutants: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Prints the table and returns its verdict: whether the checks are proved to be able to fail.
#[cfg(feature = "mutants")]
fn run(options: &Options) -> anyhow::Result<bool> {
    table::print(options, &table::chosen(&options.names)?, levels::all())
}

/// Explains how to get a build that can switch rules off.
#[cfg(not(feature = "mutants"))]
fn run(Options { names, every_level, seen, remember }: &Options) -> anyhow::Result<bool> {
    let asked: Vec<&str> = names.iter().map(String::as_str).collect();
    let flags = [(every_level, "--every-level"), (seen, "--seen"), (remember, "--remember")];
    let flags = flags.into_iter().filter(|(on, _)| **on).map(|(_, flag)| flag);
    let asked = asked.into_iter().chain(flags).collect::<Vec<_>>().join(" ");
    anyhow::bail!(
        "no rule can be switched off in this build; run\n    \
         cargo run --profile test --bin regent-mutants --features regent-mutants/mutants -- {asked}"
    )
}
