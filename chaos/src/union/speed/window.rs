//! One run of pgbench at a steady rate in all regions.

use super::cpu::{Snapshot, Usage};
use super::lag::{self, WhenLate};
use super::peak::Passed;
use super::site::Site;
use crate::pgbench::Running;
use crate::union::stage::ALL;
use anyhow::ensure;
use futures::future::try_join_all;

/// With more of a backlog at its end, a run has left too much of its cost unmeasured.
const BEHIND_MS: f64 = 2_000.0;

pub struct Work {
    /// It can use the variables `region` and `turn`. The latter begins at 0.
    pub script: String,
    /// pgbench's query mode.
    pub protocol: &'static str,
    /// Transactions a second in each region.
    pub rate: u32,
    pub warm_up_seconds: u32,
    pub seconds: u32,
    pub when_late: WhenLate,
}

pub struct Window {
    pub usage: Usage,
    /// Of all regions.
    pub transactions: f64,
    /// What the clients of a region have reached, on average.
    pub rate: f64,
    /// Whether that is below the offered rate.
    pub is_saturated: bool,
    pub lags_ms: Vec<f64>,
}

impl Work {
    /// Fails if a client gets an error, or replication falls behind.
    pub async fn run(&self, site: &Site) -> anyhow::Result<Window> {
        site.settle().await?;
        let meters = site.meters().await?;
        let script = site.dir.join("work.sql");
        std::fs::write(&script, &self.script)?;
        let options =
            format!("-c4 -M{} -R{} --max-tries=5 -Dturn=0 -f{}", self.protocol, self.rate, script.display());
        let mut pgbenches = try_join_all(ALL.map(|region| start(site, region, &options))).await?;
        let pids: Vec<u32> = pgbenches.iter().filter_map(Running::pid).collect();
        count(&mut pgbenches, self.warm_up_seconds).await?;
        let before = Snapshot::take(site, &meters, &pids).await?;
        let load = async {
            let done = count(&mut pgbenches, self.seconds).await?;
            anyhow::Ok((done, Snapshot::take(site, &meters, &pids).await?.since(before)))
        };
        let ((done, usage), lags_ms) =
            tokio::try_join!(load, lag::measure(&meters, self.seconds, self.when_late))?;
        for summary in try_join_all(pgbenches.into_iter().map(Running::finish)).await? {
            ensure!(
                summary.errors == 0,
                "pgbench got {} errors: {}",
                summary.errors,
                summary.messages.join("\n")
            );
        }
        let offered = f64::from(self.rate * self.seconds) * ALL.len() as f64;
        // pgbench's schedule is a Poisson process, whose standard deviation is the root of its mean.
        let is_saturated = done <= f64::max(0.99 * offered - 4.0 * offered.sqrt(), 0.0);
        let rate = f64::from(self.rate) * done / offered;
        let last_ms = lags_ms.last().copied().unwrap_or(f64::INFINITY);
        ensure!(last_ms < BEHIND_MS, "replication fell {last_ms:.0} ms behind");
        Ok(Window {
            transactions: done / f64::from(self.seconds) * usage.seconds,
            rate,
            is_saturated,
            usage,
            lags_ms,
        })
    }
}

impl Passed for Window {
    fn saturated_at(&self) -> Option<u32> {
        self.is_saturated.then_some(self.rate as u32)
    }
}

async fn start(site: &Site, region: usize, options: &str) -> anyhow::Result<Running> {
    Running::start(&site.postgres_bin, &site.url(region, "shop"), &format!("{options} -Dregion={region}"))
        .await
}

/// The transactions of the next seconds.
async fn count(pgbenches: &mut [Running], seconds: u32) -> anyhow::Result<f64> {
    let mut transactions = 0.0;
    for _ in 0..seconds {
        for pgbench in pgbenches.iter_mut() {
            transactions += pgbench.next_second().await?;
        }
    }
    Ok(transactions)
}
