//! Measures how long after a decision each watcher hears of it. Many watchers watch one node, each over its
//! own connection.
//!
//! The decision is the moment when a majority of witnesses has voted, according to their audit files. There
//! are no distances between the regions: the figures show the cost of nodes and watchers, not the latency of
//! links.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures::StreamExt;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use regent_client::{Event, Options};
use serde::Serialize;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::report::{Row, quantile};
use crate::clock::{ms_between, now_ns};
use crate::cluster::Cluster;
use crate::cluster::admin::group;
use crate::cluster::certificates::Caller;
use crate::cluster::topology::{REGIONS, RoundTrips};
use crate::demo::setup;
use crate::terminal::Progress;
use crate::timeline;
use crate::wait;

const PATIENCE: Duration = Duration::from_secs(60);
/// The watched node. It is a follower, like two of the three nodes.
const WATCHED: usize = 1;
/// The time until a decision is in the audit files. A separate thread writes them.
const AUDITED: Duration = Duration::from_millis(500);

/// One decision.
#[derive(Serialize)]
pub struct Figures {
    pub epoch: u64,
    pub watchers: usize,
    /// From the decision until the watched node knew of it.
    pub node_ms: f64,
    /// From the decision until half of the watchers knew of it.
    pub median_ms: f64,
    /// From the decision until 99 % of the watchers knew of it.
    pub p99_ms: f64,
    /// From the decision until all watchers knew of it.
    pub last_ms: f64,
}

impl Row for Figures {
    fn cells(&self) -> Vec<(&'static str, String)> {
        vec![
            ("decision", format!("epoch {}", self.epoch)),
            ("watchers", self.watchers.to_string()),
            ("node ms", format!("{:.1}", self.node_ms)),
            ("median ms", format!("{:.1}", self.median_ms)),
            ("p99 ms", format!("{:.1}", self.p99_ms)),
            ("last ms", format!("{:.1}", self.last_ms)),
        ]
    }
}

type Told = mpsc::UnboundedReceiver<(u64, u64)>;

/// Moves the primary repeatedly while all watchers are connected.
pub async fn measure(watchers: usize, trials: usize) -> anyhow::Result<Vec<Figures>> {
    allow_connections(watchers as u64)?;
    let (mut cluster, _) = setup::start(RoundTrips::NONE).await?;
    let (mut told, _watching) = watch(&cluster, watchers).await?;
    let mut figures = Vec::new();
    for _ in 0..trials {
        let view = cluster.until_whole("calm", PATIENCE).await?;
        let to = view.heir.context("a whole group has an heir")?;
        let progress = Progress::begin(format!("{watchers} watchers, primary to {}", REGIONS[to]));
        let since_ns = now_ns();
        wait::until("moving the primary", PATIENCE, async || cluster.switchover(to).await).await?;
        let times = times(&mut told, watchers, view.epoch).await?;
        tokio::time::sleep(AUDITED).await;
        let done = of_decision(&cluster, since_ns, times)?;
        progress.done(format!("all told in {:.1} ms", done.last_ms));
        figures.push(done);
    }
    Ok(figures)
}

/// Each watcher is one open file in the harness and one in the node. The nodes inherit the limit.
fn allow_connections(watchers: u64) -> anyhow::Result<()> {
    let needed = watchers + 500;
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE).context("cannot read the limit of open files")?;
    ensure!(
        needed <= hard,
        "{watchers} watchers need {needed} open files, allowed are {hard}: see `ulimit -Hn`"
    );
    let raised = setrlimit(Resource::RLIMIT_NOFILE, soft.max(needed), hard).map_err(io::Error::from);
    raised.with_context(|| format!("cannot allow {needed} open files"))
}

/// Starts the watchers. Returns when each of them has received the present state.
async fn watch(cluster: &Cluster, watchers: usize) -> anyhow::Result<(Told, JoinSet<()>)> {
    let progress = Progress::begin(format!("{watchers} connections"));
    let (tell, mut told) = mpsc::unbounded_channel();
    let mut watching = JoinSet::new();
    for _ in 0..watchers {
        let client = cluster.client(Caller::Reader, [cluster.node(WATCHED)], Options::default())?;
        let mut events = client.watch([group()?]);
        let tell = tell.clone();
        watching.spawn(async move {
            while let Some(event) = events.next().await {
                let epoch = match event {
                    Ok(Event::Present(assignment) | Event::Changed { assignment, .. }) => assignment.epoch.0,
                    _ => continue,
                };
                if tell.send((epoch, now_ns())).is_err() {
                    return;
                }
            }
        });
    }
    times(&mut told, watchers, 0).await?;
    progress.done("each told the present state");
    Ok((told, watching))
}

/// Waits until all watchers have heard of the same epoch above `above`. Returns this epoch, and when each
/// watcher heard of it.
async fn times(told: &mut Told, watchers: usize, above: u64) -> anyhow::Result<(u64, Vec<u64>)> {
    let mut of_epochs: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
    loop {
        let Ok(heard) = timeout(PATIENCE, told.recv()).await else {
            let counts: BTreeMap<_, _> =
                of_epochs.iter().map(|(epoch, times)| (epoch, times.len())).collect();
            bail!("not all of {watchers} watchers were told within {PATIENCE:?}; told by epoch: {counts:?}");
        };
        let (epoch, at_ns) = heard.context("the watchers ended")?;
        if epoch <= above {
            continue;
        }
        let times = of_epochs.entry(epoch).or_default();
        times.push(at_ns);
        if times.len() == watchers {
            return Ok((epoch, std::mem::take(times)));
        }
    }
}

fn of_decision(cluster: &Cluster, since_ns: u64, (epoch, times): (u64, Vec<u64>)) -> anyhow::Result<Figures> {
    let events = timeline::read(&cluster.audit_files(), since_ns, now_ns());
    let of_epoch = |name: &'static str| {
        events.iter().filter(move |event| event.event == name && event.epoch == Some(epoch))
    };
    let majority = cluster.regions() / 2;
    let decided = of_epoch("vote").nth(majority).context("a decision has the votes of a majority")?.t_ns;
    let knew = of_epoch("decided").find(|event| event.region == REGIONS[WATCHED]);
    let told: Vec<f64> = times.iter().map(|at| ms_between(decided, *at)).collect();
    Ok(Figures {
        epoch,
        watchers: told.len(),
        node_ms: ms_between(decided, knew.context("the watched node knew of the decision")?.t_ns),
        median_ms: quantile(&told, 0.5),
        p99_ms: quantile(&told, 0.99),
        last_ms: quantile(&told, 1.0),
    })
}
