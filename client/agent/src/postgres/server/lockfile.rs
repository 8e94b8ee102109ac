//! `postmaster.pid`: the process that runs on the data directory.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::errno::Errno;
use nix::sys::signal::kill;
use nix::unistd::{Pid, geteuid};

use super::error::PostgresError;
use super::own::items;
use super::process::{Postmaster, works_in};
use super::{Settings, files};

/// The lines of `postmaster.pid` that the agent uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LockFile {
    /// Negative for a backend without a postmaster (`postgres --single`).
    pub(crate) pid: i32,
    /// Whether the server has opened its sockets: only then the file has a status.
    pub(crate) listening: bool,
    /// Whether the server has recovered far enough to stay.
    pub(crate) is_ready: bool,
    /// Whether the server was told to stop.
    pub(crate) stopping: bool,
}

/// The process that holds the data directory.
#[derive(Debug)]
pub(crate) enum Holder {
    /// No process. A file may be left from a process that is gone.
    None,
    Server(Postmaster),
    /// `postgres --single`.
    SingleUser(i32),
    /// The file names a process that is no server of this directory: its number was reused, or it has ended
    /// and its parent still has to reap it. PostgreSQL checks only the number, and would refuse to start.
    Stale(i32),
}

/// Reads the file, if it exists and is complete.
pub(crate) fn read(data_dir: &Path) -> Option<LockFile> {
    let text = read_lossy(&lock_path(data_dir))?;
    let mut lines = text.lines();
    let pid = parse_pid(lines.next()?)?;
    let status = lines.nth(6).unwrap_or_default().trim();
    let is_ready = matches!(status, "ready" | "standby");
    let listening = is_ready || status == "starting";
    Some(LockFile { pid, listening, is_ready, stopping: status == "stopping" })
}

/// An address of this machine at which the server listens over TCP. `None` if it does not run: its port may belong to
/// another server by now.
pub(crate) fn address(data_dir: &Path) -> Option<String> {
    let Ok(Holder::Server(_)) = holder(data_dir) else { return None };
    let text = fs::read_to_string(data_dir.join("postmaster.pid")).ok()?;
    let address = match text.lines().nth(5)?.trim() {
        "" => return None,
        "*" | "0.0.0.0" => "127.0.0.1",
        "::" => "::1",
        address => address,
    };
    Some(address.to_owned())
}

/// Finds the process that holds the directory. It checks what the process is, not only its number.
pub(crate) fn holder(data_dir: &Path) -> Result<Holder, PostgresError> {
    let Some(LockFile { pid, .. }) = read(data_dir) else { return Ok(Holder::None) };
    let held = match Postmaster::of_pid(pid.abs()) {
        Err(error) if error.raw_os_error() == Some(libc::ESRCH) => return Ok(Holder::None),
        // The number is that of a thread. Which of the two errors says so depends on the kernel.
        Err(error) if matches!(error.raw_os_error(), Some(libc::EINVAL | libc::ENOENT)) => {
            return Ok(Holder::Stale(pid.abs()));
        }
        held => held.map_err(PostgresError::file("hold the process named by", lock_path(data_dir)))?,
    };
    let works = works_in(held.pid, data_dir);
    // The pidfd was opened before the check. So if the process is still alive, it is the one that was
    // checked.
    if !held.is_alive() {
        let reaped = kill(Pid::from_raw(held.pid), None).is_err();
        return Ok(if reaped { Holder::None } else { Holder::Stale(held.pid) });
    }
    match works {
        Ok(true) if pid < 0 => Ok(Holder::SingleUser(held.pid)),
        Ok(true) => Ok(Holder::Server(held)),
        Ok(false) => Ok(Holder::Stale(held.pid)),
        Err(_) if is_unrelated(held.pid, data_dir) => Ok(Holder::Stale(held.pid)),
        Err(source) => Err(PostgresError::file("look at the process named by", lock_path(data_dir))(source)),
    }
}

/// Whether a process that the agent may not inspect is surely no server of this directory. A server runs as the owner of
/// its directory, and under one of two names.
fn is_unrelated(pid: i32, data_dir: &Path) -> bool {
    let is_owner = fs::metadata(data_dir).is_ok_and(|directory| directory.uid() == geteuid().as_raw());
    let is_of_other_user = is_owner && kill(Pid::from_raw(pid), None) == Err(Errno::EPERM);
    let name = read_lossy(Path::new(&format!("/proc/{pid}/comm")));
    is_of_other_user || name.is_some_and(|name| !matches!(name.trim_end(), "postgres" | "postmaster"))
}

/// Whether `postmaster.pid` names no process at all. A power cut can leave it empty or full of zeros, and PostgreSQL then
/// refuses to start.
pub(crate) fn is_torn(data_dir: &Path) -> bool {
    read_lossy(&lock_path(data_dir)).is_some_and(|text| text.lines().next().and_then(parse_pid).is_none())
}

fn parse_pid(line: &str) -> Option<i32> {
    line.trim().parse().ok().filter(|pid| ![0, i32::MIN].contains(pid))
}

fn read_lossy(path: &Path) -> Option<String> {
    fs::read(path).ok().map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
}

/// Fails if a server runs on the directory.
pub(crate) fn refuse_running(data_dir: &Path) -> Result<(), PostgresError> {
    match holder(data_dir)? {
        Holder::Server(Postmaster { pid, .. }) | Holder::SingleUser(pid) => {
            Err(PostgresError::Running { pid, path: data_dir.to_owned() })
        }
        Holder::None | Holder::Stale(_) => Ok(()),
    }
}

/// Removes the locks of these sockets that a server of this directory has left behind. No process may work in
/// the directory any more.
///
/// PostgreSQL refuses to start while any process has the number in such a file. They outlive a restart of the
/// machine where the directory of the sockets does.
pub(crate) fn forget_sockets(settings: &Settings, directories: &str) -> Result<(), PostgresError> {
    let id = |path: &Path| fs::metadata(path).map(|found| (found.dev(), found.ino())).ok();
    for directory in items(directories) {
        let lock = Path::new(directory).join(format!(".s.PGSQL.{}.lock", settings.port));
        let Some(text) = read_lossy(&lock) else { continue };
        // A server writes all lines at once, so this is the lock of none that runs.
        let is_torn = text.matches('\n').count() < 2;
        let served = text.lines().nth(1).and_then(|served| id(Path::new(served)));
        if is_torn || (served.is_some() && served == id(&settings.data_dir)) {
            files::remove_if_there(&lock)?;
        }
    }
    Ok(())
}

pub(crate) fn lock_path(data_dir: &Path) -> std::path::PathBuf {
    data_dir.join("postmaster.pid")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Process 1 stands for a daemon of root that got the number after a boot.
    #[tokio::test]
    async fn a_process_that_the_agent_may_not_inspect_does_not_hold_the_directory() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(lock_path(dir.path()), "1\n").unwrap();
        let result = tokio::task::spawn_blocking(move || {
            if geteuid().is_root() {
                const NOBODY: u32 = 65_534;
                std::os::unix::fs::chown(dir.path(), Some(NOBODY), None).unwrap();
                // SAFETY: takes no pointer. Unlike its wrapper in libc, the system call changes only this thread.
                assert_eq!(unsafe { libc::syscall(libc::SYS_setresuid, NOBODY, NOBODY, NOBODY) }, 0);
            }
            holder(dir.path())
        });
        assert!(matches!(result.await.unwrap().unwrap(), Holder::Stale(1)));
    }
}
