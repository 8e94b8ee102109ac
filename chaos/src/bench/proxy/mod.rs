//! `regent-chaos bench proxy`: what applications get from `regent-proxy`, beside HAProxy, PgBouncer and libpq's
//! host list in the same run. Each section has one cluster for all its trials.

mod failover;
mod local;
mod memory;
mod pooling;
mod reads;
mod switchover;
mod throughput;

use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use clap::{ValueEnum, value_parser};
use regent_core::log::replication::Mode;
use serde::Serialize;

use super::report;
use crate::cluster::emulated_network::EmulatedNetwork;
use crate::cluster::topology::RoundTrips;
use crate::live::open_files;
pub(crate) use local::CHEAP_VERIFIER;
pub(super) use local::make_logins_cheap;

/// The parameters that `docs/clients.md` recommends for a host list.
const HOST_LIST: &str = "target_session_attrs=read-write&connect_timeout=2&keepalives_idle=2\
                         &keepalives_interval=1&tcp_user_timeout=5000";

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Section {
    /// Write gaps and errors when the primary's region is lost. Needs root
    Failover,
    /// Errors of pgbench in switchovers
    Switchover,
    /// Transactions per second and CPU time per transaction
    Throughput,
    /// Memory for idle sessions
    Memory,
    /// Transaction pooling: 1,000 clients on 20 connections, short connections, and memory
    Pooling,
    /// Latency and freshness of causal and eventual reads, always 80 ms from the primary
    Reads,
}

#[derive(clap::Args)]
pub struct Args {
    /// Only these sections; all by default
    #[arg(long, value_enum, value_delimiter = ',')]
    section: Vec<Section>,
    /// The replication modes of the failover trials
    #[arg(long, default_values = ["async", "bounded 100ms", "sync 1"])]
    mode: Vec<Mode>,
    /// The number of failovers in each mode, and of switchovers
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u16).range(1..))]
    trials: u16,
    /// How many failovers of each mode include libpq's host list, which makes a trial several seconds longer
    #[arg(long, default_value_t = 2)]
    host_list_trials: u16,
    /// Measure only new work in failovers: at the server, and behind regent-proxy. Fewer clients compete for the CPUs
    #[arg(long)]
    new_work: bool,
    /// The numbers of pgbench clients for the throughput
    #[arg(long, value_delimiter = ',', default_value = "1,32,200", value_parser = value_parser!(u32).range(1..=200))]
    clients: Vec<u32>,
    /// How often each throughput is measured
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u16).range(1..))]
    rounds: u16,
    /// The length of a throughput measurement in seconds, after its warm-up
    #[arg(long, default_value_t = 2, value_parser = value_parser!(u32).range(1..=600))]
    seconds: u32,
    /// The number of idle sessions
    #[arg(long, default_value_t = 10_000, value_parser = value_parser!(u32).range(1..=20_000))]
    sessions: u32,
    /// The number of causal reads that are checked under faults
    #[arg(long, default_value_t = 100_000, value_parser = value_parser!(u32).range(1_000..=10_000_000))]
    reads: u32,
}

impl Args {
    fn includes(&self, section: Section) -> bool {
        self.section.is_empty() || self.section.contains(&section)
    }

    /// The network of the failover trials, if there are any. Relays would not do: their kernel acknowledges
    /// packets for a lost region, so the TCP timeouts of the other clients would never fire.
    pub fn network(&self, round_trips: RoundTrips) -> anyhow::Result<Option<Arc<EmulatedNetwork>>> {
        let network = self.includes(Section::Failover).then(|| EmulatedNetwork::start(round_trips, 0));
        network.transpose().context("cannot run the section failover; choose the others with --section")
    }
}

/// How clients reach the primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Route {
    Direct,
    /// Direct, but the gate sends reports and logs commit markers as it does for a proxy.
    Reports,
    Proxy,
    Haproxy,
    /// In session mode. Where the primary moves, it connects through HAProxy.
    Pgbouncer,
    HostList,
}

impl Route {
    fn name(self) -> &'static str {
        match self {
            Route::Direct => "direct",
            Route::Reports => "direct with reports",
            Route::Proxy => "regent-proxy",
            Route::Haproxy => "HAProxy",
            Route::Pgbouncer => "PgBouncer",
            Route::HostList => "libpq host list",
        }
    }
}

#[derive(Default, Serialize)]
struct Figures {
    failover: Vec<failover::Figures>,
    switchover: Vec<switchover::Figures>,
    throughput: Vec<throughput::Figures>,
    memory: Vec<memory::Figures>,
    pooling: Vec<pooling::Figure>,
    reads: Vec<reads::Figure>,
}

/// Returns whether the proxy's clients saw no error or stale row that they should not. Speed is reported, not judged.
pub async fn run(
    args: &Args,
    network: Option<&Arc<EmulatedNetwork>>,
    json: Option<&Path>,
) -> anyhow::Result<bool> {
    open_files::raise_limit();
    let mut figures = Figures::default();
    if let Some(network) = network {
        figures.failover = Box::pin(failover::measure(args, network)).await?;
        report::print(&figures.failover);
    }
    if args.includes(Section::Switchover) {
        figures.switchover = Box::pin(switchover::measure(args.trials)).await?;
        report::print(&figures.switchover);
    }
    if args.includes(Section::Throughput) {
        figures.throughput = Box::pin(throughput::measure(args)).await?;
        report::print(&figures.throughput);
    }
    if args.includes(Section::Memory) {
        figures.memory = Box::pin(memory::measure(args.sessions)).await?;
        report::print(&figures.memory);
    }
    if args.includes(Section::Pooling) {
        figures.pooling = Box::pin(pooling::measure(args)).await?;
        report::print(&figures.pooling);
    }
    if args.includes(Section::Reads) {
        figures.reads = Box::pin(reads::measure(args)).await?;
        report::print(&figures.reads);
    }
    report::write("proxy", &figures, json)?;
    Ok(figures.failover.iter().all(failover::Figures::is_good)
        && figures.reads.iter().all(|figure| figure.is_good)
        && figures.switchover.iter().all(switchover::Figures::is_good))
}
