//! What a data directory keeps elsewhere: tablespaces, and its WAL if `pg_wal` is a link.
//!
//! A copy gets directories of its own, inside the places that this instance used before, or else those of the
//! copied server. So nothing that is there already can be in the way or be lost: neither the present data,
//! nor that of another server on this machine. If the copy fails, its directories are removed.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::path::{Path, PathBuf};

use crate::tasks::work;

use super::error::PostgresError;
use super::settings::{RunAs, Settings, Upstream, sibling};
use super::{Server, files, place, room};

/// The beginning of the name of each directory that is made for a copy.
const PREFIX: &str = "regent-";

/// The number and the directory of each tablespace. Those inside of the data directory are left out.
const QUESTION: &str = "select oid, pg_tablespace_location(oid) from pg_tablespace \
    where pg_tablespace_location(oid) like '/%'";

impl Server {
    /// Makes directories for the tablespaces of a copy. Returns the options by which `pg_basebackup` uses
    /// them.
    pub(super) async fn make_tablespaces(&self, upstream: &Upstream) -> Result<Vec<String>, PostgresError> {
        let said = self.query_upstream(upstream, QUESTION).await.unwrap_or_else(|error| {
            tracing::warn!("tablespaces are copied to the paths that they have on {upstream}: {error}");
            String::new()
        });
        let settings = self.settings.clone();
        files::off_thread(move || {
            let tablespaces = said.lines().filter_map(|line| line.split_once('|'));
            tablespaces.map(|(number, there)| map(&settings, number, there)).collect()
        })
        .await
    }
}

/// Makes the directory of one tablespace, which the copied server has in `there`.
fn map(settings: &Settings, number: &str, there: &str) -> Result<String, PostgresError> {
    let link = settings.data_dir.join("pg_tblspc").join(number);
    let present = fs::read_link(link).unwrap_or_else(|_| PathBuf::from(there));
    let made = make(settings, &present)?;
    let escaped = |path: &str| path.replace('=', "\\=");
    Ok(format!("--tablespace-mapping={}={}", escaped(there), escaped(&made.display().to_string())))
}

/// A copy's directory inside a tablespace of this data directory. It may be that of another server on this machine,
/// and `pg_rewind` would remove it.
pub(crate) fn nested_copy(data_dir: &Path) -> Option<PathBuf> {
    let mut entries = files::entries(data_dir.join("pg_tblspc")).flat_map(files::entries);
    let found = entries.find(|path| is_copy(path))?;
    Some(fs::canonicalize(&found).unwrap_or(found))
}

fn is_copy(directory: &Path) -> bool {
    directory.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(PREFIX.as_bytes()))
}

/// Moves the WAL of a complete copy to where the present data directory has it. If that is not possible, the
/// WAL stays in the copy.
pub(crate) fn move_wal(settings: &Settings, copy: &Path) -> Result<(), PostgresError> {
    let Ok(present) = fs::read_link(settings.data_dir.join("pg_wal")) else { return Ok(()) };
    let wal = copy.join("pg_wal");
    // A program of the operator may have found a place for it.
    if wal.is_symlink() {
        return Ok(());
    }
    match move_to(settings, &wal, &settings.data_dir.join(present)) {
        Err(error) if wal.exists() => {
            tracing::warn!(
                "pg_wal of the copy is in the data directory, and no longer where it was: {}",
                crate::with_causes(&error)
            );
            Ok(())
        }
        moved => moved,
    }
}

fn move_to(settings: &Settings, wal: &Path, present: &Path) -> Result<(), PostgresError> {
    let made = make(settings, present)?;
    let needed = files::entries(wal.to_owned()).filter_map(|file| Some(file.metadata().ok()?.len())).sum();
    let moved = room::expect(std::slice::from_ref(&made), needed)
        .and_then(|()| copy_all(wal, &made, settings.run_as))
        .and_then(|()| link(wal, &made));
    if moved.is_err() {
        place::discard_scratch(&made);
    }
    moved
}

/// Replaces the directory `wal` by a link to `made`.
fn link(wal: &Path, made: &Path) -> Result<(), PostgresError> {
    let old = sibling(wal, "old");
    fs::rename(wal, &old).map_err(PostgresError::file("move aside", wal))?;
    if let Err(source) = symlink(made, wal) {
        fs::rename(&old, wal).map_err(PostgresError::file("move back", &old))?;
        return Err(PostgresError::File { what: "link", path: wal.to_owned(), source });
    }
    place::discard_scratch(&old);
    Ok(())
}

fn copy_all(from: &Path, to: &Path, owner: Option<RunAs>) -> Result<(), PostgresError> {
    for entry in fs::read_dir(from).map_err(PostgresError::file("list", from))?.flatten() {
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from.is_dir() {
            files::make_directory(&to, owner)?;
            copy_all(&from, &to, owner)?;
            continue;
        }
        let copied = fs::copy(&from, &to).and_then(|_| File::open(&to)?.sync_all());
        copied.map_err(PostgresError::file("copy", &from))?;
        files::own(&to, owner)?;
        work::goes_on();
    }
    File::open(to).and_then(|dir| dir.sync_all()).map_err(PostgresError::file("flush", to))
}

/// Makes an empty directory for a copy, in the place of the present one. It is on record until the copy has
/// taken its place.
pub(crate) fn make(settings: &Settings, present: &Path) -> Result<PathBuf, PostgresError> {
    let parent = present.parent().filter(|_| is_copy(present)).unwrap_or(present);
    let failed = |source| PostgresError::Elsewhere { path: parent.to_owned(), source };
    fs::create_dir_all(parent).map_err(failed)?;
    let made = loop {
        let free = place::unused(&parent.join(format!("{PREFIX}{}", place::stamp())));
        match DirBuilder::new().mode(0o700).create(&free) {
            Ok(()) => break free,
            // The agent of another instance was faster.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(source) => return Err(failed(source)),
        }
    };
    files::own(&made, settings.run_as)?;
    note(&settings.data_dir, &made)?;
    Ok(made)
}

/// Records a directory as a part of the unfinished copy.
pub(crate) fn note(data_dir: &Path, made: &Path) -> Result<(), PostgresError> {
    let record = record(data_dir);
    let before = fs::read_to_string(&record).unwrap_or_default();
    files::write_whole(&record, &format!("{before}{}\n", made.display()), None)
}

/// The list of the directories that were made for the unfinished copy.
fn record(data_dir: &Path) -> PathBuf {
    sibling(&place::unfinished(data_dir), "elsewhere")
}

/// All directories that the unfinished copy writes to, as far as they exist yet.
pub(crate) fn places(data_dir: &Path) -> Vec<PathBuf> {
    let mut places = room::places(&place::unfinished(data_dir));
    places.extend(fs::read_to_string(record(data_dir)).unwrap_or_default().lines().map(PathBuf::from));
    places
}

/// The copy has taken its place: its directories are no longer those of an unfinished one.
pub(crate) fn keep(data_dir: &Path) -> Result<(), PostgresError> {
    files::remove_if_there(&record(data_dir))
}

/// Removes the directories of an unfinished copy. If there is none, the record is of one that has taken its
/// place.
pub(crate) fn discard(data_dir: &Path) -> Result<(), PostgresError> {
    if fs::symlink_metadata(place::unfinished(data_dir)).is_ok() {
        for path in fs::read_to_string(record(data_dir)).unwrap_or_default().lines() {
            files::if_found(fs::remove_dir_all(path))
                .map_err(PostgresError::file("remove the unfinished", path))?;
        }
    }
    keep(data_dir)
}

/// Frees the name of the unfinished copy at once. [`remove_given_up`] may take long.
pub(crate) fn give_up(data_dir: &Path) -> Result<(), PostgresError> {
    let dir = given_up(data_dir);
    let copy = place::unfinished(data_dir);
    let renamed =
        fs::rename(&copy, &dir).and_then(|()| fs::rename(record(data_dir), sibling(&dir, "elsewhere")));
    files::if_found(renamed).map(drop).map_err(PostgresError::file("move aside", copy))
}

pub(crate) fn remove_given_up(data_dir: &Path) -> Result<(), PostgresError> {
    let dir = given_up(data_dir);
    let record = sibling(&dir, "elsewhere");
    let paths = fs::read_to_string(&record).unwrap_or_default();
    for path in paths.lines().map(Path::new).chain([dir.as_path()]) {
        files::if_found(fs::remove_dir_all(path))
            .map_err(PostgresError::file("remove the unfinished", path))?;
    }
    files::remove_if_there(&record)
}

fn given_up(data_dir: &Path) -> PathBuf {
    sibling(&place::unfinished(data_dir), "removing")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_was_made_for_an_unfinished_copy_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let settings = Settings::new("a", dir.path().join("data"));
        let tablespace = dir.path().join("tablespace");
        fs::create_dir(&tablespace).unwrap();
        fs::write(tablespace.join("of another server"), "").unwrap();
        // The second copy has the place of the first.
        let first = make(&settings, &tablespace).unwrap();
        let second = make(&settings, &first).unwrap();
        assert_ne!(first, second);
        for made in [&first, &second] {
            assert_eq!(made.parent(), Some(tablespace.as_path()));
            fs::write(made.join("1"), "").unwrap();
        }
        fs::create_dir(place::unfinished(&settings.data_dir)).unwrap();
        discard(&settings.data_dir).unwrap();
        assert!(!first.exists() && !second.exists() && tablespace.join("of another server").exists());

        // The agent was killed just after the copy had taken its place.
        let third = make(&settings, &tablespace).unwrap();
        place::put_in_place(&place::unfinished(&settings.data_dir), &settings.data_dir).unwrap();
        discard(&settings.data_dir).unwrap();
        assert!(third.exists());
    }
}
