//! `regent-chaos demo --union`: a running database becomes a union, grows, loses a region in three ways, and ends equal.

use super::figures::{self, LAG_LIMIT_MS, Lag};
use super::load::Load;
use super::membership::HYBRID;
use super::shop::Mix;
use super::stage::{FOURTH, Layout, Stage, UNION};
use super::verdict::judge;
use crate::cluster::topology::{REGIONS, RoundTrips, address};
use crate::cluster::ways::Ways;
use crate::terminal::{Progress, bold, dim, shell_word, verdict};
use std::time::Duration;
use tokio_postgres::Config;

const VICTIM: usize = 2;
/// Transactions a second in each region.
pub(super) const RATE: u32 = 25;

/// With `stays`, the regions stay up afterwards, until Ctrl-C.
pub async fn run(round_trips: RoundTrips, stays: bool) -> anyhow::Result<bool> {
    println!(
        "{}\n",
        bold(format!("All regions write the same rows, with round trips of {} ms", round_trips.words()))
    );
    let progress = Progress::begin("four regions start");
    Stage::run(Layout { has_fourth_region: true, ..Layout::new(round_trips) }, async move |stage| {
        progress.done("each has a node and a group of its own");
        let mut load = Load::new(stage, Mix::Payments, 1, RATE)?;
        let lag = grow(stage, &mut load).await?;
        let proxies = lose_region(stage, &mut load).await?;
        let progress = Progress::begin("the dumps are compared");
        progress.done(judge(stage, &load.stop().await?).await?);
        println!("\n{}\n{}", dim("$ regent union status"), stage.regent("union status").await?.text);
        let is_timely = judge_lag(&lag, round_trips);
        if stays {
            how_to_try(stage, &proxies);
            std::future::pending::<()>().await;
        }
        Ok(is_timely)
    })
    .await
}

/// Over longer distances than the usual ones, the network alone may exceed the limit.
fn judge_lag(lag: &Lag, round_trips: RoundTrips) -> bool {
    let is_timely = f64::from(lag.p99_ms) < LAG_LIMIT_MS;
    let relation = if is_timely { "under" } else { "not under" };
    let outcome = verdict(is_timely, format!("{} ms, {relation} {LAG_LIMIT_MS} ms", lag.p99_ms));
    println!("p99 replication lag at {RATE} transactions a second in each region: {outcome}\n");
    is_timely || round_trips.longest_ms() > RoundTrips::USUAL.longest_ms()
}

async fn grow(stage: &mut Stage, load: &mut Load) -> anyhow::Result<Lag> {
    let progress = Progress::begin("a running shop becomes a union");
    stage.create_shop(load, "--hub us-east").await?;
    progress.done("regent union create shop --from shop-us-east --groups shop-us-west,shop-eu-west ...");

    let progress = Progress::begin(format!("{} joins under load", REGIONS[FOURTH]));
    stage.add_region(FOURTH).await?;
    stage.insist(&format!("union set {UNION} {HYBRID}")).await?;
    load.start_writer(FOURTH, stage.application(FOURTH));
    progress.done(format!("hybrid topology: {HYBRID}"));

    let progress = Progress::begin("all write the same 100 accounts");
    let lag = figures::lag(stage, Duration::from_secs(15)).await?;
    progress.done(&lag);
    Ok(lag)
}

/// Returns how to connect to the proxy of each region.
async fn lose_region(stage: &mut Stage, load: &mut Load) -> anyhow::Result<Vec<Config>> {
    let victim = REGIONS[VICTIM];
    let progress = Progress::begin(format!("{victim} loses power"));
    progress.done(figures::lost_writes(stage, load, VICTIM).await?);

    let progress = Progress::begin("each region gets a proxy");
    let mut proxies = Vec::new();
    for region in 0..=FOURTH {
        let proxy = stage.add_proxy(region).await?;
        load.stop_writer(region).await?;
        load.start_writer(region, proxy.clone());
        proxies.push(proxy);
    }
    progress.done("its clients know only that address");

    let progress = Progress::begin(format!("{victim} loses its database"));
    progress.done(figures::write_gaps(stage, load, VICTIM).await?);

    let progress = Progress::begin(format!("{victim} is cut off"));
    stage.cluster.cut(&Ways::Around(VICTIM))?;
    load.start_migrations(stage, Duration::ZERO, Duration::ZERO);
    load.until_migrated(3).await?;
    load.stop_migrations().await?;
    load.until_written(VICTIM, 20).await?;
    stage.cluster.heal(&Ways::Around(VICTIM))?;
    progress.done("it keeps writing while us-east changes the schema");
    Ok(proxies)
}

fn how_to_try(stage: &Stage, proxies: &[Config]) {
    println!("{}", bold("Try it in another terminal. Ctrl-C ends everything."));
    for (name, value) in stage.cluster.variables_of_admin() {
        println!("  export {name}={}", shell_word(&value));
    }
    println!("  {} union status", shell_word(&stage.cluster.run_dir().program("regent").to_string_lossy()));
    for (region, proxy) in proxies.iter().enumerate() {
        println!(
            "  psql postgresql://app:app@{}:{}/{UNION}   # {}",
            address(region),
            proxy.get_ports()[0],
            REGIONS[region]
        );
    }
}
