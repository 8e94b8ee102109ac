//! `regent-chaos bench union`: a union beside [pglogical](super::speed), and a shared table beside a plain one.
//! `docs/internals/measurements.md` has the method.

use super::demo::RATE;
use super::figures;
use super::load::Load;
use super::membership::HYBRID;
use super::shop::Mix;
use super::speed::results::Results;
use super::speed::{self, Setup, System};
use super::stage::{ALL, FOURTH, Layout, Stage, UNION, connect, until};
use super::verdict::judge;
use crate::bench::report::quantile;
use crate::cluster::topology::RoundTrips;
use crate::wait::Wait;
use anyhow::Context;
use nix::sys::signal::Signal;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tokio::time::sleep;
use tokio_postgres::Client;

const COLUMNS: &str = "(id int primary key, balance bigint not null default 0, high int, tags text[] not null default '{a}', name text)";
const RULES: &str = "--column balance=counter --column high=max --column tags=set";
/// The plain table first and last, so that a drift of the machine favours neither.
const ABBA: [&str; 4] = ["plain", "shared", "shared", "plain"];
const ROUNDS: usize = 5;
/// The rows of one statement whose cost is measured.
const ROWS: u32 = 5_000;

#[derive(clap::Args)]
pub struct Args {
    /// The number of failovers with a killed primary, and with a frozen one
    #[arg(long, default_value_t = 20)]
    failovers: usize,
    /// Round trips in ms: us-east to us-west, us-east to eu-west, us-west to eu-west
    #[arg(long, default_value = "60,80,140", value_name = "A,B,C", value_parser = RoundTrips::parse)]
    rtt: RoundTrips,
    /// Measure only these
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "mesh,hub,standbys,loss,cost,lag,failovers,large,regions"
    )]
    only: Vec<Part>,
    /// Write the figures of mesh, hub, standbys and loss to this file as well
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    #[command(flatten)]
    speed: speed::Settings,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    /// Peak rate, CPU time, WAL and lag beside pglogical
    Mesh,
    /// The same with us-east as the hub, for Regent alone
    Hub,
    /// The same as mesh, with an asynchronous standby in each region
    Standbys,
    /// How many ms of acknowledged writes a destroyed region takes with it
    Loss,
    /// Throughput, WAL and CPU time
    Cost,
    /// Replication lag beside a plain subscription
    Lag,
    /// How soon links work again
    Failovers,
    /// A large table and a large statement
    Large,
    /// Lag in each topology, write gaps behind proxies, and the writes that are lost with a region
    Regions,
}

pub async fn run(args: Args) -> anyhow::Result<bool> {
    let mut results = Results::new(args.json.clone())?;
    for (part, setup) in
        [(Part::Mesh, Setup::Mesh), (Part::Hub, Setup::Hub), (Part::Standbys, Setup::Standbys)]
    {
        if args.only.contains(&part) {
            speed::compare(setup, args.rtt, &args.speed, &mut results).await;
        }
    }
    if args.only.contains(&Part::Loss) {
        results.begin("loss", System::Regent);
        let outcome =
            Stage::run(Layout::new(args.rtt), async |stage| losses(stage, &mut results).await).await;
        results.conclude("run", outcome);
    }
    if args.only.iter().any(|part| matches!(part, Part::Cost | Part::Lag | Part::Failovers | Part::Large)) {
        results.begin("single table", System::Regent);
        results.conclude(
            "run",
            Stage::run(Layout::new(args.rtt), async |stage| measure(stage, &args).await).await,
        );
    }
    if args.only.contains(&Part::Regions) {
        results.begin("regions", System::Regent);
        results.conclude(
            "run",
            Stage::run(Layout { has_fourth_region: true, ..Layout::new(args.rtt) }, regions).await,
        );
    }
    results.finish()
}

async fn losses(stage: &mut Stage, results: &mut Results) -> anyhow::Result<()> {
    let mut load = Load::new(stage, Mix::Payments, 1, RATE)?;
    stage.create_shop(&mut load, "").await?;
    stage.settle().await?;
    for _ in 0..ROUNDS {
        results.note("lost_ms", figures::lost_writes(stage, &mut load, 2).await?.oldest_ms as f64);
    }
    results.say(&judge(stage, &load.stop().await?).await?);
    Ok(())
}

async fn regions(stage: &mut Stage) -> anyhow::Result<()> {
    let mut load = Load::new(stage, Mix::Payments, 1, RATE)?;
    stage.create_shop(&mut load, "").await?;
    for topology in ["--mesh", "--hub us-east"] {
        topology_lag(stage, topology).await?;
    }
    for _ in 0..ROUNDS {
        println!("eu-west is destroyed: {}", figures::lost_writes(stage, &mut load, 2).await?);
    }
    for region in ALL {
        // A gap is only as exact as the time between two writes.
        load.rate = if region == 2 { 4 * RATE } else { RATE };
        let proxy = stage.add_proxy(region).await?;
        load.stop_writer(region).await?;
        load.start_writer(region, proxy);
    }
    for _ in 0..ROUNDS {
        println!("eu-west loses its database: {}", figures::write_gaps(stage, &load, 2).await?);
    }
    load.rate = RATE;
    for region in ALL {
        load.stop_writer(region).await?;
        load.start_writer(region, stage.application(region));
    }
    stage.add_region(FOURTH).await?;
    load.start_writer(FOURTH, stage.application(FOURTH));
    topology_lag(stage, HYBRID).await?;
    println!("{}", judge(stage, &load.stop().await?).await?);
    Ok(())
}

async fn topology_lag(stage: &Stage, topology: &str) -> anyhow::Result<()> {
    stage.insist(&format!("union set {UNION} {topology}")).await?;
    // The regions learn the new paths with their next beats.
    sleep(Duration::from_secs(3)).await;
    println!("{topology}: {}", figures::lag(stage, Duration::from_secs(10)).await?);
    Ok(())
}

async fn measure(stage: &mut Stage, args: &Args) -> anyhow::Result<()> {
    stage.create_union().await?;
    for table in ["plain", "shared"] {
        stage
            .everywhere(&format!(
                "create table {table} {COLUMNS}; insert into {table} (id) select generate_series(1, {ROWS})"
            ))
            .await?;
    }
    stage.succeed(&format!("union share {UNION} shared {RULES}")).await?;
    subscribe_to_plain_table(stage).await?;
    for part in &args.only {
        match part {
            Part::Cost => costs(stage, &clients(stage).await?).await?,
            Part::Lag => {
                let clients = clients(stage).await?;
                compare("ms of lag", async |table| lag(&clients, table).await).await?;
            }
            Part::Failovers => time_failovers(stage, args.failovers).await?,
            Part::Large => large_table(stage).await?,
            Part::Mesh | Part::Hub | Part::Standbys | Part::Loss | Part::Regions => {}
        }
    }
    Ok(())
}

async fn clients(stage: &Stage) -> anyhow::Result<[Client; 3]> {
    Ok([stage.connect(0).await?, stage.connect(1).await?, stage.connect(2).await?])
}

async fn costs(stage: &Stage, clients: &[Client; 3]) -> anyhow::Result<()> {
    compare("small transactions a second", async |table| throughput(stage, clients, table).await).await?;
    let (plain, shared) = alternate(async |table| cost(stage, clients, table).await).await?;
    let (plain_wal, plain_cpu): (Vec<f64>, Vec<f64>) = plain.into_iter().unzip();
    let (shared_wal, shared_cpu): (Vec<f64>, Vec<f64>) = shared.into_iter().unzip();
    print_ratio("bytes of WAL for a written row", &plain_wal, &shared_wal);
    print_ratio("µs of processor time for an applied row", &plain_cpu, &shared_cpu);
    Ok(())
}

async fn time_failovers(stage: &mut Stage, failovers: usize) -> anyhow::Result<()> {
    for freezes in [false, true] {
        let mut times = Vec::new();
        for _ in 0..failovers {
            times.push(first_row_after_failover(stage, freezes).await?);
        }
        let within = times.iter().filter(|millis| **millis <= 1_000.0).count();
        let kind = if freezes { "frozen" } else { "killed" };
        println!(
            "ms until the first new row is in both other regions, old primary {kind}: {}; {within} within 1 s",
            summary(&times)
        );
    }
    Ok(())
}

/// From us-west to eu-west, as the links of the shared table go.
async fn subscribe_to_plain_table(stage: &Stage) -> anyhow::Result<()> {
    stage.as_superuser(1, "create publication plain for table plain").await?;
    let address = stage.seen_from(2, stage.primary(1).await?);
    let conninfo = format!(
        "host={} port={} user=regent_link password=demo dbname={UNION}",
        address.ip(),
        address.port()
    );
    stage
        .as_superuser(
            2,
            &format!(
                "create subscription plain connection '{conninfo}' publication plain with (copy_data = false)"
            ),
        )
        .await
        .map(drop)
}

async fn compare(what: &str, measure: impl AsyncFnMut(&str) -> anyhow::Result<f64>) -> anyhow::Result<()> {
    let (plain, shared) = alternate(measure).await?;
    print_ratio(what, &plain, &shared);
    Ok(())
}

/// Returns the values of the plain table and those of the shared one.
async fn alternate<T>(
    mut measure: impl AsyncFnMut(&str) -> anyhow::Result<T>,
) -> anyhow::Result<(Vec<T>, Vec<T>)> {
    let (mut plain, mut shared) = (Vec::new(), Vec::new());
    for table in std::iter::repeat_n(ABBA, ROUNDS).flatten() {
        let value = measure(table).await?;
        if table == "plain" { plain.push(value) } else { shared.push(value) }
    }
    Ok((plain, shared))
}

fn print_ratio(what: &str, plain: &[f64], shared: &[f64]) {
    println!(
        "{what}: shared to plain {:.2}\n  plain  {}\n  shared {}",
        median(shared) / median(plain),
        summary(plain),
        summary(shared)
    );
}

fn median(values: &[f64]) -> f64 {
    quantile(values, 0.5)
}

fn summary(values: &[f64]) -> String {
    format!(
        "median {:.0} of {}",
        median(values),
        values.iter().map(|value| format!("{value:.0}")).collect::<Vec<_>>().join(" ")
    )
}

/// Writes a mark in us-west, and waits until these regions have it.
async fn mark_arrives(clients: &[Client; 3], table: &str, regions: &[usize]) -> anyhow::Result<()> {
    let mark = rand::random::<u64>().to_string();
    clients[1].execute(&format!("update {table} set name = $1 where id = 1"), &[&mark]).await?;
    for region in regions {
        has_row(&clients[*region], &format!("select from {table} where id = 1 and name = '{mark}'")).await?;
    }
    Ok(())
}

async fn has_row(client: &Client, query: &str) -> anyhow::Result<()> {
    let (statement, wait) = (client.prepare(query).await?, Wait::up_to(Duration::from_secs(600)).every_ms(2));
    wait.until_true(query, async || Ok(client.execute(&statement, &[]).await? != 0)).await
}

async fn settle(clients: &[Client; 3], table: &str) -> anyhow::Result<()> {
    mark_arrives(clients, table, if table == "plain" { &[2] } else { &[0, 2] }).await
}

/// One session in us-west. The other regions share its processors, so their links stand still meanwhile.
async fn throughput(stage: &Stage, clients: &[Client; 3], table: &str) -> anyhow::Result<f64> {
    let links = [stage.seen_from(0, stage.primary(1).await?), stage.seen_from(2, stage.primary(1).await?)];
    links.iter().try_for_each(|link| stage.cluster.cut_link(*link))?;
    let update =
        clients[1].prepare(&format!("update {table} set balance = balance + 1 where id = $1")).await?;
    let (start, mut count) = (Instant::now(), 0_u32);
    while start.elapsed() < Duration::from_secs(1) {
        clients[1].execute(&update, &[&(rand::random_range(1..=ROWS) as i32)]).await?;
        count += 1;
    }
    let rate = f64::from(count) / start.elapsed().as_secs_f64();
    links.iter().try_for_each(|link| stage.cluster.heal_link(*link))?;
    settle(clients, table).await.map(|()| rate)
}

/// The WAL of a row in us-west, and the processor time of its apply worker and applier in eu-west.
async fn cost(stage: &Stage, clients: &[Client; 3], table: &str) -> anyhow::Result<(f64, f64)> {
    let subscription = if table == "plain" { "plain" } else { "regent_from_2" };
    let query = format!(
        "select pid from pg_stat_subscription where subname = '{subscription}'
         union all select pid from pg_stat_activity where query like 'call regent.keep_applying%' and '{table}' = 'shared'"
    );
    let workers = stage.as_superuser(2, &query).await?;
    let position = "select (pg_current_wal_insert_lsn() - '0/0')::float8";
    let (time, wal): (f64, f64) = (cpu_nanos(&workers)?, clients[1].query_one(position, &[]).await?.get(0));
    clients[1]
        .batch_execute(&format!("update {table} set balance = balance + 1, name = md5(random()::text)"))
        .await?;
    let bytes = clients[1].query_one(position, &[]).await?.get::<_, f64>(0) - wal;
    settle(clients, table).await?;
    Ok((bytes / f64::from(ROWS), (cpu_nanos(&workers)? - time) / 1e3 / f64::from(ROWS)))
}

/// `pids` has one process id in each line.
fn cpu_nanos(pids: &str) -> anyhow::Result<f64> {
    let mut total = 0.0;
    for pid in pids.lines() {
        let times = std::fs::read_to_string(format!("/proc/{pid}/schedstat"))?;
        total += times.split(' ').next().context("no time")?.parse::<f64>()?;
    }
    Ok(total)
}

/// The median of eleven writes, from the begin of one in us-west until eu-west shows it.
async fn lag(clients: &[Client; 3], table: &str) -> anyhow::Result<f64> {
    let mut millis = Vec::new();
    for _ in 0..11 {
        // Or each write would meet the same phase of sealing.
        sleep(Duration::from_millis(rand::random_range(0..30))).await;
        let start = Instant::now();
        mark_arrives(clients, table, &[2]).await?;
        millis.push(start.elapsed().as_secs_f64() * 1e3);
    }
    Ok(median(&millis))
}

/// From the first commit of the new primary of us-east.
async fn first_row_after_failover(stage: &mut Stage, freezes: bool) -> anyhow::Result<f64> {
    stage.until_calm().await?;
    stage.succeed("union status --wait 2m").await?;
    let (old, readers) = (stage.primary(0).await?, [stage.connect(1).await?, stage.connect(2).await?]);
    let heir = stage
        .machines
        .iter()
        .find(|machine| machine.name.starts_with("shop-us-east") && machine.name != stage.machines[old].name);
    let heir = heir.context("us-east has no standby")?.address;
    let heir = format!("postgresql://app:app@{heir}/{UNION}").parse()?;
    let mut session = connect(&heir).await?;
    if freezes {
        stage.signal(old, Signal::SIGSTOP)?
    } else {
        stage.kill(old)?
    }
    let (mark, wait) = (rand::random::<u64>(), Wait::up_to(Duration::from_secs(60)).every_ms(2));
    wait.until("the standby takes over", async || {
        if session.is_closed() {
            session = connect(&heir).await?;
        }
        Ok(session.batch_execute(&format!("update shared set name = '{mark}' where id = 2")).await?)
    })
    .await?;
    let start = Instant::now();
    for reader in &readers {
        has_row(reader, &format!("select from shared where id = 2 and name = '{mark}'")).await?;
    }
    let millis = start.elapsed().as_secs_f64() * 1e3;
    if freezes {
        stage.signal(old, Signal::SIGCONT)?
    } else {
        stage.start_machine(old)?
    }
    Ok(millis)
}

/// A table with a million rows becomes shared under load, and one statement changes 100,000 of them.
async fn large_table(stage: &Stage) -> anyhow::Result<()> {
    stage.until_calm().await?;
    stage
        .everywhere(&format!(
            "create table large {COLUMNS}; insert into large (id) select generate_series(1, 1000000)"
        ))
        .await?;
    let (client, share) = (stage.connect(1).await?, format!("union share {UNION} large {RULES} --wait 3m"));
    let mut longest = Duration::ZERO;
    let writes = async {
        loop {
            let start = Instant::now();
            // It changes no value, so the regions stay equal.
            client.batch_execute("update large set high = null where id = 1").await?;
            longest = longest.max(start.elapsed());
            sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        shared = stage.succeed(&share) => drop(shared?),
        failed = writes => return failed,
    }
    println!(
        "ms of the longest write while a table with a million rows becomes shared: {}",
        longest.as_millis()
    );
    let errors = "select sum(apply_error_count) from pg_stat_subscription_stats";
    let (before, start) = (stage.as_superuser(2, errors).await?, Instant::now());
    client.batch_execute("update large set balance = 1 where id <= 100000").await?;
    let written = start.elapsed();
    for region in ALL {
        let reader = stage.connect(region).await?;
        until("the rows arrive", async || {
            Ok(reader.query_one("select from large where id = 100000 and balance = 1", &[]).await?)
        })
        .await?;
    }
    let attempts =
        if stage.as_superuser(2, errors).await? == before { "in one attempt" } else { "after errors" };
    println!(
        "100,000 rows of one statement: written in {written:.1?}, everywhere after {:.1?}, {attempts}",
        start.elapsed()
    );
    Ok(())
}
