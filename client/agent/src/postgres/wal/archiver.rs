//! What PostgreSQL's archiver has left to do. A clean stop waits for it.
//!
//! PostgreSQL marks each complete WAL file by a file in `archive_status`, and renames this mark when
//! `archive_command` has succeeded.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use regent_core::postgres::archive::Archive;

use super::error::PostgresError;
use super::lsn::timeline_of_segment;
use super::{Server, files};
use crate::postgres::columns::Columns;

/// Whether anything is archived, whether the last attempt failed, and when the last one failed.
const QUESTION: &str = "
select current_setting('archive_mode') <> 'off'
    and current_setting('archive_command') || coalesce(current_setting('archive_library', true), '') <> '',
  coalesce(last_failed_time > last_archived_time, last_failed_time is not null),
  coalesce(extract(epoch from last_failed_time) * 1000000000, 0)::int8
from pg_stat_archiver";

impl Server {
    /// The archiver of a primary. `None` if nothing is archived. `before` is the last result: PostgreSQL soon
    /// removes the marks that tell how long a file took.
    pub async fn archiver(&self, before: Option<Archive>) -> Result<Option<Archive>, PostgresError> {
        let row = self.query(|session| async move { session.row(QUESTION, &[]).await }).await?;
        let (archives, fails, failed): (bool, bool, i64) = (row.column(0), row.column(1), row.column(2));
        if !archives {
            return Ok(None);
        }
        let status = self.data_dir().join("pg_wal/archive_status");
        let (waiting, took) = files::off_thread(move || Ok(read(&status, failed))).await?;
        let takes = took.or(before.and_then(|before| before.takes));
        Ok(Some(Archive { waiting, fails: fails && waiting > 0, takes }))
    }
}

/// When a file was archived, since when it waited, and whether it has WAL. In nanoseconds of the file
/// system's clock.
type Archived = (i64, i64, bool);

/// The number of files that wait, and how long the last WAL file took. `failed`: when the last attempt
/// failed.
fn read(status: &Path, failed: i64) -> (u32, Option<Duration>) {
    let (mut waiting, mut archived) = (0_u32, Vec::new());
    for entry in fs::read_dir(status).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.ends_with(".ready") {
            waiting = waiting.saturating_add(1);
        } else if let Some(name) = name.strip_suffix(".done")
            && let Ok(mark) = entry.metadata()
        {
            archived.extend(read_mark(&mark, timeline_of_segment(name).is_some()));
        }
    }
    archived.sort_unstable();
    let last = archived.iter().rposition(|(.., has_wal)| *has_wal);
    let took = last.and_then(|last| {
        let (done, since, _) = archived[last];
        // The archiver takes one file after the other.
        let free = archived[..last].last().map_or(since, |(before, ..)| *before);
        let began = since.max(free);
        // A file that waited for another attempt does not tell how long one takes.
        (began > failed).then(|| Duration::from_nanos((done - began).unsigned_abs()))
    });
    (waiting, took)
}

/// `None` for WAL that a standby received: it was marked at once, because its primary archives it.
fn read_mark(mark: &Metadata, has_wal: bool) -> Option<Archived> {
    let nanoseconds = |seconds: i64, rest: i64| seconds.saturating_mul(1_000_000_000).saturating_add(rest);
    let since = nanoseconds(mark.mtime(), mark.mtime_nsec());
    let done = nanoseconds(mark.ctime(), mark.ctime_nsec());
    (done > since).then_some((done, since, has_wal))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::File;
    use std::time::SystemTime;

    #[test]
    fn a_file_takes_from_when_the_archiver_was_free_until_it_is_archived() {
        let dir = tempfile::tempdir().unwrap();
        let mark = |name: &str, waited: u64| {
            let since = SystemTime::now() - Duration::from_secs(waited);
            File::create(dir.path().join(name)).unwrap().set_modified(since).unwrap();
        };
        assert_eq!(read(dir.path(), 0), (0, None));
        mark("000000010000000000000001.done", 1_000);
        File::create(dir.path().join("00000002.history.ready")).unwrap();
        let (waiting, took) = read(dir.path(), 0);
        assert!(waiting == 1 && took.is_some_and(|took| took.as_secs().abs_diff(1_000) < 100), "{took:?}");
        let just_now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_nanos();
        assert_eq!(read(dir.path(), just_now.try_into().unwrap()), (1, None), "an attempt has failed since");

        mark("000000010000000000000002.done", 1_000);
        File::create(dir.path().join("000000010000000000000003.ready")).unwrap();
        let (waiting, took) = read(dir.path(), 0);
        assert!(waiting == 2 && took.is_some_and(|took| took.as_secs() < 100), "{took:?}");
    }
}
