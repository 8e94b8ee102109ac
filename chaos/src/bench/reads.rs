//! Measures GetPrimary, LOCAL and LINEARIZABLE: calls a second at one node that is bound to one processor,
//! and the latency of the calls.

use std::time::{Duration, Instant};

use anyhow::Context;
use regent_client::{Client, Consistency};
use serde::Serialize;
use tokio::task::JoinSet;
use tokio::time::sleep_until;

use super::idle::used;
use super::processor::{Processors, bind};
use super::report::{Row, quantile};
use crate::cluster::admin::group;
use crate::cluster::certificates::Caller;
use crate::cluster::topology::RoundTrips;
use crate::cluster::{Cluster, Options, Process};
use crate::demo::setup;
use crate::terminal::Progress;

/// Numbers of concurrent callers. Each has its own connection, and waits for each answer.
const CALLERS: [usize; 2] = [1, 64];
const WARM: Duration = Duration::from_secs(1);
const MEASURED: Duration = Duration::from_secs(5);
/// The node that answers. It is a follower, like two of the three nodes.
const ASKED: usize = 1;

#[derive(Serialize)]
pub struct Figures {
    /// The consistency, and the distances between the regions.
    pub call: String,
    #[serde(skip)]
    pub consistency: Consistency,
    pub callers: usize,
    pub per_second: f64,
    /// Answers in a second of the node's processor time.
    pub per_cpu_s: f64,
    pub median_ms: f64,
    pub p99_ms: f64,
    pub failed: usize,
}

impl Row for Figures {
    fn cells(&self) -> Vec<(&'static str, String)> {
        vec![
            ("GetPrimary", self.call.clone()),
            ("callers", self.callers.to_string()),
            ("calls/s", format!("{:.0}", self.per_second)),
            ("median ms", format!("{:.2}", self.median_ms)),
            ("p99 ms", format!("{:.2}", self.p99_ms)),
            ("failed", self.failed.to_string()),
        ]
    }
}

/// Measures without distances first, then with them.
pub async fn measure(distances: RoundTrips) -> anyhow::Result<Vec<Figures>> {
    let mut figures = Vec::new();
    for round_trips in [RoundTrips::NONE, distances] {
        figures.extend(measure_in(Options::over_relays(round_trips), &CALLERS, Duration::ZERO).await?);
    }
    Ok(figures)
}

/// Measures in a new cluster, with each of these numbers of callers. A caller begins at most one call in each `pause`.
pub async fn measure_in(
    options: Options,
    callers: &[usize],
    pause: Duration,
) -> anyhow::Result<Vec<Figures>> {
    let mut figures = Vec::new();
    let (cluster, _) = setup::start_with(options).await?;
    bind(cluster.pid(ASKED, Process::Node).context("its node runs")?, Processors::Measured)?;
    bind(std::process::id(), Processors::Others)?;
    for consistency in [Consistency::Local, Consistency::Linearizable] {
        for callers in callers {
            figures.push(ask(&cluster, consistency, *callers, pause).await?);
        }
    }
    bind(std::process::id(), Processors::All)?;
    Ok(figures)
}

async fn ask(
    cluster: &Cluster,
    consistency: Consistency,
    callers: usize,
    pause: Duration,
) -> anyhow::Result<Figures> {
    let call = words(consistency, cluster.round_trips);
    let progress = Progress::begin(format!("{call}, {callers} at once"));
    let (begin, end) = (Instant::now() + WARM, Instant::now() + WARM + MEASURED);
    let mut asking = JoinSet::new();
    for index in 0..callers {
        let client =
            cluster.client(Caller::Reader, [cluster.node(ASKED)], regent_client::Options::default())?;
        let first = Instant::now() + pause.mul_f64(index as f64 / callers as f64);
        asking.spawn(caller(client, consistency, (first, pause), begin, end));
    }
    let node = cluster.pid(ASKED, Process::Node).context("its node runs")?;
    sleep_until(begin.into()).await;
    let before = used(node)?.cpu;
    sleep_until(end.into()).await;
    let cpu = used(node)?.cpu - before;
    let (mut took, mut failed) = (Vec::new(), 0);
    while let Some(done) = asking.join_next().await {
        let (times, failures) = done??;
        took.extend(times);
        failed += failures;
    }
    let per_second = took.len() as f64 / MEASURED.as_secs_f64();
    progress.done(format!("{per_second:.0} a second"));
    Ok(Figures {
        call,
        consistency,
        callers,
        per_second,
        per_cpu_s: took.len() as f64 / cpu.as_secs_f64(),
        median_ms: quantile(&took, 0.5),
        p99_ms: quantile(&took, 0.99),
        failed,
    })
}

/// Asks repeatedly, or from the first time on with one question in each pause. Returns the latencies and the number of
/// failures within the measured time.
async fn caller(
    client: Client,
    consistency: Consistency,
    (mut next, pause): (Instant, Duration),
    begin: Instant,
    end: Instant,
) -> anyhow::Result<(Vec<f64>, usize)> {
    let (group, mut took, mut failed) = (group()?, Vec::new(), 0);
    while Instant::now() < end {
        if !pause.is_zero() {
            sleep_until(next.into()).await;
            next += pause;
        }
        let start = Instant::now();
        let answer = client.primary(&group, consistency).await;
        if (begin..end).contains(&Instant::now()) {
            match answer {
                Ok(_) => took.push(start.elapsed().as_secs_f64() * 1e3),
                Err(_) => failed += 1,
            }
        }
    }
    Ok((took, failed))
}

fn words(consistency: Consistency, round_trips: RoundTrips) -> String {
    let kind = match consistency {
        Consistency::Local => "LOCAL",
        Consistency::Linearizable => "LINEARIZABLE",
    };
    if round_trips.longest_ms() == 0 {
        format!("{kind}, no distance")
    } else {
        format!("{kind}, {} ms", round_trips.words())
    }
}
