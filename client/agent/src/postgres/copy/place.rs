//! The place of a data directory. A copy is made beside it, and takes its place by a rename.
//!
//! If `data_dir` is a symbolic link, all of this happens where the link leads to, and the link stays.
//!
//! These functions block for as long as the disk does, so they are called in `off_thread`.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::unistd::{AccessFlags, access};

use super::elsewhere;
use super::error::PostgresError;
use super::files::{make_directory, remove_if_there, rewind_mark, sync_parent};
use super::settings::{RunAs, sibling};

/// The directory itself, if `data_dir` is a link to it. It may be missing yet.
pub(crate) fn behind_links(data_dir: &Path) -> PathBuf {
    let mut path = data_dir.to_owned();
    // The kernel follows no more links than this either.
    for _ in 0..40 {
        let Ok(target) = fs::read_link(&path) else { break };
        path = path.parent().unwrap_or(Path::new("/")).join(target).components().collect();
    }
    path
}

/// Where a copy is until it is complete.
pub(crate) fn unfinished(data_dir: &Path) -> PathBuf {
    sibling(&behind_links(data_dir), "unfinished")
}

/// Fails if a copy could not take the place of the directory, whether that exists or not. So this is known
/// before hours of copying, and not after.
pub(crate) fn expect_replaceable(data_dir: &Path) -> Result<(), PostgresError> {
    let path = behind_links(data_dir);
    let parent = path.parent().unwrap_or(Path::new("/")).to_owned();
    if let (Ok(own), Ok(beside)) = (mount_of(&path), mount_of(&parent))
        && own != beside
    {
        return Err(PostgresError::MountPoint(path));
    }
    match access(&parent, AccessFlags::W_OK | AccessFlags::X_OK) {
        Err(Errno::EACCES | Errno::EROFS) => Err(PostgresError::NoCopyBeside { path, parent }),
        _ => Ok(()),
    }
}

/// The kernel's number of the mount that a directory is on. A bind mount has one of its own, even on the same
/// file system.
pub(crate) fn mount_of(dir: &Path) -> io::Result<String> {
    let dir = OpenOptions::new().read(true).custom_flags(libc::O_PATH).open(dir)?;
    let info = fs::read_to_string(format!("/proc/self/fdinfo/{}", dir.as_raw_fd()))?;
    let number = info.lines().find_map(|line| line.strip_prefix("mnt_id:"));
    number.map(|number| number.trim().to_owned()).ok_or_else(|| io::ErrorKind::Unsupported.into())
}

/// Makes an empty directory beside `data_dir`, for a new cluster that will take its place.
///
/// It removes the rest of an earlier attempt, which was never a data directory.
pub(crate) fn scratch(data_dir: &Path, owner: Option<RunAs>) -> Result<PathBuf, PostgresError> {
    elsewhere::discard(data_dir)?;
    let path = unfinished(data_dir);
    if fs::symlink_metadata(&path).is_ok() {
        fs::remove_dir_all(&path).map_err(PostgresError::file("remove the unfinished", &path))?;
    }
    make_directory(&path, owner)?;
    Ok(path)
}

/// Removes a directory that is of no use any more. The caller reports the failure that made it useless.
pub(crate) fn discard_scratch(path: &Path) {
    if let Err(error) = fs::remove_dir_all(path) {
        tracing::warn!(path = %path.display(), %error, "could not remove an unfinished copy");
    }
}

/// Renames `made` to the data directory. The old directory is moved aside, to the returned path.
pub(crate) fn put_in_place(made: &Path, data_dir: &Path) -> Result<Option<PathBuf>, PostgresError> {
    let place = behind_links(data_dir);
    let aside = match fs::remove_dir(&place) {
        // It was empty or missing: nothing to keep.
        Ok(()) => None,
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(_) => Some(move_aside(&place)?),
    };
    if let Err(source) = fs::rename(made, &place) {
        if let Some(aside) = &aside {
            fs::rename(aside, &place).map_err(PostgresError::file("move back", aside))?;
        }
        return Err(PostgresError::File { what: "put in place", path: place, source });
    }
    sync_parent(&place)?;
    // The mark was about the old directory.
    remove_if_there(&rewind_mark(data_dir))?;
    Ok(aside)
}

/// Renames the directory to `<data>.replaced-<utc>`, and never replaces anything.
fn move_aside(place: &Path) -> Result<PathBuf, PostgresError> {
    let aside = unused(&sibling(place, &format!("replaced-{}", stamp())));
    fs::rename(place, &aside).map_err(PostgresError::file("move aside", place))?;
    Ok(aside)
}

/// The present time in a form that fits into the name of a file.
pub(crate) fn stamp() -> String {
    let now = humantime::format_rfc3339_seconds(std::time::SystemTime::now()).to_string();
    now.chars().filter(char::is_ascii_alphanumeric).collect()
}

/// The first of `path`, `path-2`, `path-3` and so on that does not exist.
pub(crate) fn unused(path: &Path) -> PathBuf {
    let (mut free, mut count) = (path.to_owned(), 1);
    while fs::symlink_metadata(&free).is_ok() {
        count += 1;
        let mut name = path.as_os_str().to_owned();
        name.push(format!("-{count}"));
        free = name.into();
    }
    free
}

/// The directories that were moved aside, oldest first.
pub(crate) fn replaced(data_dir: &Path) -> Result<Vec<PathBuf>, PostgresError> {
    let place = behind_links(data_dir);
    let prefix = sibling(&place, "replaced-");
    let parent = place.parent().unwrap_or(Path::new("/"));
    let entries = fs::read_dir(parent).map_err(PostgresError::file("list", parent))?;
    let mut found: Vec<PathBuf> = entries
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| path.as_os_str().as_encoded_bytes().starts_with(prefix.as_os_str().as_encoded_bytes()))
        .collect();
    found.sort();
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::mount::{MsFlags, mount};
    use nix::sched::{CloneFlags, unshare};
    use std::os::unix::fs::symlink;

    #[test]
    fn a_copy_takes_the_place_behind_a_link() {
        let dir = tempfile::tempdir().unwrap();
        let (link, disk) = (dir.path().join("data"), dir.path().join("disk"));
        fs::create_dir_all(disk.join("postgres")).unwrap();
        fs::write(disk.join("postgres/old"), "").unwrap();
        symlink("disk/postgres/", &link).unwrap();
        let made = scratch(&link, None).unwrap();
        assert_eq!(made, disk.join("postgres.unfinished"));
        fs::write(made.join("new"), "").unwrap();
        let aside = put_in_place(&made, &link).unwrap().unwrap();
        assert!(link.is_symlink() && link.join("new").exists() && aside.join("old").exists());
        assert_eq!((aside.parent(), replaced(&link).unwrap()), (Some(disk.as_path()), vec![aside.clone()]));

        // The link leads to a directory that does not exist yet.
        fs::remove_dir_all(disk.join("postgres")).unwrap();
        assert_eq!(put_in_place(&scratch(&link, None).unwrap(), &link).unwrap(), None);
        assert!(link.is_symlink() && link.is_dir());
    }

    #[test]
    fn a_mount_point_is_known_before_a_copy_begins() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        fs::create_dir(&data).unwrap();
        expect_replaceable(&data).unwrap();
        // Only this thread sees the mount, which ends with it.
        let look = || {
            unshare(CloneFlags::CLONE_NEWNS)?;
            let nothing: Option<&str> = None;
            mount(nothing, "/", nothing, MsFlags::MS_REC | MsFlags::MS_PRIVATE, nothing)?;
            mount(Some(&data), &data, nothing, MsFlags::MS_BIND, nothing)?;
            nix::Result::Ok((expect_replaceable(&data), expect_replaceable(&data.join("below"))))
        };
        match std::thread::scope(|threads| threads.spawn(look).join().unwrap()) {
            Ok((at, below)) => {
                assert!(matches!(at, Err(PostgresError::MountPoint(_))), "{at:?}");
                below.unwrap();
            }
            Err(error) => regent_test_support::skip(&format!("no directory can be mounted: {error}")),
        }
    }
}
