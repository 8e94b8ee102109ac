//! Regions come and go while clients write and home migrates.

use anyhow::ensure;
use regent_chaos::cluster::ways::Ways;
use regent_chaos::union::load::Load;
use regent_chaos::union::shop::Mix;
use regent_chaos::union::stage::{FOURTH, Layout, Stage, until};
use regent_chaos::union::verdict::{judge, rejected_values};
use std::time::Duration;
use tokio_postgres::error::SqlState;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes; `deploy/test union` runs it"]
async fn a_region_joins_and_a_lost_home_is_removed_and_salvaged() {
    Stage::run(Layout { has_fourth_region: true, ..Layout::new(super::round_trips()) }, life).await.unwrap();
}

async fn life(stage: &mut Stage) -> anyhow::Result<()> {
    let mut load = Load::new(stage, Mix::Ordinary, 1, crate::RATE)?;
    stage.create_shop(&mut load, "--hub us-east").await?;
    load.start_migrations(stage, Duration::from_secs(5), Duration::ZERO);
    load.announce("eu-north joins");
    stage.add_region(FOURTH).await?;
    load.start_writer(FOURTH, stage.application(FOURTH));
    load.until_written(FOURTH, 20).await?;

    load.announce("us-east, home and hub, is cut off and then lost");
    stage.cluster.cut(&Ways::Around(0))?;
    load.until_written(0, 60).await?;
    load.until_migrated(1).await?;
    stage.cluster.kill_region(0)?;
    load.stop_writer(0).await?;
    stage.members.retain(|member| *member != 0);
    stage.insist("union remove shop us-east --home us-west --force --yes --wait 2m").await?;
    load.announce("us-west is home");
    load.until_migrated(2).await?;
    let mut account = load.stop().await?;

    stage.cluster.restore_region(0)?;
    until("the removed region refuses writes", async || {
        let outcome =
            stage.connect(0).await?.batch_execute("update account set changed = now() where id = 1").await;
        ensure!(outcome.is_err_and(|error| error.code() == Some(&SqlState::READ_ONLY_SQL_TRANSACTION)));
        Ok(())
    })
    .await?;
    stage.insist("union salvage shop us-east").await?;
    ensure!(!rejected_values(stage, "payment", "token").await?.is_empty(), "no payment was salvaged");
    account.salvaged = Some(0);
    println!("{}", judge(stage, &account).await?);
    Ok(())
}
