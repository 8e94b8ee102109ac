//! The site of Regent: a union that `regent union create --from` has made.

use super::cases::{self, Case};
use super::results::Results;
use super::site::{Site, schema};
use super::{LINK_TICK, Settings, Setup, System};
use crate::cluster::topology::RoundTrips;
use crate::union::stage::{ALL, Layout, Stage, Standbys, until};
use anyhow::ensure;

/// With the usual retention, a run would end before it has paid for any pruning.
pub const PRUNE_SOON: &str = "update regent.retention set batches = '5 s', tombstones = '5 s'";
const HAS_PRUNED: &str =
    "select not exists (select from regent.applied where writer = regent.writer() and number = 1)";

pub async fn measure(
    setup: Setup,
    round_trips: RoundTrips,
    settings: &Settings,
    results: &mut Results,
) -> anyhow::Result<()> {
    let standbys = if setup == Setup::Standbys { Standbys::Everywhere } else { Standbys::Nowhere };
    let layout = Layout { standbys, ttl_ms: settings.ttl_ms, ..Layout::new(round_trips) };
    Stage::run(layout, async |stage| {
        let site = Box::pin(set_up(stage, setup, settings.rows)).await?;
        Box::pin(cases::run(&site, setup, settings, results)).await?;
        if settings.cases(setup) != [Case::Idle] {
            until("batches are pruned", async || {
                ensure!(stage.as_superuser(0, HAS_PRUNED).await? == "t", "the first one is still there");
                Ok(())
            })
            .await?;
        }
        println!("{}", stage.regent("union status").await?.text);
        Ok(())
    })
    .await
}

async fn set_up(stage: &Stage, setup: Setup, rows: u32) -> anyhow::Result<Site> {
    stage.cluster.set_link_tick(LINK_TICK)?;
    stage.connect(0).await?.batch_execute(&schema(rows)).await?;
    let topology = if setup == Setup::Hub { "--hub us-east" } else { "" };
    stage.create_from_first(&format!("--column account.balance=counter {topology}")).await?;
    let site = Site {
        system: System::Regent,
        hosts: ALL.map(|region| hosts(stage, region)).to_vec(),
        password: rand::random(),
        dir: stage.cluster.run_dir().path().to_owned(),
        postgres_bin: stage.cluster.postgres_bin().to_owned(),
    };
    for region in ALL {
        stage.psql(stage.primary(region).await?, "postgres", &site.create_meter()).await?;
    }
    stage.until_calm().await?;
    Ok(site)
}

fn hosts(stage: &Stage, region: usize) -> String {
    let machines = stage.machines.iter().filter(|machine| machine.region == region);
    machines.map(|machine| machine.address.to_string()).collect::<Vec<_>>().join(",")
}
