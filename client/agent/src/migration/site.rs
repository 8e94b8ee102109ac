//! One side of a migration, and sessions on it. They are `psql`, so that a URL means here what it means to `pg_dump` and to a
//! subscription.

use crate::postgres::{Piped, Server, Tool, Upstream};
use anyhow::{Context, Result, anyhow};
use regent_migration::url::Url;
use regent_union::literal;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt};

/// The superuser that applies changes, and as which the target's agent logs in at a source group.
pub(super) const ROLE: &str = "regent_migration";
/// The role with which the source reads the target's changes after the cutover.
pub(super) const BACK_ROLE: &str = "regent_migration_back";
pub(super) const APPLICATION: &str = "regent-migration";
pub(super) const PSQL: [&str; 7] = [
    "--no-psqlrc",
    "--quiet",
    "--no-align",
    "--tuples-only",
    "--set=ON_ERROR_STOP=1",
    "--set=VERBOSITY=terse",
    "--set=SHOW_CONTEXT=never",
];
/// In a group. Users' triggers do not fire, statements with passwords stay out of every log, and a lock cancels autovacuum.
const PRIVILEGED: &str = "-c regent.migration=on -c session_replication_role=replica -c role=none -c deadlock_timeout=50ms \
    -c log_statement=none -c log_min_duration_statement=-1 -c log_min_error_statement=panic -c pgaudit.log=none \
    -c pg_stat_statements.track_utility=off -c regent.durability=standard -c default_transaction_read_only=off \
    -c statement_timeout=0 -c synchronous_commit=local -c client_min_messages=error";
/// Undoes the defaults of applications, and gives values the same text on both sides.
const SETTINGS: &str = "select pg_catalog.set_config(name, value, false) from (values ('search_path', 'pg_catalog'),
  ('statement_timeout', '0'), ('lock_timeout', '0'), ('transaction_timeout', '0'), ('idle_session_timeout', '0'),
  ('idle_in_transaction_session_timeout', '0'), ('default_transaction_read_only', 'off'), ('jit', 'off'),
  ('default_transaction_isolation', 'read committed'), ('standard_conforming_strings', 'on'), ('synchronous_commit', 'on'),
  ('client_min_messages', 'error'), ('max_parallel_workers_per_gather', '0'), ('DateStyle', 'ISO'), ('TimeZone', 'UTC'),
  ('IntervalStyle', 'postgres'), ('extra_float_digits', '3'), ('bytea_output', 'hex'), ('lc_monetary', 'C')
) as wanted (name, value) where pg_catalog.current_setting(name, true) is not null";
const LIMITS: [(&str, &str); 5] = [
    ("connect_timeout", "10"),
    ("keepalives_idle", "5"),
    ("keepalives_interval", "2"),
    ("keepalives_count", "5"),
    ("tcp_user_timeout", "60000"),
];
/// Follows each answer. No JSON looks like it.
const END: &str = "regent: end";

#[derive(Clone)]
pub(super) struct Site {
    server: Arc<Server>,
    url: Url,
    password: Option<String>,
    pub is_group: bool,
    /// "source" or "target".
    pub name: &'static str,
}

pub(super) struct Sql {
    site: Site,
    url: Url,
    /// Absent until the first statement, and after one that has failed or was given up.
    psql: Option<Piped>,
    settings: &'static str,
}

/// How the agent, or a subscription, reaches an instance of a group.
pub(super) fn url_of(server: &Server, address: &str, user: &str, is_for_group: bool) -> Result<Url> {
    let Upstream { host, port } =
        Upstream::at(address).with_context(|| format!("{address} is not host:port"))?;
    let mut url = Url::of(&host, port, user);
    for (name, value) in &server.settings().upstream_parameters.0 {
        match name.as_str() {
            "sslmode" | "sslrootcert" | "sslcrl" if is_for_group => url = url.with(name, value),
            // A foreign server does not have the group's files.
            "sslmode" if value.starts_with("verify") || value == "require" => url = url.with(name, "require"),
            _ => {}
        }
    }
    Ok(url)
}

pub(super) fn conninfo(url: &Url, database: &str, password: Option<&str>) -> Url {
    let url = LIMITS.iter().fold(url.with("dbname", database), |url, (name, value)| url.with(name, value));
    password.map_or(url.clone(), |password| url.with("password", password))
}

/// A block of PL/pgSQL.
pub(super) fn block(body: &str) -> String {
    format!("do {}", literal(&format!("begin {body}; end")))
}

impl Site {
    pub fn own(server: &Arc<Server>, name: &'static str) -> Site {
        let settings = server.settings();
        let url = Url::of(&settings.socket_dir.to_string_lossy(), settings.port, &settings.superuser);
        Site { server: server.clone(), url, password: None, is_group: true, name }
    }

    pub fn source(server: &Arc<Server>, url: Url, password: Option<String>, is_group: bool) -> Site {
        Site { server: server.clone(), url, password, is_group, name: "source" }
    }

    /// For a subscription. It has the password.
    pub fn conninfo(&self, database: &str) -> Url {
        conninfo(&self.url, database, self.password.as_deref())
    }

    pub fn tool(&self, binary: &'static str, database: &str) -> Tool {
        self.tool_at(binary, &conninfo(&self.url, database, None))
    }

    fn tool_at(&self, binary: &'static str, url: &Url) -> Tool {
        let url = url.with("application_name", APPLICATION);
        let mut tool = self.server.client_tool(binary).args(["--no-password", "--dbname", url.as_str()]);
        if let Some(password) = &self.password {
            tool = tool.env("PGPASSWORD", password);
        }
        if self.is_group { tool.env("PGOPTIONS", PRIVILEGED) } else { tool }
    }

    pub fn sql(&self, database: &str) -> Sql {
        Sql { site: self.clone(), url: conninfo(&self.url, database, None), psql: None, settings: SETTINGS }
    }

    /// In the database that the URL names, and with the server's own settings.
    pub fn first_sql(&self) -> Sql {
        let url = if self.is_group {
            self.url.with("dbname", &self.server.settings().database)
        } else {
            self.url.clone()
        };
        let url = url.with("connect_timeout", "10");
        Sql { site: self.clone(), url, psql: None, settings: "set search_path = pg_catalog" }
    }

    pub fn replication(&self, database: &str) -> Sql {
        let sql = self.sql(database);
        Sql { url: sql.url.with("replication", "database"), ..sql }
    }
}

impl Sql {
    pub fn is_group(&self) -> bool {
        self.site.is_group
    }

    /// Returns the last line of the output. Statements that `\;` joins take one round trip, and are one transaction.
    pub async fn run(&mut self, statements: &str) -> Result<String> {
        let (mut psql, mut input) = match self.psql.take() {
            Some(psql) => (psql, String::new()),
            None => {
                let tool = self.site.tool_at("psql", &self.url).env("PGCLIENTENCODING", "UTF8").args(PSQL);
                let tool = if self.settings == SETTINGS { tool } else { tool.env("PGOPTIONS", "") };
                (tool.piped()?, format!("{};\n", self.settings))
            }
        };
        input += &format!("\\echo\n{statements}\n;\n\\echo {END}\n");
        let mut lines = (&mut psql.stdout).lines();
        let read = async {
            let mut last = String::new();
            while let Some(line) = lines.next_line().await.ok()? {
                if line == END {
                    return Some(last);
                }
                last = line;
            }
            None
        };
        // If psql has ended, its status has the reason.
        if let (_, Some(last)) = tokio::join!(psql.stdin.write_all(input.as_bytes()), read) {
            self.psql = Some(psql);
            return Ok(last);
        }
        let reason = match Box::pin(psql.finish()).await {
            Err(crate::postgres::PostgresError::Tool { output, .. }) => output.replace("psql: error: ", ""),
            _ => "psql has ended".to_owned(),
        };
        Err(anyhow!(
            "the {} answers: {}",
            self.site.name,
            reason.split_whitespace().collect::<Vec<_>>().join(" ")
        ))
    }

    /// The last statement returns one JSON value on one line.
    pub async fn json<T: DeserializeOwned>(&mut self, statements: &str) -> Result<T> {
        let line = self.run(statements).await?;
        serde_json::from_str(if line.is_empty() { "null" } else { &line })
            .with_context(|| format!("the {} has given an unexpected answer", self.site.name))
    }

    pub async fn value<T: DeserializeOwned>(&mut self, expression: &str) -> Result<T> {
        self.json(&format!("select to_jsonb({expression})")).await
    }

    pub async fn rows<T: DeserializeOwned>(&mut self, query: &str) -> Result<Vec<T>> {
        self.value(&format!("array({query})")).await
    }

    /// Runs statements of PL/pgSQL, unless a lock takes so long that applications would notice. Returns whether they ran.
    pub async fn try_briefly(&mut self, body: &str, patience_ms: u32) -> Result<bool> {
        let attempt = block(&format!(
            "perform set_config('regent_migration.result', 'true', false); set local lock_timeout = {patience_ms};
             begin {body}; exception when lock_not_available or deadlock_detected then
               perform set_config('regent_migration.result', 'false', false);
             end"
        ));
        self.json(&format!("{attempt} \\; select current_setting('regent_migration.result')")).await
    }
}
