//! A migration from a server without a gate or a superuser, as at a cloud provider.

use std::time::Duration;

use anyhow::ensure;
use tokio_postgres::error::SqlState;

use super::load::Load;
use super::stage::{
    ACROSS_VERSIONS, DATABASE, Layout, NewVersion, PASSWORD, PSQL, Phase, REFUSED, SCHEMA, Side, Stage,
    application, expect_error,
};
use crate::cluster::adopted::Neighbour;
use crate::cluster::processes;
use crate::terminal::Progress;
use crate::union::stage::{connect, until};

/// The exit code of `regent` when its wait ends.
const TIMED_OUT: i32 = 5;
const INSERT: &str = "insert into keyless values (0)";

pub async fn run(new_version: NewVersion) -> anyhow::Result<()> {
    Stage::run(Layout::on_loopback(new_version), async |stage| {
        let server = Box::pin(start_server(stage)).await?;
        let url = format!("postgresql://mover@{}/{DATABASE}", server.address);
        let config = application(server.address);
        let mut load = Load::start(std::slice::from_ref(&config), 4, Duration::from_millis(20)).await?;

        let progress = Progress::begin("a plain server is copied");
        let obstacles = stage.obstacles(&url).await?;
        let has_warning = obstacles.iter().any(|one| one.kind.as_deref() == Some("lost-passwords"));
        ensure!(has_warning, "the dry run does not name the passwords: {obstacles:?}");
        // The role does not own the database `postgres`.
        let begin =
            format!("--from {url} --allow {ACROSS_VERSIONS},lost-passwords,no-way-back,skipped-databases");
        stage.migrate(&begin).await?;
        progress.done(format!("{:?}", obstacles.iter().flat_map(|one| &one.kind).collect::<Vec<_>>()));

        let progress = Progress::begin("a schema change blocks the cutover");
        psql(stage, &server, DATABASE, "set role mover; create table added (id int)").await?;
        let output = stage.regent("migrate green --cutover --wait 15s --yes").await?;
        let is_blocked = matches!(output.status.code(), Some(REFUSED | TIMED_OUT));
        ensure!(is_blocked, "{}: {}", output.status, processes::printed(&output));
        let state = stage
            .until_state("it names the problem", |state| {
                state.phase == Phase::Following && state.problem.is_some()
            })
            .await?;
        load.until_all_write().await?;
        load.expect_no_errors("before the cutover")?;
        progress.done(state.problem.unwrap_or_default());

        let progress = Progress::begin("a second copy is cut over");
        stage.migrate("--cancel").await?;
        stage.until_state("the migration is done", |state| state.stage == "done").await?;
        stage.migrate(&format!("{begin},replaced-copy")).await?;
        let password = format!("set regent.migration = on; alter role app password '{PASSWORD}'");
        stage.psql(Side::Target, "postgres", &password).await?;
        stage.expect_fenced(Side::Target).await?;
        load.expect_no_errors("during the second copy")?;
        stage.migrate("--cutover").await?;
        expect_error(&config, INSERT, &SqlState::READ_ONLY_SQL_TRANSACTION).await?;
        load.stop().await?;
        let rows = load.expect_each_row_once(stage, Side::Target).await?;
        // With a sequence that was left behind, this key would be a duplicate.
        let target = connect(&stage.direct(Side::Target).await?).await?;
        target.batch_execute("insert into keyed (id) values (0)").await?;
        stage.psql(Side::Target, DATABASE, "table added").await?;
        progress.done(format!("each of {rows} acknowledged rows arrived once"));

        let progress = Progress::begin("a late write is noticed");
        let state = stage.until_state("it is cut over", |state| state.phase == Phase::CutOver).await?;
        ensure!(state.late_writes == 0, "nothing was written late, but: {state:?}");
        // Some drivers begin every transaction like this.
        let write = format!("begin read write; {INSERT}; commit");
        expect_error(&config, &write, &SqlState::READ_ONLY_SQL_TRANSACTION).await?;
        psql(stage, &server, DATABASE, &write.replace(';', "; set session_replication_role = replica;"))
            .await?;
        let state = stage.until_state("it counts the late write", |state| state.late_writes > 0).await?;
        progress.done(format!("late_writes: {}", state.late_writes));

        let output = stage.regent("migrate green --finish --yes").await?;
        ensure!(output.status.code() == Some(REFUSED), "{}", processes::printed(&output));
        let drop = "select pg_drop_replication_slot(slot_name) from pg_replication_slots where database = current_database()";
        until("the slot is dropped", async || psql(stage, &server, DATABASE, drop).await).await?;
        let is_named = |state: &super::stage::State| state.problem.as_ref().is_some_and(|text| text.contains("lost a slot"));
        stage.until_state("it names the lost slot", is_named).await?;
        stage.migrate("--finish --force").await?;
        stage.until_tidy(&[(Side::Target, DATABASE)]).await?;
        let query = "select slot_name from pg_replication_slots union all select pubname from pg_publication
            union all select tgname from pg_trigger";
        let leftovers = psql(stage, &server, DATABASE, query).await?;
        ensure!(leftovers.is_empty(), "left on the source: {leftovers}");
        stage.expect_no_secrets(&[]).await
    })
    .await
}

async fn start_server(stage: &Stage) -> anyhow::Result<Neighbour> {
    let server = Neighbour::start_with(&stage.cluster, 0, "scram-sha-256", "wal_level = logical\n")?;
    until("the server answers", async || psql(stage, &server, "postgres", "select").await).await?;
    let roles = format!(
        "create role mover login replication password '{PASSWORD}' in role pg_signal_backend;
         create role app login password '{PASSWORD}'"
    );
    psql(stage, &server, "postgres", &roles).await?;
    psql(stage, &server, "postgres", &format!("create database {DATABASE} owner mover")).await?;
    let schema = format!(
        "set role mover; {SCHEMA};
         grant all on all tables in schema public to app; grant all on all sequences in schema public to app"
    );
    psql(stage, &server, DATABASE, &schema).await?;
    Ok(server)
}

async fn psql(stage: &Stage, server: &Neighbour, database: &str, statements: &str) -> anyhow::Result<String> {
    Box::pin(stage.shell_at(&server.dir, server.address.port(), PSQL, &[database, statements])).await
}
