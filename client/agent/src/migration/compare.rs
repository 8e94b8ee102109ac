//! Compares all rows of a database while its writer is in use.
//!
//! The writer's snapshot is taken under a lock that keeps commits out, and a mark is written under the same lock. The
//! follower's is taken while its apply worker waits at that mark. So both have exactly the same transactions.

use super::site::{Site, Sql};
use super::stream::{IS_PUBLISHED, LOCK_MS, Pair, mark};
use super::survey::TABLES;
use anyhow::Result;
use regent_migration::COMMIT_LOCK;
use serde::Deserialize;
use std::time::Duration;
use tokio::time::sleep;

/// At a foreign writer, smaller tables are first compared without a lock, all at once.
const SMALL_BYTES: u64 = 8 << 20;
/// `TRUNCATE` ignores snapshots, so one difference proves nothing.
const ROUNDS: usize = 3;
/// Tables in one statement.
const BATCH: usize = 50;
/// It stays below `deadlock_timeout`, so that no application is chosen as the victim.
const LONGEST_LOCK_MS: u32 = 800;

/// An apply worker finds a row without a key by `=`, which can take `1.00` for `1.0`.
pub(super) const CAN_DRIFT: &str =
    "key is null and pg_stat_get_tuples_updated(oid) + pg_stat_get_tuples_deleted(oid) > 0";

#[derive(Clone, Deserialize)]
struct Table {
    name: String,
    bytes: u64,
    /// By name, because a restore can change their order.
    columns: String,
    /// Which rows of an extension's table are the user's.
    condition: String,
}

pub(super) struct Comparison<'a> {
    pub pair: &'a mut Pair,
    /// The writer, and the follower.
    pub sites: [&'a Site; 2],
    pub describe: &'a (dyn Fn(String) + Sync),
}

impl Comparison<'_> {
    /// Returns those that differ, of the tables that meet the condition.
    pub async fn run(mut self, condition: &str) -> Result<Vec<String>> {
        let tables: Vec<Table> = self.pair.writer.rows(&format!(
            "select json_build_object('name', name, 'bytes', pg_table_size(oid), 'condition', condition, 'columns', (
               select coalesce(string_agg(quote_ident(attname), ', ' order by attname), '')
               from pg_attribute where attrelid = t.oid and attnum > 0 and not attisdropped))
             from ({TABLES}) as t where {IS_PUBLISHED} and {condition} and name !~ '^regent_migration[.]' order by name"
        )).await?;
        let mut readers = self.sites.map(|site| site.sql(&self.pair.database));
        let mut parts = Vec::new();
        if self.sites[0].is_group {
            parts.push((format!("perform pg_advisory_xact_lock{COMMIT_LOCK:?}"), tables));
        } else {
            let (small, mut rest): (Vec<_>, Vec<_>) =
                tables.into_iter().partition(|table| table.bytes < SMALL_BYTES);
            rest.extend(self.round(&mut readers, "null", &small).await?);
            parts.extend(
                rest.into_iter()
                    .map(|table| (format!("lock table only {} in share mode", table.name), vec![table])),
            );
        }
        let mut differing = Vec::new();
        for (lock, mut tables) in parts {
            for _ in 0..ROUNDS {
                tables = self.round(&mut readers, &lock, &tables).await?;
            }
            differing.extend(tables.into_iter().map(|table| table.name));
        }
        Ok(differing)
    }

    async fn round(&mut self, readers: &mut [Sql; 2], lock: &str, tables: &[Table]) -> Result<Vec<Table>> {
        let mut differing = Vec::new();
        let Some(first) = tables.first() else { return Ok(differing) };
        let mut patience_ms = LOCK_MS;
        while !self.take_snapshots(readers, lock, patience_ms).await? {
            (self.describe)(format!("waiting for a moment without open writes, to compare {}", first.name));
            patience_ms = LONGEST_LOCK_MS.min(patience_ms * 2);
            sleep(Duration::from_secs(1)).await;
        }
        let [writer, follower] = readers;
        for batch in tables.chunks(BATCH) {
            (self.describe)(format!(
                "comparing database {} from table {} on",
                self.pair.database, batch[0].name
            ));
            let digests = batch.iter().map(|Table { name, columns, condition, .. }| {
                format!("(select concat(count(*), ' ', sum(hashtextextended(row({columns})::text collate \"C\", 0))) from only {name} {condition})")
            });
            // The rollback releases the locks, and keeps the snapshot.
            let query = format!(
                "savepoint batch; select to_json(array[{}]); rollback to batch",
                Vec::from_iter(digests).join(", ")
            );
            let (own, other) =
                tokio::try_join!(writer.json::<Vec<String>>(&query), follower.json::<Vec<String>>(&query))?;
            let results = batch.iter().zip(own.iter().zip(&other));
            differing
                .extend(results.filter(|(_, (own, other))| own != other).map(|(table, _)| table.clone()));
        }
        tokio::try_join!(writer.run("rollback"), follower.run("rollback"))?;
        Ok(differing)
    }

    /// Returns false if the lock was not to be had.
    async fn take_snapshots(
        &mut self,
        [writer, follower]: &mut [Sql; 2],
        lock: &str,
        patience_ms: u32,
    ) -> Result<bool> {
        const BEGIN: &str =
            "begin isolation level repeatable read read only \\; set local row_security = off \\; select";
        let pair = &mut *self.pair;
        tokio::try_join!(writer.run("select"), follower.run("select"), pair.catch_up())?;
        pair.follower.run("begin \\; lock table regent_migration.marks in share mode").await?;
        // The lock must not outlast an agent that is cut off.
        pair.writer.run("begin \\; set local idle_in_transaction_session_timeout = '2s'").await?;
        let is_locked = pair.writer.try_briefly(lock, patience_ms).await?;
        if is_locked {
            writer.run(BEGIN).await?;
            pair.writer.run(&format!("{} \\; commit", mark().0)).await?;
            let waits = "exists (select from pg_locks join pg_database as d on d.oid = database where datname = current_database()
                and relation = 'regent_migration.marks'::regclass and mode = 'RowExclusiveLock' and not granted)";
            pair.await_follower(waits).await?;
            follower.run(BEGIN).await?;
        } else {
            pair.writer.run("rollback").await?;
        }
        pair.follower.run("rollback").await?;
        Ok(is_locked)
    }
}
