//! Atomic, durable replacement of a file: a reader, or a start after a power cut, finds the old contents or the new.
//!
//! These functions block for as long as the disk does. Each path may have one writer at a time.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

/// Creates or replaces a file with the default permissions. On return it is on disk.
pub fn replace(path: &Path, contents: &[u8]) -> io::Result<()> {
    replace_as(path, contents, 0o666, None)
}

/// Like [`replace`], with a `mode` (less the umask) and optionally another `owner` (user id and group id).
pub fn replace_as(path: &Path, contents: &[u8], mode: u32, owner: Option<(u32, u32)>) -> io::Result<()> {
    let temporary = temporary_path(path);
    // A leftover of a crash may have another owner or mode. If it cannot be removed, `create_new` fails.
    let _ = fs::remove_file(&temporary);
    let file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&temporary)?;
    if let Err(error) = fill(file, contents, owner).and_then(|()| fs::rename(&temporary, path)) {
        let _ = fs::remove_file(&temporary); // frees its space on a full disk
        return Err(error);
    }
    sync_parent(path)
}

/// `PATH.new`, which a crash during a replacement may leave behind.
pub fn temporary_path(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".new");
    name.into()
}

/// Makes the creation, renaming or removal of `path` durable.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
}

fn fill(mut file: File, contents: &[u8], owner: Option<(u32, u32)>) -> io::Result<()> {
    file.write_all(contents)?;
    if let Some((user, group)) = owner {
        fchown(&file, Some(user), Some(group))?;
    }
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_leftover_passes_on_neither_its_contents_nor_its_mode() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node.key");
        replace(&path, b"old").unwrap();
        let reader = File::open(&path).unwrap();
        replace_as(&temporary_path(&path), b"half a key", 0o444, None).unwrap();

        replace_as(&path, b"new", 0o600, None).unwrap();

        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(io::read_to_string(reader).unwrap(), "old");
    }

    #[test]
    fn a_failure_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("directory");
        fs::create_dir(&path).unwrap();
        assert!(replace(&path, b"new").is_err());
        assert!(!temporary_path(&path).exists());
    }
}
