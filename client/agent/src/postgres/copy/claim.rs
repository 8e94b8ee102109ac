//! Keeps other agents away from a data directory, for example one with a copied configuration.
//!
//! - **A running agent** holds a lock on its data directory, and on the copy that will replace it. The kernel
//!   releases the lock when the agent ends.
//! - **The last server** on the directory has left its command line there. It names the lease file, and so
//!   the instance. This also holds while no agent runs, and for agents without the lock.
//!
//! A server belongs to its operator until it is given to an agent: made by one, copied by one, or adopted.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};

use super::config::FIXED_FILE;
use super::error::PostgresError;
use super::{Server, configure, place, survey};
use regent_proto::lock::Lock;

/// The locks of an agent. `None` for a command that runs while the agent does not.
pub(crate) type Claim = Mutex<Option<Vec<Flock<File>>>>;

impl Server {
    /// Claims the data directory for this agent. Fails if the directory belongs to another instance, or if
    /// another agent works on it.
    ///
    /// From now on each look at the directory renews the claim: it may have been missing, or replaced since.
    pub fn claim(&self) -> Result<(), PostgresError> {
        *self.claim.locked() = Some(Vec::new());
        self.renew_claim()
    }

    pub(crate) fn renew_claim(&self) -> Result<(), PostgresError> {
        let mut locks = self.claim.locked();
        let Some(held) = locks.as_mut() else { return Ok(()) };
        self.expect_own()?;
        let (mut kept, mut other) = (Vec::new(), None);
        for dir in [self.data_dir().to_owned(), place::unfinished(self.data_dir())] {
            let Ok(there) = File::open(&dir) else { continue };
            if let Some(at) = held.iter().position(|lock| is_same(lock, &there)) {
                kept.push(held.swap_remove(at));
                continue;
            }
            match Flock::lock(there, FlockArg::LockExclusiveNonblock) {
                Ok(lock) => kept.push(lock),
                Err((_, Errno::EWOULDBLOCK)) => other = Some(dir),
                Err(_) => {} // a file system without such locks
            }
        }
        *held = kept;
        other.map_or(Ok(()), |dir| Err(PostgresError::OtherAgent(dir)))
    }

    /// Fails if the data directory belongs to another instance.
    pub fn expect_own(&self) -> Result<(), PostgresError> {
        let Some(gate) = &self.settings.gate else { return Ok(()) };
        match owner(self.data_dir()) {
            Some(lease_file) if lease_file.file_name() != gate.lease_file.file_name() => {
                Err(PostgresError::OtherInstance {
                    path: self.data_dir().to_owned(),
                    owner: described(&lease_file),
                })
            }
            _ => Ok(()),
        }
    }

    /// Fails if the data directory has a PostgreSQL that no agent has made, copied or adopted. Backups and moved disks
    /// have the files of an agent.
    pub fn expect_given(&self) -> Result<(), PostgresError> {
        let dir = self.data_dir();
        let is_given = self.settings.own.is_some()
            || self.is_managed()
            || self.half_rewound()
            || !dir.join("PG_VERSION").exists()
            || configure::is_included(&self.settings, dir).unwrap_or(false);
        if is_given { Ok(()) } else { Err(PostgresError::NotGiven(dir.to_owned())) }
    }

    /// The same for an agent. The commands that adopt and release work on such servers.
    pub(crate) fn expect_permission(&self) -> Result<(), PostgresError> {
        let is_agent = self.claim.locked().is_some();
        if is_agent { self.expect_given() } else { Ok(()) }
    }
}

fn is_same(one: &File, other: &File) -> bool {
    let id = |file: &File| file.metadata().map(|found| (found.dev(), found.ino()));
    matches!((id(one), id(other)), (Ok(one), Ok(other)) if one == other)
}

/// The lease file of the instance that the directory belongs to.
fn owner(data_dir: &Path) -> Option<PathBuf> {
    // A released directory has no file of an agent.
    if !data_dir.join(FIXED_FILE).exists() {
        return None;
    }
    let given = survey::command_line(data_dir);
    let value = |name: &str| given.iter().rev().find(|(given, _)| given == name).map(|(_, value)| value);
    // A copy of all files also has this one. Its command line then names the original directory.
    let was_started = fs::metadata(value("data_directory")?).ok()?;
    let here = fs::metadata(data_dir).ok()?;
    let started_here = (was_started.dev(), was_started.ino()) == (here.dev(), here.ino());
    value("regent.lease_file").filter(|_| started_here).map(PathBuf::from)
}

/// The name of a lease file is `CLUSTER.GROUP.INSTANCE.lease`.
fn described(lease_file: &Path) -> String {
    let name = lease_file.file_stem().unwrap_or_default().to_string_lossy();
    let mut parts = name.rsplitn(3, '.');
    match (parts.next(), parts.next(), parts.next()) {
        (Some(instance), Some(group), Some(_)) => format!("instance {instance} of group {group}"),
        _ => format!("the instance with the lease file {}", lease_file.display()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_belongs_to_the_instance_that_was_started_there() {
        let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let started_in = |at: &Path, given: &str| {
            let text = format!("/usr/bin/postgres \"-D\" \"{}\" {given}\n", at.display());
            fs::write(dir.path().join("postmaster.opts"), text).unwrap();
        };
        let lease = "\"-c\" \"regent.lease_file=/dev/shm/regent/shop.eu.orders.orders-a.lease\"";
        let owner = || owner(dir.path()).map(|lease_file| described(&lease_file));
        started_in(dir.path(), lease);
        assert_eq!(owner(), None, "its agent has released it");
        fs::write(dir.path().join(FIXED_FILE), "").unwrap();
        assert_eq!(owner().as_deref(), Some("instance orders-a of group orders"));
        started_in(other.path(), lease);
        assert_eq!(owner(), None, "all files were copied from another directory");
        started_in(dir.path(), "\"-c\" \"port=5432\"");
        assert_eq!(owner(), None, "it was started without an agent");
    }
}
