//! `regent-chaos recovery`: restore, reinit, forced failover and rejoin among random faults.
//!
//! A run is a series of [episodes](episode) on one [cluster](stage) with one [archive](backup). Each [plays](play) a
//! command or a fault while clients write. Then the [operator] does only what the status advises until the group is
//! healthy, and the [ledger] accounts for every row. With `--repository`, the episodes are faults of a backup
//! [repository] instead.

mod backup;
mod episode;
mod ledger;
mod operator;
mod play;
mod repository;
mod stage;
mod tally;

use std::time::{Duration, Instant};

use anyhow::Context;
use rand::SeedableRng;
use rand::rngs::StdRng;
use regent_core::log::replication::Mode;

use episode::Episode;
use stage::{Layout, Stage};

/// A run of this length completes and interrupts each command at least [`QUOTA`] times, even if that takes longer.
const FULL_MINUTES: u64 = 20;
const QUOTA: usize = 3;

#[derive(clap::Args)]
pub struct Args {
    /// The nodes in each region. Every region has one instance
    #[arg(long, value_enum, default_value = "1+1+1")]
    nodes: Layout,
    /// How long episodes begin. From 20 on, each command must be completed and interrupted three times, or each fault
    /// of the repository must happen once
    #[arg(long, default_value_t = FULL_MINUTES, value_parser = clap::value_parser!(u64).range(1..=1_440))]
    minutes: u64,
    /// Chooses the episodes and their order
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Only these, in this order: fault, restore, reinit, failover, rejoin, or a command with -interrupted
    #[arg(long, value_name = "NAME[:SEED],...", value_delimiter = ',', conflicts_with_all = ["minutes", "seed", "repository"])]
    episodes: Vec<Episode>,
    /// The replication mode, like sync or 'bounded 100ms'. Default: async, but with --repository these three in turn
    #[arg(long)]
    mode: Option<Mode>,
    #[command(flatten)]
    backups: repository::Args,
}

pub async fn run(args: Args) -> anyhow::Result<bool> {
    if args.backups.repository {
        return Box::pin(repository::run(&args)).await.map(|()| true);
    }
    let mut stage = Stage::start(args.nodes, String::new())?;
    let result = Box::pin(play_all(&mut stage, &args)).await;
    println!("\n{}\n{}", stage.tally, stage.ledger);
    stage.cluster.keeping_logs(result).map(|()| true)
}

async fn play_all(stage: &mut Stage, args: &Args) -> anyhow::Result<()> {
    stage.prepare(stage::TTL).await.context("cannot set up the cluster")?;
    backup::take_first(&stage.cluster, stage.primary().await?).await?;
    if let Some(mode) = args.mode {
        stage.set_mode(mode).await?;
    }
    if !args.episodes.is_empty() {
        return play_round(stage, &args.episodes, None).await;
    }
    println!("seed {}", args.seed);
    let mut chance = StdRng::seed_from_u64(args.seed);
    let end = Instant::now() + Duration::from_secs(60 * args.minutes);
    let quota = if args.minutes >= FULL_MINUTES { QUOTA } else { 0 };
    let mut number = 0;
    while number < quota || Instant::now() < end {
        play_round(stage, &episode::round(number, &mut chance), (number >= quota).then_some(end)).await?;
        number += 1;
    }
    stage.tally.expect_at_least(quota)
}

async fn play_round(stage: &mut Stage, episodes: &[Episode], end: Option<Instant>) -> anyhow::Result<()> {
    for episode in episodes {
        Box::pin(stage.play(*episode)).await.with_context(|| format!("episode {episode}"))?;
        if end.is_some_and(|end| Instant::now() >= end) {
            break;
        }
    }
    stage.check_first_backup().await.context("the first backup does not restore")
}
