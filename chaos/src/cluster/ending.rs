//! Ends a run: first its processes, then what killed PostgreSQL servers leave in the kernel.
//!
//! A postmaster that is told to stop removes its shared memory. A killed one leaves a System V segment; the
//! id is in its `postmaster.pid`. The demo's servers keep their other shared memory in files of the data
//! directory.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use nix::sys::signal::Signal;

use super::{disk, processes};
use crate::wait::Wait;

/// The directory on which a region's own disk is mounted.
pub(super) const DISK: &str = "disk";
/// The time for an immediate shutdown. A server that takes longer is killed.
const STOPPING: Duration = Duration::from_secs(3);

/// The data directory of a server that runs or was killed.
struct Left {
    data_dir: PathBuf,
    postmaster: i32,
    segment: Option<(i32, i32)>,
}

/// Ends every process that works under `run`, and frees the shared memory of the servers there. Returns the
/// number of processes.
pub fn end_all(run: &Path) -> anyhow::Result<usize> {
    disk::thaw_all_under(run);
    let left = servers(run);
    let count = processes::under(run)?.len();
    // First the processes that could start a server again.
    let others = processes::under(run)?.into_iter();
    let others = others.filter(|pid| !left.iter().any(|server| works_in(*pid, &server.data_dir)));
    processes::signal(others, Signal::SIGKILL);
    let running = left.iter().filter(|server| works_in(server.postmaster, &server.data_dir));
    processes::signal(running.map(|server| server.postmaster), Signal::SIGQUIT);
    Wait::up_to(STOPPING).every_ms(5).comes_true(|| Ok(processes::under(run)?.is_empty()))?;
    processes::kill_all_under(run).context("cannot end everything")?;
    left.iter().filter_map(|server| server.segment).for_each(free);
    Ok(count)
}

fn works_in(pid: i32, dir: &Path) -> bool {
    fs::read_link(format!("/proc/{pid}/cwd")).is_ok_and(|cwd| cwd.starts_with(dir))
}

/// The servers in the regions of `run`, on their disks, and in the directories of further instances.
fn servers(run: &Path) -> Vec<Left> {
    let children = |dir: &PathBuf| -> Vec<PathBuf> {
        fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
    };
    let first = children(&run.to_path_buf());
    let second: Vec<PathBuf> = first.iter().flat_map(children).collect();
    let third: Vec<PathBuf> = second.iter().flat_map(children).collect();
    first.into_iter().chain(second).chain(third).filter_map(server).collect()
}

/// `postmaster.pid` has the process id in its first line, and the segment's key and id in its seventh.
fn server(data_dir: PathBuf) -> Option<Left> {
    let text = fs::read_to_string(data_dir.join("postmaster.pid")).ok()?;
    let lines: Vec<&str> = text.lines().collect();
    let postmaster = lines.first()?.trim().parse().ok()?;
    let mut numbers = lines.get(6).copied().unwrap_or_default().split_whitespace();
    let segment = numbers.next().and_then(|key| Some((key.parse().ok()?, numbers.next()?.parse().ok()?)));
    Some(Left { data_dir, postmaster, segment })
}

/// Removes a segment if it still has this key, and no process uses it.
fn free((key, id): (i32, i32)) {
    // SAFETY: the structure is plain data, and the kernel fills it in. The kernel refuses wrong ids.
    unsafe {
        let mut found: libc::shmid_ds = std::mem::zeroed();
        let is_there = libc::shmctl(id, libc::IPC_STAT, &mut found) == 0;
        if is_there && found.shm_perm.__key == key && found.shm_nattch == 0 {
            libc::shmctl(id, libc::IPC_RMID, std::ptr::null_mut());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_segment_of_a_killed_server_is_freed() {
        let run = tempfile::tempdir().unwrap();
        let data_dir = run.path().join("us-east/postgres");
        fs::create_dir_all(&data_dir).unwrap();
        let key = std::process::id() as i32;
        // SAFETY: asks the kernel for a new segment; nothing is mapped.
        let id = unsafe { libc::shmget(key, 56, libc::IPC_CREAT | libc::IPC_EXCL | 0o600) };
        assert!(id >= 0, "no segment: {}", std::io::Error::last_os_error());
        let of_another = format!("999999999\n/d\n1\n5432\n/s\nlocalhost\n {} {id}\nready\n", key + 1);
        let exists = || {
            // SAFETY: as above.
            unsafe { libc::shmget(key, 56, 0) >= 0 }
        };
        fs::write(data_dir.join("postmaster.pid"), &of_another).unwrap();
        end_all(run.path()).unwrap();
        assert!(exists(), "another process has the id now");
        fs::write(
            data_dir.join("postmaster.pid"),
            of_another.replace(&(key + 1).to_string(), &key.to_string()),
        )
        .unwrap();
        end_all(run.path()).unwrap();
        assert!(!exists());
    }
}
