//! Runs pgBackRest. A group has one stanza, and each instance a configuration file of its own beside its data directory.

mod catalog;
mod conf;

pub(crate) use catalog::{Catalog, Entry, Kind};
pub(crate) use conf::{Repository, without_own_path};

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::error::PostgresError;
use super::files::{self, off_thread};
use super::{Server, Settings, Tool};

const PROGRAM: &str = "pgbackrest";
/// For all that copies no database. pgBackRest itself gives up on a connection after a minute, and tells why.
const PATIENCE: Duration = Duration::from_secs(150);

impl Server {
    /// Looks for what this host lacks, without asking the repository.
    pub(crate) async fn check_backups(&self, repository: &Repository) -> Result<(), PostgresError> {
        run(self.backup_program(PROGRAM).arg("version").timeout(PATIENCE)).await?;
        let repository = repository.clone();
        let settings = Settings::clone(&self.settings);
        off_thread(move || repository.text(&settings).map(drop)).await
    }

    /// Also writes the configuration file, because the secret may have changed.
    pub(crate) async fn read_catalog(&self, repository: &Repository) -> Result<Catalog, PostgresError> {
        let own = repository.clone();
        let settings = Settings::clone(&self.settings);
        off_thread(move || own.write(&settings)).await?;
        let tool = self.backrest(repository, "info").args(["--repo=1", "--output=json"]);
        Catalog::parse(&run(tool.timeout(PATIENCE)).await?).map_err(PostgresError::Backup)
    }

    pub(crate) async fn change_stanza(
        &self,
        repository: &Repository,
        command: &str,
    ) -> Result<(), PostgresError> {
        run(self.backrest(repository, command).timeout(PATIENCE)).await.map(drop)
    }

    /// pgBackRest expires old backups and their WAL afterwards.
    pub(crate) async fn back_up(&self, repository: &Repository, kind: Kind) -> Result<(), PostgresError> {
        let kind = if kind == Kind::Full { "--type=full" } else { "--type=diff" };
        run(self.backrest(repository, "backup").arg(kind)).await.map(drop)
    }

    /// The number and the location of each tablespace. Older releases tell them only as text.
    pub(super) async fn tablespaces_of(
        &self,
        repository: &Repository,
        label: &str,
    ) -> Result<Vec<(u32, PathBuf)>, PostgresError> {
        let tool = self.backrest(repository, "info").args(["--repo=1", "--set", label]);
        let text = run(tool.timeout(PATIENCE)).await?;
        let lines = text.lines().skip_while(|line| line.trim() != "tablespaces:");
        let found = lines.filter_map(|line| {
            let (name, location) = line.rsplit_once(") => ")?;
            Some((name.rsplit_once('(')?.1.parse().ok()?, PathBuf::from(location)))
        });
        Ok(found.collect())
    }

    /// Ends the primary's WAL file with a commit: a recovery finds its target time only by a later one.
    pub(crate) async fn finish_wal_file(&self) -> Result<(), PostgresError> {
        let tool = self
            .tool("psql")
            .env("PGOPTIONS", "-c synchronous_commit=local")
            .args(["--no-psqlrc", "--no-password", "--host"])
            .arg(&self.settings.socket_dir)
            .arg(format!("--port={}", self.settings.port))
            .arg(format!("--username={}", self.settings.superuser))
            .arg(format!("--dbname={}", self.settings.database))
            .args([
                "-c",
                "select pg_catalog.pg_current_xact_id()",
                "-c",
                "select pg_catalog.pg_switch_wal()",
            ]);
        tool.timeout(PATIENCE).run().await.map(drop)
    }

    /// If this instance archives with pgBackRest, tries that on the empty cluster in `dir`, with a repository inside it.
    pub(super) async fn expect_backups_of(&self, major: u32, dir: &Path) -> Result<(), PostgresError> {
        let command = self.settings.filed(self.data_dir())?.remove("archive_command").unwrap_or_default();
        let program = command.split_whitespace().next().unwrap_or_default();
        if !Path::new(program).ends_with(PROGRAM) {
            return Ok(());
        }
        let scratch = dir.join("regent.repository");
        let tool = self
            .backup_program(program)
            .without_variables("PGBACKREST_")
            .args(["stanza-create", "--stanza=check", "--no-config", "--no-online", "--log-level-file=off"])
            .arg(format!("--pg1-path={}", dir.display()))
            .args(["repo1", "lock"].map(|name| format!("--{name}-path={}", scratch.display())));
        run(tool.timeout(PATIENCE)).await.map(drop).map_err(|error| {
            PostgresError::Backup(format!(
                "its pgBackRest cannot back up PostgreSQL {major}: install a newer one on all hosts first ({error})"
            ))
        })
    }

    /// Renews this instance's mark in the backup directory, and reads those of these instances.
    pub(crate) async fn exchange_marks(
        &self,
        repository: &Repository,
        names: Vec<String>,
    ) -> Result<Vec<(String, Option<String>)>, PostgresError> {
        let Some(dir) = repository.marks() else { return Ok(Vec::new()) };
        let own = dir.join(&self.settings.instance);
        let owner = self.settings.run_as;
        off_thread(move || {
            // Another agent may make it at the same moment.
            files::make_directory(&dir, owner).or_else(|_| files::make_directory(&dir, owner))?;
            files::write_whole(&own, &super::place::stamp(), owner)?;
            Ok(names
                .iter()
                .map(|name| (name.clone(), std::fs::read_to_string(dir.join(name)).ok()))
                .collect())
        })
        .await
    }

    pub(super) fn backrest(&self, repository: &Repository, command: &str) -> Tool {
        let tool = self.backup_program(PROGRAM).arg(command);
        tool.arg(format!("--config={}", conf::file(self.data_dir()).display()))
            .arg(format!("--stanza={}", repository.stanza))
    }

    fn backup_program(&self, program: &str) -> Tool {
        Tool::new(Path::new(program), self.settings.run_as)
    }
}

/// An error has only its first line, because the others may quote a request.
pub(super) async fn run(tool: Tool) -> Result<String, PostgresError> {
    match Box::pin(tool.run()).await {
        Ok(said) => Ok(said.stdout),
        Err(PostgresError::Tool { output, status, .. }) => {
            let why = output
                .lines()
                .find_map(|line| line.split_once("ERROR: "))
                .map_or(status.as_str(), |(_, why)| why);
            Err(PostgresError::Backup(format!("pgBackRest failed: {why}")))
        }
        Err(PostgresError::Spawn { source, .. }) => {
            Err(PostgresError::Backup(format!("cannot run {PROGRAM}: {source}. Install it on this host")))
        }
        Err(other) => Err(other),
    }
}
