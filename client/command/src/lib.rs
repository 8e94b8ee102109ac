//! The admin's command, as a function of its arguments and its terminal. `main.rs` only passes them in.

mod args;
mod changes;
mod commands;
mod completions;
mod config;
mod drain;
mod exit;
mod explain;
mod failover;
mod init;
mod maintenance;
mod moment;
mod pki;
mod plan;
mod planned_change;
mod print;
mod recreate;
mod rejoin;
mod repair;
mod report;
mod restart;
mod status;
mod switchover;
mod union;
mod voters;

pub use exit::{Exit, exit_for};
pub use print::{Session, detect_terminal};
pub use regent_status::Terminal;

use args::Args;
use clap::Parser;
use futures::future::LocalBoxFuture;
use std::ffi::OsString;

/// Runs the command that the arguments name. Returns the exit code of the process.
pub async fn run<S: Into<OsString>>(args: impl IntoIterator<Item = S>, session: Session<'_>) -> Exit {
    boxed_run(args.into_iter().map(Into::into).collect(), session).await
}

/// Neither generic nor `async`, so the commands are compiled once for the program and its tests.
fn boxed_run(args: Vec<OsString>, session: Session<'_>) -> LocalBoxFuture<'_, Exit> {
    Box::pin(parse_and_run(args, session))
}

async fn parse_and_run(args: Vec<OsString>, mut session: Session<'_>) -> Exit {
    let args = match Args::try_parse_from(args) {
        Ok(args) => args,
        Err(error) => return session.usage(&error),
    };
    session.format = args.output;
    commands::run(args, &mut session).await.unwrap_or_else(|failure| session.failed(&failure))
}
