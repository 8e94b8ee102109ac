//! Copies the roles, and each database as of the snapshot of its new slot.

use super::Blocked;
use super::driver::Driver;
use super::site::{BACK_ROLE, PSQL, ROLE};
use super::stream::{self, drop_slots, publish, subscribe, unsubscribe};
use super::survey::{TABLES, survey};
use crate::postgres::{Piped, Tool, dump_statements};
use anyhow::{Context, Result, bail, ensure};
use futures::future::try_join_all;
use regent_migration::obstacles::{Kind, Sides};
use regent_migration::{Plan, Stage};
use regent_union::{identifier, literal};
use std::collections::BTreeMap;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt};
use tokio::time::Instant;

/// Selects no object, which leaves the database itself with its owner, locale, privileges and settings.
const ONLY_DATABASE: [&str; 5] =
    ["--create", "--schema-only", "--no-publications", "--schema=pg_catalog", "--exclude-schema=pg_catalog"];
/// The proxy's functions depend on the version, and are made anew.
const DUMP: [&str; 5] = [
    "--no-tablespaces",
    "--no-subscriptions",
    "--no-unlogged-table-data",
    "--exclude-schema=regent_proxy",
    "--no-sync",
];
/// Smaller tables share the job that also has the sequences and the large objects.
const LARGE_BYTES: u64 = 8 << 20;
const MOST_LARGE: usize = 200;

impl Driver<'_> {
    /// Begins from nothing each time. Only the side that takes writes has data that exists nowhere else.
    pub async fn copy(&mut self) -> Result<()> {
        let began = Instant::now();
        self.migrator.begin(Stage::Copying, "preparing the source");
        if !self.record.has_begun && !self.record.plan.allowed.contains(&Kind::ReplacedCopy) {
            let found = survey(&self.target).await?.databases;
            let used = found.iter().find(|database| database.can_connect && !database.is_empty());
            ensure!(
                used.is_none(),
                "the target is no longer empty: cancel this migration, and use another group"
            );
        }
        self.record.has_begun = true;
        (self.record.copied_by, self.record.compared_by, self.record.is_backed_up) = (None, None, false);
        self.save().await?;
        let processes = self.processes().await?;
        drop_slots(&mut self.pairs[0].writer, &self.slot_prefix).await?;
        drop_slots(&mut self.home, stream::OWN_SLOTS).await?;
        let migrator = self.migrator;
        for pair in &mut self.pairs {
            unsubscribe(&mut pair.writer).await?;
            publish(&mut pair.writer, None, &|table| {
                migrator.describe(format!("waiting for a lock on {table}"))
            })
            .await?;
        }
        if self.record.fingerprints.is_empty() {
            Box::pin(self.fix_schema()).await?;
        }
        for index in 0..self.pairs.len() {
            self.clear(index).await?;
        }
        self.copy_roles().await.context("the roles cannot be copied")?;
        for index in 0..self.pairs.len() {
            let name = self.pairs[index].database.clone();
            Box::pin(self.copy_database(index, &name))
                .await
                .with_context(|| format!("database {name} cannot be copied"))?;
        }
        self.record.copy_ms = Some(began.elapsed().as_millis() as u64);
        for pair in &mut self.pairs {
            migrator.describe(format!("analyzing database {}", pair.database));
            pair.follower.run("set synchronous_commit = local; analyze; set synchronous_commit = on").await?;
        }
        self.record.copied_by = Some(processes);
        self.save().await
    }

    /// Takes the fingerprints. What has changed since the dry run must be seen here, and all later changes by them.
    async fn fix_schema(&mut self) -> Result<()> {
        let mut fingerprints = BTreeMap::new();
        for pair in &mut self.pairs {
            fingerprints.insert(pair.database.clone(), pair.writer.json(super::FINGERPRINT).await?);
            let is_published =
                stream::publishable(&mut pair.writer).await? == stream::published(&mut pair.writer).await?;
            ensure!(is_published, "the source's tables have just changed");
        }
        let (source, target) = (&survey(&self.source).await?, &survey(&self.target).await?);
        let Plan { allowed, databases, .. } = &self.record.plan;
        let (target_name, is_foreign) = (self.migration.target.as_str(), !self.source.is_group);
        let sides = Sides { source, target, target_name, is_foreign, has_former_copy: false, allowed };
        let is_new = |kind: Kind| !allowed.contains(&kind) && kind != Kind::OtherSettings;
        let obstacle = sides.obstacles().into_iter().find(|obstacle| obstacle.kind.is_some_and(is_new));
        let added = sides.copied().find(|database| !databases.contains(&database.name));
        if let Some(what) = obstacle
            .map(|obstacle| obstacle.what)
            .or(added.map(|database| format!("it has the database {}", database.name)))
        {
            bail!(Blocked(format!(
                "the source has changed since the check: {what}. Run --cancel, and begin again"
            )));
        }
        self.record.fingerprints = fingerprints;
        self.save().await
    }

    async fn clear(&mut self, index: usize) -> Result<()> {
        let pair = &mut self.pairs[index];
        let (name, quoted) = (literal(&pair.database), identifier(&pair.database));
        if !self
            .home
            .value::<bool>(&format!("exists (select from pg_database where datname = {name})"))
            .await?
        {
            return Ok(());
        }
        // An interrupted DROP DATABASE leaves one that admits nobody.
        if self
            .home
            .value(&format!("(select datconnlimit <> -2 from pg_database where datname = {name})"))
            .await?
        {
            unsubscribe(&mut pair.follower).await?;
            self.home.run(&format!("alter database {quoted} is_template false")).await?;
        }
        if pair.database == self.migrator.server.settings().database {
            pair.follower.run(&format!("begin; {}; commit", include_str!("sql/empty.sql"))).await?;
        } else {
            pair.follower = self.target.sql(&pair.database);
            self.home.run(&format!("drop database {quoted} with (force)")).await?;
        }
        Ok(())
    }

    /// Roles that exist here get the source's attributes, except for those that the agents rely on.
    async fn copy_roles(&mut self) -> Result<()> {
        let pair = &mut self.pairs[0];
        let (is_superuser, founder): (bool, String) = pair
            .writer
            .value(
                "json_build_array(current_setting('is_superuser')::bool, quote_ident(pg_get_userbyid(10)))",
            )
            .await?;
        // It would take such a name for a connection string, and otherwise tries postgres and template1.
        let database = ["--database", &pair.database].into_iter().filter(|_| !pair.database.contains('='));
        let dump = self
            .source
            .tool("pg_dumpall", &pair.database)
            .args(["--roles-only", "--encoding=UTF8"])
            .args(database);
        let script =
            Box::pin(dump.args((!is_superuser).then_some("--no-role-passwords")).run()).await?.stdout;
        let settings = self.migrator.server.settings();
        let own = [&settings.replication_user, ROLE, BACK_ROLE].map(literal).join(", ");
        let skipped: Vec<String> = self
            .home
            .rows(&format!(
                "select format('CREATE ROLE %I;', rolname) from pg_roles union all
                 select format(start, name) from unnest(array[{own}]) as name, unnest(array['CREATE ROLE %I;', 'ALTER ROLE %I ']) as start"
            ))
            .await?;
        let (superuser, own_founder): (String, String) = self
            .home
            .value("json_build_array(quote_ident(current_user), quote_ident(pg_get_userbyid(10)))")
            .await?;
        let attributes = format!("ALTER ROLE {superuser} WITH ");
        let mut needed = String::new();
        for statement in
            dump_statements(&script).filter(|one| !skipped.iter().any(|start| one.starts_with(start)))
        {
            let demotes = statement
                .strip_prefix(&attributes)
                .is_some_and(|rest| !rest.starts_with("SUPERUSER ") || rest.contains(" NOLOGIN"));
            // Only the first superuser may grant a role without having its admin option.
            match statement.strip_suffix(&format!(" GRANTED BY {founder};\n")) {
                Some(grant) => needed += &format!("{grant} GRANTED BY {own_founder};\n"),
                None if demotes => {}
                None => needed += statement,
            }
        }
        if script.contains("\nCREATE ROLE regent_proxy;\n") {
            needed += &format!("\\connect postgres\n{}", include_str!("../../../proxy/src/setup.sql"));
        }
        self.run_script(needed).await
    }

    async fn run_script(&self, script: String) -> Result<()> {
        Box::pin(self.restorer(&self.migrator.server.settings().database).input(script).run()).await?;
        Ok(())
    }

    fn restorer(&self, database: &str) -> Tool {
        self.target.tool("psql", database).args(PSQL).arg("--output=/dev/null")
    }

    async fn copy_database(&mut self, index: usize, name: &str) -> Result<()> {
        let migrator = self.migrator;
        migrator
            .describe(format!("waiting for the open transactions of the source, to copy database {name}"));
        let pair = &mut self.pairs[index];
        let has_failover = self.source.is_group
            && pair.writer.value("current_setting('server_version_num')::int >= 170000").await?;
        let options = if has_failover { "(snapshot 'export', failover)" } else { "EXPORT_SNAPSHOT" };
        // The snapshot lasts until the next command of this session.
        let mut holder = self.source.replication(name);
        let slot = holder
            .run(&format!("CREATE_REPLICATION_SLOT {} LOGICAL pgoutput {options}", pair.slots[0]))
            .await?;
        let snapshot = slot.split('|').nth(2).context("the new slot has no snapshot")?;
        let large = format!(
            "select json_build_array(name, pg_table_size(oid)) from ({TABLES}) as t
             where is_logged and not is_of_extension and (getdatabaseencoding() = 'UTF8' or name ~ '^[ -~]*$')
               and pg_table_size(oid) >= {LARGE_BYTES} order by pg_table_size(oid) desc limit {MOST_LARGE}"
        );
        let jobs = spread(pair.writer.rows(&large).await?, self.record.plan.jobs as usize);

        migrator.describe(format!("copying the schema of database {name}"));
        let dump = || self.source.tool("pg_dump", name).args(DUMP).args(["--snapshot", snapshot]);
        // Backups and rewinds skip a file with this name, and only PostgreSQL's user can read it.
        let file = migrator.server.settings().data_dir.join("pgsql_tmp.migration");
        let schema = dump()
            .args(["--format=custom", "--section=pre-data", "--section=post-data", "--file"])
            .arg(&file);
        let database = dump().args(ONLY_DATABASE).arg("--encoding=UTF8");
        let (_, database) = tokio::try_join!(Box::pin(schema.run()), Box::pin(database.run()))?;
        // They read the catalog while the schema is restored. Before the dumps above, their locks could keep those waiting
        // behind a TRUNCATE for good.
        let rest = jobs.iter().flatten().map(|table| format!("--exclude-table-data={table}"));
        let mut readers = vec![dump().arg("--section=data").args(rest).piped()?];
        for tables in &jobs {
            let tables = tables.iter().map(|table| format!("--table={table}"));
            readers.push(dump().args(["--section=data", "--strict-names"]).args(tables).piped()?);
        }
        let exists = name == migrator.server.settings().database;
        let script =
            dump_statements(&database.stdout).filter(|one| !exists || !one.starts_with("CREATE DATABASE "));
        self.run_script(script.collect()).await?;
        let script =
            migrator.server.client_tool("pg_restore").args(["--section=pre-data", "--file=-"]).arg(&file);
        Box::pin(restore_schema(script.piped()?, self.restorer(name))).await?;

        migrator.describe(format!("copying the rows of database {name}"));
        try_join_all(readers.into_iter().map(|reader| Box::pin(pass_on(reader, self.restorer(name)))))
            .await?;
        drop(holder);
        migrator.describe(format!("building the indexes of database {name}"));
        let restore = self.target.tool("pg_restore", name).arg("--exit-on-error").arg(&file);
        Box::pin(restore.args(["--section=post-data", &format!("--jobs={}", self.record.plan.jobs)]).run())
            .await?;
        tokio::fs::remove_file(&file).await?;

        let pair = &mut self.pairs[index];
        if self.record.plan.allowed.contains(&Kind::NoWayBack) {
            pair.follower.run("drop publication regent_migration").await?;
        } else {
            // The dump has the publication, but not the tables of extensions in it.
            publish(&mut pair.follower, Some(stream::published(&mut pair.writer).await?), &|_| ()).await?;
            pair.follower
                .run(&format!("grant connect on database {} to {BACK_ROLE}", identifier(name)))
                .await?;
        }
        subscribe(&mut pair.follower, &self.source.conninfo(name), &pair.slots[0], true).await
    }
}

async fn pass_on(mut reader: Piped, restorer: Tool) -> Result<()> {
    let mut restorer = restorer.piped()?;
    let copied = tokio::io::copy_buf(&mut reader.stdout, &mut restorer.stdin).await;
    restorer.finish().await?;
    copied?;
    Ok(reader.finish().await?)
}

async fn restore_schema(mut script: Piped, restorer: Tool) -> Result<()> {
    let (mut restorer, mut line, mut written) = (restorer.piped()?, Vec::new(), Ok(()));
    while written.is_ok() && script.stdout.read_until(b'\n', &mut line).await? > 0 {
        let changed = str::from_utf8(&line).ok().and_then(without_version);
        written = restorer.stdin.write_all(changed.as_ref().map_or(&line, String::as_bytes)).await;
        line.clear();
    }
    restorer.finish().await?;
    written?;
    Ok(script.finish().await?)
}

/// Minor releases like 15.20 keep a column's version among its options. A `pg_dump` from before them takes that for
/// the user's, and no server accepts it.
fn without_version(line: &str) -> Option<String> {
    let (start, options) = line.strip_suffix(");\n")?.rsplit_once(" SET (")?;
    let (own, kept): (Vec<&str>, Vec<&str>) =
        options.split(", ").partition(|option| option.starts_with("pg_attver="));
    let is_meant = start.starts_with("ALTER ") && start.contains(" ALTER COLUMN ") && !own.is_empty();
    is_meant.then(|| {
        if kept.is_empty() { String::new() } else { format!("{start} SET ({});\n", kept.join(", ")) }
    })
}

/// Gives each table, the largest first, to the job with the least so far.
fn spread(tables: Vec<(String, u64)>, jobs: usize) -> Vec<Vec<String>> {
    let mut all = vec![(0, Vec::new()); if jobs > 1 { jobs.min(tables.len()) } else { 0 }];
    for (table, bytes) in tables {
        if let Some((total, names)) = all.iter_mut().min_by_key(|(total, _)| *total) {
            *total += bytes;
            names.push(table);
        }
    }
    all.into_iter().map(|(_, names)| names).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_version_of_a_column_is_left_out() {
        let line = |options| format!("ALTER TABLE ONLY public.t ALTER COLUMN a SET ({options});\n");
        assert_eq!(without_version(&line("pg_attver=26502600")), Some(String::new()));
        assert_eq!(without_version(&line("n_distinct=5, pg_attver=7")), Some(line("n_distinct=5")));
        assert_eq!(without_version(&line("n_distinct=5")), None);
    }
}
