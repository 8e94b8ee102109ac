//! Keeps a WAL archive without gaps across promotions.
//!
//! PostgreSQL finds the latest timeline of an archive by counting up from the timeline of the backup. It
//! stops at the first number without a history. A group skips numbers, and a primary may be lost before it
//! has archived its own history or its last WAL. So the archive needs a file for every number below the
//! primary's timeline: a real history, or a placeholder (see `timelines`).
//!
//! With a `restore_command`, the agent asks the archive what it lacks, and PostgreSQL's archiver stores that
//! (`gaps`).
//!
//! Without one, the agent cannot know what the archive has. The archiver would try a file that the archive
//! refuses again and again, and archive nothing else meanwhile. So the agent runs `archive_command` itself, and
//! stores placeholders only by a command that was seen to refuse a second file of the same name. WAL that the
//! lost primary had not archived stays missing.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::error::PostgresError;
use super::gaps::Refused;
use super::restore::put_names;
use super::timelines::{history_name, is_real, path_of, place};
use super::tool::Tool;
use super::{Server, files, session};
use crate::postgres::columns::Columns;
use crate::postgres::encoding::os_string;

/// Holds the number up to which the archive has all histories. It is in the data directory, so copies and
/// rewound servers have it too.
pub(crate) const ARCHIVED_FILE: &str = "regent.archived";
/// A history from the archive is fetched to here, to check that the archive has it.
pub(super) const LOOK: &str = "pg_wal/regent.look";
/// No timeline has this number, so its history is never needed.
const NO_TIMELINE: u32 = 0;
const PATIENCE: Duration = Duration::from_secs(60);

/// The behaviour of the archive since this server became primary.
#[derive(Debug, Default)]
pub struct ArchiveSeen {
    /// When the agent's own call first failed, by the server's clock. A file stored after that shows that the
    /// archive works.
    failed: Option<f64>,
    /// Whether the archive replaces a file by a second one of the same name.
    overwrites: Option<bool>,
    /// The last history with which PostgreSQL's archiver has failed.
    pub(super) refused: Option<Refused>,
    /// The timelines whose histories the archive has, although they cannot be fetched.
    pub(super) stored: BTreeSet<u32>,
    /// The intact copies of the WAL files that the archive has with a wrong size.
    pub damaged: Vec<PathBuf>,
}

/// The result of checking the archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Histories {
    /// The archive has all of them, and the WAL between them, or nothing is archived.
    Archived,
    /// Something is missing, or that is not known yet: try again.
    Missing,
    /// The agent cannot find out what the archive has: `restore_command` has to be set.
    NotSafe,
    /// The archive has another history under the number of one of this server's timelines.
    Foreign,
}

/// The archive settings and statistics of the primary.
pub(super) struct Archive {
    pub(super) timeline: u32,
    /// The size of a WAL file, in bytes.
    pub(super) segment: u64,
    pub(super) by: By,
    pub(super) fetch: String,
    /// The last file that was archived, and when.
    pub(super) stored: Option<String>,
    pub(super) stored_last: f64,
    /// The file with which the archiver fails.
    pub(super) failed: Option<String>,
    pub(super) now: f64,
}

/// What PostgreSQL archives by.
pub(super) enum By {
    Nothing,
    Command(String),
    Library,
}

const QUESTION: &str = "
select substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8),
  pg_size_bytes(current_setting('wal_segment_size')),
  current_setting('archive_mode') <> 'off',
  current_setting('archive_command'),
  coalesce(current_setting('archive_library', true), '') <> '',
  current_setting('restore_command'),
  last_archived_wal,
  coalesce(extract(epoch from last_archived_time), 0)::float8,
  case when last_archived_time is null or last_failed_time > last_archived_time then last_failed_wal end,
  extract(epoch from clock_timestamp())::float8
from pg_stat_archiver";

impl Server {
    /// Has the archive get the histories and the WAL that it lacks, up to the primary's own timeline.
    pub async fn archive_histories(&self, seen: &mut ArchiveSeen) -> Result<Histories, PostgresError> {
        let archive = self.archive_of_primary().await?;
        let path = self.data_dir().join(ARCHIVED_FILE);
        let archived = files::off_thread(move || Ok(fs::read_to_string(path).ok())).await?;
        let archived = archived.and_then(|text| text.trim().parse().ok()).unwrap_or(1);
        let store = match &archive.by {
            By::Nothing => return Ok(Histories::Archived),
            _ if archived >= archive.timeline => return Ok(Histories::Archived),
            _ if !archive.fetch.is_empty() => return self.fill_archive(&archive, archived, seen).await,
            By::Library if archived + 1 < archive.timeline => return Ok(Histories::NotSafe),
            By::Library => return Ok(Histories::Archived),
            By::Command(store) => store,
        };
        let mut result = Histories::Archived;
        // Downwards, so that a restore never finds a placeholder as the latest timeline.
        for timeline in (archived + 1..archive.timeline).rev() {
            if seen.stored.contains(&timeline) {
                continue;
            }
            match self.archive_history(&archive, store, timeline, seen).await? {
                Histories::Archived => drop(seen.stored.insert(timeline)),
                // The real histories below can still be stored.
                Histories::NotSafe => result = Histories::NotSafe,
                not => return Ok(not),
            }
        }
        if result == Histories::Archived && archived + 1 < archive.timeline {
            self.note_archived(archive.timeline - 1).await?;
        }
        Ok(result)
    }

    /// Frees PostgreSQL's archiver from a file that the archive refuses because it has it.
    pub async fn free_stuck_archiver(&self) -> Result<(), PostgresError> {
        self.free_archiver(&self.archive_of_primary().await?).await.map(drop)
    }

    /// Notes that the archive has everything up to this timeline.
    pub(super) async fn note_archived(&self, timeline: u32) -> Result<(), PostgresError> {
        let (path, owner) = (self.data_dir().join(ARCHIVED_FILE), self.settings.run_as);
        files::off_thread(move || files::write_whole(&path, &format!("{timeline}\n"), owner)).await
    }

    async fn archive_of_primary(&self) -> Result<Archive, PostgresError> {
        let row = self.query(|session| async move { session.client.query_one(QUESTION, &[]).await }).await?;
        let timeline = u32::from_str_radix(&row.column::<String>(0), 16)
            .map_err(|error| session::sql(&self.settings, format!("the primary's timeline: {error}")))?;
        self.open_archive_of_primary().await?;
        let command: String = row.column(3);
        let by = match (row.column(2), row.column(4)) {
            (false, _) => By::Nothing,
            (true, true) => By::Library,
            (true, false) if command.is_empty() => By::Nothing,
            (true, false) => By::Command(command),
        };
        Ok(Archive {
            timeline,
            segment: row.column::<i64>(1).unsigned_abs(),
            by,
            fetch: row.column(5),
            stored: row.column(6),
            stored_last: row.column(7),
            failed: row.column(8),
            now: row.column(9),
        })
    }

    async fn archive_history(
        &self,
        archive: &Archive,
        store: &str,
        timeline: u32,
        seen: &mut ArchiveSeen,
    ) -> Result<Histories, PostgresError> {
        let (pg_wal, owner) = (self.pg_wal(), self.settings.run_as);
        let real = files::off_thread(move || {
            let path = path_of(&pg_wal, timeline);
            place(&path, timeline, owner)?;
            is_real(&path)
        });
        let real = real.await?;
        let name = history_name(timeline);
        let kept = format!("pg_wal/{name}");
        if !real {
            match self.overwrites(archive, store, seen).await? {
                None => return Ok(Histories::Missing),
                Some(true) => return Ok(Histories::NotSafe),
                Some(false) => {}
            }
        }
        let there = self.runs(store, &name, &kept).await? || seen.refuses_while_it_works(archive);
        Ok(if there { Histories::Archived } else { Histories::Missing })
    }

    /// Whether the archive replaces a file by a second one of the same name. `None` while it may be out of
    /// reach.
    async fn overwrites(
        &self,
        archive: &Archive,
        store: &str,
        seen: &mut ArchiveSeen,
    ) -> Result<Option<bool>, PostgresError> {
        if seen.overwrites.is_none() {
            let name = history_name(NO_TIMELINE);
            let mut stored = [false; 2];
            for (number, stored) in stored.iter_mut().enumerate() {
                let (path, owner) = (self.data_dir().join(LOOK), self.settings.run_as);
                let text =
                    format!("# regent-agent looks whether this is overwritten: {} {number}\n", archive.now);
                files::off_thread(move || files::write_whole(&path, &text, owner)).await?;
                *stored = self.runs(store, &name, LOOK).await?;
            }
            self.remove_look().await?;
            seen.overwrites = match stored {
                [_, true] => Some(true),
                [true, false] => Some(false),
                [false, false] => seen.refuses_while_it_works(archive).then_some(false),
            };
        }
        Ok(seen.overwrites)
    }

    pub(super) async fn remove_look(&self) -> Result<(), PostgresError> {
        let path = self.data_dir().join(LOOK);
        files::off_thread(move || files::remove_if_there(&path)).await
    }

    /// Whether the operator's command succeeds, run as PostgreSQL runs it.
    pub(super) async fn runs(&self, command: &str, name: &str, path: &str) -> Result<bool, PostgresError> {
        let script = format!("cd \"$4\" && {{ {}; }}", put_names(command));
        let ran = Tool::of_the_operator("sh", self.settings.run_as)
            .arg("-c")
            .arg(os_string(&script))
            .args(["sh", name, path, name])
            .arg(self.data_dir())
            .timeout(PATIENCE)
            .run()
            .await;
        match ran {
            Ok(_) => Ok(true),
            Err(PostgresError::Tool { output, .. }) => {
                tracing::debug!("the archive's command for {name} failed: {output}");
                Ok(false)
            }
            Err(other) => Err(other),
        }
    }
}

impl ArchiveSeen {
    /// Called when a file was refused just now. True if another file was stored since the first refusal: the
    /// archive works, so it refused this file because it already has it.
    fn refuses_while_it_works(&mut self, archive: &Archive) -> bool {
        archive.stored_last > *self.failed.get_or_insert(archive.now)
    }
}

/// Tells the archiver that the histories in its queue are archived.
///
/// A standby that was primary may have a history that it could not archive. A later primary archives it, and
/// the archive then refuses a second copy. The archiver would get stuck there when this server is primary
/// again.
pub(crate) fn forget_waiting(data_dir: &Path) -> Result<(), PostgresError> {
    let status = data_dir.join("pg_wal/archive_status");
    let Ok(entries) = fs::read_dir(&status) else { return Ok(()) };
    for waits in entries.flatten().map(|entry| entry.path()) {
        let name = waits.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if let Some(history) = name.strip_suffix(".ready").filter(|name| name.ends_with(".history")) {
            let done = status.join(format!("{history}.done"));
            fs::rename(&waits, done).map_err(PostgresError::file("rename", &waits))?;
        }
    }
    Ok(())
}
