//! How much longer writes stop behind HAProxy than for writers that find the primary themselves. Both write at the
//! same time, in a region that survives.

use std::time::Duration;

use anyhow::ensure;
use serde::Serialize;

use super::report::Row;
use crate::clock::now_ns;
use crate::cluster::Cluster;
use crate::cluster::faults::Kind;
use crate::cluster::haproxy::HaProxy;
use crate::cluster::topology::{REGIONS, RoundTrips};
use crate::demo::fault::{HOME, bring_home};
use crate::demo::figures::{Spread, longest_silence};
use crate::demo::setup;
use crate::history::History;
use crate::terminal::Progress;
use crate::wait;
use crate::workload::{Clients, Workload};

const SURVIVOR: usize = 1;
/// The name of the writers behind HAProxy.
const BEHIND: &str = "haproxy";
/// Rows that both kinds of writers need before a loss, and after it.
const ROWS: usize = 20;
const PATIENCE: Duration = Duration::from_secs(120);

#[derive(Serialize)]
pub struct Figures {
    pub region: &'static str,
    /// One for each loss.
    pub gaps: Vec<Gaps>,
}

#[derive(Serialize)]
pub struct Gaps {
    pub direct_ms: f64,
    pub behind_haproxy_ms: f64,
}

impl Row for Figures {
    fn cells(&self) -> Vec<(&'static str, String)> {
        let direct = Spread::of(self.gaps.iter().map(|gaps| gaps.direct_ms));
        let behind = Spread::of(self.gaps.iter().map(|gaps| gaps.behind_haproxy_ms));
        let difference = Spread::of(self.gaps.iter().map(|gaps| gaps.behind_haproxy_ms - gaps.direct_ms));
        vec![
            ("region", self.region.to_owned()),
            ("losses", self.gaps.len().to_string()),
            ("median gap, ms: direct", format!("{:.0}", direct.median)),
            ("behind HAProxy", format!("{:.0}", behind.median)),
            ("difference", format!("{:.0}", difference.median)),
            ("largest difference", format!("{:.0}", difference.worst)),
        ]
    }
}

/// The primary's region is killed `trials` times, and frozen as often.
pub async fn measure(round_trips: RoundTrips, trials: usize) -> anyhow::Result<Vec<Figures>> {
    let (mut cluster, account) = setup::start(round_trips).await?;
    let haproxy = HaProxy::start(&cluster, SURVIVOR)?;
    let history = cluster.new_history()?;
    let behind = Clients { region: BEHIND, instances: vec![haproxy.writes], ..cluster.writers(SURVIVOR) };
    let _writing = Workload::start(vec![cluster.writers(SURVIVOR), behind], &account, &history);
    let mut rows = Vec::new();
    for (region, kind) in [("killed", Kind::KillRegion), ("frozen", Kind::FreezeRegion)] {
        let mut gaps = Vec::new();
        for trial in 1..=trials {
            let progress = Progress::begin(format!("region {region}, {trial} of {trials}"));
            let measured = lose_region(&mut cluster, &history, kind).await?;
            let Gaps { direct_ms, behind_haproxy_ms } = measured;
            progress.done(format!("{direct_ms:.0} ms, and {behind_haproxy_ms:.0} ms behind HAProxy"));
            gaps.push(measured);
        }
        rows.push(Figures { region, gaps });
    }
    Ok(rows)
}

async fn lose_region(cluster: &mut Cluster, history: &History, kind: Kind) -> anyhow::Result<Gaps> {
    bring_home(cluster, HOME, PATIENCE).await?;
    until_both_write(history, now_ns()).await?;
    let loss = cluster.inject(kind, HOME)?;
    until_both_write(history, now_ns()).await?;
    let (writes, window) = (history.writes(), loss.at_ns..now_ns());
    let [direct_ms, behind_haproxy_ms] =
        [REGIONS[SURVIVOR], BEHIND].map(|client| longest_silence(&writes, Some(client), window.clone()));
    cluster.undo(kind, HOME)?;
    cluster.until_whole("streaming again", PATIENCE).await?;
    Ok(Gaps { direct_ms, behind_haproxy_ms })
}

async fn until_both_write(history: &History, since_ns: u64) -> anyhow::Result<()> {
    wait::until("waiting for writes", PATIENCE, async || {
        for client in [REGIONS[SURVIVOR], BEHIND] {
            let rows = history.count(|write| write.client == client && write.invoked_ns > since_ns);
            ensure!(rows >= ROWS, "the writers {client} have written {rows} rows");
        }
        Ok(())
    })
    .await
}
