//! Measures a union while its clients make payments. Each result prints as a sentence.

use super::demo::RATE;
use super::load::{Account, Load};
use super::shop::TOKENS;
use super::stage::{Stage, until};
use super::verdict::numbers;
use crate::clock::now_ns;
use crate::cluster::topology::REGIONS;
use anyhow::ensure;
use nix::sys::signal::Signal;
use std::fmt;
use std::time::{Duration, SystemTime};
use tokio::time::sleep;

/// Transactions a second in a region that is destroyed.
const RATE_BEFORE_LOSS: u32 = 100;
/// The p99 of the replication lag has to stay below this.
pub const LAG_LIMIT_MS: f64 = 500.0;

pub struct Lag {
    median_ms: i32,
    pub p99_ms: i32,
    arrivals: usize,
}

/// The acknowledged writes that a destroyed region has taken with it.
pub struct LostWrites {
    count: usize,
    pub oldest_ms: u64,
}

impl fmt::Display for Lag {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Lag { median_ms, p99_ms, arrivals } = self;
        write!(out, "replication lag: median {median_ms} ms, p99 {p99_ms} ms, of {arrivals} arrivals")
    }
}

impl fmt::Display for LostWrites {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LostWrites { count, oldest_ms } = self;
        write!(
            out,
            "{count} writes of its last {oldest_ms} ms are missing until it returns, at {RATE_BEFORE_LOSS} a second"
        )
    }
}

/// From the insert of each payment to the commit that applies it in each other region. All servers share one clock.
pub async fn lag(stage: &Stage, span: Duration) -> anyhow::Result<Lag> {
    stage.settle().await?;
    let start = SystemTime::now();
    sleep(span).await;
    stage.settle().await?;
    let mut millis: Vec<i32> = Vec::new();
    for &region in &stage.members {
        let query = format!(
            "select (1000 * extract(epoch from pg_xact_commit_timestamp(xmin) - paid))::int from payment
             where paid between $1 and $2 and token / {TOKENS} <> {region}"
        );
        let rows = stage.connect(region).await?.query(&query, &[&start, &(start + span)]).await?;
        millis.extend(rows.iter().map(|row| row.get::<_, i32>(0)));
    }
    ensure!(!millis.is_empty(), "no payment was made in {span:?}");
    millis.sort_unstable();
    let [median_ms, p99_ms] = [50, 99].map(|percent| millis[millis.len() * percent / 100]);
    Ok(Lag { median_ms, p99_ms, arrivals: millis.len() })
}

/// The database of a region falls silent while all clients write through proxies. It is back afterwards.
/// Its clients have the present rate of `load`, and the others that of the demo.
pub async fn write_gaps(stage: &mut Stage, load: &Load, region: usize) -> anyhow::Result<String> {
    let machine = stage.primary(region).await?;
    let is_local = format!(
        "select id % 64 = regent.region() from payment where token < {region} * {TOKENS}::int8 + {TOKENS} order by token desc limit 1"
    );
    load.until_written(region, 10).await?;
    until("the clients write in their own region", async || {
        ensure!(stage.as_superuser(region, &is_local).await? == "t", "those of {} do not", REGIONS[region]);
        Ok(())
    })
    .await?;
    load.until_written(region, 10).await?;
    let start_ns = now_ns();
    stage.signal(machine, Signal::SIGSTOP)?;
    load.until_written(region, 10).await?;
    let own = longest_gap_ms(&load.account(), region, start_ns);
    let others = stage.members.iter().filter(|other| **other != region);
    let others = others.map(|other| longest_gap_ms(&load.account(), *other, start_ns)).max().unwrap_or(0);
    stage.kill(machine)?;
    stage.start_machine(machine)?;
    stage.settle().await?;
    Ok(format!(
        "write gap {own} ms, with a write due every {} ms; elsewhere {others} ms, with one every {} ms",
        1000 / load.rate,
        1000 / RATE
    ))
}

/// The longest time without an acknowledgement that has ended after `start_ns`, or lasts until now.
fn longest_gap_ms(account: &Account, region: usize, start_ns: u64) -> u64 {
    let times: Vec<u64> =
        account.of_region(region).map(|(_, receipt)| receipt.at_ns).chain([now_ns()]).collect();
    times
        .windows(2)
        .filter(|pair| pair[1] > start_ns)
        .map(|pair| (pair[1] - pair[0]) / 1_000_000)
        .max()
        .unwrap_or(0)
}

/// Destroys a region together with the data on its links, and counts what the first region never gets. The region is back
/// afterwards, with clients that use no proxy.
pub async fn lost_writes(stage: &mut Stage, load: &mut Load, region: usize) -> anyhow::Result<LostWrites> {
    load.stop_writer(region).await?;
    let usual_rate = std::mem::replace(&mut load.rate, RATE_BEFORE_LOSS);
    load.start_writer(region, stage.application(region));
    load.rate = usual_rate;
    load.until_written(region, 3 * RATE_BEFORE_LOSS as usize).await?;
    let loss = stage.cluster.kill_region(region)?;
    load.stop_writer(region).await?;
    let members = stage.members.clone();
    stage.members.retain(|member| *member != region);
    stage.settle().await?;
    let present = numbers(&stage.as_superuser(0, "select token from payment").await?);
    // The processes outlive their links by a moment.
    let ages_ns: Vec<u64> = load
        .account()
        .of_region(region)
        .filter(|(token, _)| !present.contains(*token))
        .filter_map(|(_, receipt)| loss.at_ns.checked_sub(receipt.at_ns))
        .collect();
    stage.cluster.restore_region(region)?;
    stage.members = members;
    stage.settle().await?;
    load.start_writer(region, stage.application(region));
    let oldest_ms = ages_ns.iter().max().unwrap_or(&0) / 1_000_000;
    Ok(LostWrites { count: ages_ns.len(), oldest_ms })
}
