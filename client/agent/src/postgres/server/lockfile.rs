//! `postmaster.pid`: the process that runs on the data directory.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::sys::signal::kill;
use nix::unistd::Pid;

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
    let text = fs::read_to_string(data_dir.join("postmaster.pid")).ok()?;
    let mut lines = text.lines();
    let pid = lines.next()?.trim().parse().ok()?;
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
    if pid == 0 {
        return Ok(Holder::None);
    }
    let held = match Postmaster::of_pid(pid.abs()) {
        Err(error) if error.raw_os_error() == Some(libc::ESRCH) => return Ok(Holder::None),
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
        Err(source) => Err(PostgresError::file("look at the process named by", lock_path(data_dir))(source)),
    }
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
        let text = fs::read_to_string(&lock).unwrap_or_default();
        let served = text.lines().nth(1).and_then(|served| id(Path::new(served)));
        if served.is_some() && served == id(&settings.data_dir) {
            files::remove_if_there(&lock)?;
        }
    }
    Ok(())
}

pub(crate) fn lock_path(data_dir: &Path) -> std::path::PathBuf {
    data_dir.join("postmaster.pid")
}
