//! Shared storage that can fail: a [`Disk`] that the agents reach through bindfs. A stopped bindfs hangs like an NFS
//! mount whose server is gone. The harness itself uses only the disk, so it never hangs.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use nix::mount::{MntFlags, umount2};
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::Signal;

use crate::cluster::disk::{self, Disk};
use crate::cluster::processes;
use crate::cluster::run_dir::{Programs, RunDir};
use crate::recovery::stage::SOON;

pub struct Storage {
    bindfs: Option<Child>,
    pub disk: Disk,
    /// Apart from that of the cluster, whose configuration names it, and whose cleanup reads all its directories.
    run: RunDir,
}

impl Storage {
    pub fn mount() -> anyhow::Result<Storage> {
        let run = RunDir::create(&Programs::find()?, 0)?;
        let disk = Disk::make(&run.path().join("disk"), disk::SIZE, run.user())?;
        let mut storage = Storage { bindfs: None, disk, run };
        storage.run.make(&storage.contents())?;
        fs::create_dir(storage.shared())?;
        let device = fs::metadata(storage.shared())?.dev();
        let mut command = Command::new("bindfs");
        command.arg("-f").arg(storage.contents()).arg(storage.shared());
        // If the harness is killed while the storage hangs, its cleanup processes would hang too.
        // SAFETY: `prctl` is a plain system call, which is allowed between fork and exec.
        unsafe { command.pre_exec(|| set_pdeathsig(Signal::SIGKILL).map_err(io::Error::from)) };
        let log = processes::append(&storage.run.path().join("bindfs.log"))?;
        storage.bindfs = Some(processes::spawn_command(command, storage.run.path(), log, None)?);
        SOON.block_until("bindfs mounts", || Ok(fs::metadata(storage.shared())?.dev() != device))?;
        Ok(storage)
    }

    /// The directory for `[backup]`.
    pub fn shared(&self) -> PathBuf {
        self.run.path().join("shared")
    }

    /// The same files, for the harness.
    pub fn contents(&self) -> PathBuf {
        self.disk.path().join("contents")
    }

    /// A place on the same disk, for [`Storage::exchange`].
    pub fn spare(&self) -> PathBuf {
        self.disk.path().join("spare")
    }

    pub fn hang(&self) {
        self.signal(Signal::SIGSTOP);
    }

    pub fn resume(&self) {
        self.signal(Signal::SIGCONT);
    }

    /// Runs `change` while no agent can use the storage, and ends a hang.
    pub fn at_once<T>(&self, change: impl FnOnce() -> T) -> T {
        self.hang();
        let result = change();
        self.resume();
        result
    }

    /// Takes a snapshot into a new directory.
    pub fn copy_to(&self, to: &Path) -> anyhow::Result<()> {
        let mut copy = Command::new("cp");
        copy.arg("-a").arg(self.contents()).arg(to);
        self.at_once(|| processes::output(&mut copy, "cannot copy the repository")).map(drop)
    }

    /// Exchanges the contents with those of the spare directory, which need not exist.
    pub fn exchange(&self) -> io::Result<()> {
        let between = self.disk.path().join("between");
        fs::create_dir_all(self.spare())?;
        fs::create_dir_all(&between)?;
        self.at_once(|| {
            move_entries(&self.contents(), &between)?;
            move_entries(&self.spare(), &self.contents())?;
            move_entries(&between, &self.spare())
        })
    }

    fn signal(&self, signal: Signal) {
        processes::signal(self.bindfs.iter().map(|child| child.id() as i32), signal);
    }
}

/// bindfs would follow a directory that is renamed.
fn move_entries(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        fs::rename(entry.path(), to.join(entry.file_name()))?;
    }
    Ok(())
}

impl Drop for Storage {
    fn drop(&mut self) {
        processes::end(&mut self.bindfs);
        let _ = umount2(&self.shared(), MntFlags::MNT_DETACH);
    }
}
