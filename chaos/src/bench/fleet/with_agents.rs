//! What happens to the leases of many groups, first in calm, then when a region is lost.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Context;
use regent_client::NodeId;
use regent_core::status::ProblemKind;
use serde::Serialize;

use super::leases::AfterLoss;
use super::players::Players;
use super::{ANSWER, Plan, client, ms_per_s, used_by_nodes};
use crate::bench::idle::used;
use crate::bench::report::{Row, quantile};
use crate::clock::now_ns;
use crate::cluster::topology::REGIONS;
use crate::cluster::{Cluster, Process, processes};
use crate::played_agents::group;
use crate::terminal::Progress;
use crate::wait;

const LOST: usize = 0;
/// The time for all groups to get a primary and all heirs. After it, the measurement begins without the others:
/// where the machine is too slow, the figures say so.
const WHOLE: Duration = Duration::from_secs(120);
/// It also begins when no further group has become whole for this long.
const STAGNANT: Duration = Duration::from_secs(15);
/// The time for all groups of the lost region to get a new primary.
const REPLACED: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(500);
/// How many agents of a region share their streams, so that the processors are enough for more groups. A node ends a
/// stream for which 512 answers wait, and these agents get that many in half a second.
const SHARE: usize = 50;

#[derive(Serialize)]
pub struct Figures {
    pub groups: u32,
    pub calm: Calm,
    pub loss: AfterLoss,
}

/// While nothing happens.
#[derive(Serialize)]
pub struct Calm {
    /// The number of groups with a lease at the end.
    pub leased: usize,
    /// The number of groups whose lease had no break.
    pub kept: usize,
    /// The number of nodes that the status calls overloaded at the end. `None` if no node answered.
    pub overloaded_nodes: Option<usize>,
    pub renewals_per_s: f64,
    /// The others came when the lease had ended.
    pub renewed_in_time_percent: f64,
    /// Of each node, by region.
    pub nodes_cpu_ms_per_s: Vec<f64>,
    /// The resident memory of the largest node, at the end.
    pub node_rss_mb: f64,
    /// The largest data directory of a node, at the end.
    pub node_disk_mb: f64,
    /// Of the played agents of each region.
    pub agents_cpu_ms_per_s: Vec<f64>,
    /// Of the emulated links, which run in the harness.
    pub links_cpu_ms_per_s: f64,
    /// How late the emulated links were, at p99.9. More than 2 ms shows that the processors are too busy.
    pub links_late_ms: f64,
}

impl Row for Figures {
    fn cells(&self) -> Vec<(&'static str, String)> {
        let Figures { groups, calm, loss } = self;
        let sum = |figures: &[f64]| format!("{:.0}", figures.iter().sum::<f64>());
        vec![
            ("with agents", format!("{groups} groups")),
            ("kept their lease", calm.kept.to_string()),
            (
                "overloaded nodes",
                calm.overloaded_nodes.map_or("unknown".to_owned(), |nodes| nodes.to_string()),
            ),
            ("renewed in time", format!("{:.2} %", calm.renewed_in_time_percent)),
            ("region lost with", format!("{} primaries", loss.replaced_ms.len() + loss.waiting)),
            ("median ms", format!("{:.0}", quantile(&loss.replaced_ms, 0.5))),
            ("last ms", format!("{:.0}", quantile(&loss.replaced_ms, 1.0))),
            ("never", loss.waiting.to_string()),
            ("others broken", format!("{} of {}", loss.broken, loss.others)),
            ("longest ms", format!("{:.0}", loss.longest_break_ms)),
            ("node, MB: memory", format!("{:.0}", calm.node_rss_mb)),
            ("disk", format!("{:.1}", calm.node_disk_mb)),
            ("cpu ms/s: nodes", sum(&calm.nodes_cpu_ms_per_s)),
            ("agents", sum(&calm.agents_cpu_ms_per_s)),
            ("links", format!("{:.0}", calm.links_cpu_ms_per_s)),
            ("links late, ms", format!("{:.1}", calm.links_late_ms)),
        ]
    }
}

pub async fn measure(cluster: &mut Cluster, plan: Plan) -> anyhow::Result<Figures> {
    let (mut players, calm) = renewals(cluster, plan, SHARE).await?;
    let loss = lose_region(cluster, &mut players, plan.calm.min(super::IDLE) / 2).await?;
    Ok(Figures { groups: plan.groups, calm, loss })
}

/// Starts the agents, and measures while nothing happens. `share` of them use the same streams.
pub(super) async fn renewals(
    cluster: &mut Cluster,
    plan: Plan,
    share: usize,
) -> anyhow::Result<(Players, Calm)> {
    let mut players = Players::start(cluster, plan.groups, share)?;
    wait_until_whole(cluster, &mut players, plan.groups).await?;
    let calm = watch_renewals(cluster, &mut players, plan.calm).await?;
    Ok((players, calm))
}

/// Waits until each group has a lease, and all its standbys are heirs.
async fn wait_until_whole(cluster: &mut Cluster, players: &mut Players, groups: u32) -> anyhow::Result<()> {
    let (client, standbys) = (client(cluster, &cluster.living())?, cluster.regions() - 1);
    let mut progress = Progress::begin("a primary and heirs for each");
    let start = Instant::now();
    let mut most_ready = 0;
    let mut advanced = start;
    loop {
        players.check_alive(cluster)?;
        let leased = players.leases()?.held_at(now_ns());
        // If the nodes are too busy to answer, no group counts as whole.
        let known = client.groups().await.unwrap_or_default();
        let whole = known.iter().filter(|group| group.succession.len() == standbys).count();
        let state = format!("{leased} leases, {whole} groups with all heirs");
        if leased.min(whole) > most_ready {
            most_ready = leased.min(whole);
            advanced = Instant::now();
        }
        let is_stagnant = most_ready > 0 && advanced.elapsed() > STAGNANT;
        if most_ready == groups as usize || is_stagnant || start.elapsed() > WHOLE {
            progress.done(state);
            return Ok(());
        }
        progress.tell(state);
        tokio::time::sleep(POLL).await;
    }
}

async fn watch_renewals(
    cluster: &mut Cluster,
    players: &mut Players,
    calm: Duration,
) -> anyhow::Result<Calm> {
    let progress = Progress::begin(format!("renewals for {} s", calm.as_secs()));
    let links = || Ok::<_, anyhow::Error>(used(std::process::id())?.cpu);
    let (start, from_ns) = (Instant::now(), now_ns());
    let before = (used_by_nodes(cluster)?, players.used()?, links()?);
    cluster.forget_lateness();
    tokio::time::sleep(calm).await;
    let (elapsed, to_ns) = (start.elapsed(), now_ns());
    let links_late_ms = cluster.lateness().p999_ms;
    let after = (used_by_nodes(cluster)?, players.used()?, links()?);
    players.check_alive(cluster)?;

    let leases = players.leases()?;
    let (in_time, late) = leases.renewals(from_ns, to_ns);
    let all = in_time + late;
    let kept = leases.kept(from_ns, to_ns);
    progress.done(format!("{late} of {all} came too late, {kept} groups kept their lease"));
    let per_s = |before: &[Duration], after: &[Duration]| -> Vec<f64> {
        before.iter().zip(after).map(|(before, after)| ms_per_s(*before, *after, elapsed)).collect()
    };
    Ok(Calm {
        leased: leases.held_at(to_ns),
        kept,
        overloaded_nodes: overloaded_nodes(cluster).await.ok(),
        renewals_per_s: all as f64 / elapsed.as_secs_f64(),
        renewed_in_time_percent: 100.0 * in_time as f64 / all.max(1) as f64,
        nodes_cpu_ms_per_s: per_s(&before.0, &after.0),
        node_rss_mb: largest_mb(cluster, node_rss)?,
        node_disk_mb: largest_mb(cluster, node_disk)?,
        agents_cpu_ms_per_s: per_s(&before.1, &after.1),
        links_cpu_ms_per_s: ms_per_s(before.2, after.2, elapsed),
        links_late_ms,
    })
}

fn largest_mb(cluster: &Cluster, bytes: fn(&Cluster, usize) -> anyhow::Result<u64>) -> anyhow::Result<f64> {
    (0..cluster.regions()).try_fold(0.0, |most, region| Ok((bytes(cluster, region)? as f64 / 1e6).max(most)))
}

fn node_rss(cluster: &Cluster, region: usize) -> anyhow::Result<u64> {
    Ok(used(cluster.pid(region, Process::Node).context("a node does not run")?)?.rss)
}

fn node_disk(cluster: &Cluster, region: usize) -> anyhow::Result<u64> {
    let dir = cluster.data_dir(region).with_file_name("node");
    let line = processes::output(Command::new("du").args(["-s", "-B1"]).arg(dir), "du")?;
    Ok(line.split('\t').next().unwrap_or_default().parse()?)
}

async fn overloaded_nodes(cluster: &Cluster) -> anyhow::Result<usize> {
    let status = client(cluster, &cluster.living())?.status(&[group(0)?]).await?;
    Ok(status.problems.iter().filter(|problem| problem.kind == ProblemKind::NodeOverloaded).count())
}

/// Loses the region, and waits until each of its groups has another primary with a lease. Watches the leases of
/// the other groups for at least `watched`.
async fn lose_region(
    cluster: &mut Cluster,
    players: &mut Players,
    watched: Duration,
) -> anyhow::Result<AfterLoss> {
    let client = client(cluster, &cluster.living())?;
    let leader = NodeId(LOST as u64 + 1);
    wait::until("moving the Raft leader", ANSWER, async || {
        client.transfer_leader(leader).await.context("no transfer").map(drop)
    })
    .await?;
    let mut progress = Progress::begin(format!("{} is lost", REGIONS[LOST]));
    let loss = cluster.kill_region(LOST)?;
    let start = Instant::now();
    loop {
        tokio::time::sleep(POLL).await;
        players.check_alive(cluster)?;
        let after = players.leases()?.after_loss(LOST, loss.at_ns, now_ns());
        let (replaced, waiting) = (after.replaced_ms.len(), after.waiting);
        let state = format!("{replaced} groups have a new primary, {waiting} have none");
        let limit = if waiting == 0 { watched } else { REPLACED };
        if start.elapsed() > limit {
            progress.done(state);
            return Ok(after);
        }
        progress.tell(state);
    }
}
