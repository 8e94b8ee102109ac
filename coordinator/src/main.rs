//! `regentd`: a node of Regent.

use clap::Parser;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use regent_coordinator::config::{Config, Flags};
use regent_coordinator::{check, raft, reload, security, server};
use regent_runtime::signal::Signals;
use regent_runtime::{log, priority, resident, task, version};
use std::fmt::Display;
use std::path::PathBuf;
use std::process::ExitCode;
use tokio_util::sync::CancellationToken;

/// Exit code: the node cannot run with its configuration, or with what it finds on the machine.
const REFUSED: u8 = 2;
/// Exit code: the node ran and could not go on. It should be started again.
const FAILED: u8 = 1;

/// Run a Regent node, which stores the cluster state, grants leases and votes in failovers.
///
/// Flags override environment variables (REGENT_LISTEN for `listen`), which override the file. `peers` can be set
/// only in the file, and the TLS keys have no variables. REGENT_LOG sets the log level.
#[derive(Parser)]
#[command(name = "regentd", version = version::FULL)]
struct Args {
    /// The configuration file
    #[arg(long, value_name = "FILE", env = "REGENT_CONFIG")]
    config: PathBuf,
    /// Validate the configuration and the environment, then exit.
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    flags: Flags,
}

fn main() -> ExitCode {
    let args = Args::parse();
    let config = match Config::load(&args.config, &args.flags) {
        Ok(config) => config,
        Err(error) => return fail(&error, REFUSED),
    };
    if let Err(error) = check::refuse(&config) {
        return fail(&error, REFUSED);
    }
    let (mut faults, mut hints) = (check::faults(&config), check::hints(&config));
    priority::raise();
    let runtime = match tokio::runtime::Runtime::new() {
        Ok(runtime) => runtime,
        Err(error) => return fail(&error, FAILED),
    };
    if args.check {
        // A running node says this by itself.
        hints.extend(security::load(&config).ok().flatten().and_then(|tls| tls.advice()));
        hints.iter().for_each(|hint| eprintln!("regentd: note: {hint}"));
        // The start asks this too: a new node may join a cluster without TLS, but not create one.
        faults.extend(runtime.block_on(security::allow(&config)).err().map(|error| error.to_string()));
        if !faults.is_empty() {
            return fail(&faults.join("\n"), REFUSED);
        }
        let Config { node, cluster, region, peers, .. } = &config;
        println!("valid: node {node} of cluster {cluster} in {region}, {} nodes in all", peers.len());
        return ExitCode::SUCCESS;
    }
    let _log = log::init("regentd", config.log_format, &log_filter());
    faults.iter().for_each(|fault| tracing::error!("{fault}"));
    hints.iter().for_each(|hint| tracing::warn!("{hint}"));
    allow_connections();
    resident::lock_code();
    let code = match runtime.block_on(run(config, args)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error @ server::ServeError::Server(_)) => fail(&error, FAILED),
        Err(error) => fail(&error, REFUSED),
    };
    drop(runtime); // its threads may still log
    code
}

async fn run(config: Config, args: Args) -> Result<(), server::ServeError> {
    task::auxiliary("reload", reload::listen(Signals::reload(), args.config, args.flags, config.clone()));
    let stop = CancellationToken::new();
    let listener = server::bind(&config).await?;
    task::essential("stop signal", on_signal(Signals::stop(), stop.clone()));
    server::run(config, listener, stop).await
}

async fn on_signal(mut signals: Signals, stop: CancellationToken) {
    signals.recv().await;
    stop.cancel();
}

/// Raises the limit of open files to the hard limit. Every watcher takes a descriptor, and agents that
/// connect later need one as well. The usual soft limit of 1,024 is meant for programs that call `select`.
fn allow_connections() {
    let raised = getrlimit(Resource::RLIMIT_NOFILE)
        .and_then(|(_, most)| setrlimit(Resource::RLIMIT_NOFILE, most, most));
    if let Err(error) = raised {
        tracing::warn!("cannot raise the limit of open files, so fewer clients can connect: {error}");
    }
}

fn log_filter() -> String {
    // REGENT_LOG only changes the usual filter, because it may name nothing but the agent on the same machine.
    let changes = std::env::var("REGENT_LOG").unwrap_or_default();
    log::filter_from("RUST_LOG").unwrap_or_else(|| format!("info,{},{changes}", raft::LOG_FILTER))
}

fn fail(error: &dyn Display, code: u8) -> ExitCode {
    log::print("regentd", error);
    ExitCode::from(code)
}
