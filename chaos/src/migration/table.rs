//! The figures of a migration between continents: lost rows, the pause at the cutover, and the time of the copy.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use futures::future::try_join_all;

use super::load::Load;
use super::stage::{ACROSS_VERSIONS, DATABASE, Layout, NewVersion, Side, Stage};
use crate::cluster::topology::RoundTrips;
use crate::terminal::{Progress, verdict};
use crate::union::stage::until;

const SESSIONS: usize = 200;
/// Each job has a large table of its own.
const JOBS: u64 = 2;
/// Of a row of those tables, with its header and index entry.
const ROW_BYTES: u64 = 200;
const MAX_WAIT: Duration = Duration::from_secs(1);
const MAX_RATIO: f64 = 1.5;

#[derive(clap::Args)]
pub struct Args {
    /// The size of the database
    #[arg(long, default_value_t = 300)]
    megabytes: u64,
    #[command(flatten)]
    new_version: NewVersion,
}

pub async fn run(args: Args) -> anyhow::Result<()> {
    let layout =
        Layout { round_trips: RoundTrips::USUAL, instances: 3, ..Layout::on_loopback(args.new_version) };
    Stage::run(layout, async |stage| {
        stage.limit = Duration::from_secs(900);
        let progress = Progress::begin("the source is filled");
        stage.create_shop().await?;
        let size = fill(stage, (args.megabytes << 20) / ROW_BYTES / JOBS).await?;
        let mut load = Load::start(&stage.add_proxies().await?, SESSIONS, Duration::from_secs(1)).await?;
        progress.done(format!("{size}, and {SESSIONS} pooled sessions write"));
        let baseline = Box::pin(dump_and_restore(stage)).await?.as_secs_f64();
        load.expect_no_errors("before the migration")?;

        let progress = Progress::begin("the migration gets ready");
        stage.migrate(&format!("--from blue --jobs {JOBS} --allow {ACROSS_VERSIONS}")).await?;
        let state = stage.until_state("the migration is ready", |state| state.stage == "ready").await?;
        let copy = state.copy_ms.context("the state has no copy_ms")? / 1e3;
        progress.done(state.detail);
        load.expect_no_errors("during the copy")?;

        let mut lines = Vec::new();
        let mut is_correct = true;
        for (name, writer) in [("cutover", Side::Target), ("rollback", Side::Source)] {
            let slowest = load.slowest_during(stage, &format!("--{name}")).await?;
            stage.expect_fenced(writer.other()).await?;
            let rows = Box::pin(load.rows(stage, writer)).await?;
            let errors = load.take_errors();
            errors.iter().take(5).for_each(|error| println!("at the {name}: {error:#}"));
            let wrong = rows.lost + rows.doubled;
            is_correct &= wrong == 0 && errors.is_empty();
            let counts = format!("{} and {} of {}", rows.lost, rows.doubled, rows.acknowledged);
            lines.push((format!("rows lost and doubled after the {name}"), "0", verdict(wrong == 0, counts)));
            let wait = verdict(slowest <= MAX_WAIT, format!("{} ms", slowest.as_millis()));
            lines.push((format!("slowest statement at the {name}"), "1 s", wait));
            lines.push((format!("errors at the {name}"), "0", verdict(errors.is_empty(), errors.len())));
        }
        let ratio = format!("{:.2} ({copy:.1} s to {baseline:.1} s)", copy / baseline);
        let ratio = verdict(copy / baseline <= MAX_RATIO, ratio);
        lines.push((format!("copy to pg_dump | pg_restore, {JOBS} jobs"), "1.5", ratio));
        println!("\n{:<44}{:<8}measured", "figure", "target");
        for (figure, target, measured) in lines {
            println!("{figure:<44}{target:<8}{measured}");
        }
        ensure!(is_correct, "rows were lost or doubled, or sessions got errors");
        stage.until_tidy(&Side::BOTH.map(|side| (side, DATABASE))).await?;
        load.stop().await?;
        load.expect_no_errors("after the rollback")
    })
    .await
}

/// Returns the size of the database.
async fn fill(stage: &Stage, rows: u64) -> anyhow::Result<String> {
    for job in 0..JOBS {
        let statements = format!(
            "set role app;
             create table bulk_{job} as select id, now() as at, repeat(md5(id::text), 4) as body
                 from generate_series(1::bigint, {rows}) as id;
             alter table bulk_{job} add primary key (id)"
        );
        stage.psql(Side::Source, DATABASE, &statements).await?;
    }
    // Otherwise the first reader would pay for the hint bits.
    stage.psql(Side::Source, DATABASE, "vacuum (freeze, analyze)").await?;
    until_replayed(stage, Side::Source).await?;
    stage.psql(Side::Source, DATABASE, "select pg_size_pretty(pg_database_size(current_database()))").await
}

/// A pipe cannot carry a parallel dump, so each job is a pipeline of its own. The target and the load are those of
/// the migration.
async fn dump_and_restore(stage: &Stage) -> anyhow::Result<Duration> {
    let source = stage.primary(Side::Source).await?;
    let login = format!("host='{}' port={} dbname={DATABASE}", source.dir.display(), source.address().port());
    let scripts: Vec<String> = (0..JOBS)
        .map(|job| {
            format!(r#""$2"/pg_dump -Fc -Z0 -t bulk_{job} -d "$1" | pg_restore --no-owner -d baseline"#)
        })
        .collect();
    let bin = stage.source_bin.to_string_lossy();
    let arguments = [login.as_str(), &bin];
    stage.psql(Side::Target, "postgres", "create database baseline").await?;
    let start = Instant::now();
    try_join_all(scripts.iter().map(|script| stage.shell(Side::Target, script, &arguments))).await?;
    let elapsed = start.elapsed();
    stage.psql(Side::Target, "postgres", "drop database baseline").await?;
    until_replayed(stage, Side::Target).await?;
    Ok(elapsed)
}

/// Standbys that catch up would take CPU time from the next measurement.
async fn until_replayed(stage: &Stage, side: Side) -> anyhow::Result<()> {
    let end = stage.psql(side, "postgres", "select pg_current_wal_lsn()").await?;
    let query = format!("select bool_and(replay_lsn >= '{end}') from pg_stat_replication");
    until("the standbys have caught up", async || {
        ensure!(stage.psql(side, "postgres", &query).await? == "t", "they are before {end}");
        Ok(())
    })
    .await?;
    stage.until_calm().await
}
