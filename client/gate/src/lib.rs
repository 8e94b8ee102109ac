//! The agent's side of the gate: the two files that it shares with the extension in PostgreSQL. The sources of
//! the extension are beside this directory.

mod commits;
mod lease_file;

pub use commits::{Commits, CommitsFile, GateCounts, gate_counts};
pub use lease_file::{GateError, Lease, LeaseFile, NO_RPO, boottime_ns, deadline_in};

use nix::errno::Errno;
use nix::fcntl::posix_fallocate;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

/// Makes the directory of the lease file, if it is missing. Whatever the umask is, PostgreSQL can look into
/// it, even if it runs as another user than the agent.
pub fn make_directory(dir: &Path) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    if let Some(parent) = dir.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        make_directory(parent)?;
    }
    match fs::create_dir(dir) {
        Err(_) if dir.is_dir() => Ok(()), // another agent was faster
        made => made.and_then(|()| fs::set_permissions(dir, Permissions::from_mode(0o755))),
    }
}

/// Makes the file at least this long, with room for every byte. `set_len` would leave a hole: on a full
/// tmpfs, the first access to it ends the process by a signal.
fn reserve(file: &File, size: u64) -> io::Result<()> {
    loop {
        match posix_fallocate(file, 0, size as nix::libc::off_t) {
            Err(Errno::EINTR) => {}
            done => return Ok(done?),
        }
    }
}

/// The first words of a file that another process writes. `read` could return half of one.
fn read_words<const N: usize>(path: &Path) -> io::Result<[u64; N]> {
    let (file, size) = (File::open(path)?, size_of::<[u64; N]>());
    if file.metadata()?.len() < size as u64 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let page = memmap2::MmapOptions::new().len(size).map_raw_read_only(&file)?;
    // SAFETY: the mapping is page-aligned and has this size, and neither side shortens the file. A relaxed load of
    // eight bytes does not write.
    let words = unsafe { &*page.as_ptr().cast::<[AtomicU64; N]>() };
    Ok(words.each_ref().map(|word| word.load(Ordering::Relaxed)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::sys::stat::{Mode, umask};

    /// The umask is that of the whole process, which has no other test.
    #[test]
    fn any_user_may_look_into_the_directory() {
        let dir = tempfile::tempdir().unwrap();
        let run_dir = dir.path().join("regent/orders");
        let before = umask(Mode::from_bits_truncate(0o077));
        make_directory(&run_dir).unwrap();
        make_directory(&run_dir).unwrap();
        umask(before);
        for made in [run_dir.as_path(), run_dir.parent().unwrap()] {
            assert_eq!(fs::metadata(made).unwrap().permissions().mode() & 0o777, 0o755, "{}", made.display());
        }
    }
}
