//! What the recovery of a backup has done. It is kept in the backup, so that a second attempt, which finds the recovery
//! finished, is judged like the first.

use std::fs;
use std::path::Path;

use regent_core::ids::Revision;
use regent_core::log::review::Difference;
use regent_core::postgres::recovered::Live;
use serde::{Deserialize, Serialize};

use super::unfit;
use crate::postgres::error::PostgresError;
use crate::postgres::restore::put_names;
use crate::postgres::{RunAs, encoding, files, lsn};

const DIRECTORY: &str = "regent.recovery";
/// Lists of WAL files: all that PostgreSQL has asked for, those that it got, and those of them that the backup lacked.
pub(super) const ASKED: &str = "regent.recovery/asked";
pub(super) const FETCHED: &str = "regent.recovery/fetched";
const ADDED: &str = "regent.recovery/added";
const SCRIPT: &str = "regent.recovery/fetch";
const RECORD: &str = "regent.recovery/journal.json";

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Journal {
    /// The `restore_command`.
    pub command: String,
    pub goal: Goal,
    /// The restore at whose beginning `live` was asked.
    pub ticket: Revision,
    pub live: Option<Live>,
    pub last_commit: Option<String>,
    pub shortfall: Option<(Difference, String)>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Goal {
    /// The end of the archive, on the group's timeline or on one that the backup names.
    End { is_own_timeline: bool },
    /// With the time of the backup's checkpoint.
    Time { target: String, checkpoint: String, must_follow_group: bool },
    /// A target that PostgreSQL itself insists on, or the end of a backup without an archive.
    Certain,
}

impl Journal {
    pub fn read(dir: &Path) -> Result<Option<Journal>, PostgresError> {
        let path = dir.join(RECORD);
        let text = files::if_found(encoding::read_text(&path)).map_err(PostgresError::file("read", &path))?;
        let journal = text.map(|text| serde_json::from_str(&text)).transpose();
        journal.map_err(|error| {
            unfit(format!("{} is damaged ({error}): unpack the backup again", path.display()))
        })
    }

    pub async fn write(&self, dir: &Path, owner: Option<RunAs>) -> Result<(), PostgresError> {
        let text = serde_json::json!(self).to_string();
        let dir = dir.to_owned();
        files::off_thread(move || {
            files::make_directory(&dir.join(DIRECTORY), owner)?;
            files::write_whole(&dir.join(RECORD), &text, owner)
        })
        .await
    }
}

/// Returns a `restore_command` that runs `command` and keeps the lists.
///
/// A single-user backend makes no restartpoints, so it would keep all WAL that it replays. With `may_prune`, only the
/// last four files stay.
pub(super) fn begin_lists(
    dir: &Path,
    command: &str,
    may_prune: bool,
    owner: Option<RunAs>,
) -> Result<String, PostgresError> {
    remove_added_wal(dir)?;
    [ASKED, FETCHED, ADDED].iter().try_for_each(|list| files::write_whole(&dir.join(list), "", owner))?;
    let script = format!(
        r#"echo "$1" >>{ASKED}
({}) || exit
case $1 in *.history) exit 0 ;; esac
echo "$1" >>{FETCHED}
test -e "pg_wal/$1" || echo "$1" >>{ADDED}
set -- $(tail -n 5 {ADDED})
if {may_prune} && test $# = 5; then rm -f "pg_wal/$1" "pg_wal/archive_status/$1.done"; fi
"#,
        put_names(command)
    );
    files::write_whole(&dir.join(SCRIPT), &script, owner)?;
    Ok(format!("sh {SCRIPT} %f %p %r"))
}

pub(super) fn listed(dir: &Path, list: &str) -> Vec<String> {
    let text = fs::read_to_string(dir.join(list)).unwrap_or_default();
    text.lines().filter(|name| lsn::timeline_of_segment(name).is_some()).map(str::to_owned).collect()
}

/// Removes what an unfinished recovery has fetched. The next one fetches it again.
pub(super) fn remove_added_wal(dir: &Path) -> Result<(), PostgresError> {
    if !dir.join(ADDED).exists() || !dir.join("recovery.signal").exists() {
        return Ok(());
    }
    let mut names = listed(dir, ADDED).into_iter().chain(["RECOVERYXLOG".to_owned()]);
    names.try_for_each(|name| files::remove_if_there(&dir.join("pg_wal").join(name)))
}

/// The journal must not get into the backups of the restored database.
pub(super) fn remove(dir: &Path) -> Result<(), PostgresError> {
    super::remove(&dir.join(DIRECTORY))
}
