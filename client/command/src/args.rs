//! The command line.

use super::pki::PkiCommand;
use super::plan::PlanArgs;
use super::planned_change::Confirmation;
use super::print::Format;
use super::union::UnionCommand;
use clap::{Parser, Subcommand};
use regent_config::parse_bytes;
use regent_core::ids::{GroupName, InstanceName, RegionName};
use regent_core::log::replication::{Mode, Policy, Unknown};
use regent_core::log::state::MAX_PAUSE;
use regent_core::planned::switchover::MOST_WAIT;
use regent_core::process::address::address;
use regent_pki::REVOKED;
use regent_proto::transport::{Tls, TlsKeys, TlsMode};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

const EXIT_CODES: &str = "Exit codes:
  0  done; for `status`: no problem
  1  the answer is bad: `status` found a problem, `primary` no primary, `replicas` no standby,
     after `switchover` another instance is primary than the one that was asked for,
     `config --restart` could not restart an instance, `plan` finds an aim missed,
     or `union status` or `union check` finds a problem
  2  the command line or its input is wrong
  3  there is no such group, instance, node, epoch, union or shared table
  4  no node could be reached, none was able to answer, or none accepts your certificate;
     nothing was changed
  5  between two primaries, not answered in time, or a node failed; a change may have taken effect
  6  refused, and nothing was changed: the name is taken, the state does not allow it, or
     processes have to be upgraded first";

/// Shows the state of a Regent cluster, and changes it.
#[derive(Debug, Parser)]
#[command(name = "regent", version, after_help = EXIT_CODES, max_term_width = 100)]
pub struct Args {
    /// The nodes to ask, as host:port, separated by commas. One that answers is enough.
    #[arg(
        long,
        global = true,
        value_delimiter = ',',
        env = "REGENT_ENDPOINTS",
        value_name = "HOST:PORT,..."
    )]
    pub endpoints: Vec<String>,
    /// The time limit for the whole command, such as 800ms, 5s or 1m.
    #[arg(long, global = true, value_parser = span, default_value = "5s", value_name = "SPAN")]
    pub timeout: Duration,
    /// The format of the answer.
    #[arg(short, long, global = true, value_enum, default_value = "table")]
    pub output: Format,
    #[command(flatten)]
    pub tls: TlsArgs,
    #[command(subcommand)]
    pub command: Command,
}

// A doc comment would become the description of the program.
#[derive(Debug, Clone, clap::Args)]
pub struct TlsArgs {
    /// `optional` also calls nodes that do not use TLS yet.
    #[arg(long, global = true, env = "REGENT_TLS", value_name = "MODE", hide_env = true, value_parser = mode)]
    pub tls: Option<TlsMode>,
    /// The certificates of the authorities that the cluster trusts.
    #[arg(long, global = true, env = "REGENT_TLS_CA", value_name = "FILE", hide_env = true)]
    pub tls_ca: Option<PathBuf>,
    /// Your certificate, if the nodes require TLS.
    #[arg(long, global = true, env = "REGENT_TLS_CERT", value_name = "FILE", hide_env = true)]
    pub tls_cert: Option<PathBuf>,
    /// The key of your certificate.
    #[arg(long, global = true, env = "REGENT_TLS_KEY", value_name = "FILE", hide_env = true)]
    pub tls_key: Option<PathBuf>,
    /// The revocation lists. Default: revoked.pem in the directory of --tls-ca, if it is there.
    #[arg(long, global = true, env = "REGENT_TLS_REVOKED", value_name = "FILE", hide_env = true)]
    pub tls_revoked: Option<PathBuf>,
}

impl TlsArgs {
    /// Reads the files, if any is named. An error names the option and the variable for the file.
    pub fn load(&self) -> Result<Option<Tls>, String> {
        let TlsArgs { tls: mode, tls_ca: ca, tls_cert: cert, tls_key: key, tls_revoked } = self.clone();
        let revoked = tls_revoked.or_else(|| list_beside(ca.as_deref()?));
        let files = TlsKeys { mode, ca, cert, key, revoked }.files().map_err(|missing| {
            format!(
                "{} is missing: TLS needs --tls-ca, --tls-cert and --tls-key. `regent pki issue` makes the files",
                option(missing.key)
            )
        })?;
        files.map(Tls::load).transpose().map_err(|error| {
            let error = error.to_string();
            // Each message begins with the key of a configuration.
            let (key, what) = error.split_once(": ").unwrap_or(("tls", error.as_str()));
            format!("{}: {what}", option(key))
        })
    }
}

/// The revocation list beside the certificate of the authority, where `regent pki` writes it.
fn list_beside(ca: &Path) -> Option<PathBuf> {
    let list = ca.with_file_name(REVOKED);
    list.exists().then_some(list)
}

/// The option and the variable of `regent` for a key of the configuration, like `tls_cert`.
fn option(key: &str) -> String {
    format!("--{} or REGENT_{}", key.replace('_', "-"), key.to_ascii_uppercase())
}

impl Args {
    /// The endpoints without the empty ones, which a comma at the end leaves.
    pub fn nodes(&self) -> Vec<String> {
        self.endpoints.iter().filter(|endpoint| !endpoint.trim().is_empty()).cloned().collect()
    }
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Shows problems first, then the nodes, groups and instances, and the next primary.
    Status {
        /// Show only this group.
        group: Option<GroupName>,
        /// Wait until there is no problem and every standby streams, at most this long. Default: 5m.
        #[arg(long, value_name = "SPAN", value_parser = optional_span, num_args = 0..=1, default_missing_value = "5m")]
        wait: Option<Duration>,
        /// Show the status again every second, in place, until interrupted.
        #[arg(long, conflicts_with = "wait")]
        watch: bool,
    },
    /// Prints the address of the primary of a group, as host:port, as soon as it has accepted writes.
    Primary {
        /// The group.
        group: GroupName,
        /// Answer with what one node knows, which may be old. Default: a majority confirms it.
        #[arg(long)]
        local: bool,
        /// Do not wait for writes: name the primary as soon as it is decided.
        #[arg(long)]
        decided: bool,
    },
    /// Prints the addresses of the standbys for reads, one per line, the one least behind first.
    Replicas {
        /// The group.
        group: GroupName,
    },
    /// Prints every change of primary when the new one accepts writes, one per line, until interrupted.
    Watch {
        /// Watch only these groups.
        groups: Vec<GroupName>,
        /// Do not wait for writes: name each primary as soon as it is decided.
        #[arg(long)]
        decided: bool,
    },
    /// Lists the changes of primary of a group, oldest first, each with its time, reason and votes.
    History {
        /// The group.
        group: GroupName,
    },
    /// Says why a primary changed: what was seen first, the votes, the time of each phase, and what was lost.
    Explain {
        /// The group.
        group: GroupName,
        /// The epoch of the change. Default: the last one with another primary.
        epoch: Option<u64>,
    },
    /// Prints the status, and the configuration and logs of this machine, without secrets.
    Report {
        /// The configuration of a node or an agent. Default: those that run, and those in /etc/regent.
        #[arg(long = "config", value_name = "FILE")]
        configs: Vec<PathBuf>,
    },
    /// Says what a design costs, how long it is down and what it loses. Only --from-cluster asks a node.
    Plan(PlanArgs),
    /// Lets groups in several regions write the same tables.
    #[command(subcommand)]
    Union(UnionCommand),
    /// Moves the primary of a group. Commits wait meanwhile, and none is lost.
    Switchover {
        /// The group.
        group: GroupName,
        /// The new primary, or its region; without it, the heir.
        #[arg(long, value_name = "INSTANCE|REGION")]
        to: Option<InstanceName>,
        /// Wait in this terminal until this time: HH:MM[:SS] in UTC, or RFC 3339 with a zone.
        #[arg(long, value_name = "TIME")]
        at: Option<String>,
        /// How long the new primary may take to catch up, while commits pass: 1ms to 50s.
        #[arg(long, value_name = "SPAN", value_parser = wait, default_value = "5s")]
        wait: Duration,
        /// Go on although the archive fails, a subscriber is behind, or the new primary would not serve all clients.
        /// No commit is lost, and the plan says what it costs.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Restarts the PostgreSQL of an instance. If a primary would take too long, its heir takes over first.
    Restart {
        /// The instance.
        instance: InstanceName,
        /// The group of the instance. Needed only if several groups have an instance of that name.
        #[arg(long)]
        group: Option<GroupName>,
        /// Restart only if a changed parameter needs it.
        #[arg(long)]
        pending: bool,
        /// How long the checkpoint before the restart may take, while commits pass: 1ms to 50s.
        #[arg(long, value_name = "SPAN", value_parser = wait, default_value = "5s")]
        wait: Duration,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Moves every primary out of a region, and keeps the region free of primaries until `undrain`.
    Drain {
        /// The region.
        region: RegionName,
        /// How long to wait until the region is free. The drain goes on after that.
        #[arg(long, value_name = "SPAN", value_parser = span, default_value = "1m")]
        wait: Duration,
        /// Move each primary as `regent switchover --force --yes` does, and print what that costs.
        #[arg(long)]
        force: bool,
    },
    /// Allows primaries in a drained region again. None is moved back.
    Undrain {
        /// The region.
        region: RegionName,
    },
    /// Pauses a group: nothing is promoted, restarted or rewound until `resume`.
    Pause {
        /// The group.
        group: GroupName,
        /// After this time the pause ends by itself: 1s to 30d, such as 2h.
        #[arg(long = "for", value_name = "SPAN", value_parser = pause)]
        lasts: Option<Duration>,
    },
    /// Ends the pause of a group.
    Resume {
        /// The group.
        group: GroupName,
    },
    /// Shows what all instances of a group share, and changes their PostgreSQL parameters.
    Config {
        /// The group.
        group: GroupName,
        #[command(subcommand)]
        change: Option<ConfigCommand>,
    },
    /// Creates, changes, lists and deletes groups.
    #[command(subcommand)]
    Group(GroupCommand),
    /// Stops, starts, removes and shows instances of a group.
    #[command(subcommand)]
    Instance(InstanceCommand),
    /// Moves the Raft leadership. No primary is affected.
    #[command(subcommand)]
    Leader(LeaderCommand),
    /// Adds and removes nodes while the cluster runs.
    #[command(subcommand)]
    Node(NodeCommand),
    /// Makes, renews and revokes the certificates of a cluster, without any node.
    #[command(subcommand)]
    Pki(PkiCommand),
    /// Changes the nodes that govern a group, one at a time, and waits until they do.
    Electorate {
        /// The group.
        group: GroupName,
        /// The ids of the nodes, separated by commas.
        #[arg(value_delimiter = ',', required = true, value_name = "NODE,...", value_parser = node_id)]
        nodes: Vec<u64>,
    },
}

#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Sets parameters on all instances, if every PostgreSQL of the group accepts them.
    Set {
        /// The parameters, such as work_mem=64MB.
        #[arg(required = true, value_name = "NAME=VALUE", value_parser = assignment)]
        parameters: Vec<(String, String)>,
        #[command(flatten)]
        options: ConfigOptions,
    },
    /// Ends the setting of parameters. Each instance then has its own value, or the default.
    Unset {
        /// The names of the parameters.
        #[arg(required = true, value_name = "NAME")]
        parameters: Vec<String>,
        #[command(flatten)]
        options: ConfigOptions,
    },
}

// A doc comment would become the description of the commands with these options.
#[derive(Debug, Clone, Copy, clap::Args)]
pub struct ConfigOptions {
    /// Then restart the instances that need it, in an order that works.
    #[arg(long)]
    pub restart: bool,
    #[command(flatten)]
    pub confirmation: Confirmation,
}

#[derive(Debug, Subcommand)]
pub enum GroupCommand {
    /// Creates a group. Its instances join when their agents start.
    Create(Creation),
    /// Changes the mode of a group, or its other terms. Without --mode, what is not named stays. No restart is
    /// needed.
    Set {
        /// The group.
        name: GroupName,
        #[command(flatten)]
        mode: ModeChange,
        #[command(flatten)]
        terms: Terms,
    },
    /// Deletes a group. Its PostgreSQL servers go on, but none of them acknowledges commits any more.
    Delete {
        /// The group.
        name: GroupName,
        /// Do not ask for the name again.
        #[arg(long, short)]
        yes: bool,
    },
    /// Lists all groups.
    List,
}

// A doc comment would become the description of the command with these options.
#[derive(Debug, clap::Args)]
pub struct Creation {
    /// Its name.
    pub name: GroupName,
    /// The first primary. Default: the first instance that reports.
    #[arg(long, value_name = "INSTANCE")]
    pub first: Option<InstanceName>,
    /// How long a promise lasts, in milliseconds. Default: 250.
    #[arg(long, value_name = "MS", value_parser = milliseconds)]
    pub ttl_ms: Option<u64>,
    /// How long the primary may be silent before the nodes vote, in milliseconds. Default: ttl + 150.
    #[arg(long, value_name = "MS", value_parser = milliseconds)]
    pub suspicion_ms: Option<u64>,
    /// How far behind a standby may be and still take over, in bytes of WAL. Default: 16777216.
    #[arg(long, value_name = "BYTES", value_parser = parse_bytes)]
    pub max_promotion_lag: Option<u64>,
    /// When commits are acknowledged: async, sync, bounded, or quorum. Default: async.
    #[arg(long, value_name = "MODE")]
    pub mode: Option<TypedMode>,
    /// In sync, bounded and quorum: how many standbys confirm each commit. Default: 1.
    #[arg(long, visible_alias = "quorum-count", value_name = "N", requires = "mode")]
    pub sync_count: Option<u8>,
    /// In bounded: how old lost commits may be, from 10ms to 60s. Default: 100ms.
    #[arg(long, value_name = "SPAN", requires = "mode", value_parser = span)]
    pub rpo: Option<Duration>,
    /// While no standby confirms: block commits, degrade to the primary alone, or let only a new primary
    /// proceed alone. Default: proceed in bounded, else block.
    #[arg(long, value_name = "POLICY")]
    pub policy: Option<Policy>,
    /// The ids of the nodes that govern the group, separated by commas. Default: all nodes.
    #[arg(long, value_delimiter = ',', value_name = "NODE,...", value_parser = node_id)]
    pub electorate: Option<Vec<u64>>,
}

// A doc comment would become the description of the command with these options.
#[derive(Debug, Clone, PartialEq, Eq, Default, clap::Args)]
pub struct ModeChange {
    /// When commits are acknowledged: async, sync, bounded, or quorum. Default: no change.
    #[arg(long, value_name = "MODE")]
    pub mode: Option<TypedMode>,
    /// In sync, bounded and quorum: how many standbys confirm each commit. Default: 1 with --mode, else no change.
    #[arg(long, visible_alias = "quorum-count", value_name = "N")]
    pub sync_count: Option<u8>,
    /// In bounded: how old lost commits may be, from 10ms to 60s. Default: 100ms with --mode, else no change.
    #[arg(long, value_name = "SPAN", value_parser = span)]
    pub rpo: Option<Duration>,
    /// While no standby confirms: block commits, degrade to the primary alone, or let only a new primary
    /// proceed alone. Default: no change.
    #[arg(long, value_name = "POLICY")]
    pub policy: Option<Policy>,
}

// A doc comment would become the description of the command with these options.
#[derive(Debug, Clone, PartialEq, Eq, Default, clap::Args)]
pub struct Terms {
    /// How long a promise lasts, in milliseconds.
    #[arg(long, value_name = "MS", value_parser = milliseconds)]
    pub ttl_ms: Option<u64>,
    /// How long the primary may be silent before the nodes vote, in milliseconds. At least the ttl.
    #[arg(long, value_name = "MS", value_parser = milliseconds)]
    pub suspicion_ms: Option<u64>,
    /// How far behind a standby may be and still take over, in bytes of WAL.
    #[arg(long, value_name = "BYTES", value_parser = parse_bytes)]
    pub max_promotion_lag: Option<u64>,
    /// The first primary, while the group has none.
    #[arg(long, value_name = "INSTANCE")]
    pub first: Option<InstanceName>,
}

#[derive(Debug, Subcommand)]
pub enum InstanceCommand {
    /// Stops the PostgreSQL of a standby. It stays stopped until `start`, also when its agent restarts.
    Stop {
        /// The group.
        group: GroupName,
        /// The instance. It must not be the primary.
        instance: InstanceName,
        /// How long to wait until it has stopped. It stops even after that.
        #[arg(long, value_name = "SPAN", value_parser = span, default_value = "1m")]
        wait: Duration,
    },
    /// Starts a stopped instance again.
    Start {
        /// The group.
        group: GroupName,
        /// The instance.
        instance: InstanceName,
        /// How long to wait until it receives from the primary. It starts even after that.
        #[arg(long, value_name = "SPAN", value_parser = span, default_value = "1m")]
        wait: Duration,
    },
    /// Removes an instance for good, and waits until it is gone. Its PostgreSQL goes on, without new changes.
    Remove {
        /// The group.
        group: GroupName,
        /// The instance. It must not be the primary.
        instance: InstanceName,
    },
    /// Allows the name of a removed instance again. Its agent joins within a minute.
    Allow {
        /// The group.
        group: GroupName,
        /// The instance.
        instance: InstanceName,
    },
    /// Shows which parameters of its group an instance has, and what is wrong with its configuration.
    Config {
        /// The group.
        group: GroupName,
        /// The instance.
        instance: InstanceName,
    },
}

#[derive(Debug, Subcommand)]
pub enum LeaderCommand {
    /// Moves the Raft leadership to a node and waits until it leads.
    Transfer {
        /// The node's id.
        #[arg(value_parser = node_id)]
        node: u64,
    },
}

#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// Adds a node that runs already, and waits until it has the log.
    Add {
        /// The address of the node.
        #[arg(value_name = "HOST:PORT", value_parser = address)]
        address: String,
    },
    /// Removes a node that governs no group. Its id is never used again.
    Remove {
        /// The node's id.
        #[arg(value_parser = node_id)]
        node: u64,
    },
}

/// A mode, and the numbers that its text names: `sync` and `sync 1` are the same mode, but `sync` names none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TypedMode {
    pub mode: Mode,
    pub count: Option<u8>,
    pub rpo: Option<Duration>,
}

impl FromStr for TypedMode {
    type Err = Unknown;
    fn from_str(text: &str) -> Result<TypedMode, Unknown> {
        let (mode, numbers) = (text.parse::<Mode>()?, text.matches(' ').count());
        let (count, rpo) = match mode {
            Mode::Async => (None, None),
            Mode::Sync { count } | Mode::Quorum { count } => ((numbers > 0).then_some(count), None),
            Mode::Bounded { rpo, count } => ((numbers > 1).then_some(count), (numbers > 0).then_some(rpo)),
        };
        Ok(TypedMode { mode, count, rpo })
    }
}

fn mode(text: &str) -> Result<TlsMode, String> {
    match text {
        "required" => Ok(TlsMode::Required),
        "optional" => Ok(TlsMode::Optional),
        _ => Err("expected required or optional".to_owned()),
    }
}

/// PostgreSQL does not distinguish the case of names.
fn assignment(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE, such as work_mem=64MB")?;
    Ok((name.trim().to_ascii_lowercase(), value.trim().to_owned()))
}

fn milliseconds(text: &str) -> Result<u64, String> {
    let number = text.strip_suffix("ms").unwrap_or(text);
    number.parse().map_err(|_| "expected a whole number of milliseconds, such as 300".to_owned())
}

fn node_id(text: &str) -> Result<u64, String> {
    text.parse().map_err(|_| "expected the id of a node, such as 2: `regent status` shows them".to_owned())
}

pub(super) fn span(text: &str) -> Result<Duration, String> {
    let span = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    let range = Duration::from_millis(1)..=Duration::from_secs(3_600);
    if range.contains(&span) { Ok(span) } else { Err("expected 1ms to 1h".to_owned()) }
}

/// A flag with an optional value takes the next word for it.
fn optional_span(text: &str) -> Result<Duration, String> {
    span(text).map_err(|_| "expected a time from 1ms to 1h. A group comes before this flag".to_owned())
}

fn pause(text: &str) -> Result<Duration, String> {
    let lasts = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    let range = Duration::from_secs(1)..=MAX_PAUSE;
    if range.contains(&lasts) { Ok(lasts) } else { Err("expected 1s to 30d".to_owned()) }
}

fn wait(text: &str) -> Result<Duration, String> {
    let wait = span(text)?;
    if wait <= MOST_WAIT { Ok(wait) } else { Err(format!("expected 1ms to {}s", MOST_WAIT.as_secs())) }
}
