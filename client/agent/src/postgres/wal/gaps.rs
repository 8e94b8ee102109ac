//! Has PostgreSQL's own archiver store what the archive lacks after a failover.
//!
//! The lost primary may not have archived its last WAL files. Its standbys have them, but PostgreSQL marks WAL
//! that a standby receives as archived. Histories can be missing as well (see `archive`). In both cases a restore
//! ends there, without an error.
//!
//! So the new primary asks the archive for these files, by `restore_command`. What is missing is marked for the
//! archiver, in `archive_status`. Archives that work by these marks need that, such as pgBackRest with
//! `archive-async`, and so do an `archive_library` and everything else that the archiver does.
//!
//! # What must not happen
//! - *The archiver gets stuck.* It tries a file until the archive accepts it, and archives nothing else
//!   meanwhile. Many archives refuse a file that they have. So a mark is removed if the archive has the file, and
//!   marks of histories also if the archiver fails with one of them.
//! - *A placeholder replaces a real history.* A `restore_command` fails in the same way for a missing file and
//!   for an archive that is out of reach. So a file counts as missing only if the archive returns another one
//!   just after that.
//! - *The histories end in a placeholder.* A restore counts up to the first missing number, and does not start if the
//!   one before is a placeholder. So the lowest missing history is stored only when the archive has all above it.

use std::fs;
use std::path::Path;

use super::archive::{Archive, ArchiveSeen, Histories, LOOK};
use super::error::PostgresError;
use super::lineage::{Lineage, contains, parse, segment};
use super::lsn::{Lsn, timeline_of_segment};
use super::settings::RunAs;
use super::timelines::{history_name, path_of, place, timeline_of_history};
use super::{Server, files, process};

/// After so many files in a row that the archive has, it has all older ones. A program that archives several
/// files at once may leave a gap between them.
const ENOUGH: usize = 4;
/// An archive has a history if it has refused it so often, and accepted other files after each time.
const REFUSALS: u32 = 2;

/// A history with which PostgreSQL's archiver has failed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Refused {
    timeline: u32,
    times: u32,
    /// When it was last seen, by the server's clock.
    at: f64,
}

impl Server {
    /// Marks what the archive lacks, of the WAL and the histories up to the primary's own timeline. It has all
    /// histories up to `archived`.
    pub(super) async fn fill_archive(
        &self,
        archive: &Archive,
        archived: u32,
        seen: &mut ArchiveSeen,
    ) -> Result<Histories, PostgresError> {
        if self.is_foreign(archive, archived).await? {
            return Ok(Histories::Foreign);
        }
        if !self.free_archiver(archive).await? {
            self.take_marks_back(archive, seen).await?;
        }
        // The archiver has to do its other work first. That also shows whether the archive accepts anything.
        if seen.refused.is_some_and(|refused| archive.stored_last <= refused.at) {
            return Ok(Histories::Missing);
        }
        if let Some(Refused { timeline, times: REFUSALS.., .. }) = seen.refused {
            seen.stored.insert(timeline);
        }
        if !self.archive_answers(archive).await? {
            return Ok(Histories::Missing);
        }
        // The archiver may store these while the archive is asked for them. A second mark would make it fail.
        let pg_wal = self.pg_wal();
        let marked = files::off_thread(move || Ok(marked_files(&pg_wal))).await?;
        let mut missing = Vec::new();
        for timeline in archived + 1..=archive.timeline {
            if timeline < archive.timeline {
                let (path, owner) = (path_of(&self.pg_wal(), timeline), self.settings.run_as);
                files::off_thread(move || place(&path, timeline, owner)).await?;
            }
            if seen.stored.contains(&timeline) || self.fetches(archive, &history_name(timeline)).await? {
                if missing.is_empty() && timeline < archive.timeline {
                    self.note_archived(timeline).await?;
                }
            } else {
                missing.push(history_name(timeline));
            }
        }
        if missing.len() > 1 {
            missing.remove(0); // see "The histories end in a placeholder"
        }
        missing.extend(self.missing_wal(archive).await?);
        seen.damaged = self.repair_archive(archive).await?;
        if missing.is_empty() && seen.damaged.is_empty() {
            self.note_archived(archive.timeline).await?;
            return Ok(Histories::Archived);
        }
        missing.retain(|name| !marked.contains(name));
        // It may have gone out of reach since.
        if !missing.is_empty() && self.archive_answers(archive).await? {
            tracing::info!("the archive lacks {}: PostgreSQL archives them now", missing.join(", "));
            self.mark(missing).await?;
        }
        Ok(Histories::Missing)
    }

    /// Whether one of this server's timelines above `archived` begins elsewhere according to the archive. Both sides of
    /// a forced failover can reach the same number, and their WAL must not be mixed.
    async fn is_foreign(&self, archive: &Archive, archived: u32) -> Result<bool, PostgresError> {
        let lineage = parse(archive.timeline, &self.local_history(archive.timeline).await?);
        for (index, own) in lineage.windows(2).enumerate() {
            let (timeline, begin) = own[1];
            // An ancestor that ended within its first file has no WAL in the archive.
            let next = lineage.get(index + 2);
            let has_wal = next.is_none_or(|(_, end)| begin.0 / archive.segment < end.0 / archive.segment);
            if timeline <= archived || !has_wal {
                continue;
            }
            let is_fetched = self.runs(&archive.fetch, &history_name(timeline), LOOK).await?;
            let history = tokio::fs::read_to_string(self.data_dir().join(LOOK)).await.unwrap_or_default();
            self.remove_look().await?;
            let theirs = parse(timeline, &history);
            // A placeholder names no ancestor.
            if is_fetched && theirs.len() > 1 && !theirs.ends_with(own) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether the archive returns a file that this primary has archived.
    async fn archive_answers(&self, archive: &Archive) -> Result<bool, PostgresError> {
        let Some(stored) = &archive.stored else { return Ok(false) };
        // Its history is small, and the first file that a new primary archives.
        Ok(self.fetches(archive, &history_name(archive.timeline)).await?
            || self.fetches(archive, stored).await?)
    }

    /// The complete WAL files of earlier timelines that the archive lacks, and this server has. Those that it has with
    /// a wrong size are left to `damaged`.
    async fn missing_wal(&self, archive: &Archive) -> Result<Vec<String>, PostgresError> {
        let lineage = parse(archive.timeline, &self.local_history(archive.timeline).await?);
        let (pg_wal, size) = (self.pg_wal(), archive.segment);
        let candidates = files::off_thread(move || Ok(before_promotion(&pg_wal, &lineage, size))).await?;
        let (mut missing, mut in_a_row) = (Vec::new(), 0);
        for name in candidates {
            let size = self.archived_size(archive, &name).await?;
            if size != Some(archive.segment) {
                in_a_row = 0;
                if size.is_some() {
                    self.keep_intact_copy(name).await?;
                } else if !self.has_intact_copy(&name).await {
                    missing.push(name);
                }
                continue;
            }
            in_a_row += 1;
            if in_a_row == ENOUGH {
                break;
            }
        }
        missing.reverse();
        Ok(missing)
    }

    /// Whether the archive has this file.
    async fn fetches(&self, archive: &Archive, name: &str) -> Result<bool, PostgresError> {
        Ok(self.archived_size(archive, name).await?.is_some())
    }

    /// The size of the file that a restore would get. `None` if it would get none.
    pub(super) async fn archived_size(
        &self,
        archive: &Archive,
        name: &str,
    ) -> Result<Option<u64>, PostgresError> {
        let is_fetched = self.runs(&archive.fetch, name, LOOK).await?;
        let size = tokio::fs::metadata(self.data_dir().join(LOOK)).await.map_or(0, |metadata| metadata.len());
        self.remove_look().await?;
        Ok(is_fetched.then_some(size))
    }

    /// Removes the mark of the file with which the archiver fails, if the archive has that file. Returns whether it has.
    ///
    /// Another primary may have archived it since it was marked here.
    pub(super) async fn free_archiver(&self, archive: &Archive) -> Result<bool, PostgresError> {
        let Some(name) = archive.failed.clone().filter(|_| !archive.fetch.is_empty()) else {
            return Ok(false);
        };
        let has = self.runs(&archive.fetch, &name, LOOK).await?;
        let (data_dir, own) = (self.data_dir().to_owned(), archive.timeline);
        let is_left = is_left_behind(&name, &parse(own, &self.local_history(own).await?), archive.segment);
        let freed = files::off_thread(move || {
            let pg_wal = data_dir.join("pg_wal");
            let is_older = timeline_of_history(&name).is_some_and(|timeline| timeline < own);
            let is_same = || files::same(&data_dir.join(LOOK), &pg_wal.join(&name)).unwrap_or(false);
            // Both sides of a forced failover can leave a timeline in the same segment. No restore reads these files.
            let is_partial = name.ends_with(super::partial::SUFFIX);
            let frees = has && (is_older || is_partial || is_left || is_same());
            if frees {
                tracing::info!("the archive has {name} already, so PostgreSQL does not archive it again");
                finish(&pg_wal, &name)?;
            }
            Ok(frees)
        });
        let freed = freed.await?;
        self.remove_look().await?;
        if freed {
            self.wake_archiver().await?;
        }
        Ok(freed)
    }

    /// Removes the marks of all histories below the primary's own if the archiver fails with one of them.
    async fn take_marks_back(&self, archive: &Archive, seen: &mut ArchiveSeen) -> Result<(), PostgresError> {
        let failed = archive.failed.as_deref().and_then(timeline_of_history);
        let Some(timeline) = failed.filter(|failed| *failed < archive.timeline) else { return Ok(()) };
        let (pg_wal, own) = (self.pg_wal(), archive.timeline);
        let taken_back = files::off_thread(move || {
            let names: Vec<String> = (2..own).map(history_name).collect();
            let marked = names.iter().any(|name| is_marked(&pg_wal, name));
            names.iter().try_for_each(|name| finish(&pg_wal, name)).map(|()| marked)
        });
        if taken_back.await? {
            let before = seen.refused.filter(|refused| refused.timeline == timeline);
            let times = before.map_or(1, |refused| refused.times + 1);
            seen.refused = Some(Refused { timeline, times, at: archive.now });
            self.wake_archiver().await?;
        }
        Ok(())
    }

    /// Has the archiver store these files.
    async fn mark(&self, names: Vec<String>) -> Result<(), PostgresError> {
        let (pg_wal, owner) = (self.pg_wal(), self.settings.run_as);
        files::off_thread(move || names.iter().try_for_each(|name| mark(&pg_wal, name, owner))).await?;
        self.wake_archiver().await
    }

    /// The archiver looks for marks once a minute, and when it gets a signal.
    async fn wake_archiver(&self) -> Result<(), PostgresError> {
        let data_dir = self.data_dir().to_owned();
        files::off_thread(move || {
            process::wake_archiver(&data_dir);
            Ok(())
        })
        .await
    }
}

/// The WAL files in `pg_wal` that a restore needs from before the last promotion, the newest first.
fn before_promotion(pg_wal: &Path, lineage: &Lineage, size: u64) -> Vec<String> {
    let Some((_, begin)) = lineage.last() else { return Vec::new() };
    let names = (0..begin.0 / size).rev().map(|number| {
        // PostgreSQL prefers the newest timeline that has a part of the file.
        let newest = lineage.iter().rev().find(|(_, begin)| begin.0 / size <= number);
        segment(newest.map_or(1, |(timeline, _)| *timeline), Lsn(number * size), size)
    });
    names.take_while(|name| pg_wal.join(name).exists()).collect()
}

/// Whether this is a WAL file whose timeline the lineage had left before the file's end. A restore takes that part from
/// a later timeline. Servers have different versions of it, and a checkpoint marks the one that a former primary has kept.
fn is_left_behind(name: &str, lineage: &Lineage, size: u64) -> bool {
    let Some(timeline) = timeline_of_segment(name) else { return false };
    let [high, low] =
        [8..16, 16..24].map(|digits| u64::from_str_radix(&name[digits], 16).unwrap_or_default());
    !contains(lineage, timeline, Lsn((high << 32) + (low + 1) * size))
}

fn mark(pg_wal: &Path, name: &str, owner: Option<RunAs>) -> Result<(), PostgresError> {
    let status = pg_wal.join("archive_status");
    files::open_owned(&status.join(format!("{name}.ready")), owner)?;
    files::remove_if_there(&status.join(format!("{name}.done")))
}

fn marked_files(pg_wal: &Path) -> Vec<String> {
    let entries = fs::read_dir(pg_wal.join("archive_status")).into_iter().flatten().flatten();
    entries.filter_map(|entry| Some(entry.file_name().to_str()?.strip_suffix(".ready")?.to_owned())).collect()
}

fn is_marked(pg_wal: &Path, name: &str) -> bool {
    pg_wal.join("archive_status").join(format!("{name}.ready")).exists()
}

/// Tells the archiver that this file needs nothing more, if it is marked.
fn finish(pg_wal: &Path, name: &str) -> Result<(), PostgresError> {
    let status = pg_wal.join("archive_status");
    let ready = status.join(format!("{name}.ready"));
    let renamed = fs::rename(&ready, status.join(format!("{name}.done")));
    files::if_found(renamed).map(drop).map_err(PostgresError::file("rename", ready))
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use super::*;

    #[test]
    fn only_files_that_no_restore_reads_are_left_behind() {
        let size = 16 << 20;
        let lineage = vec![(1, Lsn(0)), (3, Lsn(0x29 * size + 100)), (5, Lsn(0x102 * size))];
        for (name, expected) in [
            ("000000010000000000000028", false),
            ("000000010000000000000029", true),
            ("00000001000000000000002A", true),
            ("000000020000000000000029", true),
            ("000000030000000000000029", false),
            ("000000030000000100000001", false),
            ("000000030000000100000002", true),
            ("000000050000000700000000", false),
            ("00000002.history", false),
            ("000000010000000000000029.00000028.backup", false),
        ] {
            assert_eq!(is_left_behind(name, &lineage, size), expected, "{name}");
        }
    }

    #[test]
    fn a_restore_needs_the_newest_timeline_of_each_file() {
        let dir = tempfile::tempdir().unwrap();
        let size = 16 << 20;
        // Timeline 3 begins within the fourth file, and timeline 5 at the beginning of the seventh.
        let lineage = vec![(1, Lsn(0)), (3, Lsn(3 * size + 100)), (5, Lsn(6 * size))];
        let all = ["000000010000000000000002", "000000030000000000000003", "000000030000000000000004"];
        for name in all.into_iter().chain(["000000010000000000000003", "000000030000000000000005"]) {
            File::create(dir.path().join(name)).unwrap();
        }
        let expected = ["000000030000000000000005", all[2], all[1], all[0]];
        assert_eq!(before_promotion(dir.path(), &lineage, size), expected);
        assert!(before_promotion(dir.path(), &vec![(1, Lsn(0))], size).is_empty());
    }
}
