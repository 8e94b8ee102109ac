//! The recipe "Rebuild a union" in `docs/backup.md`.

use std::fs;

use anyhow::ensure;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use regent_chaos::cluster::topology::RoundTrips;
use regent_chaos::union::stage::{ALL, Layout, Stage, Standbys, until};

const CREATE: &str = "union create shop --from shop-us-east --groups shop-us-west,shop-eu-west --yes";

async fn expect_items(stage: &Stage, count: &str) -> anyhow::Result<()> {
    for region in ALL {
        until("every region has the rows", async || {
            let found = stage.as_superuser(region, "select count(*) from item").await?;
            ensure!(found == count, "region {region} has {found} rows");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

async fn write_everywhere(stage: &Stage) -> anyhow::Result<()> {
    for region in ALL {
        stage.as_superuser(region, "insert into item select from generate_series(1, 10)").await?;
    }
    Ok(())
}

async fn expect_status(stage: &Stage, words: &str) -> anyhow::Result<()> {
    until("the status tells it", async || {
        let status = stage.regent("status shop-us-east").await?.text;
        ensure!(status.contains(words), "{status}");
        Ok(())
    })
    .await
}

/// Gives the first region a repository, and waits for its first backup.
pub async fn back_up(stage: &Stage) -> anyhow::Result<()> {
    let repository = stage.cluster.run_dir().path().join("backups");
    stage.cluster.run_dir().make(&repository)?;
    for machine in stage.machines.iter().rev().filter(|machine| machine.region == 0) {
        let path = machine.dir.join("agent.toml");
        fs::write(
            &path,
            format!("{}\n[backup]\ndirectory = '{}'\n", fs::read_to_string(&path)?, repository.display()),
        )?;
        kill(Pid::from_raw(stage.cluster.service_pid(machine.agent)?.try_into()?), Signal::SIGHUP)?;
        expect_status(stage, "archive_mode").await?;
        stage.insist(&format!("restart {} --yes", machine.name)).await?;
    }
    expect_status(stage, "restorable from").await
}

async fn rebuild(stage: &mut Stage) -> anyhow::Result<()> {
    stage.as_superuser(0, "create table item (id bigserial primary key)").await?;
    stage.succeed(CREATE).await?;
    Box::pin(back_up(stage)).await?;
    write_everywhere(stage).await?;
    expect_items(stage, "30").await?;
    let time = stage.as_superuser(0, "select now()").await?.replace(' ', "T");
    stage.as_superuser(1, "delete from item").await?;
    expect_items(stage, "0").await?;

    let restore = format!("restore shop-us-east --target-time {time}");
    ensure!(stage.regent(&format!("{restore} --yes")).await?.code == 6, "a member of a union was restored");
    stage.succeed(&format!("{restore} --rehearse")).await?;
    stage.succeed("union delete shop --force").await?;
    stage.succeed(&format!("{restore} --yes")).await?;
    for region in [1, 2] {
        stage
            .psql(stage.primary(region).await?, "postgres", "alter database shop rename to shop_old")
            .await?;
    }
    until("the old union's schema is gone", async || stage.succeed(&format!("{CREATE} --dry-run")).await)
        .await?;
    stage.succeed(CREATE).await?;
    write_everywhere(stage).await?;
    expect_items(stage, "60").await?;
    stage.succeed("union check shop").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: deploy/test backups"]
async fn a_union_is_rebuilt_from_one_backup() {
    let layout = Layout { standbys: Standbys::Nowhere, ..Layout::new(RoundTrips::parse("2,4,6").unwrap()) };
    Box::pin(Stage::run(layout, rebuild)).await.unwrap();
}
