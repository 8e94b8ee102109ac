//! Measures a cluster with many groups, first without agents, then with played ones (`played_agents`). There
//! is no PostgreSQL. At the end a region is lost, with a third of all primaries and the Raft leader.

pub mod leases;
mod players;
pub mod with_agents;
pub mod without_agents;

use std::time::Duration;

use anyhow::Context;
use regent_client::{Client, Options};
use serde::Serialize;

use super::idle::used;
use super::report;
use crate::cluster::certificates::Caller;
use crate::cluster::topology::RoundTrips;
use crate::cluster::{self, Cluster, Process};
use crate::live::open_files;

/// The time for an answer of the nodes on a busy machine.
const ANSWER: Duration = Duration::from_secs(60);
/// Only renewals are watched for longer than this.
pub const IDLE: Duration = Duration::from_secs(10);

#[derive(Clone, Copy)]
pub struct Plan {
    pub groups: u32,
    /// Whether to measure with agents as well.
    pub with_agents: bool,
    /// The length of each measurement without a fault.
    pub calm: Duration,
}

#[derive(Serialize)]
pub struct Figures {
    pub without_agents: without_agents::Figures,
    pub with_agents: Option<with_agents::Figures>,
}

/// Measures, and prints each table as soon as it is known.
pub async fn measure(round_trips: RoundTrips, plan: Plan) -> anyhow::Result<Figures> {
    open_files::raise_limit();
    let over_relays = cluster::Options::over_relays(round_trips);
    // With TLS, each agent would need connections of its own.
    let options = cluster::Options { instances: 0, count_flushes: true, tls: false, ..over_relays };
    let mut cluster = Cluster::start(options)?;
    let measured = measure_in(&mut cluster, plan).await;
    cluster.keeping_logs(measured)
}

/// How many leases are renewed in one second of the nodes' processor time, in a new cluster.
pub async fn renewals_per_cpu_s(round_trips: RoundTrips, plan: Plan, tls: bool) -> anyhow::Result<f64> {
    open_files::raise_limit();
    let options = cluster::Options { instances: 0, tls, ..cluster::Options::over_relays(round_trips) };
    renewals_in(&mut Cluster::start(options)?, plan).await
}

/// The same in a cluster without instances that has just been started.
pub(super) async fn renewals_in(cluster: &mut Cluster, plan: Plan) -> anyhow::Result<f64> {
    without_agents::wait_for_leader(cluster).await?;
    without_agents::create(cluster, plan.groups).await?;
    let (_, calm) = with_agents::renewals(cluster, plan, 1).await?;
    Ok(1e3 * calm.renewals_per_s / calm.nodes_cpu_ms_per_s.iter().sum::<f64>())
}

async fn measure_in(cluster: &mut Cluster, plan: Plan) -> anyhow::Result<Figures> {
    let without_agents = without_agents::measure(cluster, plan).await?;
    report::print(std::slice::from_ref(&without_agents));
    if !plan.with_agents {
        return Ok(Figures { without_agents, with_agents: None });
    }
    println!();
    let with_agents = with_agents::measure(cluster, plan).await?;
    report::print(std::slice::from_ref(&with_agents));
    Ok(Figures { without_agents, with_agents: Some(with_agents) })
}

/// A client of the nodes in these regions. It reaches them without distances.
fn client(cluster: &Cluster, regions: &[usize]) -> anyhow::Result<Client> {
    let nodes = regions.iter().map(|region| cluster.node(*region));
    cluster.client(Caller::Admin, nodes, Options { timeout: ANSWER, ..Options::default() })
}

/// The processor time that each node has used so far.
fn used_by_nodes(cluster: &Cluster) -> anyhow::Result<Vec<Duration>> {
    let of = |region| {
        let pid = cluster.pid(region, Process::Node).context("a node does not run")?;
        Ok(used(pid)?.cpu)
    };
    (0..cluster.regions()).map(of).collect()
}

/// The number of flushes by each node so far.
fn flushes(cluster: &Cluster) -> anyhow::Result<Vec<u64>> {
    (0..cluster.regions()).map(|region| cluster.flushes(region)).collect()
}

/// The processor time of one second, in milliseconds.
fn ms_per_s(before: Duration, after: Duration, elapsed: Duration) -> f64 {
    after.saturating_sub(before).as_secs_f64() * 1e3 / elapsed.as_secs_f64()
}
