//! A union of a release is upgraded under load: with tombstones and a state that waits, and behind its proxies.

use crate::RATE;
use crate::commands::{until_all_have, write};
use anyhow::{Context, ensure};
use nix::sys::signal::Signal;
use regent_chaos::cluster::Process;
use regent_chaos::cluster::run_dir::Programs;
use regent_chaos::cluster::topology::REGIONS;
use regent_chaos::union::faults::Fault;
use regent_chaos::union::load::{Account, Load};
use regent_chaos::union::shop::{MIGRATIONS, Mix, ROWS, SHARED, TABLES};
use regent_chaos::union::stage::{ALL, Layout, Stage, connect, until};
use regent_chaos::union::verdict::judge;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio_postgres::error::SqlState;

const STOCK: &str =
    "create table stock (id int primary key, count smallint not null); insert into stock values (1, 0)";
const SERVER: &str = "select current_setting('cluster_name')";
const PACKS: &str =
    "select count(packed) > 0, (select bool_and(subbinary) from pg_subscription) from regent.journal";
/// `regent-proxy --check` warns so of the setup SQL of an earlier release.
const OLD_SETUP: &str = "setup SQL is missing or outdated";
/// A writer's longest time without a commit: a statement that the proxy holds in vain, and then a new login.
const LONGEST_GAP: Duration = Duration::from_secs(10);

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

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the programs of 1.0.0 or later, which `deploy/test upgrade` builds"]
async fn regions_with_proxies_are_drained_and_upgraded_in_turn() {
    Stage::run(Layout { ttl_ms: Some(4000), ..released_layout() }, drained_regions).await.unwrap();
}

fn released_layout() -> Layout {
    let released = std::env::var_os("REGENT_TEST_RELEASED").expect("REGENT_TEST_RELEASED names the programs");
    let older = Some(Programs::of_build(released.into()).unwrap());
    Layout { older, ..Layout::new(super::round_trips()) }
}

/// On two CPUs, unoptimized nodes, agents and proxies leave the databases too little time for the load.
fn new_programs() -> anyhow::Result<Programs> {
    std::env::var_os("REGENT_TEST_PROGRAMS").map_or_else(Programs::find, |dir| Programs::of_build(dir.into()))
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

/// The steps of `docs/upgrade.md`. While a region is drained, each version of its proxy writes to a region that has not
/// been upgraded yet, or to one that has.
async fn drained_regions(stage: &mut Stage) -> anyhow::Result<()> {
    let has_pools_and_backups = !std::env::var("REGENT_TEST_FROM")?.starts_with("1.0.");
    if has_pools_and_backups {
        stage.cluster.pool_size = Some(8);
        Box::pin(crate::backup::back_up(stage)).await?;
        stage.until_calm().await?;
    }
    let mut load = shop_behind_proxies(stage).await?;
    for region in ALL.into_iter().rev() {
        load.announce(&format!("{} is drained and upgraded", REGIONS[region]));
        stage.insist(&format!("drain {}", REGIONS[region])).await?;
        until_proxy_writes(stage, &load, region, Target::OtherRegion).await?;
        upgrade(stage, region, None).await?;
        upgrade_proxy(stage, &load, region).await?;
        until_proxy_writes(stage, &load, region, Target::OtherRegion).await?;
        stage.insist(&format!("undrain {}", REGIONS[region])).await?;
        until_proxy_writes(stage, &load, region, Target::OwnRegion).await?;
        if region == 1 {
            load.announce("home fails over before it is upgraded");
            Fault::Failover.replace_primary(stage).await?;
        }
        until_well(stage).await?;
        migrate(stage, &mut load, "home migrates", &MIGRATIONS[2 - region..][..1]).await?;
    }
    for region in ALL {
        renew_setup(stage, region).await?;
    }
    until_all_have(stage, PACKS, "t|t").await?;
    let time = stage.as_superuser(0, "select now()").await?.replace(' ', "T");
    load.until_written(0, 20).await?;
    judge_with_proxies(stage, load).await?;
    if has_pools_and_backups {
        println!(
            "{}",
            stage.succeed(&format!("restore shop-us-east --target-time {time} --rehearse")).await?
        );
    }
    Ok(())
}

/// No region is drained, so sessions move when their server stops.
async fn mixed_versions(stage: &mut Stage) -> anyhow::Result<()> {
    const WRONG_KEY: &str =
        "create table login (id bigserial, email text not null); alter table login add unique (email);
        alter table login add primary key (id); insert into login (email) values ('sam')";
    const FORMATS: &str = "select format, readable_format from regent.membership";
    let mut load = shop_behind_proxies(stage).await?;
    write(stage, 0, WRONG_KEY).await?;
    check_for_damage(stage).await?;
    upgrade_under_session(stage, &load, 2).await?;
    upgrade_proxy(stage, &load, 2).await?;
    ensure!(check_proxy(stage, 2).await?.contains(OLD_SETUP), "the new proxy does not notice the old setup");
    // The other proxies meet the new setup before they are upgraded.
    renew_setup(stage, 2).await?;
    migrate(stage, &mut load, "an old home migrates", &MIGRATIONS[..2]).await?;
    let standby = 1 - stage.primary(0).await?;
    upgrade(stage, 0, Some(standby)).await?;
    if stage.primary(0).await? == standby {
        // The restart was a switchover. The way back restarts the old instance, which must find its own gate.
        stage.until_calm().await?;
        stage.cluster.run_dir().install(0, &released_layout().older.unwrap())?;
        stage.insist("switchover shop-us-east --yes").await?;
        stage.until_calm().await?;
        stage.cluster.run_dir().install(0, &new_programs()?)?;
    }
    until_proxy_writes(stage, &load, 0, Target::OwnRegion).await?;
    upgrade_proxy(stage, &load, 0).await?;
    migrate(stage, &mut load, "a new home migrates an old region", &MIGRATIONS[2..5]).await?;
    upgrade_under_session(stage, &load, 1).await?;
    upgrade_proxy(stage, &load, 1).await?;
    until("only the standby holds the new formats back", async || {
        for (region, expected) in [(1, "2|4"), (2, "2|4"), (0, "2|2")] {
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
    until_proxy_writes(stage, &load, 0, Target::OwnRegion).await?;
    let status = stage.regent("union status").await?.text;
    println!("{status}");
    ensure!(status.contains("format 4 wait for this group"), "the status does not name the old gate");
    stage.until_calm().await?;
    restart(stage, standby).await?;
    until_all_have(stage, FORMATS, "4|4").await?;
    for region in [0, 1] {
        renew_setup(stage, region).await?;
    }
    migrate(stage, &mut load, "all have format 4", &MIGRATIONS[7..]).await?;
    let status = stage.regent("union status").await?.text;
    ensure!(status.contains("regent union convert shop public.login"), "{status}");
    println!("{}", stage.succeed("union convert shop public.login --wait 2m").await?);
    until_all_have(
        stage,
        "select key_columns, email from regent.shared, login where name = 'public.login'",
        "{id}|sam",
    )
    .await?;
    judge_with_proxies(stage, load).await
}

/// Each region gets the release's proxy with its setup SQL, and its writer knows only that address.
async fn shop_behind_proxies(stage: &mut Stage) -> anyhow::Result<Load> {
    ensure!(released_layout().older.unwrap().has_proxy(), "the released programs lack the proxy");
    stage.cluster.set_link_tick(Duration::from_millis(4))?;
    let mut load = Load::new(stage, Mix::Ordinary, 1, RATE)?;
    stage.create_shop(&mut load, "").await?;
    load.account().has_proxies = true;
    for region in ALL {
        let proxy = stage.add_proxy(region).await?;
        load.stop_writer(region).await?;
        load.start_writer(region, proxy);
    }
    load.account().failures.clear();
    for region in ALL {
        until_proxy_writes(stage, &load, region, Target::OwnRegion).await?;
    }
    Ok(load)
}

/// The changelog's queries for a union of 1.0.0 must find nothing in an intact one.
async fn check_for_damage(stage: &Stage) -> anyhow::Result<()> {
    let changelog = std::fs::read_to_string(regent_test_support::root().join("CHANGELOG.md"))?;
    let section =
        changelog.split("\n#").find(|text| text.starts_with("## Wrong results in a union of 1.0.0"));
    let blocks = section.context("the changelog lacks the section")?.split("```");
    let queries: Vec<&str> = blocks.filter_map(|block| block.strip_prefix("sql")).collect();
    ensure!(!queries.is_empty(), "the changelog lacks the queries");
    until_all_have(stage, &queries.concat(), "").await
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Target {
    OwnRegion,
    OtherRegion,
}

/// Waits until a region's proxy leads there, and its writer has committed since.
async fn until_proxy_writes(stage: &Stage, load: &Load, region: usize, target: Target) -> anyhow::Result<()> {
    let server = until(&format!("the proxy in {} leads to {target:?}", REGIONS[region]), async || {
        let server: String = connect(&stage.proxies[&region].1).await?.query_one(SERVER, &[]).await?.get(0);
        let is_own = server.contains(REGIONS[region]);
        ensure!(is_own == (target == Target::OwnRegion), "it leads to {server}");
        Ok(server)
    })
    .await?;
    load.announce(&format!("the proxy in {} leads to {server}", REGIONS[region]));
    load.until_written(region, 20).await
}

/// A session of the old proxy keeps its setting and its prepared statement from the old gate to the new one.
async fn upgrade_under_session(stage: &mut Stage, load: &Load, region: usize) -> anyhow::Result<()> {
    let session = connect(&stage.proxies[&region].1).await?;
    session.batch_execute("set statement_timeout = '7min'").await?;
    let statement = session.prepare("select current_setting('statement_timeout')").await?;
    upgrade(stage, region, None).await?;
    until_proxy_writes(stage, load, region, Target::OwnRegion).await?;
    let setting: String = session.query_one(&statement, &[]).await.context("the session is lost")?.get(0);
    ensure!(setting == "7min", "the session has the timeout {setting}");
    Ok(())
}

async fn upgrade_proxy(stage: &mut Stage, load: &Load, region: usize) -> anyhow::Result<()> {
    until_well(stage).await?;
    load.announce(&format!("the proxy in {} is upgraded", REGIONS[region]));
    let service = stage.proxies[&region].0;
    if std::env::var("REGENT_TEST_FROM")?.starts_with("1.0.") {
        stage.cluster.stop_service(service, Signal::SIGTERM).await?;
        stage.cluster.start_services(region)?;
    } else {
        // It has started its successor, which ends with the run.
        stage.cluster.stop_service(service, Signal::SIGUSR2).await?;
        stage.cluster.remove_service(service);
    }
    load.until_written(region, 20).await
}

async fn renew_setup(stage: &Stage, region: usize) -> anyhow::Result<()> {
    let setup = stage.cluster.run_service(stage.proxies[&region].0, "--print-sql")?;
    stage.psql(stage.primary(region).await?, "postgres", &setup).await.map(drop)
}

async fn check_proxy(stage: &Stage, region: usize) -> anyhow::Result<String> {
    until("the check passes", async || stage.cluster.run_service(stage.proxies[&region].0, "--check")).await
}

/// Like `regent status --wait`. The verdict needs the rejected writes, and tables are converted after the upgrade.
async fn until_well(stage: &Stage) -> anyhow::Result<()> {
    const LASTING: [&str; 2] = ["union_rejected_writes", "union_table_outdated"];
    stage.until_calm().await?;
    until("the status has no problem", async || {
        let text = stage.regent("status -o json").await?.text;
        let status: Value =
            serde_json::Deserializer::from_str(&text).into_iter().next().context("no status")??;
        for found in status["problem_details"].as_array().into_iter().flatten() {
            // To a node or command of 1.0.0, the second kind is `other`.
            let is_lasting = LASTING.iter().any(|kind| found["kind"] == *kind)
                || found["text"].as_str().is_some_and(|text| text.contains("regent union convert"));
            ensure!(found["degree"] == "note" || is_lasting, "{found}");
        }
        Ok(())
    })
    .await
}

async fn judge_with_proxies(stage: &Stage, load: Load) -> anyhow::Result<()> {
    for region in ALL {
        let check = check_proxy(stage, region).await?;
        ensure!(!check.contains(OLD_SETUP), "{check}");
        // Its writer has logged in with the old setup.
        until_proxy_writes(stage, &load, region, Target::OwnRegion).await?;
    }
    let account = load.stop().await?;
    println!("{}", judge(stage, &account).await?);
    check_errors(stage, &account).await?;
    for region in ALL {
        let times: Vec<u64> = account.of_region(region).map(|(_, receipt)| receipt.at_ns).collect();
        let gap = Duration::from_nanos(times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap());
        println!("{}: {} commits, longest gap {gap:.1?}", REGIONS[region], times.len());
        ensure!(gap < LONGEST_GAP, "{} has not committed for {gap:?}", REGIONS[region]);
    }
    Ok(())
}

/// Only the errors of `docs/union-routing.md` may occur, and those that the shop has on a single server too.
async fn check_errors(stage: &Stage, account: &Account) -> anyhow::Result<()> {
    const TOKENS: &str = "select token from payment union all select token from customer
        union all select token from note union all select token from visit union all select unnest(tokens)::int8 from bag";
    let mut counts = BTreeMap::<&str, usize>::new();
    let mut closed = Vec::new();
    let mut uncommitted = Vec::new();
    for failure in &account.failures {
        let code = failure.code.as_ref().map_or("closed", SqlState::code);
        *counts.entry(code).or_default() += 1;
        match code {
            "40001" | "57P03" => uncommitted.extend(failure.token),
            "57P01" | "closed" => closed.push(&failure.event),
            "08007" | "40P01" => {}
            _ => ensure!(code.starts_with("23"), "a client got {code}: {}", failure.event),
        }
    }
    println!("errors of clients: {counts:?}");
    ensure!(closed.len() <= ALL.len(), "only a replaced proxy may end its writer's session: {closed:#?}");
    let query = format!("select token from ({TOKENS}) as written where token = any ($1)");
    let rows = stage.connect(0).await?.query(&query, &[&uncommitted]).await?;
    let committed: Vec<i64> = rows.iter().map(|row| row.get(0)).collect();
    ensure!(committed.is_empty(), "clients were told that these had not been committed: {committed:?}");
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
    stage.cluster.run_dir().install(region, &new_programs()?)?;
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
    stage.cluster.stop_service(stage.machines[machine].agent, Signal::SIGTERM).await?;
    stage.start_machine(machine)
}
