//! `regent-chaos demo --union`: three regions write the same rows, one is cut off and continues, and all end equal.

use super::load::{ROWS, TABLES, Writer, share_all};
use super::stage::{ALL, Layout, Stage, UNION, until};
use super::verdict::judge;
use crate::cluster::topology::{REGIONS, RoundTrips};
use crate::terminal::{Progress, bold, dim, shell_word};
use anyhow::ensure;
use std::time::Duration;

const CUT_OFF: usize = 2;
/// How long each part of the demo writes.
const WRITING: Duration = Duration::from_secs(3);

/// With `stays`, the regions stay up afterwards, until Ctrl-C.
pub async fn run(round_trips: RoundTrips, stays: bool) -> anyhow::Result<bool> {
    println!(
        "{}\n",
        bold(format!("Three regions write the same rows, with round trips of {} ms", round_trips.words()))
    );
    let progress = Progress::begin("three regions start");
    let mut stage =
        Stage::start(Layout { round_trips, nodes_in_region: 1, has_link_certificates: false }).await?;
    progress.done("each has a node and a group of its own");
    let shown = show(&stage).await;
    stage.keeping_logs(shown)?;
    if stays {
        how_to_try(&stage).await?;
        std::future::pending::<()>().await;
    }
    Ok(true)
}

async fn show(stage: &Stage) -> anyhow::Result<()> {
    let progress = Progress::begin("they form a union");
    stage.everywhere(TABLES).await?;
    stage.connect(0).await?.batch_execute(ROWS).await?;
    stage.create_union().await?;
    share_all(stage).await?;
    progress.done(format!("five tables are shared, and {} has sent its rows", REGIONS[0]));

    let progress = Progress::begin("all write the same 100 accounts");
    let writers = ALL.map(|region| Writer::start(stage, region, 1));
    tokio::time::sleep(WRITING).await;
    progress.done(format!("{} transactions", writers.iter().map(Writer::acknowledged).sum::<u64>()));

    let progress = Progress::begin(format!("{} is cut off", REGIONS[CUT_OFF]));
    stage.relays.cut(REGIONS[CUT_OFF]);
    let before = writers[CUT_OFF].acknowledged();
    tokio::time::sleep(WRITING).await;
    until("the region that is cut off writes", async || {
        ensure!(writers[CUT_OFF].acknowledged() > before + 10, "it does not");
        Ok(())
    })
    .await?;
    progress.done(format!("it acknowledges {} more transactions", writers[CUT_OFF].acknowledged() - before));

    let progress = Progress::begin("it is back");
    stage.relays.heal(REGIONS[CUT_OFF]);
    let account = Writer::stop_all(writers).await?;
    progress.done(judge(stage, &account).await?);
    let status = stage.succeed("union status").await?;
    println!("\n{}\n{status}", dim("$ regent union status"));
    Ok(())
}

async fn how_to_try(stage: &Stage) -> anyhow::Result<()> {
    println!("{}", bold("Try it in another terminal. Ctrl-C ends everything."));
    for (name, value) in stage.variables(&ALL) {
        println!("  export {name}={}", shell_word(&value));
    }
    println!("  {} union status", shell_word(&stage.program("regent").to_string_lossy()));
    for region in ALL {
        let address = stage.machines[stage.primary(region).await?].address;
        println!("  psql postgresql://app:app@{address}/{UNION}   # {}", REGIONS[region]);
    }
    Ok(())
}
