//! The publication, the slots and the subscriptions of one database, and the marks that show how far changes have got.

use super::site::{ROLE, Sql, block};
use super::survey::TABLES;
use anyhow::{Result, bail};
use regent_migration::url::Url;
use regent_union::literal;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The slots in a group. Its standbys drop those that they have from their time as the primary.
pub(super) const OWN_SLOTS: &str = "regent_migration_";
/// Those of a foreign source, which may be a group of another cluster.
pub(super) const FOREIGN_SLOTS: &str = "regent_import_";
/// How long a change of a replica identity makes a table's statements wait.
pub(super) const LOCK_MS: u32 = 100;
/// PostgreSQL starts an apply worker that fails again after 5 s.
const WORKER_PATIENCE: Duration = Duration::from_secs(20);
const STEADY_WORKER: Duration = Duration::from_secs(8);

/// For a row `t` of [`TABLES`].
pub(super) const IS_PUBLISHED: &str = "t.oid in (select prrelid from pg_publication_rel join pg_publication as p on p.oid = prpubid where pubname = 'regent_migration')";

const BOOKKEEPING: &str = "create schema if not exists regent_migration \\;
create table if not exists regent_migration.marks (id int primary key, value bigint) \\;
create table if not exists regent_migration.undo (statement text primary key) \\;
create table if not exists regent_migration.fence (id int primary key, since bigint, is_closed boolean) \\;
insert into regent_migration.marks values (1, 0) on conflict do nothing \\;
insert into regent_migration.fence values (1, 0, false) on conflict do nothing";

/// The sessions in one database on both sides.
pub(super) struct Pair {
    pub database: String,
    pub writer: Sql,
    pub follower: Sql,
    /// The slots for the changes of the source, and of the target.
    pub slots: [String; 2],
}

/// What a migration changes in a table until its end.
#[derive(Deserialize)]
struct Change {
    table: String,
    statement: String,
    undo: String,
}

/// The tables that can be published.
pub(super) async fn publishable(sql: &mut Sql) -> Result<Vec<String>> {
    sql.rows(&format!(
        "select name from ({TABLES}) as t where is_logged and is_owned and name !~ '^regent_migration[.](undo|fence)$' order by name"
    ))
    .await
}

pub(super) async fn published(sql: &mut Sql) -> Result<Vec<String>> {
    sql.rows(&format!("select name from ({TABLES}) as t where {IS_PUBLISHED} order by name")).await
}

/// Publishes these tables, or all. Updates of a published table fail unless its rows can be identified, so that comes first.
pub(super) async fn publish(
    sql: &mut Sql,
    tables: Option<Vec<String>>,
    waits_for: &(dyn Fn(&str) + Sync),
) -> Result<()> {
    sql.run(BOOKKEEPING).await?;
    let tables = if let Some(tables) = tables { tables } else { publishable(sql).await? };
    let mut changes: Vec<Change> = sql.rows(&format!(
        "select json_build_object('table', name, 'statement', format('alter table only %s replica identity full', name), 'undo',
           format('alter table if exists only %s replica identity %s', name, case relreplident when 'd' then 'default' else 'nothing' end))
         from ({TABLES}) as t where key is null and relreplident <> 'f'"
    )).await?;
    changes.retain(|change| tables.contains(&change.table));
    if !sql.is_group() {
        changes.extend(sql.json::<Vec<Change>>(include_str!("sql/fence.sql")).await?);
    }
    for Change { table, statement, undo } in changes {
        let change = format!(
            "insert into regent_migration.undo values ({}) on conflict do nothing; {statement}; set local synchronous_commit = local",
            literal(&undo)
        );
        while !sql.try_briefly(&change, LOCK_MS).await? {
            waits_for(&table);
            sleep(Duration::from_secs(1)).await;
        }
    }
    sql.run(&block("create publication regent_migration; exception when duplicate_object then null")).await?;
    let present: BTreeSet<String> = published(sql).await?.into_iter().collect();
    let missing: Vec<String> = tables
        .iter()
        .filter(|table| !present.contains(*table))
        .map(|table| format!("only {table}"))
        .collect();
    if !missing.is_empty() {
        sql.run(&format!("alter publication regent_migration add table {}", missing.join(", "))).await?;
    }
    Ok(())
}

pub(super) async fn drop_slots(sql: &mut Sql, prefix: &str) -> Result<()> {
    let own = format!("from pg_replication_slots where starts_with(slot_name, {})", literal(prefix));
    while sql.value::<bool>(&format!("exists (select {own})")).await? {
        sql.run(&format!(
            "select case when active then pg_terminate_backend(active_pid)::text else pg_drop_replication_slot(slot_name)::text end {own}"
        ))
        .await?;
        sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

/// Whether the slot has all changes that its subscriber lacks.
pub(super) async fn has_slot(sql: &mut Sql, slot: &str) -> Result<bool> {
    sql.value(&format!(
        "exists (select from pg_replication_slots as s where slot_name = '{slot}' and restart_lsn is not null
           and to_jsonb(s) ->> 'wal_status' is distinct from 'lost' and to_jsonb(s) ->> 'invalidation_reason' is null)"
    ))
    .await
}

const SUBSCRIPTION: &str = "from pg_subscription join pg_database as d on d.oid = subdbid
    where datname = current_database() and subname = 'regent_migration'";

/// Makes the subscription if it is missing, which also shows that the publisher is reached.
pub(super) async fn subscribe(sql: &mut Sql, publisher: &Url, slot: &str, is_enabled: bool) -> Result<()> {
    let conninfo = literal(publisher.as_str());
    if sql.value::<bool>(&format!("exists (select {SUBSCRIPTION})")).await? {
        sql.run(&format!("alter subscription regent_migration connection {conninfo}")).await?;
    } else {
        // From version 16 on, changes are applied as each table's owner, whom forced row security stops.
        let options: String = sql.value(
            "concat(case when current_setting('server_version_num')::int >= 140000 then ', streaming = off' end,
               case when current_setting('server_version_num')::int >= 160000
                 and exists (select from pg_class where relforcerowsecurity) then ', run_as_owner = true' end)",
        ).await?;
        let owner = if sql.is_group() {
            format!("\\; alter subscription regent_migration owner to {ROLE}")
        } else {
            String::new()
        };
        sql.run(&format!(
            "create subscription regent_migration connection {conninfo} publication regent_migration
             with (create_slot = false, slot_name = '{slot}', copy_data = false, enabled = false{options}) {owner}"
        ))
        .await?;
    }
    sql.run(&format!("alter subscription regent_migration {}", if is_enabled { "enable" } else { "disable" }))
        .await
        .map(drop)
}

/// It needs no publisher, and leaves the slot.
pub(super) async fn unsubscribe(sql: &mut Sql) -> Result<()> {
    if sql.value::<bool>(&format!("exists (select {SUBSCRIPTION})")).await? {
        sql.run(
            "alter subscription regent_migration disable; alter subscription regent_migration set (slot_name = none);
             drop subscription regent_migration",
        )
        .await?;
    }
    Ok(())
}

/// A statement that writes a new mark, and its value. It returns the position and the transaction.
pub(super) fn mark() -> (String, u64) {
    let value = rand::random::<u64>() >> 12;
    let statement = format!(
        "set local synchronous_commit = local \\; update regent_migration.marks set value = {value}
         returning json_build_array(pg_current_wal_insert_lsn(), txid_current() % 4294967296)"
    );
    (statement, value)
}

impl Pair {
    /// Returns once the follower has all that the writer had committed before.
    pub async fn catch_up(&mut self) -> Result<()> {
        let (statement, value) = mark();
        self.writer.run(&statement).await?;
        self.await_mark(value).await
    }

    pub async fn await_mark(&mut self, value: u64) -> Result<()> {
        self.await_follower(&format!("(select value = {value} from regent_migration.marks)")).await
    }

    /// Fails if the apply worker keeps failing.
    pub async fn await_follower(&mut self, condition: &str) -> Result<()> {
        let query = format!(
            "json_build_array({condition}, (select max(pid) from pg_stat_subscription where subid = (select pg_subscription.oid {SUBSCRIPTION})))"
        );
        let began = Instant::now();
        let (mut worker, mut since, mut steady) = (None, began, began);
        loop {
            let (holds, present): (bool, Option<i32>) = self.follower.value(&query).await?;
            if holds {
                return Ok(());
            }
            if present.is_none() || present != worker {
                (worker, since) = (present, Instant::now());
            } else if since.elapsed() > STEADY_WORKER {
                steady = Instant::now();
            }
            if steady.elapsed() > WORKER_PATIENCE {
                bail!(
                    "the subscription regent_migration in database {} keeps failing: the PostgreSQL log of the side that \
                     follows says why",
                    self.database
                );
            }
            sleep((began.elapsed() / 20).clamp(Duration::from_millis(1), Duration::from_millis(200))).await;
        }
    }
}
