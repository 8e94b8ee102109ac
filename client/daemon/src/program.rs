//! The life of a daemon: `--check`, start, HTTP port, reload and stop.

use crate::{Common, Nodes, spawn};
use regent_client::Tls;
use regent_config::Problems;
use regent_proto::http::{Access, Site, Tokens};
use regent_proto::transport::HttpPort;
use regent_runtime::signal::Signals;
use regent_runtime::{log, version};
use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::process::ExitCode;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Bad usage or configuration.
const EXIT_USAGE: u8 = 2;
pub const MOST_HTTP_CONNECTIONS: usize = 64;

/// A line of `--check`: what was found, or what is wrong.
pub type Finding = Result<String, String>;

pub trait Daemon: Sized {
    const PROGRAM: &'static str;
    const HTTP_PORT: u16;
    /// Where the configuration comes from, at the start and at each reload.
    type Source: ?Sized;
    type Config: Clone + Into<Common>;
    type Site: Site;

    fn load(source: &Self::Source) -> Result<Self::Config, Problems>;

    fn check(config: Self::Config, nodes: Nodes) -> impl Future<Output = Result<Vec<Finding>, Problems>>;

    /// Needs a Tokio runtime.
    fn start(config: Self::Config, nodes: Nodes) -> Result<Self, Problems>;

    /// Takes over the whole configuration, or nothing of it.
    fn reload(&mut self, config: Self::Config, nodes: Nodes) -> Result<(), Problems>;

    fn site(&self) -> Arc<Self::Site>;

    fn worker_threads() -> usize {
        2
    }

    /// Where the HTTP port is, unless `http_listen` has an address.
    fn http_host(&self) -> IpAddr {
        Ipv4Addr::LOCALHOST.into()
    }

    /// Words problems for the way in which the configuration was given.
    fn reword(problems: Problems) -> Problems {
        problems
    }

    /// Until a process that this one replaces has given up its ports.
    fn until_serving(&self) -> impl Future<Output = ()> + Send + 'static {
        std::future::ready(())
    }

    /// Until another process has taken over. Cancel safe.
    fn until_replaced(&self) -> impl Future<Output = ()> {
        std::future::pending()
    }

    /// Finishes its work before the process ends. A second signal cuts this short.
    fn drain(&self) -> impl Future<Output = ()> {
        std::future::ready(())
    }
}

pub fn run<D: Daemon>(source: &D::Source, is_check: bool) -> ExitCode {
    try_run::<D>(source, is_check).unwrap_or_else(|problems| {
        log::print(D::PROGRAM, &D::reword(problems));
        log::flush();
        ExitCode::from(EXIT_USAGE)
    })
}

fn try_run<D: Daemon>(source: &D::Source, is_check: bool) -> Result<ExitCode, Problems> {
    let config = D::load(source)?;
    let common: Common = config.clone().into();
    // hickory warns of each malformed query.
    let filter = log::filter_from("REGENT_LOG").unwrap_or_else(|| "info".to_owned()) + ",hickory_proto=off";
    let _log = log::init(D::PROGRAM, common.log_format, &filter);
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(D::worker_threads()).enable_all().build();
    let runtime =
        runtime.map_err(|error| common.places.problem("", format!("cannot start threads: {error}")))?;
    let result = runtime.block_on(async {
        let nodes = Nodes::load(&common)?;
        if is_check {
            return Ok(report(D::PROGRAM, &Box::pin(D::check(config, nodes)).await?));
        }
        serve::<D>(source, config, nodes).await
    });
    // A lookup of a host name may hang.
    runtime.shutdown_background();
    result
}

fn report(program: &str, findings: &[Finding]) -> ExitCode {
    for finding in findings {
        match finding {
            Ok(line) => drop(writeln!(std::io::stdout(), "{line}")),
            Err(problem) => log::print(program, problem),
        }
    }
    if findings.iter().all(Result::is_ok) { ExitCode::SUCCESS } else { ExitCode::from(EXIT_USAGE) }
}

async fn serve<D: Daemon>(source: &D::Source, config: D::Config, nodes: Nodes) -> Result<ExitCode, Problems> {
    let mut stop = Signals::stop();
    let mut hangup = Signals::reload();
    tracing::info!("{} {} starts", D::PROGRAM, version::FULL);
    let common: Common = config.clone().into();
    let tls = nodes.tls.clone();
    let mut daemon = D::start(config, nodes)?;
    let address = common.http_listen.addresses(&[daemon.http_host()], D::HTTP_PORT).pop();
    let http = address.map(|address| {
        let turn = daemon.until_serving();
        let serving = serve_http(daemon.site(), common.clone(), tls.clone(), address);
        spawn("HTTP", async {
            turn.await;
            serving.await;
        })
    });
    loop {
        tokio::select! {
            () = stop.recv() => break,
            () = daemon.until_replaced() => break drop(http),
            () = hangup.recv() => match reload(&mut daemon, source, &common, tls.clone()) {
                Ok(()) => tracing::info!("the configuration was reloaded"),
                Err(problems) => tracing::error!("the configuration was not reloaded: {problems}"),
            },
        }
    }
    tokio::select! {
        () = daemon.drain() => {}
        () = stop.recv() => {}
    }
    Ok(ExitCode::SUCCESS)
}

fn reload<D: Daemon>(
    daemon: &mut D,
    source: &D::Source,
    old: &Common,
    tls: Option<Tls>,
) -> Result<(), Problems> {
    let config = D::load(source)?;
    let new: Common = config.clone().into();
    if let Some(key) = old.needs_restart(&new) {
        return Err(new.places.problem(key, "this change needs a restart").into());
    }
    daemon.reload(config, Nodes::new(&new, tls)?)
}

async fn serve_http(site: Arc<impl Site>, common: Common, tls: Option<Tls>, address: SocketAddr) {
    let access = Access { tls, tokens: Tokens::default() };
    let _tokens = common.http_token_file.map(|file| spawn("HTTP tokens", access.tokens.clone().follow(file)));
    let port = HttpPort::open(address).await;
    tracing::info!("health checks and metrics are served on {}", port.address().unwrap_or(address));
    port.answer(site, access, MOST_HTTP_CONNECTIONS, CancellationToken::new()).await;
}
