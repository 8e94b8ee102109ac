//! Partial failures. A PostgreSQL that runs and commits nothing is replaced, because its own agent steps
//! down. It returns as a standby when it has recovered. A PostgreSQL that is merely slow is not replaced.

use anyhow::{Context, ensure};
use regent_chaos::cluster::disk::Disk;
use regent_chaos::cluster::topology::GROUP;
use regent_chaos::demo::fault::bring_home;
use regent_chaos::half_dead::{self, Kind, disk};
use regent_chaos::pgbench;
use regent_core::agent::PROBE_TIMEOUT;
use regent_test_support::skip;

use super::stage::{HOME, LONG, Stage, play};

/// The region of a standby that gets a disk of its own.
const OTHER: usize = 1;

#[test]
fn what_is_stopped_or_crashes_again_and_again_ends_in_a_promotion() {
    play(async |stage| {
        for kind in [Kind::Postmaster, Kind::Backends, Kind::Mute, Kind::CrashLoop] {
            // The last fault has moved the primary. A switchover back would only take time.
            let region = stage.whole().await?.primary.context("a whole group has a primary")?;
            is_replaced(stage, kind, region, None).await?;
        }
        Ok(())
    });
}

#[test]
fn a_frozen_disk_and_a_full_one_end_in_a_promotion() {
    if let Some(why) = Disk::unavailable() {
        return skip(&why);
    }
    play(async |stage| {
        let mut disk = Some(disk::attach(&mut stage.cluster, OTHER, false)?);
        for kind in [Kind::DiskFrozen, Kind::DiskFull] {
            disk = is_replaced(stage, kind, OTHER, disk).await?;
        }
        give_back(stage, disk).await
    });
}

#[test]
fn a_frozen_disk_that_silences_the_agent_as_well_ends_in_a_promotion() {
    if let Some(why) = Disk::unavailable() {
        return skip(&why);
    }
    play(async |stage| {
        let disk = disk::attach(&mut stage.cluster, OTHER, true)?;
        let disk = is_replaced(stage, Kind::AllFrozen, OTHER, Some(disk)).await?;
        give_back(stage, disk).await
    });
}

async fn give_back(stage: &mut Stage, disk: Option<Disk>) -> anyhow::Result<()> {
    bring_home(&stage.cluster, HOME, LONG).await?;
    stage.whole().await?;
    disk.map_or(Ok(()), |disk| disk::detach(disk, &mut stage.cluster, OTHER))?;
    stage.whole().await.map(drop)
}

/// Strikes the primary in `region`. Another instance takes over while the fault lasts. After the fault, the
/// cluster is whole again.
async fn is_replaced(
    stage: &mut Stage,
    kind: Kind,
    region: usize,
    disk: Option<Disk>,
) -> anyhow::Result<Option<Disk>> {
    stage.whole().await?;
    bring_home(&stage.cluster, region, LONG).await?;
    let before = stage.until("calm", |view| view.is_whole() && view.primary == Some(region)).await?;
    let is_frozen = matches!(kind, Kind::DiskFrozen | Kind::AllFrozen);
    // A server that answers gets twice the time: its disk may continue.
    let loss = stage.before_loss()?.noticed_after(if is_frozen { 2 * PROBE_TIMEOUT } else { PROBE_TIMEOUT });
    let injected = half_dead::inject(kind, &stage.cluster, region, disk)?;
    // A frozen disk is noticed this soon only if clients commit. It acknowledges nothing, so no row is lost.
    // Other servers may still acknowledge rows that their standbys never get.
    if !is_frozen {
        stage
            .until(kind.words(), |view| view.leased && view.primary.is_some_and(|primary| primary != region))
            .await?;
    }
    let writing = stage.start_following().await?;
    stage.heir(&loss).await?;
    let after = stage.until("the change is in the history", |view| view.epoch > before.epoch).await?;
    let disk = injected.end()?;
    let end = stage.judge(writing).await?;
    ensure!(end.primary == after.primary, "{}: {after:?}, then {end:?}", kind.words());

    let history = stage.regent_ends(0, &["history", GROUP, "-o", "json"])?;
    let changes: Vec<serde_json::Value> = serde_json::from_str(&history)?;
    let change = changes.iter().find(|change| change["epoch"].as_u64() == Some(before.epoch + 1));
    let said = change.and_then(|change| change["reason"].as_str()).unwrap_or_default();
    ensure!(said == reason(kind), "{}: expected {:?} in {history}", kind.words(), reason(kind));
    Ok(disk)
}

/// The reason that the history gives for the change.
fn reason(kind: Kind) -> &'static str {
    match kind {
        Kind::CrashLoop => "Postgres died",
        // With the agent's state on the same disk, the agent falls silent. It has said why before.
        _ => "Postgres hung",
    }
}

#[test]
fn load_alone_moves_nothing() {
    play(async |stage| {
        let before = stage.whole().await?;
        let server = pgbench::Server::of(&stage.cluster, HOME);
        server.prepare(pgbench::SCALE)?;
        let tps = server.load("tpcb-like", pgbench::CLIENTS, 10)?.tps;
        server.clear()?;
        let after = stage.whole().await?;
        ensure!((after.epoch, after.primary) == (before.epoch, before.primary), "{before:?}, then {after:?}");
        ensure!(tps > 0.0, "nothing was written");
        Ok(())
    });
}
