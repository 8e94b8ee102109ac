//! A union of a release is upgraded under load, with tombstones and a state that waits.

use crate::RATE;
use crate::commands::{until_all_have, write};
use anyhow::ensure;
use regent_chaos::cluster::Process;
use regent_chaos::cluster::run_dir::Programs;
use regent_chaos::cluster::topology::REGIONS;
use regent_chaos::union::faults::Fault;
use regent_chaos::union::load::Load;
use regent_chaos::union::shop::{MIGRATIONS, Mix, ROWS, SHARED, TABLES};
use regent_chaos::union::stage::{ALL, Layout, Stage, until};
use regent_chaos::union::verdict::judge;

const STOCK: &str =
    "create table stock (id int primary key, count smallint not null); insert into stock values (1, 0)";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the programs of a release, which `deploy/test upgrade` builds"]
async fn a_released_union_is_upgraded_under_load() {
    Stage::run(released_layout(), life).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the programs of 1.0.0, which `deploy/test upgrade` builds"]
async fn a_union_of_format_2_migrates_and_fails_over_while_it_is_upgraded() {
    // The lease must outlast the restart of an agent, or a further failover would replace the old gate.
    Stage::run(Layout { ttl_ms: Some(4000), ..released_layout() }, mixed_versions).await.unwrap();
}

fn released_layout() -> Layout {
    let released = std::env::var_os("REGENT_TEST_RELEASED").expect("REGENT_TEST_RELEASED names the programs");
    let older = Some(Programs::of_build(released.into()).unwrap());
    Layout { older, ..Layout::new(super::round_trips()) }
}

async fn life(stage: &mut Stage) -> anyhow::Result<()> {
    stage.create_union().await?;
    stage.everywhere(&[TABLES, STOCK, ROWS].join(";")).await?;
    for arguments in SHARED.into_iter().chain(["stock --column count=counter"]) {
        stage.succeed(&format!("union share shop {arguments} --wait 2m")).await?;
    }
    let mut load = Load::new(stage, Mix::Merging, 1, RATE)?;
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
        upgrade(stage, region, None).await?;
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

async fn mixed_versions(stage: &mut Stage) -> anyhow::Result<()> {
    const WRONG_KEY: &str =
        "create table login (id bigserial, email text not null); alter table login add unique (email);
        alter table login add primary key (id); insert into login (email) values ('sam')";
    const FORMATS: &str = "select format, readable_format from regent.membership";
    let mut load = Load::new(stage, Mix::Ordinary, 1, RATE)?;
    stage.create_shop(&mut load, "").await?;
    write(stage, 0, WRONG_KEY).await?;
    upgrade(stage, 2, None).await?;
    migrate(stage, &mut load, "an old home migrates", &MIGRATIONS[..2]).await?;
    let standby = 1 - stage.primary(0).await?;
    upgrade(stage, 0, Some(standby)).await?;
    if stage.primary(0).await? == standby {
        // The restart was a switchover. The way back restarts the old instance, which must find its own gate.
        stage.until_calm().await?;
        stage.cluster.run_dir().install(0, &released_layout().older.unwrap())?;
        stage.insist("switchover shop-us-east --yes").await?;
        stage.until_calm().await?;
        stage.cluster.run_dir().install(0, &Programs::find()?)?;
    }
    migrate(stage, &mut load, "a new home migrates an old region", &MIGRATIONS[2..5]).await?;
    upgrade(stage, 1, None).await?;
    until("only the standby holds format 3 back", async || {
        for (region, expected) in [(1, "2|3"), (2, "2|3"), (0, "2|2")] {
            let formats = stage.as_superuser(region, FORMATS).await?;
            ensure!(formats == expected, "{} has {formats}", REGIONS[region]);
        }
        Ok(())
    })
    .await?;
    Fault::Failover.replace_primary(stage).await?;
    migrate(stage, &mut load, "an old agent has the new schema", &MIGRATIONS[5..6]).await?;
    restart_agent(stage, standby).await?;
    migrate(stage, &mut load, "a new agent has the old gate", &MIGRATIONS[6..7]).await?;
    let gate = stage.as_superuser(0, "select current_setting('regent.union_format', true)").await?;
    ensure!(gate.is_empty(), "the new primary has the gate of format {gate}");
    let status = stage.regent("union status").await?.text;
    println!("{status}");
    ensure!(status.contains("format 3 wait for this group"), "the status does not name the old gate");
    stage.until_calm().await?;
    restart(stage, standby).await?;
    until_all_have(stage, FORMATS, "3|3").await?;
    migrate(stage, &mut load, "all have format 3", &MIGRATIONS[7..]).await?;
    let status = stage.regent("union status").await?.text;
    ensure!(status.contains("regent union convert shop public.login"), "{status}");
    println!("{}", stage.succeed("union convert shop public.login --wait 2m").await?);
    until_all_have(
        stage,
        "select key_columns, email from regent.shared, login where name = 'public.login'",
        "{id}|sam",
    )
    .await?;
    println!("{}", judge(stage, &load.stop().await?).await?);
    Ok(())
}

/// Returns when all regions have the changes, and have written since.
async fn migrate(stage: &Stage, load: &mut Load, title: &str, migrations: &[&str]) -> anyhow::Result<()> {
    const VERSION: &str = "select regent.schema_version()";
    load.announce(title);
    for statements in migrations {
        until("home migrates", async || write(stage, 0, statements).await).await?;
    }
    until_all_have(stage, VERSION, &stage.as_superuser(0, VERSION).await?).await?;
    for region in ALL {
        load.until_written(region, 10).await?;
    }
    Ok(())
}

async fn restart(stage: &Stage, machine: usize) -> anyhow::Result<()> {
    stage.insist(&format!("restart {} --yes", stage.machines[machine].name)).await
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

/// The machine `spared` keeps its agent and its gate.
async fn upgrade(stage: &mut Stage, region: usize, spared: Option<usize>) -> anyhow::Result<()> {
    stage.cluster.run_dir().install(region, &Programs::find()?)?;
    stage.cluster.terminate_process(region, Process::Node)?;
    stage.cluster.start_process(region, Process::Node)?;
    for machine in (0..stage.machines.len()).rev() {
        if stage.machines[machine].region == region && spared != Some(machine) {
            restart_agent(stage, machine).await?;
            restart(stage, machine).await?;
        }
    }
    Ok(())
}

async fn restart_agent(stage: &mut Stage, machine: usize) -> anyhow::Result<()> {
    stage.until_calm().await?;
    stage.cluster.kill_service(stage.machines[machine].agent);
    stage.start_machine(machine)
}
