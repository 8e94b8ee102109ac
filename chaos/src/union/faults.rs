//! What can happen to a union: links are cut, servers crash, primaries, paths and members change, and clocks are wrong.

use super::load::Load;
use super::stage::{ALL, FOURTH, Stage, UNION, group, until};
use crate::cluster::Victim;
use crate::cluster::topology::REGIONS;
use crate::cluster::ways::Ways;
use anyhow::ensure;
use clap::ValueEnum;
use nix::sys::signal::Signal;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use std::time::Duration;
use tokio::time::sleep;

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
    /// The stamps of a region are an hour ahead or behind: all for a while, and some from then on
    Clock,
    /// The slots of a region are dropped
    Slots,
    /// All processes of a region are killed, and what it was sending is lost
    PowerCut,
    /// The union becomes a mesh, a hub with spokes, or a hybrid
    Topology,
    /// Another region becomes home
    Home,
    /// A fourth region joins, or leaves if it has joined
    Membership,
}

impl Fault {
    /// Returns when its cause is over. The union may still be catching up. Only `mortal` regions lose all instances.
    pub async fn happen(
        self,
        stage: &mut Stage,
        load: &mut Load,
        mortal: &[usize],
        random: &mut StdRng,
    ) -> anyhow::Result<()> {
        let mut regions = stage.members.clone();
        regions.shuffle(random);
        let region = match self {
            Fault::Crash | Fault::PowerCut => mortal[random.random_range(0..mortal.len())],
            Fault::Failover | Fault::Freeze | Fault::FailoverAlone | Fault::Switchover => 0,
            Fault::Topology | Fault::Home => random.random_range(0..ALL.len()),
            Fault::Membership => FOURTH,
            Fault::Link | Fault::Region | Fault::Clock | Fault::Slots => regions[0],
        };
        regions.retain(|other| *other != region);
        let outage = Duration::from_millis(random.random_range(1_000..10_000));
        load.announce(&format!(
            "{} {}",
            self.to_possible_value().unwrap_or_default().get_name(),
            REGIONS[region]
        ));
        match self {
            Fault::Link => {
                let link = stage.seen_from(region, stage.primary(regions[0]).await?);
                stage.cluster.cut_link(link)?;
                sleep(outage).await;
                stage.cluster.heal_link(link)?;
            }
            Fault::PowerCut => {
                stage.cluster.kill(region, Victim::Region)?;
                sleep(outage).await;
                stage.cluster.revive(region, Victim::Region)?;
            }
            Fault::Topology => {
                let hub = format!("--hub {}", REGIONS[region]);
                let hybrid = format!("{hub} --direct {},{}", REGIONS[regions[0]], REGIONS[regions[1]]);
                let topology = ["--mesh", &hub, &hybrid][random.random_range(0..3)];
                stage.insist(&format!("union set {UNION} {topology}")).await?;
            }
            Fault::Home => stage.insist(&format!("union home {UNION} {}", REGIONS[region])).await?,
            Fault::Membership if stage.members.contains(&region) => {
                // Its clients go on until they are refused.
                stage.remove_region(region).await?;
                load.stop_writer(region).await?;
                stage.drop_database(region).await?;
            }
            Fault::Membership => {
                stage.add_region(region).await?;
                load.start_writer(region, stage.application(region));
            }
            Fault::Region => {
                stage.cluster.cut(&Ways::Around(region))?;
                sleep(outage).await;
                stage.cluster.heal(&Ways::Around(region))?;
            }
            Fault::Crash => {
                let primary = stage.primary(region).await?;
                stage.kill(primary)?;
                sleep(outage / 4).await;
                stage.start_machine(primary)?;
            }
            Fault::Failover | Fault::Freeze | Fault::FailoverAlone => self.replace_primary(stage).await?,
            Fault::Switchover => {
                stage.until_calm().await?;
                stage.insist(&format!("switchover {} --yes", group(0))).await?;
            }
            Fault::Clock => {
                let micros = if random.random() { "+ 3600000000" } else { "- 3600000000" };
                let wrong = format!(
                    "set session_replication_role = replica; create or replace function regent.clock() returns bigint language sql as
                     $$ select (date_part('epoch', clock_timestamp()) * 1000000)::bigint - 1577836800000000 {micros} $$"
                );
                until("the clock is wrong", async || stage.as_superuser(region, &wrong).await).await?;
                // The gate reads the real clock.
                alter_system(stage, region, "set regent.fast_capture = off").await?;
                sleep(outage).await;
                alter_system(stage, region, "reset regent.fast_capture").await?;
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

    pub async fn replace_primary(self, stage: &mut Stage) -> anyhow::Result<()> {
        stage.until_calm().await?;
        let old = stage.primary(0).await?;
        if self == Fault::FailoverAlone {
            stage.cluster.cut(&Ways::Around(0))?;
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
        stage.cluster.heal(&Ways::Around(0))?;
        match self {
            Fault::Freeze => stage.signal(old, Signal::SIGCONT),
            _ => stage.start_machine(old),
        }
    }
}

async fn alter_system(stage: &Stage, region: usize, change: &str) -> anyhow::Result<()> {
    until("the setting changes", async || {
        stage.as_superuser(region, &format!("alter system {change}")).await?;
        stage.as_superuser(region, "select pg_reload_conf()").await.map(drop)
    })
    .await
}
