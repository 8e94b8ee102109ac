//! Keeps this instance out of a repository that another group writes, by pgBackRest's own stop files. The commands of
//! PostgreSQL stay the same, so nothing restarts, and the files hold while no agent runs.

use std::fs;
use std::path::{Path, PathBuf};

use regent_core::postgres::backup::owner::Rival;

use super::conf::{self, Repository};
use crate::postgres::error::PostgresError;
use crate::postgres::files::{self, off_thread};
use crate::postgres::{Server, Settings, process};

/// Tells the agent's stop file from that of `pgbackrest stop`.
const TEXT: &str = "regent-agent removes this once its group is the writer of the repository.\n";
/// A `lock-path` without a stop file, for a takeover, and for `archive-get`, which heeds one before release 2.48.
pub(super) const UNLOCKED: &str = "unlocked";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Allowed {
    Everything,
    /// The repository has another database, so no WAL can be mixed up.
    Reading,
    /// The other writer may take the same timeline numbers as this group.
    Nothing,
}

impl Repository {
    fn stop_file(&self, data_dir: &Path) -> PathBuf {
        let own = self.table.options.get("lock-path").map(PathBuf::from);
        own.unwrap_or_else(|| conf::home(data_dir).join("lock")).join(format!("{}.stop", self.stanza))
    }

    /// Returns whether this has allowed writing.
    pub(super) fn allow(&self, settings: &Settings, allowed: Allowed) -> Result<bool, PostgresError> {
        set_stop(&no_fetching(&settings.data_dir), allowed == Allowed::Nothing, settings)?;
        set_stop(&self.stop_file(&settings.data_dir), allowed != Allowed::Everything, settings)
    }
}

fn is_ours(path: &Path) -> bool {
    fs::read_to_string(path).is_ok_and(|text| text == TEXT)
}

/// Returns whether it has removed the file.
fn set_stop(path: &Path, is_wanted: bool, settings: &Settings) -> Result<bool, PostgresError> {
    if is_wanted {
        path.parent().map_or(Ok(()), |dir| files::make_directory(dir, settings.run_as))?;
        return files::write_if_different(path, TEXT, settings.run_as).map(|()| false);
    }
    if is_ours(path) { files::remove_if_there(path).map(|()| true) } else { Ok(false) }
}

/// While this file exists, it stands in for the data directory of `archive-get`, which then fails. A restore names a
/// directory of its own.
pub(super) fn no_fetching(data_dir: &Path) -> PathBuf {
    conf::home(data_dir).join("not-the-writer")
}

pub(super) fn rival_file(data_dir: &Path) -> PathBuf {
    conf::home(data_dir).join("rival.json")
}

impl Server {
    /// Whether this instance may write the repository, and the other writer that it has seen there.
    pub(crate) async fn standing(
        &self,
        repository: &Repository,
    ) -> Result<(bool, Option<Rival>), PostgresError> {
        let stop = repository.stop_file(self.data_dir());
        let rival = rival_file(self.data_dir());
        off_thread(move || {
            Ok((!is_ours(&stop), fs::read(rival).ok().and_then(|text| serde_json::from_slice(&text).ok())))
        })
        .await
    }

    pub(crate) async fn set_standing(
        &self,
        repository: &Repository,
        allowed: Allowed,
        rival: Option<Rival>,
    ) -> Result<(), PostgresError> {
        let repository = repository.clone();
        let settings = Settings::clone(&self.settings);
        off_thread(move || {
            let could_fetch = !no_fetching(&settings.data_dir).exists();
            // After a failure, the archiver waits for a minute.
            if repository.allow(&settings, allowed)? {
                process::wake_archiver(&settings.data_dir);
            }
            if could_fetch == (allowed == Allowed::Nothing) {
                repository.write(&settings)?;
            }
            let path = rival_file(&settings.data_dir);
            match rival {
                Some(rival) => {
                    files::write_if_different(&path, &serde_json::json!(rival).to_string(), settings.run_as)
                }
                None => files::remove_if_there(&path),
            }
        })
        .await
    }
}
