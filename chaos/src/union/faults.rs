//! `regent-chaos union`: all regions write while links are cut, servers crash, primaries change and clocks are wrong.

use super::load::{RATE, ROWS, TABLES, Writer, share_all};
use super::stage::{ALL, Layout, Stage, group, until};
use super::verdict::judge;
use crate::cluster::topology::{REGIONS, RoundTrips};
use anyhow::ensure;
use clap::ValueEnum;
use nix::sys::signal::Signal;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use std::time::{Duration, Instant};
use tokio::time::sleep;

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
    /// Transactions a second, in each region. On two slow processors, long runs need a lower rate
    #[arg(long, default_value_t = RATE, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    rate: u32,
    /// The number of nodes in each region
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=3))]
    nodes: u64,
    /// Round trips in ms: us-east to us-west, us-east to eu-west, us-west to eu-west
    #[arg(long, default_value = "60,80,140", value_name = "A,B,C", value_parser = RoundTrips::parse)]
    rtt: RoundTrips,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Fault {
    /// One link carries nothing for a while
    Link,
    /// A region is cut off
    Region,
    /// The only instance of a region is killed, and starts again
    Crash,
    /// The primary of us-east is killed
    Failover,
    /// It is frozen until its standby has taken over
    Freeze,
    /// It is killed while us-east is cut off
    FailoverAlone,
    /// It hands over to its standby
    Switchover,
    /// The stamps of a region are an hour ahead or behind from now on
    Clock,
    /// The slots of a region are dropped
    Slots,
}

/// Returns whether the regions have all that they should.
pub async fn run(args: Args) -> anyhow::Result<bool> {
    let mut stage = Stage::start(Layout {
        round_trips: args.rtt,
        nodes_in_region: args.nodes,
        has_link_certificates: false,
    })
    .await?;
    let verdict = play(&mut stage, &args).await;
    println!("seed {}: {}", args.seed, stage.keeping_logs(verdict)?);
    Ok(true)
}

async fn play(stage: &mut Stage, args: &Args) -> anyhow::Result<String> {
    stage.everywhere(TABLES).await?;
    stage.connect(0).await?.batch_execute(ROWS).await?;
    stage.create_union().await?;
    share_all(stage).await?;
    let (mut random, start) = (StdRng::seed_from_u64(args.seed.into()), Instant::now());
    let writers = ALL.map(|region| Writer::at_rate(stage, region, args.seed.into(), args.rate));
    let length = Duration::from_secs(args.seconds);
    let mut planned = args.faults.iter();
    loop {
        sleep(Duration::from_millis(random.random_range(500..4_000))).await;
        let is_drawn = args.faults.is_empty() && start.elapsed() < length;
        let Some(fault) =
            (if is_drawn { Fault::value_variants().choose(&mut random) } else { planned.next() })
        else {
            break;
        };
        println!(
            "{:6.1} s  {}",
            start.elapsed().as_secs_f64(),
            fault.to_possible_value().unwrap_or_default().get_name()
        );
        fault.happen(stage, &mut random).await?;
    }
    sleep(length.saturating_sub(start.elapsed())).await;
    judge(stage, &Writer::stop_all(writers).await?).await
}

impl Fault {
    /// Returns when its cause is over. The union may still be catching up.
    pub async fn happen(self, stage: &mut Stage, random: &mut StdRng) -> anyhow::Result<()> {
        let (region, outage) =
            (random.random_range(0..3), Duration::from_millis(random.random_range(1_000..10_000)));
        match self {
            Fault::Link => {
                let link =
                    stage.seen_from(region, stage.primary((region + random.random_range(1..3)) % 3).await?);
                stage.relays.cut_link(link);
                sleep(outage).await;
                stage.relays.heal_link(link);
            }
            Fault::Region => {
                stage.relays.cut(REGIONS[region]);
                sleep(outage).await;
                stage.relays.heal(REGIONS[region]);
            }
            Fault::Crash => {
                let primary = stage.primary(region.max(1)).await?;
                stage.kill(primary)?;
                sleep(outage / 4).await;
                stage.start_machine(primary)?;
            }
            Fault::Failover | Fault::Freeze | Fault::FailoverAlone => self.replace_primary(stage).await?,
            Fault::Switchover => {
                stage.until_calm().await?;
                until("the primary hands over", async || {
                    stage.succeed(&format!("switchover {} --yes", group(0))).await
                })
                .await?;
            }
            Fault::Clock => {
                let micros = if random.random() { "+ 3600000000" } else { "- 3600000000" };
                let wrong = format!(
                    "create or replace function regent.clock() returns bigint language sql as
                     $$ select (date_part('epoch', clock_timestamp()) * 1000000)::bigint - 1577836800000000 {micros} $$"
                );
                until("the clock is wrong", async || stage.as_superuser(region, &wrong).await).await?;
            }
            Fault::Slots => {
                let drop =
                    "select pg_terminate_backend(active_pid, 1000), pg_drop_replication_slot(slot_name)
                    from pg_replication_slots where slot_type = 'logical'";
                until("the slots are dropped", async || stage.as_superuser(region, drop).await).await?;
            }
        }
        Ok(())
    }

    async fn replace_primary(self, stage: &mut Stage) -> anyhow::Result<()> {
        stage.until_calm().await?;
        let old = stage.primary(0).await?;
        if self == Fault::FailoverAlone {
            stage.relays.cut(REGIONS[0]);
        }
        match self {
            Fault::Freeze => stage.signal(old, Signal::SIGSTOP)?,
            _ => stage.kill(old)?,
        }
        until("the standby takes over", async || {
            ensure!(stage.primary(0).await? != old, "the old primary is still named");
            Ok(())
        })
        .await?;
        // The others lack this write until the region is back.
        let write = "update account set changed = now() where id = 1";
        until("the new primary commits", async || Ok(stage.connect(0).await?.batch_execute(write).await?))
            .await?;
        stage.relays.heal(REGIONS[0]);
        match self {
            Fault::Freeze => stage.signal(old, Signal::SIGCONT),
            _ => stage.start_machine(old),
        }
    }
}
