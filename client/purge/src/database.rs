//! What the purger asks the primary in SQL.

use crate::config::Config;
use crate::decide::changes::Catalog;
use crate::decide::schedule::Snapshot;
use crate::decide::tags::table_tag;
use crate::decide::view::Primary;
use crate::wire::{Purpose, Wire};
use anyhow::{Context, Result, ensure};
use postgres_protocol::escape::escape_literal;
use regent_client::GroupName;

const SERVER: &str = "
SELECT current_setting('wal_level'), pg_is_in_recovery(), current_setting('regent.position', true),
       (pg_control_system()).system_identifier, 'cache_purge_' || oid
FROM pg_database WHERE datname = current_database()";

const TABLES: &str = "
SELECT t.schemaname, t.tablename, p.pubinsert AND p.pubupdate AND p.pubdelete AND p.pubtruncate,
       to_json(ARRAY(SELECT a.attname FROM pg_constraint k, unnest(k.conkey) WITH ORDINALITY key(number, place), pg_attribute a
                     WHERE k.conrelid = c.oid AND k.contype = 'p' AND a.attrelid = c.oid AND a.attnum = key.number
                     ORDER BY key.place))
FROM pg_publication p JOIN pg_publication_tables t USING (pubname)
JOIN pg_namespace n ON n.nspname = t.schemaname JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = t.tablename
WHERE pubname = 'regent_purge'";

/// The SQL that creates the role and publishes the tables. It has the verifier of the password, not the password.
pub fn setup_sql(tables: &[String], password: Option<&str>) -> String {
    let last = match password.map(regent_proto::scram::verifier) {
        Some(verifier) => format!("ALTER ROLE regent_purge PASSWORD '{verifier}';"),
        None => "-- REGENT_PASSWORD was not set, so the role's password stays as it is.".to_owned(),
    };
    let tables = escape_literal(&serde_json::json!(tables).to_string());
    format!("{}{last}\nCOMMIT;\n", include_str!("setup.sql").replace(":tables", &tables))
}

pub(crate) enum Slot {
    Absent,
    /// Its creation waits for open transactions.
    Starting,
    Streaming {
        pid: String,
        lag_bytes: u64,
    },
}

pub(crate) struct Database {
    wire: Wire,
    pub slot_name: String,
}

impl Database {
    pub async fn open(group: &GroupName, primary: &Primary, config: &Config) -> Result<Database> {
        let mut wire = Wire::connect(&primary.address, config, Purpose::Queries).await?;
        let [wal_level, in_recovery, gate, system, slot_name] = wire.row(SERVER).await?;
        ensure!(
            primary.system.is_none_or(|own| (own as i64).to_string() == system)
                && !gate.contains(" gate=restored "),
            "the server there is another database or a restored copy. Check its address, and routes"
        );
        ensure!(in_recovery == "f", "it is still in recovery");
        ensure!(
            wal_level == "logical",
            "wal_level is {wal_level}. Run `regent config {group} set wal_level=logical --restart`"
        );
        Ok(Database { wire, slot_name })
    }

    /// The published tables, of which there must be one.
    pub async fn catalog(&mut self) -> Result<Catalog> {
        let catalog = self.published().await?;
        ensure!(
            !catalog.is_empty(),
            "no table is published. Run the SQL from `regent-purge --print-sql TABLE...`"
        );
        Ok(catalog)
    }

    pub async fn published(&mut self) -> Result<Catalog> {
        let mut catalog = Catalog::new();
        for [schema, table, is_complete, key] in self.wire.rows(TABLES).await? {
            ensure!(
                is_complete == "t",
                "the publication regent_purge must publish insert, update, delete and truncate"
            );
            catalog.insert(table_tag(schema.as_bytes(), table.as_bytes()), serde_json::from_str(&key)?);
        }
        Ok(catalog)
    }

    pub async fn slot(&mut self) -> Result<Slot> {
        let sql = format!(
            "SELECT active_pid, pg_current_wal_lsn() - confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = {}",
            escape_literal(&self.slot_name)
        );
        Ok(match self.wire.rows(&sql).await?.pop() {
            None => Slot::Absent,
            Some([_, lag]) if lag.is_empty() => Slot::Starting,
            Some([pid, lag]) => Slot::Streaming { pid, lag_bytes: lag.parse().unwrap_or(0) },
        })
    }

    pub async fn snapshot(&mut self) -> Result<Snapshot> {
        let [text] = self.wire.row("SELECT pg_current_snapshot()").await?;
        Snapshot::parse(&text).context("it sent an invalid snapshot")
    }
}
