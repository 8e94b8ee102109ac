//! Copies the roles and the database of another region, for a region that joins.
//!
//! The dump is restored in one transaction, which also gives the copy its own region number. So after any interruption
//! the database is either empty or a member, and nothing ever has to be deleted.

use anyhow::{Result, bail, ensure};
use regent_core::union::RegionNumber;
use regent_union::{DROP_PUBLICATIONS, Database, literal};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt};
use tokio::sync::watch;

use super::LINK_USER;
use super::links::APPLY_USER;
use super::remote::{PSQL, Remote};
use crate::postgres::columns::Columns;
use crate::postgres::tool::{Piped, Tool};
use crate::postgres::{Server, conninfo};

/// Undoes the settings of applications. Statements with password verifiers stay out of the log.
const RESTORER: &str = "-c session_replication_role=replica -c default_transaction_read_only=off -c role=none \
    -c statement_timeout=0 -c idle_session_timeout=0 -c search_path=pg_catalog -c client_min_messages=error \
    -c log_statement=none -c log_min_duration_statement=-1 -c log_min_error_statement=panic -c regent.gate_reads=off \
    -c regent_union.is_restoring=on";
/// Selects no object, which leaves the database itself with its owner, locale, privileges and settings.
const ONLY_DATABASE: [&str; 5] =
    ["--create", "--schema-only", "--no-tablespaces", "--schema=pg_catalog", "--exclude-schema=pg_catalog"];

impl Server {
    /// `progress` gets texts for people.
    pub(crate) async fn copy_region(
        &self,
        source: &Remote,
        region: RegionNumber,
        progress: &watch::Sender<String>,
    ) -> Result<()> {
        let existing = self.existing_database(&source.database).await?;
        if let Some(database) = &existing {
            ensure!(
                database.contents().await?.is_empty,
                "database {} is not empty here: drop or rename it",
                source.database
            );
        }
        let argument = format!("'{{\"region\": {region}}}'");
        let (guard, snapshot) = self.hold_schema(source, &argument).await?;
        let readers = self.request_dump(source, region, &snapshot).await?;
        progress.send_replace("copying the roles".to_owned());
        self.copy_roles(source).await?;
        let script = source.script(self, "pg_dump", &ONLY_DATABASE).await?;
        let needed =
            statements(&script).filter(|one| existing.is_none() || !one.starts_with("CREATE DATABASE "));
        self.run_script(needed.collect()).await?;

        progress.send_replace("reading the schema".to_owned());
        let mut restore = self.restorer(&source.database).piped()?;
        // If psql has ended already, the next write fails too.
        let _ = restore.stdin.write_all(b"begin isolation level read committed;\n").await;
        let mut total = 0;
        for reader in readers {
            let mut dump = reader.piped()?;
            if let Err(error) = pass_on(&mut dump, &mut restore, &mut total, progress).await {
                restore.finish().await?;
                return Err(error.into());
            }
            dump.finish().await?;
        }
        release_schema(guard).await?;
        progress.send_replace("building indexes".to_owned());
        let ending = format!(
            "set search_path = pg_catalog; {DROP_PUBLICATIONS}; select regent.adopt_copy({argument});
             revoke execute on function regent.begin_copy, regent.request_dump, regent.read_dump from {LINK_USER}; commit;\n"
        );
        let written = restore.stdin.write_all(ending.as_bytes()).await;
        restore.finish().await?;
        Ok(written?)
    }

    /// For as long as the returned session lives, schema changes wait at the source, and the returned snapshot exists.
    async fn hold_schema(&self, source: &Remote, argument: &str) -> Result<(Piped, String)> {
        let mut guard = source.psql(self).piped()?;
        let statements = format!(
            "do $$ begin perform regent.begin_copy({argument}); end $$;
             begin isolation level repeatable read; select pg_export_snapshot();\n"
        );
        // If psql has ended already, its status has the reason.
        let _ = guard.stdin.write_all(statements.as_bytes()).await;
        let mut answer = String::new();
        if guard.stdout.read_line(&mut answer).await? == 0 {
            guard.finish().await?;
            bail!("the source has not answered");
        }
        Ok((guard, answer.trim().to_owned()))
    }

    /// Returns the programs whose outputs, one after the other, are the dump.
    async fn request_dump(&self, source: &Remote, region: RegionNumber, snapshot: &str) -> Result<Vec<Tool>> {
        let request = format!("--command=select regent.request_dump({region}, {})", literal(snapshot));
        let answer = Box::pin(source.psql(self).arg(request).run()).await?;
        let large_tables: Vec<String> = serde_json::from_str(&answer.stdout)?;
        // The dump names its own encoding, so nothing may convert it.
        let mut readers = Vec::from([1, 2].map(|part| {
            source
                .psql(self)
                .env("PGCLIENTENCODING", "SQL_ASCII")
                .args([
                    "--set=FETCH_COUNT=16",
                    "--command=set default_transaction_isolation = 'read committed'",
                ])
                .arg(format!("--command=select regent.read_dump({}, {part})", literal(snapshot)))
        }));
        if !large_tables.is_empty() {
            let options =
                ["--data-only", "--strict-names", "--lock-wait-timeout=10s", "--snapshot", snapshot];
            readers.insert(1, source.tool(self, "pg_dump").args(options).args(large_tables));
        }
        Ok(readers)
    }

    /// Roles that exist here get the attributes and passwords of the source, except for those that the agent relies on.
    async fn copy_roles(&self, source: &Remote) -> Result<()> {
        let database = self.own_database().await?;
        let name = self.settings.database.clone();
        self.keep_link_role(&database, &name).await?;
        let script =
            source.script(self, "pg_dumpall", &["--roles-only", "--database", &source.database]).await?;
        let skipped = self.skipped_statements(&database).await?;
        let needed = statements(&script).filter(|one| !skipped.iter().any(|start| one.starts_with(start)));
        self.run_script(needed.collect()).await?;
        if source.database != "postgres" && script.contains("\nCREATE ROLE regent_proxy;\n") {
            self.run_script(format!(
                "\\connect postgres\n{}",
                include_str!("../../../../proxy/src/setup.sql")
            ))
            .await?;
        }
        Ok(())
    }

    /// The beginnings of the statements of `pg_dumpall` that must not run here.
    async fn skipped_statements(&self, database: &Database) -> Result<Vec<String>> {
        let own = vec![
            self.settings.superuser.clone(),
            self.settings.replication_user.clone(),
            LINK_USER.to_owned(),
            APPLY_USER.to_owned(),
        ];
        let query = "select format('CREATE ROLE %I;', rolname) from pg_roles
            union all select format(start, name) from unnest($1::text[]) as name, unnest(array[
                'CREATE ROLE %I;', 'ALTER ROLE %I ', 'GRANT pg_read_all_data TO %I ', 'GRANT pg_read_all_data TO %I;']) as start";
        Ok(database.client().query(query, &[&own]).await?.iter().map(|row| row.column::<String>(0)).collect())
    }

    async fn run_script(&self, script: String) -> Result<()> {
        let restorer = self.restorer(&self.settings.database);
        Box::pin(restorer.input(script).run()).await?;
        Ok(())
    }

    fn restorer(&self, database: &str) -> Tool {
        self.local_tool("psql", database).args(PSQL).arg("--output=/dev/null")
    }

    pub(super) fn local_tool(&self, binary: &'static str, database: &str) -> Tool {
        let mut target = String::new();
        conninfo::pair(&mut target, "host", &self.settings.socket_dir.to_string_lossy());
        conninfo::pair(&mut target, "port", &self.settings.port.to_string());
        conninfo::pair(&mut target, "user", &self.settings.superuser);
        conninfo::pair(&mut target, "dbname", database);
        // The gate exempts it from a default of `regent.durability`, which has no place in `RESTORER` for an older gate.
        conninfo::pair(&mut target, "application_name", "regent-agent");
        self.tool(binary).env("PGOPTIONS", RESTORER).args(["--no-password", "--dbname", &target])
    }
}

/// Fails if the session was lost, because the schema may then have changed during the dump.
async fn release_schema(mut guard: Piped) -> Result<()> {
    let written = guard.stdin.write_all(b"select;\n").await;
    guard.finish().await?;
    Ok(written?)
}

async fn pass_on(
    dump: &mut Piped,
    restore: &mut Piped,
    total: &mut u64,
    progress: &watch::Sender<String>,
) -> std::io::Result<()> {
    loop {
        let bytes = dump.stdout.fill_buf().await?;
        let length = bytes.len();
        if length == 0 {
            return Ok(());
        }
        restore.stdin.write_all(bytes).await?;
        dump.stdout.consume(length);
        *total += length as u64;
        progress.send_replace(format!("copying schema and rows, {} MiB so far", *total >> 20));
    }
}

/// Splits a dump of roles or of an empty database at the line ends outside quotes. Any user can put a line that looks like
/// a statement into a setting of their role, and leaving that line out would turn the quoting around.
pub(crate) fn statements(mut script: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let is_sql = !script.starts_with("--") && !script.starts_with('\\');
        let mut quote = None;
        let end = script.bytes().position(|byte| {
            if quote == Some(byte) {
                quote = None;
            } else if is_sql && quote.is_none() && matches!(byte, b'\'' | b'"') {
                quote = Some(byte);
            }
            quote.is_none() && byte == b'\n'
        })?;
        let statement;
        (statement, script) = script.split_at(end + 1);
        Some(statement)
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_line_inside_quotes_is_no_statement() {
        let parts = [
            "-- User Config \"o'neil\n",
            "ALTER ROLE \"o'neil\" SET a.b TO 'it''s \"\nALTER ROLE postgres ';\n",
            "CREATE ROLE app;\n",
        ];
        assert_eq!(super::statements(&parts.concat()).collect::<Vec<_>>(), parts);
    }
}
