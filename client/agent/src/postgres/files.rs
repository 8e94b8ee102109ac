//! Lists files of the data directory, and writes them: whole, flushed, and owned by the user that PostgreSQL runs as.
//!
//! These functions block for as long as the disk does, so they are called in `off_thread`.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use nix::sys::statvfs::statvfs;
use regent_runtime::file;

use crate::tasks::work::Work;

use super::encoding;
use super::error::PostgresError;
use super::settings::{RunAs, sibling};

/// How much of two files is compared at once, in bytes.
const PART: u64 = 1 << 20;

/// Runs file work on a thread of its own, so that a stuck disk cannot stop the agent's loop.
pub(crate) async fn off_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, PostgresError> + Send + 'static,
) -> Result<T, PostgresError> {
    // The work goes on if this future is dropped. It counts as running until it ends.
    let current = Work::current().map(|current| (current.hold(), current));
    let work = move || match current {
        Some((_held, current)) => current.carry_out_blocking(work),
        None => work(),
    };
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        // The runtime is shutting down, and drops this task next.
        Err(failed) if failed.is_cancelled() => std::future::pending().await,
        Err(failed) => std::panic::resume_unwind(failed.into_panic()),
    }
}

/// What is in a directory, as far as it can be read.
pub(crate) fn entries(dir: PathBuf) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// The directories in all tablespaces: one for each database, and one for the files of running queries.
pub(crate) fn directories_of_tablespaces(data_dir: &Path) -> impl Iterator<Item = PathBuf> {
    let tablespaces = entries(data_dir.join("pg_tblspc")).flat_map(entries);
    tablespaces.chain([data_dir.join("base")]).flat_map(entries)
}

/// The free bytes on the file system of this file or directory.
pub(crate) fn room_in(path: &Path) -> Result<u64, PostgresError> {
    let there =
        statvfs(path).map_err(io::Error::from).map_err(PostgresError::file("see the room in", path))?;
    Ok(there.blocks_available().saturating_mul(there.fragment_size()))
}

/// Replaces a file. After a crash there is either the old text or the new, never a part.
pub(crate) fn write_whole(path: &Path, text: &str, owner: Option<RunAs>) -> Result<(), PostgresError> {
    let owner = owner.map(|owner| (owner.uid, owner.gid));
    file::replace_as(path, &encoding::bytes(text), 0o600, owner).map_err(PostgresError::file("write", path))
}

/// Like [`write_whole`], unless the file has this text already. Most starts change nothing, and a flush costs
/// milliseconds.
pub(crate) fn write_if_different(path: &Path, text: &str, owner: Option<RunAs>) -> Result<(), PostgresError> {
    change_to(path, text, owner).map(drop)
}

/// The same. Returns whether the file had another text.
pub(crate) fn change_to(path: &Path, text: &str, owner: Option<RunAs>) -> Result<bool, PostgresError> {
    match encoding::read_text(path) {
        Ok(there) if there == text => Ok(false),
        _ => write_whole(path, text, owner).map(|()| true),
    }
}

/// The result of a file operation, or `None` if there is no such file.
pub(crate) fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// Whether two files have the same content.
pub(crate) fn same(one: &Path, other: &Path) -> io::Result<bool> {
    let (mut one, mut other) = (File::open(one)?, File::open(other)?);
    let (mut here, mut there) = (Vec::new(), Vec::new());
    loop {
        here.clear();
        there.clear();
        (&mut one).take(PART).read_to_end(&mut here)?;
        (&mut other).take(PART).read_to_end(&mut there)?;
        if here != there || here.is_empty() {
            return Ok(here == there);
        }
    }
}

/// Removes a file, if it exists.
pub(crate) fn remove_if_there(path: &Path) -> Result<(), PostgresError> {
    let removed = if_found(fs::remove_file(path)).map_err(PostgresError::file("remove", path))?;
    if removed.is_some() { sync_parent(path) } else { Ok(()) }
}

/// Makes a directory with mode 0700 for PostgreSQL, if it does not exist.
pub(crate) fn make_directory(path: &Path, owner: Option<RunAs>) -> Result<(), PostgresError> {
    if path.is_dir() {
        return Ok(());
    }
    fs::DirBuilder::new().mode(0o700).create(path).map_err(PostgresError::file("make directory", path))?;
    own(path, owner)
}

/// Takes away the permissions of other users with which PostgreSQL refuses to start. A `chmod -R` over the
/// directories above gives them. Without effect where the agent may not change them.
pub(crate) fn close_to_others(data_dir: &Path) {
    let Ok(mode) = fs::metadata(data_dir).map(|found| found.permissions().mode() & 0o777) else { return };
    let accepted = mode & 0o750;
    if mode != accepted && fs::set_permissions(data_dir, Permissions::from_mode(accepted)).is_ok() {
        tracing::warn!(
            "the permissions of {} are {accepted:o} again: PostgreSQL does not start with {mode:o}",
            data_dir.display()
        );
    }
}

/// Opens a file for appending, creates it if necessary, and gives it to the user that PostgreSQL runs as.
///
/// PostgreSQL may remove or rename a signal file as soon as it exists. So the name is used only once.
pub(crate) fn open_owned(path: &Path, owner: Option<RunAs>) -> Result<File, PostgresError> {
    let file = OpenOptions::new().create(true).append(true).mode(0o600).open(path);
    let file = file.map_err(PostgresError::file("open", path))?;
    if let Some(RunAs { uid, gid }) = owner {
        fchown(&file, Some(uid), Some(gid)).map_err(PostgresError::file("change the owner of", path))?;
    }
    Ok(file)
}

/// Gives a path to the user that PostgreSQL runs as. For a file that a running server may remove, use [`open_owned`].
pub(crate) fn own(path: &Path, owner: Option<RunAs>) -> Result<(), PostgresError> {
    match owner {
        Some(RunAs { uid, gid }) => std::os::unix::fs::chown(path, Some(uid), Some(gid))
            .map_err(PostgresError::file("change the owner of", path)),
        None => Ok(()),
    }
}

/// Makes a rename durable.
pub(crate) fn sync_parent(path: &Path) -> Result<(), PostgresError> {
    let parent = path.parent().unwrap_or(Path::new("/"));
    file::sync_parent(path).map_err(PostgresError::file("flush", parent))
}

/// This file exists in a copied or rewound directory from its first start until its server has answered. Only
/// then it has all WAL that it needs. The control file does not tell: PostgreSQL forgets there that it began
/// with a backup as soon as it has replayed the end of any backup that began at the same checkpoint, which may
/// be older than the rewind.
pub(crate) fn copy_mark(data_dir: &Path) -> PathBuf {
    data_dir.join("regent.copy")
}

/// This file exists while a rewind writes into the data directory. It is beside it: inside, the rewind would
/// remove it.
pub(crate) fn rewind_mark(data_dir: &Path) -> PathBuf {
    sibling(data_dir, "rewinding")
}

#[cfg(test)]
mod tests {
    use std::thread;

    use nix::unistd::{getegid, geteuid};

    use super::*;

    #[test]
    fn a_signal_file_may_be_removed_as_soon_as_it_exists() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("promote");
        let owner = Some(RunAs { uid: geteuid().as_raw(), gid: getegid().as_raw() });
        thread::scope(|scope| {
            let agent = scope.spawn(|| (0..5000).try_for_each(|_| open_owned(&path, owner).map(drop)));
            while !agent.is_finished() {
                if_found(fs::remove_file(&path)).unwrap();
            }
            agent.join().unwrap().unwrap();
        });
    }
}
