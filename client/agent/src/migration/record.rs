//! What the target's agents know of a migration beyond the log. It is in the database, so the next primary has it.

use super::site::{BACK_ROLE, ROLE, Sql, block};
use anyhow::{Result, bail};
use regent_migration::Plan;
use regent_proto::scram;
use regent_union::literal;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Record {
    pub plan: Plan,
    /// Tells its slots from those of other groups at the same foreign server.
    pub tag: u32,
    pub back_password: String,
    /// The target was seen empty, so all that it has is a copy.
    pub has_begun: bool,
    /// By database, from before the first copy.
    pub fingerprints: BTreeMap<String, String>,
    /// The two server processes that have made a whole copy.
    pub copied_by: Option<String>,
    pub copy_ms: Option<u64>,
    /// The two server processes that were seen to have the same rows.
    pub compared_by: Option<String>,
    pub is_backed_up: bool,
    /// By database: the position and the transaction of the last mark at a foreign source.
    pub last_marks: BTreeMap<String, (String, u64)>,
    pub late_writes: u64,
}

/// Statements that make a role, or change it.
fn role(name: &str, attributes: &str, password: Option<&str>) -> String {
    let password = password.map_or("null".to_owned(), |password| literal(&scram::verifier(password)));
    let create = block(&format!("if to_regrole('{name}') is null then create role {name}; end if"));
    format!("{create} \\; alter role {name} login {attributes} password {password}")
}

/// Its apply workers pass a closed gate. Without a password, no client logs in with it.
pub(super) async fn create_role(sql: &mut Sql, password: Option<&str>) -> Result<()> {
    let settings = [
        "regent.migration = on",
        "regent.durability = standard",
        "statement_timeout = 0",
        "lock_timeout = 0",
    ];
    let settings = settings.map(|setting| format!("alter role {ROLE} set {setting}")).join(" \\; ");
    sql.run(&format!("{} \\; {settings}", role(ROLE, "superuser", password))).await.map(drop)
}

impl Record {
    pub async fn create(sql: &mut Sql, plan: Plan) -> Result<()> {
        let record = match Record::load(sql).await?.filter(|record| record.plan.id == plan.id) {
            Some(record) => {
                let Plan { url, password, jobs, max_wal, .. } = plan;
                Record { plan: Plan { url, password, jobs, max_wal, ..record.plan }, ..record }
            }
            None if plan.databases.is_empty() => {
                bail!("the migration has no plan yet: run the command again")
            }
            None => Record {
                plan,
                tag: rand::random(),
                back_password: format!("{:032x}", rand::random::<u128>()),
                has_begun: false,
                fingerprints: BTreeMap::new(),
                copied_by: None,
                copy_ms: None,
                compared_by: None,
                is_backed_up: false,
                last_marks: BTreeMap::new(),
                late_writes: 0,
            },
        };
        create_role(sql, None).await?;
        sql.run(&role(BACK_ROLE, "replication", Some(&record.back_password))).await?;
        // Row security also keeps out the members of pg_read_all_data.
        sql.run(
            "create schema if not exists regent_import \\;
             create table if not exists regent_import.record (id int primary key, value jsonb) \\;
             alter table regent_import.record enable row level security",
        )
        .await?;
        record.save(sql).await
    }

    pub async fn load(sql: &mut Sql) -> Result<Option<Record>> {
        if !sql.value::<bool>("to_regclass('regent_import.record') is not null").await? {
            return Ok(None);
        }
        sql.json("select value from regent_import.record").await
    }

    pub async fn save(&self, sql: &mut Sql) -> Result<()> {
        sql.run(&self.statement()?).await.map(drop)
    }

    pub fn statement(&self) -> Result<String> {
        let value = literal(&serde_json::to_string(self)?);
        Ok(format!(
            "insert into regent_import.record values (1, {value}) on conflict (id) do update set value = excluded.value"
        ))
    }
}
