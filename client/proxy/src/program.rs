//! The command line of the proxy, and its life as a daemon.

use crate::http::ProxySite;
use crate::takeover::{self, Predecessor};
use crate::{Config, EXAMPLES, LIMITS, Proxy, check, setup_sql};
use clap::Parser;
use regent_config::{Document, Problems, variables};
use regent_daemon::{Daemon, Finding, Nodes};
use regent_runtime::version;
use serde_json::json;
use std::io::Write;
use std::net::IpAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

/// Gives applications one PostgreSQL address that survives failovers.
///
/// REGENT_PASSWORD is the password of the PostgreSQL role regent_proxy. SIGHUP reloads the configuration. SIGTERM lets
/// open transactions finish, for up to 30 s. SIGUSR2 restarts it without closing its ports.
#[derive(Parser)]
#[command(name = Program::PROGRAM, version = version::FULL, arg_required_else_help = true)]
struct Flags {
    /// The group to serve, without a configuration file.
    #[arg(required_unless_present_any = ["config", "print_sql", "union"], conflicts_with = "config", requires = "nodes")]
    group: Option<String>,
    /// The union to serve instead of a group.
    #[arg(long, conflicts_with_all = ["group", "config", "causal", "eventual"], requires = "nodes")]
    union: Option<String>,
    /// The configuration, a TOML file.
    #[arg(long, value_name = "FILE", env = "REGENT_PROXY_CONFIG", conflicts_with_all = ["nodes", "listen", "causal", "eventual"])]
    config: Option<PathBuf>,
    /// The region in which this proxy runs.
    #[arg(long)]
    region: Option<String>,
    /// The nodes, as HOST:PORT with commas.
    #[arg(long, value_name = "ADDRESSES", value_delimiter = ',')]
    nodes: Vec<String>,
    /// The strong port, which leads to the primary. In a union, to that of the nearest healthy region.
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:6432")]
    listen: String,
    /// The causal port: reads come from a nearby standby and include earlier writes.
    #[arg(long, value_name = "ADDRESS")]
    causal: Option<String>,
    /// The eventual port: read-only, from the nearest standby.
    #[arg(long, value_name = "ADDRESS")]
    eventual: Option<String>,
    /// A second port, which leads to the union's home region.
    #[arg(long, value_name = "ADDRESS", requires = "union", conflicts_with_all = ["group", "config"])]
    home: Option<String>,
    /// Pool by transaction, with at most this many connections for each role and database.
    #[arg(long, value_name = "COUNT")]
    pool_size: Option<std::num::NonZeroU16>,
    /// Where to serve /healthz, /status and /metrics, or "off" [default: port 6480].
    #[arg(long, value_name = "ADDRESS")]
    http_listen: Option<String>,
    /// The certificate authority of the cluster.
    #[arg(long, value_name = "FILE")]
    tls_ca: Option<String>,
    /// A certificate of the role reader. Clients are shown it too.
    #[arg(long, value_name = "FILE")]
    tls_cert: Option<String>,
    /// The private key of that certificate.
    #[arg(long, value_name = "FILE")]
    tls_key: Option<String>,
    /// Check the configuration, log in at every instance, and exit.
    #[arg(long)]
    check: bool,
    /// Print the SQL that creates the role regent_proxy, and exit.
    #[arg(long)]
    print_sql: bool,
}

impl Flags {
    fn load(&self) -> Result<Config, Problems> {
        let mut document = match &self.config {
            Some(file) => Document::load(file, EXAMPLES)?,
            None => Document::parse("command line", self.as_toml().as_bytes(), EXAMPLES)?,
        };
        document.override_by_variables(&variables::PROXY, std::env::vars_os())?;
        for (key, value) in [
            ("region", &self.region),
            ("http_listen", &self.http_listen),
            ("tls_ca", &self.tls_ca),
            ("tls_cert", &self.tls_cert),
            ("tls_key", &self.tls_key),
        ] {
            if let Some(value) = value {
                document.override_by_flag(key, value.clone());
            }
        }
        document.read_secret_file("password")?;
        let mut config = Config::read(&document)?;
        config.pool_size = self.pool_size.map(|size| size.get().into()).or(config.pool_size);
        Ok(config)
    }

    /// A JSON string is also a TOML string.
    fn as_toml(&self) -> String {
        let mut lines: Vec<_> =
            self.nodes.iter().map(|node| format!("[[nodes]]\naddress = {}", json!(node))).collect();
        let entry = if self.union.is_some() { "[[unions]]\nlocal" } else { "[[groups]]\nstrong" };
        lines.push(format!("{entry} = {}", json!(self.listen)));
        for (key, value) in [
            ("name", &self.group),
            ("name", &self.union),
            ("home", &self.home),
            ("causal", &self.causal),
            ("eventual", &self.eventual),
        ] {
            lines.extend(value.iter().map(|value| format!("{key} = {}", json!(value))));
        }
        lines.join("\n")
    }
}

/// The whole program. It is neither async nor generic, so `main.rs` compiles none of it again.
pub fn main() -> ExitCode {
    let flags = Flags::parse();
    if flags.print_sql {
        let password = std::env::var("REGENT_PASSWORD").ok().filter(|password| !password.is_empty());
        let written = std::io::stdout().write_all(setup_sql(password.as_deref()).as_bytes());
        return written.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
    }
    regent_runtime::priority::apply_to_session();
    regent_daemon::run::<Program>(&flags, flags.check)
}

/// A proxy that learns its instances from the nodes.
struct Program(Proxy);

impl Daemon for Program {
    const PROGRAM: &'static str = "regent-proxy";
    const HTTP_PORT: u16 = 6480;
    type Source = Flags;
    type Config = Config;
    type Site = ProxySite;

    fn load(flags: &Flags) -> Result<Config, Problems> {
        flags.load()
    }

    async fn check(config: Config, nodes: Nodes) -> Result<Vec<Finding>, Problems> {
        check::check(config, &nodes).await
    }

    fn start(config: Config, nodes: Nodes) -> Result<Program, Problems> {
        let places = config.places.clone();
        let problem = |error| places.problem("", format!("cannot take over or hand over the ports: {error}"));
        let mut predecessor = Predecessor::find().map_err(problem)?;
        let (proxy, ports) = Proxy::open(config, nodes, LIMITS, &mut predecessor)?;
        takeover::start(proxy.site.clone(), predecessor, ports).map_err(problem)?;
        proxy.follow_nodes();
        Ok(Program(proxy))
    }

    fn reload(&mut self, config: Config, nodes: Nodes) -> Result<(), Problems> {
        self.0.reload_with(config, &nodes)
    }

    fn site(&self) -> Arc<ProxySite> {
        self.0.site.clone()
    }

    /// Idle workers cost each message a wake-up, and one thread relays for several CPUs of PostgreSQL.
    fn worker_threads() -> usize {
        std::thread::available_parallelism().map_or(1, |cpus| cpus.get().div_ceil(2))
    }

    /// That of the first port. A valid configuration has one.
    fn http_host(&self) -> IpAddr {
        self.0.addresses[0].ip()
    }

    fn reword(mut problems: Problems) -> Problems {
        // There is no file whose lines could be named.
        for problem in problems.0.iter_mut().filter(|problem| problem.place.starts_with("command line")) {
            problem.place.clear();
            let flags = [
                ("groups.strong", "--listen"),
                ("groups.name", "GROUP"),
                ("groups.", "--"),
                ("unions.local", "--listen"),
                ("unions.name", "--union"),
                ("unions.", "--"),
                ("nodes.address", "--nodes"),
                ("region", "--region"),
            ];
            problem.key = flags.iter().fold(problem.key.clone(), |key, (from, to)| key.replace(from, to));
        }
        problems
    }

    fn until_serving(&self) -> impl Future<Output = ()> + Send + 'static {
        let begun = self.0.site.shared.tenure.begun.clone();
        async move {
            begun.cancelled().await;
            // A former process is closing its HTTP port.
            tokio::time::sleep(crate::group::TICK).await;
        }
    }

    async fn until_replaced(&self) {
        self.0.site.shared.tenure.ended.cancelled().await;
    }

    async fn drain(&self) {
        self.0.drain().await;
    }
}
