//! A union of a release is upgraded under load, with tombstones and a state that waits.

use anyhow::ensure;
use regent_chaos::cluster::Process;
use regent_chaos::cluster::run_dir::Programs;
use regent_chaos::cluster::topology::REGIONS;
use regent_chaos::union::load::Load;
use regent_chaos::union::shop::{Mix, ROWS, SHARED, TABLES};
use regent_chaos::union::stage::{ALL, Layout, Stage, until};
use regent_chaos::union::verdict::judge;

const STOCK: &str =
    "create table stock (id int primary key, count smallint not null); insert into stock values (1, 0)";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the programs of a release, which `deploy/test upgrade` builds"]
async fn a_released_union_is_upgraded_under_load() {
    let released = std::env::var_os("REGENT_TEST_RELEASED").expect("REGENT_TEST_RELEASED names the programs");
    let older = Some(Programs::of_build(released.into()).unwrap());
    Stage::run(Layout { older, ..Layout::new(super::round_trips()) }, life).await.unwrap();
}

async fn life(stage: &mut Stage) -> anyhow::Result<()> {
    stage.create_union().await?;
    stage.everywhere(&[TABLES, STOCK, ROWS].join(";")).await?;
    for arguments in SHARED.into_iter().chain(["stock --column count=counter"]) {
        stage.succeed(&format!("union share shop {arguments} --wait 2m")).await?;
    }
    let mut load = Load::new(stage, Mix::Merging, 1, 8)?;
    for region in ALL {
        load.start_writer(region, stage.application(region));
    }
    overflow_counter(stage).await?;
    stage
        .connect(0)
        .await?
        .batch_execute("insert into users values (1000); commit; delete from users where id = 1000")
        .await?;
    for region in ALL.into_iter().rev() {
        load.announce(&format!("{} is upgraded", REGIONS[region]));
        upgrade(stage, region).await?;
        load.until_written(region, 20).await?;
    }
    // There are tokens only after the switch to batches.
    stage.tokens().await?;
    load.announce("all regions send batches");
    stage.connect(2).await?.batch_execute("update stock set count = count - 29000").await?;
    stage.settle().await?;
    println!("{}", stage.succeed("union share shop --all --wait 2m").await?);
    stage
        .connect(0)
        .await?
        .batch_execute("alter table account add since timestamptz not null default now()")
        .await?;
    load.until_written(2, 40).await?;
    println!("{}", judge(stage, &load.stop().await?).await?);
    let kept =
        stage.as_superuser(0, "select count, exists (select from users where id = 1000) from stock").await?;
    ensure!(kept == "31000|f", "the stock and the deleted user: {kept}");
    Ok(())
}

async fn overflow_counter(stage: &Stage) -> anyhow::Result<()> {
    let sessions = [stage.connect(1).await?, stage.connect(2).await?];
    for statements in ["begin; update stock set count = 30000", "commit"] {
        for session in &sessions {
            session.batch_execute(statements).await?;
        }
    }
    until("a state waits", async || {
        ensure!(stage.as_superuser(0, "select error from regent.waiting").await?.contains("out of range"));
        Ok(())
    })
    .await
}

async fn upgrade(stage: &mut Stage, region: usize) -> anyhow::Result<()> {
    stage.cluster.run_dir().install(region, &Programs::find()?)?;
    stage.cluster.terminate_process(region, Process::Node)?;
    stage.cluster.start_process(region, Process::Node)?;
    for machine in (0..stage.machines.len()).rev() {
        if stage.machines[machine].region == region {
            stage.until_calm().await?;
            stage.cluster.kill_service(stage.machines[machine].agent);
            stage.start_machine(machine)?;
            stage.insist(&format!("restart {} --yes", stage.machines[machine].name)).await?;
        }
    }
    Ok(())
}
