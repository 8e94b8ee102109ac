//! `regent-chaos union`: all regions write and home migrates, while faults follow each other.

use super::bulk;
use super::faults::Fault;
use super::load::Load;
use super::shop::Mix;
use super::stage::{ALL, FOURTH, Layout, Stage};
use super::storage::Storage;
use super::verdict::judge;
use crate::cluster::topology::RoundTrips;
use anyhow::{Context, ensure};
use clap::ValueEnum;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use std::time::{Duration, Instant};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

/// Writes must be everywhere at the checkpoint after the next, or soon after.
const CHECKPOINT: Duration = Duration::from_secs(30);
/// The region of the long transaction.
const HOLDER: usize = 1;

#[derive(clap::Args)]
pub struct Args {
    /// How long the regions write
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    seconds: u64,
    /// Chooses the writes, the places of the faults, and their order
    #[arg(long, default_value_t = 1)]
    seed: u32,
    /// These faults, each once and in this order. By default, random ones follow each other all the time
    #[arg(long, value_enum, value_delimiter = ',')]
    faults: Vec<Fault>,
    /// Transactions a second, in each region
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    rate: u32,
    /// The number of nodes in each region
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=3))]
    nodes: u64,
    /// Round trips in ms: us-east to us-west, us-east to eu-west, us-west to eu-west
    #[arg(long, default_value = "60,80,140", value_name = "A,B,C", value_parser = RoundTrips::parse)]
    rtt: RoundTrips,
    /// Keep batches and tombstones only this long, such as 30s. In a run of 15 times that, storage must become flat
    #[arg(long, value_name = "SPAN", value_parser = humantime::parse_duration)]
    retention: Option<Duration>,
    /// Begin with a transaction in us-west that keeps its snapshot this long, such as 10m
    #[arg(long, value_name = "SPAN", value_parser = humantime::parse_duration)]
    hold: Option<Duration>,
    /// Update 20,000 rows in one transaction at this interval, such as 20s, in each region in turn
    #[arg(long, value_name = "SPAN", value_parser = humantime::parse_duration)]
    bulk: Option<Duration>,
}

/// Returns whether the regions have all that they should.
pub async fn run(args: Args) -> anyhow::Result<bool> {
    crate::cluster::priority::follow_units();
    let has_fourth_region = args.faults.is_empty() || args.faults.contains(&Fault::Membership);
    let layout = Layout { nodes_in_region: args.nodes, has_fourth_region, ..Layout::new(args.rtt) };
    let verdict = Stage::run(layout, async |stage| play(stage, &args).await).await;
    println!("seed {}: {}", args.seed, verdict.with_context(|| format!("seed {}", args.seed))?);
    Ok(true)
}

async fn play(stage: &mut Stage, args: &Args) -> anyhow::Result<String> {
    stage.cluster.set_link_tick(super::speed::LINK_TICK)?;
    let mut load = Load::new(stage, Mix::Ordinary, args.seed.into(), args.rate)?;
    if args.bulk.is_some() {
        bulk::create(stage).await?;
    }
    stage.create_shop(&mut load, args.bulk.map_or("", |_| bulk::RULE)).await?;
    let deliveries = args.bulk.map(|pause| bulk::start(stage, pause));
    let mut storage = Storage::new(stage, args.retention).await?;
    let transaction = hold_snapshot(stage, args.hold.unwrap_or_default()).await?;
    load.start_migrations(stage, Duration::from_secs(8), args.hold.unwrap_or_default());
    let mut random = StdRng::seed_from_u64(args.seed.into());
    let mut faults: Vec<Fault> = args.faults.iter().rev().copied().collect();
    let end = Instant::now() + Duration::from_secs(args.seconds);
    let mut checked_at = Instant::now();
    let mut tokens = stage.tokens().await?;
    while Instant::now() < end || !(args.faults.is_empty() || faults.is_empty()) {
        sleep(Duration::from_millis(random.random_range(500..4_000))).await;
        if args.faults.is_empty() && faults.is_empty() {
            faults = Fault::value_variants().to_vec();
            faults.shuffle(&mut random);
        }
        if let Some(fault) = faults.pop() {
            let mortal = if transaction.is_finished() { &ALL[1..] } else { &ALL[HOLDER + 1..] };
            Box::pin(fault.happen(stage, &mut load, mortal, &mut random)).await?;
        }
        stage.cluster.check_alive()?;
        load.account().check()?;
        if checked_at.elapsed() > CHECKPOINT {
            stage.await_tokens(&tokens).await?;
            tokens = stage.tokens().await?;
            checked_at = Instant::now();
            let size = storage.sample(stage).await?;
            let counts = load.account().summary();
            load.announce(&format!("so far {counts}; {size}"));
        }
    }
    transaction.await?.context("the long transaction has failed")?;
    drop(deliveries);
    let account = load.stop().await?;
    ensure!(account.migrations > 0, "no migration has succeeded");
    let mut verdict = judge(stage, &account).await?;
    if args.bulk.is_some() {
        verdict += &format!("; {} large transactions are whole", bulk::check(stage).await?);
    }
    if stage.members.contains(&FOURTH) {
        stage.remove_region(FOURTH).await?;
    }
    let growth = storage.check().context(verdict.clone())?;
    Ok(format!("{verdict}; {growth}"))
}

/// The snapshot keeps dead rows in all of Regent's queues, and locks no table.
async fn hold_snapshot(
    stage: &Stage,
    span: Duration,
) -> anyhow::Result<AbortOnDropHandle<anyhow::Result<()>>> {
    let client = stage.connect(HOLDER).await?;
    client.batch_execute("begin isolation level repeatable read read only; select 1").await?;
    Ok(AbortOnDropHandle::new(tokio::spawn(async move {
        sleep(span).await;
        Ok(client.batch_execute("commit").await?)
    })))
}
