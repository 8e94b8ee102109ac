//! Removes what an ended migration has added. Each group tidies itself, and the target also a foreign source. No data of
//! users is touched.

use super::driver::slot_prefix;
use super::record::Record;
use super::site::{BACK_ROLE, ROLE, Site, Sql};
use super::stream::{LOCK_MS, OWN_SLOTS, drop_slots, unsubscribe};
use super::{Migrator, foreign};
use anyhow::{Context, Result, ensure};
use regent_core::migration::{Migration, Phase, Step};
use regent_migration::Stage;
use regent_union::literal;

/// The caller has seen the role, which goes last.
pub(super) async fn tidy(migrator: &Migrator) -> Result<()> {
    let config = migrator.config();
    // This agent may only be behind the log.
    let group = config
        .client()?
        .migrate(&config.group, &Step::Look)
        .await?
        .group
        .context("the group has been deleted")?;
    if group.active_migration().is_some() {
        return std::future::pending().await;
    }
    migrator.begin(Stage::Tidying, "");
    let own = Site::own(&migrator.server, "server");
    let mut home = own.sql(&migrator.server.settings().database);
    // A restored database can have the record of an earlier migration.
    let foreign = match (Record::load(&mut home).await?, &group.migration) {
        (Some(record), Some(migration)) if record.plan.id == migration.id => {
            Box::pin(tidy_foreign(migrator, record, migration)).await
        }
        _ => Ok(()),
    };
    drop_slots(&mut home, OWN_SLOTS).await?;
    let roles = home
        .rows::<String>(&format!("select rolname from pg_roles where rolname in ('{ROLE}', '{BACK_ROLE}')"))
        .await?
        .join(", ");
    for name in home
        .rows::<String>("select datname from pg_database where datallowconn and datconnlimit <> -2")
        .await?
    {
        let mut sql = own.sql(&name);
        tidy_database(&mut sql).await?;
        sql.run(&format!("drop owned by {roles}")).await?;
    }
    foreign.context("the source is not tidied yet. If it is gone, repeat the last command with --force")?;
    home.run(&format!("drop schema if exists regent_import cascade \\; drop role {roles}")).await.map(drop)
}

async fn tidy_foreign(migrator: &Migrator, record: Record, migration: &Migration) -> Result<()> {
    migrator.show_record(&record);
    let prefix = slot_prefix(&record, false);
    let plan = record.plan;
    let (Some(url), Some(first)) = (plan.url, plan.databases.first()) else { return Ok(()) };
    let source = Site::source(&migrator.server, url, plan.password, false);
    let mut sql = source.sql(first);
    if migration.phase != Phase::Finished {
        foreign::open(&mut sql, &plan.databases, migration.since.0).await?;
    }
    drop_slots(&mut sql, &prefix).await?;
    for name in &plan.databases {
        tidy_database(&mut source.sql(name)).await?;
    }
    Ok(())
}

/// The publication goes before the replica identities, or updates would fail.
async fn tidy_database(sql: &mut Sql) -> Result<()> {
    unsubscribe(sql).await?;
    if !sql.value::<bool>("to_regclass('regent_migration.undo') is not null").await? {
        return Ok(());
    }
    sql.run("drop publication if exists regent_migration").await?;
    let mut busy = None;
    for statement in sql.rows::<String>("select statement from regent_migration.undo").await? {
        let undo = format!(
            "{statement}; delete from regent_migration.undo where statement = {}; set local synchronous_commit = local",
            literal(&statement)
        );
        if !sql.try_briefly(&undo, LOCK_MS).await? {
            busy = Some(statement);
        }
    }
    ensure!(busy.is_none(), "a long transaction keeps this waiting: {}", busy.unwrap_or_default());
    sql.run("drop schema regent_migration cascade").await.map(drop)
}
