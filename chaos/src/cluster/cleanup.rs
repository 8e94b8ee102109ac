//! Cleans up a run when its harness cannot: processes, disks, control groups, files.
//!
//! Each run has a cleanup process, which outlives the harness just long enough for this. If that process was
//! killed as well, the next run cleans up. Both hold a lock in the run's directory. The kernel releases it
//! when they die, so a run without a held lock is a leftover.

use std::fs::{self, File};
use std::os::unix::process::parent_id;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use nix::fcntl::{Flock, FlockArg};

use super::{control_group, disk, ending};
use crate::wait::Wait;
use crate::wan;

/// The names of all run directories begin with this.
pub(super) const PREFIX: &str = "regent-";
/// A file with this name in a run's directory keeps the run's files.
pub(super) const KEEP: &str = "keep";
/// The harness sends this when it ends a run and lives on.
pub(super) const ALIVE: &[u8] = b"alive\n";
const LOCK: &str = "lock";
/// The time for a harness to die: the kernel removes its network devices one by one.
const DYING: Duration = Duration::from_secs(5);

/// The lock of a run. Its holder cleans up the run.
pub(super) type Held = Flock<File>;

/// Locks a run that has just begun.
pub(super) fn hold(run: &Path) -> anyhow::Result<Held> {
    // The lock file gets its final name when it is locked. So no other process can find it unlocked.
    let (unseen, seen) = (run.join("lock.new"), run.join(LOCK));
    let held = share(&unseen).context("cannot lock a run's directory")?;
    fs::rename(unseen, seen)?;
    Ok(held)
}

fn share(path: &Path) -> std::io::Result<Held> {
    let file = File::options().create(true).append(true).open(path)?;
    Flock::lock(file, FlockArg::LockShared).map_err(|(_, error)| error.into())
}

/// `regent-chaos reap`: waits until its parent has ended the run or died, then removes everything that is
/// left of the run.
pub fn clean_up(run: &Path, leases: &Path) -> anyhow::Result<()> {
    let (held, harness) = (share(&run.join(LOCK)), parent_id());
    let alive = std::io::copy(&mut std::io::stdin(), &mut std::io::sink())? > 0;
    end(run, leases)?;
    drop(held);
    // The kernel removes a dead harness's namespaces after its pipes.
    Wait::up_to(DYING).every_ms(20).comes_true(|| Ok(alive || parent_id() != harness))?;
    wan::sweep();
    Ok(())
}

/// Cleans up all runs that have no holder. Returns their directories.
pub(super) fn sweep() -> Vec<PathBuf> {
    let runs = fs::read_dir(std::env::temp_dir()).into_iter().flatten().flatten();
    let runs = runs.filter(|run| run.file_name().to_string_lossy().starts_with(PREFIX)).map(|run| run.path());
    runs.filter(|run| is_left(run).is_some_and(|_held| end(run, &leases(run)).is_ok())).collect()
}

/// The lock of a run, if no other process holds it.
fn is_left(run: &Path) -> Option<Held> {
    let lock = File::open(run.join(LOCK)).ok()?;
    Flock::lock(lock, FlockArg::LockExclusiveNonblock).ok()
}

/// The directory of a run's lease files, on tmpfs. Its name differs from the run's, which may be there too.
pub(super) fn leases(run: &Path) -> PathBuf {
    Path::new("/dev/shm").join(run.file_name().unwrap_or_default()).with_extension("leases")
}

fn end(run: &Path, leases: &Path) -> anyhow::Result<()> {
    ending::end_all(run)?;
    disk::remove_all_under(run);
    control_group::remove_all_of(run);
    let _ = fs::remove_dir_all(leases);
    if run.join(KEEP).exists() {
        // Without a lock file, later runs ignore this directory.
        let _ = fs::remove_file(run.join(LOCK));
        return Ok(());
    }
    fs::remove_dir_all(run).with_context(|| format!("cannot remove {}", run.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The loss of a region removes its lease files, and must keep its data.
    #[test]
    fn lease_files_are_outside_the_directory_of_their_run() {
        for run in ["/tmp/regent-a1", "/dev/shm/regent-a1", "/dev/shm/regent-test-b2/regent-a1"] {
            assert!(!leases(Path::new(run)).starts_with(run), "{run}");
        }
    }
}
