//! `regent-operator`: runs the hosts of each `RegentCluster` that are in its Kubernetes cluster.
//!
//! `decide`, `manifests`, `check` and `report` are pure. `pass` carries their results out.

mod api;
mod check;
mod config;
mod controller;
mod decide;
mod init;
mod manifests;
mod observe;
mod pass;
mod regent;
mod report;
mod site;
mod spec;
mod state;
mod status;

use anyhow::Context;
use clap::{Parser, Subcommand};
use regent_runtime::log::{self, Format};
use regent_runtime::signal::Signals;
use std::os::unix::process::CommandExt;
use std::process::ExitCode;

const PROGRAM: &str = "regent-operator";

/// Run Regent clusters on Kubernetes
#[derive(Parser)]
#[command(name = PROGRAM, version = regent_runtime::version::FULL)]
struct Args {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    /// Run `regent` as the administrator of a cluster, in the operator's pod
    Admin {
        /// The name of the RegentCluster
        resource: String,
        /// The arguments of `regent`, such as `status`
        #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
}

fn main() -> ExitCode {
    let outcome = match Args::parse().command {
        Some(Command::Admin { resource, arguments }) => admin(&resource, &arguments),
        None => operate(),
    };
    outcome.inspect_err(|error| log::print(PROGRAM, &format!("{error:#}"))).map_or_else(
        |_| {
            log::flush();
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

fn admin(resource: &str, arguments: &[String]) -> anyhow::Result<()> {
    let mut command = regent::Admin::of(resource).command("regent")?;
    Err(command.as_std_mut().args(arguments).exec()).context("cannot run regent")
}

#[tokio::main(flavor = "current_thread")]
async fn operate() -> anyhow::Result<()> {
    let filter =
        log::filter_from("REGENT_LOG").unwrap_or_else(|| "warn,kube=off,regent_operator=info".to_owned());
    let _flush = log::init(PROGRAM, Format::Text, &filter);
    let mut stop = Signals::stop();
    tokio::select! {
        outcome = controller::run() => outcome,
        () = stop.recv() => Ok(()),
    }
}
