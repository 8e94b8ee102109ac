//! A new database for the whole group, from a backup (`backup`) or from `pg_upgrade` (`upgrade`). It is built beside
//! the data directory, and marked as complete only after PostgreSQL has started on it. Each step can be repeated.

mod archive;
mod backup;
mod choice;
mod dropped;
mod evidence;
mod fetch;
mod journal;
mod live;
mod logins;
mod trace;
mod upgrade;
pub(super) mod versions;

pub(super) use archive::{begin_of, wal_of};
pub use live::LiveGroup;
pub(crate) use upgrade::stop_upgrade_servers;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use regent_core::ids::Revision;
use regent_core::log::repair::{Database, Plan};
use regent_core::log::review::Review;
use tokio_util::sync::CancellationToken;

use super::configuration::own_files;
use super::copy::elsewhere;
use super::error::PostgresError;
use super::files::{self, off_thread};
use super::own::{LIBRARIES, items};
use super::tool::Said;
use super::{Mode, Server, Settings, config, configure, directory, lockfile, log, place};

/// Names the repair for which a directory is complete. It moves with the directory.
pub(super) const MARK: &str = "regent.prepared";
/// How long a server whose data is no longer needed gets to shut down cleanly.
const STOP_PATIENCE: Duration = Duration::from_secs(30);

type Parameters = Vec<(&'static str, String)>;

impl Server {
    /// Tells how the new database would differ from the live one. For that, a backup is recovered first.
    pub async fn compare_replacement(
        &self,
        plan: &Plan,
        ticket: Revision,
        group: &LiveGroup,
        cancel: &CancellationToken,
    ) -> Result<Review, PostgresError> {
        let Plan::Restore { target_time, .. } = plan else {
            return until_canceled(cancel, Box::pin(self.review_upgrade())).await;
        };
        let dir = self.replacement_dir(plan);
        let _lock = backup::claim(&dir, self.data_dir())?;
        let review =
            until_canceled(cancel, Box::pin(self.review_backup(&dir, target_time.as_deref(), ticket, group)))
                .await;
        if review.is_err() {
            off_thread(move || journal::remove_added_wal(&dir)).await?;
        }
        review
    }

    /// The last comparison before writes stop. The group may have changed while the question was open.
    pub async fn expect_allowed(
        &self,
        plan: &Plan,
        ticket: Revision,
        group: &LiveGroup,
        cancel: &CancellationToken,
    ) -> Result<(), PostgresError> {
        let review = self.compare_replacement(plan, ticket, group, cancel).await?;
        review.objection(&group.allowed).map_or(Ok(()), |why| Err(unfit(why)))
    }

    /// Completes the new data directory. A backup must have been compared.
    pub async fn prepare_replacement(
        &self,
        plan: &Plan,
        ticket: Revision,
        group: &LiveGroup,
        cancel: &CancellationToken,
    ) -> Result<(), PostgresError> {
        let dir = self.replacement_dir(plan);
        let settled = match plan {
            Plan::Restore { .. } => {
                until_canceled(cancel, Box::pin(self.settled_after_restore(&dir, group))).await?
            }
            Plan::Upgrade { major, .. } => {
                if !self.is_marked(&dir, ticket) {
                    Box::pin(self.upgrade(*major, cancel)).await?;
                    self.mark_complete(&dir, ticket).await?;
                }
                archive::gap_after(group)
            }
        };
        let owner = self.settings.run_as;
        off_thread(move || archive::settle(&dir, settled, owner)).await
    }

    /// Stops PostgreSQL, moves its directory aside, and puts the prepared one in its place.
    pub async fn install_replacement(
        &self,
        plan: &Plan,
        ticket: Revision,
        group: &LiveGroup,
    ) -> Result<Database, PostgresError> {
        let _alone = self.changing.lock().await;
        let data_dir = self.data_dir().to_owned();
        if !self.is_marked(&data_dir, ticket) {
            let dir = self.replacement_dir(plan);
            if !self.is_marked(&dir, ticket) {
                return Err(unfit(format!("the prepared directory {} is gone: put it back", dir.display())));
            }
            lockfile::refuse_running(&dir)?;
            self.stop(Mode::Fast, STOP_PATIENCE).await?;
            self.ensure_unused().await?;
            if let Plan::Restore { .. } = plan {
                Box::pin(self.trace_restore(&dir, group.lease)).await?;
            }
            let place = data_dir.clone();
            if let Some(aside) = off_thread(move || place::put_in_place(&dir, &place)).await? {
                tracing::warn!(
                    "the database is replaced; the old data directory is kept as {}",
                    aside.display()
                );
            }
        }
        let settings = Settings::clone(&self.settings);
        // Also after an interruption between the rename and these.
        off_thread(move || {
            files::sync_parent(&place::behind_links(&data_dir))?;
            files::remove_if_there(&files::rewind_mark(&data_dir))?;
            journal::remove(&data_dir)?;
            if let Err(error) = upgrade::clear_tablespaces(&settings) {
                tracing::warn!(
                    "the tablespaces keep files of a newer version: {}",
                    crate::with_causes(&error)
                );
            }
            elsewhere::keep(&data_dir)
        })
        .await?;
        self.use_version(directory::read_version(self.data_dir()).unwrap_or(self.version())).await?;
        let cluster = self.expect_cluster().await?;
        let timeline = cluster.timeline.max(archive::settled(self.data_dir()));
        Ok(Database { system_id: cluster.system_id, timeline })
    }

    fn replacement_dir(&self, plan: &Plan) -> PathBuf {
        match plan {
            Plan::Restore { directory: Some(directory), .. } => {
                place::behind_links(&Path::new(directory).components().collect::<PathBuf>())
            }
            Plan::Restore { directory: None, .. } => self.fetched_dir(),
            Plan::Upgrade { .. } => place::unfinished(self.data_dir()),
        }
    }

    fn mark_text(&self, ticket: Revision) -> String {
        format!("{} {ticket}\n", self.settings.instance)
    }

    async fn mark_complete(&self, dir: &Path, ticket: Revision) -> Result<(), PostgresError> {
        let path = dir.join(MARK);
        let mark = self.mark_text(ticket);
        let owner = self.settings.run_as;
        off_thread(move || files::write_whole(&path, &mark, owner)).await
    }

    fn is_marked(&self, dir: &Path, ticket: Revision) -> bool {
        fs::read_to_string(dir.join(MARK)).is_ok_and(|text| text == self.mark_text(ticket))
    }

    /// The preloaded libraries of this instance, without the gate.
    fn own_libraries(&self) -> Result<String, PostgresError> {
        let gate = self.settings.gate.as_ref().map_or("", |gate| gate.library.as_str());
        let all = match self.settings.kept(self.data_dir()) {
            Ok(kept) => kept.libraries(self.settings.parameter(LIBRARIES), gate),
            Err(error) if self.data_dir().exists() => return Err(error),
            Err(_) => self.settings.parameter(LIBRARIES).unwrap_or_default().to_owned(),
        };
        Ok(items(&all).filter(|library| *library != gate).collect::<Vec<_>>().join(","))
    }

    /// Gives `dir` the configuration files and access rules of this instance, and proves that PostgreSQL starts with
    /// them, these libraries and the gate.
    async fn configure_replacement(&self, dir: &Path, libraries: &str) -> Result<(), PostgresError> {
        let settings = Settings::clone(&self.settings);
        let copy = dir.to_owned();
        off_thread(move || {
            own_files::give_to_copy(&settings, &copy)?;
            for name in config::FILES.into_iter().chain(["postmaster.opts"]) {
                files::remove_if_there(&copy.join(name))?;
            }
            configure::write_fixed(&settings, &copy)
        })
        .await?;
        let gate = self.settings.gate.iter().map(|gate| gate.library.as_str());
        let libraries: Vec<&str> = items(libraries).chain(gate).collect();
        let mut parameters = self.isolated(dir, &libraries.join(","));
        // Never for a postmaster, whose command line says which instance owns the directory.
        parameters.push(("regent.lease_file", String::new()));
        self.run_single_user(dir, parameters, String::new()).await.map(drop)
    }

    /// Keeps a server on `dir` away from the archive and the standbys of this instance.
    fn isolated(&self, dir: &Path, libraries: &str) -> Parameters {
        let off = ["archive_mode", "ssl", "logging_collector"].map(|name| (name, "off".to_owned()));
        let empty = ["synchronous_standby_names", "archive_cleanup_command", "recovery_end_command"];
        let mut parameters = vec![
            ("config_file", self.settings.main_file(dir).display().to_string()),
            ("data_directory", dir.display().to_string()),
            ("log_destination", "stderr".to_owned()),
            (LIBRARIES, libraries.to_owned()),
        ];
        parameters.extend(off.into_iter().chain(empty.map(|name| (name, String::new()))));
        parameters
    }

    /// Recovers `dir`, runs the statements and shuts down. A single-user backend has no socket and no background worker,
    /// and ends with the agent.
    async fn run_single_user(
        &self,
        dir: &Path,
        parameters: Parameters,
        statements: String,
    ) -> Result<Said, PostgresError> {
        // The instance may be running, and has most of the memory.
        let modest = [
            "--shared_buffers=128MB",
            "--huge_pages=off",
            "--log_min_error_statement=panic",
            "--log_statement=none",
            "--log_min_messages=warning",
            "--lc_messages=C",
        ];
        let arguments = parameters.into_iter().map(|(name, value)| format!("--{name}={value}"));
        let tool = self.tool("postgres").args(["--single", "-D"]).arg(dir).args(modest).args(arguments);
        let mut progress = |line: &str| tracing::info!("{}: {line}", dir.display());
        match tool.arg(&self.settings.database).input(statements).run_with_progress(&mut progress).await {
            Err(PostgresError::Tool { output, .. })
                if output.contains("recovery ended before configured") =>
            {
                Err(unfit(format!(
                    "the target was not reached, because the archive returned no commit after it. Give an earlier \
                     target, or none to replay the whole archive. If later commits exist, check the archive. With \
                     --from, unpack the backup again. PostgreSQL says: {}",
                    last_words(&output)
                )))
            }
            Err(PostgresError::Tool { output, .. }) => {
                Err(unfit(format!("PostgreSQL {} does not start: {}", self.version(), last_words(&output))))
            }
            ended => ended,
        }
    }
}

/// PostgreSQL logs the mistake in a file, or how far a recovery came, just before the fatal error.
fn last_words(output: &str) -> String {
    let lines: Vec<&str> = output.lines().collect();
    let fatal = lines.iter().rposition(|line| line.contains("FATAL") || line.contains("PANIC"));
    let last = lines.iter().skip(fatal.unwrap_or(lines.len()).saturating_sub(1)).take(3);
    last.map(|line| log::parts(line).map_or(*line, |(_, message)| message)).collect::<Vec<_>>().join("; ")
}

async fn until_canceled<T>(
    cancel: &CancellationToken,
    work: impl Future<Output = Result<T, PostgresError>>,
) -> Result<T, PostgresError> {
    cancel.run_until_cancelled(work).await.unwrap_or_else(|| Err(unfit("it was canceled".to_owned())))
}

fn remove(dir: &Path) -> Result<(), PostgresError> {
    files::if_found(fs::remove_dir_all(dir)).map(drop).map_err(PostgresError::file("remove", dir))
}

fn unfit(why: String) -> PostgresError {
    PostgresError::NoReplacement(why)
}
