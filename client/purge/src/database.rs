//! What the purger asks the primary in SQL.

use crate::config::Config;
use crate::decide::schedule::Snapshot;
use crate::decide::survey::{Survey, Triggers};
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

const SETUP: &str = include_str!("setup.sql");
const UNRECORDED: &str = include_str!("../../proxy/src/unrecorded.sql");

/// Functions in a schema of another owner must not run with this role's rights.
const INSTALLED: &str = "
SELECT pubinsert AND pubupdate AND pubdelete AND pubtruncate,
       EXISTS (SELECT FROM pg_namespace n JOIN pg_roles r ON r.oid = nspowner JOIN pg_proc ON pronamespace = n.oid
               WHERE nspname = 'regent_purge' AND rolsuper AND proname = 'wanted'),
       (SELECT count(*) = 3 FROM pg_event_trigger WHERE evtname ~ '^regent_purge_(start|drop|end)$' AND evtenabled = 'A')
FROM pg_publication WHERE pubname = 'regent_purge'";

/// The session of a spare that is frozen or cut off stays, but stops asking.
const BEST_OFFER: &str = "
SELECT min(substring(application_name FROM '^regent-purge spare, missing ([0-9]{1,6}) caches$')::int) FROM pg_stat_activity
WHERE usename = session_user AND datname = current_database() AND pid <> pg_backend_pid() AND state_change > now() - interval '2 s'";

/// The SQL that creates the role and publishes the tables. It has the verifier of the password, not the password.
pub fn setup_sql(tables: &[String], password: Option<&str>) -> String {
    let last = match password.map(regent_proto::scram::verifier) {
        Some(verifier) => format!("{UNRECORDED}ALTER ROLE regent_purge PASSWORD '{verifier}';"),
        None => "-- REGENT_PASSWORD was not set, so the role's password stays as it is.".to_owned(),
    };
    let tables = escape_literal(&serde_json::json!(tables).to_string());
    format!("{}{last}\nCOMMIT;\n", SETUP.replace(":tables", &tables))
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

    pub async fn survey(&mut self) -> Result<Survey> {
        let Some([is_complete, has_functions, has_triggers]) = self.wire.rows(INSTALLED).await?.pop() else {
            return Ok(Survey::default());
        };
        ensure!(
            is_complete == "t",
            "the publication regent_purge must publish insert, update, delete and truncate"
        );
        let (triggers, wanted) = match (has_functions == "t", has_triggers == "t") {
            (true, true) => (Triggers::Enabled, "regent_purge.wanted()"),
            (true, false) => (Triggers::Disabled, "regent_purge.wanted()"),
            (false, _) => (Triggers::NeverInstalled, "'[]'"),
        };
        let query = SETUP.split("$survey$").nth(1).unwrap_or_default().replace("$1", wanted);
        let sql = format!("SELECT schema_name, table_name, to_jsonb(s) - 'family' FROM ({query}) s");
        let mut survey = Survey { triggers, ..Survey::default() };
        for [schema, table, row] in self.wire.rows(&sql).await? {
            survey.tables.insert(table_tag(schema.as_bytes(), table.as_bytes()), serde_json::from_str(&row)?);
        }
        Ok(survey)
    }

    /// The same, but there must be a table.
    pub async fn required_survey(&mut self) -> Result<Survey> {
        let survey = self.survey().await?;
        ensure!(
            !survey.tables.is_empty(),
            "no table is published. Run the SQL from `regent-purge --print-sql TABLE...`"
        );
        Ok(survey)
    }

    pub async fn repair(&mut self) -> Result<()> {
        let sql = "BEGIN ISOLATION LEVEL READ COMMITTED, READ WRITE; SELECT regent_purge.repair(); COMMIT";
        self.wire.rows::<0>(sql).await.map(drop)
    }

    /// Tells the other purgers how many caches this spare cannot reach.
    pub async fn offer(&mut self, missed: usize) -> Result<()> {
        self.wire
            .rows::<0>(&format!("SET application_name = 'regent-purge spare, missing {missed} caches'"))
            .await
            .map(drop)
    }

    pub async fn withdraw_offer(&mut self) -> Result<()> {
        self.wire.rows::<0>("RESET application_name").await.map(drop)
    }

    /// Between equals, a takeover would only empty the caches that work.
    pub async fn has_better_spare(&mut self, lost: usize) -> Result<bool> {
        if lost == 0 {
            return Ok(false);
        }
        let [missed] = self.wire.row(BEST_OFFER).await?;
        Ok(missed.parse::<usize>().is_ok_and(|missed| missed < lost))
    }

    pub async fn position(&mut self) -> Result<u64> {
        let [lsn] = self.wire.row("SELECT pg_current_wal_lsn() - '0/0'").await?;
        Ok(lsn.parse()?)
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
