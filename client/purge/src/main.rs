//! The command line of the purger.

use clap::Parser;
use regent_daemon::Daemon;
use regent_purge::{Purger, setup_sql};
use regent_runtime::version;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

/// Purges pages from Varnish, Cloudflare or Fastly when their rows change.
///
/// REGENT_PASSWORD is the password of the PostgreSQL role regent_purge. SIGHUP reloads the configuration.
#[derive(Parser)]
#[command(name = Purger::PROGRAM, version = version::FULL, arg_required_else_help = true)]
struct Flags {
    /// The configuration, a TOML file.
    #[arg(long, value_name = "FILE", env = "REGENT_PURGE_CONFIG", required_unless_present = "print_sql")]
    config: Option<PathBuf>,
    /// Check the configuration, the primary and every cache, and exit.
    #[arg(long)]
    check: bool,
    /// Print the SQL that creates the role regent_purge and publishes these tables, and exit.
    #[arg(long, value_name = "TABLE", num_args = 1.., conflicts_with = "check")]
    print_sql: Vec<String>,
}

fn main() -> ExitCode {
    let flags = Flags::parse();
    if flags.print_sql.is_empty() {
        return regent_purge::run(&flags.config.unwrap_or_default(), flags.check);
    }
    let password = std::env::var("REGENT_PASSWORD").ok().filter(|password| !password.is_empty());
    let written = std::io::stdout().write_all(setup_sql(&flags.print_sql, password.as_deref()).as_bytes());
    written.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}
