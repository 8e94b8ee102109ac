//! A disk for one region: an ext4 in a file. It can lose its power, fill, freeze and fail without an effect
//! on anything else. It needs root and the right to mount.
//!
//! The file is on its own tmpfs. Data that the disk has accepted stays there, whatever happens to the ext4
//! above it. The tmpfs can be shrunk so that it accepts no more data; this emulates a failing disk.

mod mounts;

use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::statvfs::{FsFlags, statvfs};
use nix::unistd::syncfs;

use mounts::{is_mounted, remove, thaw};
pub use mounts::{remove_all_under, thaw_all_under};

use super::processes;
use super::run_dir::{User, give};
use crate::wait::Wait;

/// Room for a small database, the WAL that PostgreSQL keeps by itself, and a copy of this WAL. Blocks that
/// were never written take no memory.
pub const SIZE: u64 = 2 << 30;
/// File names: the disk's file, and the file that fills the disk.
const IMAGE: &str = "image";
const FILLER: &str = "filler";
/// What the ext4 needs for itself: the number of its inodes, its journal, and the bytes for all of that.
const INODES: u32 = 16_384;
const JOURNAL_MB: u32 = 8;
const OWN: i64 = 14 << 20;
/// The room on the tmpfs beside the disk's file.
const SPARE: u64 = 1 << 20;
/// How long a killed process may still use a disk.
const WHILE_BUSY: Wait = Wait::up_to(Duration::from_secs(20)).every_ms(1);
/// EXT4_GOING_FLAGS_NOLOGFLUSH: the journal is not written either.
const WITHOUT_LOG: u32 = 2;

/// The kernel's FIFREEZE, FITHAW and EXT4_IOC_SHUTDOWN.
mod ioctl {
    nix::ioctl_readwrite!(freeze, b'X', 119, libc::c_int);
    nix::ioctl_readwrite!(thaw, b'X', 120, libc::c_int);
    nix::ioctl_read!(shutdown, b'X', 125, u32);
}

/// Dropping it ends every fault of the disk, and removes the disk with all its files.
pub struct Disk {
    mount: PathBuf,
    store: PathBuf,
    size: u64,
}

impl Disk {
    /// Returns the reason if this machine cannot have such disks.
    pub fn unavailable() -> Option<String> {
        let dir = tempfile::tempdir().map_err(anyhow::Error::from);
        let tried = dir.and_then(|dir| Disk::make(&dir.path().join("tried"), 32 << 20, None).map(drop));
        tried.err().map(|error| format!("no disk of its own can be mounted: {error:#}"))
    }

    /// Makes a disk. Its files are at `mount`, and belong to `owner`, or else to the present user.
    pub fn make(mount: &Path, size: u64, owner: Option<&User>) -> anyhow::Result<Disk> {
        let store = mount.with_extension("store");
        fs::create_dir_all(&store)?;
        fs::create_dir_all(mount)?;
        // Dropping it also cleans up if one of the next steps fails.
        let disk = Disk { mount: mount.to_owned(), store, size };
        disk.mount_store(MsFlags::empty(), size + SPARE).context("cannot mount a tmpfs")?;
        let image = File::create(disk.image())?;
        image.set_len(size)?;
        // The ext4's own data is at the front of the file. Its room is reserved before the tmpfs can be full.
        // So a failing disk loses written data, but not its journal.
        let own =
            format!("-qF -m 0 -N {INODES} -J size={JOURNAL_MB} -E packed_meta_blocks=1,lazy_itable_init=0");
        run("mkfs.ext4", own.split(' ').map(OsStr::new).chain([disk.image().as_ref()]))?;
        fallocate(&image, FallocateFlags::empty(), 0, OWN)?;
        disk.plug_in()?;
        give(&disk.mount, owner)?;
        Ok(disk)
    }

    /// The directory of the disk's files.
    pub fn path(&self) -> &Path {
        &self.mount
    }

    /// From now on every write waits.
    pub fn freeze(&self) -> anyhow::Result<()> {
        let directory = File::open(&self.mount)?;
        // SAFETY: the descriptor is open; the kernel ignores the number.
        unsafe { ioctl::freeze(directory.as_raw_fd(), &mut 0) }.context("cannot freeze the disk")?;
        Ok(())
    }

    /// Lets waiting writes continue. Does nothing if the disk is not frozen.
    pub fn thaw(&self) {
        thaw(&self.mount);
    }

    /// Takes all free space.
    pub fn fill(&self) -> anyhow::Result<()> {
        let file = OpenOptions::new().create(true).append(true).open(self.mount.join(FILLER))?;
        let mut taken = file.metadata()?.len();
        for size in [64 << 20, 1 << 20, 1 << 12] {
            loop {
                match fallocate(&file, FallocateFlags::empty(), taken as i64, size) {
                    Ok(()) => taken += size as u64,
                    Err(Errno::ENOSPC) => break,
                    Err(error) => return Err(error).context("filling the disk"),
                }
            }
        }
        Ok(())
    }

    pub fn free(&self) -> anyhow::Result<()> {
        match fs::remove_file(self.mount.join(FILLER)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error.into()),
            // The space of a removed file is only free for others after the journal is written.
            _ => self.settle(),
        }
    }

    /// From now on flushes fail for data in blocks that were never written before: the tmpfs below has no
    /// room. The kernel drops data that it could not write, so the *next* flush of it succeeds.
    pub fn fail(&self) -> anyhow::Result<()> {
        WHILE_BUSY.block_until("the tmpfs under the disk shrinks", || {
            let now = statvfs(&self.store)?;
            let used = (now.blocks() - now.blocks_free()) * now.fragment_size();
            match self.mount_store(MsFlags::MS_REMOUNT, used) {
                Ok(()) => Ok(true),
                // The tmpfs has grown since `used` was read.
                Err(Errno::EINVAL) => Ok(false),
                Err(error) => Err(error).context("cannot shrink the tmpfs under the disk"),
            }
        })
    }

    /// The disk keeps new data again.
    pub fn mend(&self) -> anyhow::Result<()> {
        self.mount_store(MsFlags::MS_REMOUNT, self.size + SPARE)
            .context("cannot grow the tmpfs under the disk")
    }

    /// Cuts the disk's power: data that was not flushed is lost. No process may use the disk any more.
    pub fn cut_power(&self) -> anyhow::Result<()> {
        let directory = File::open(&self.mount)?;
        // SAFETY: the descriptor is open, and the number outlives the call.
        unsafe { ioctl::shutdown(directory.as_raw_fd(), &mut WITHOUT_LOG.clone()) }
            .context("cannot cut the disk's power")?;
        drop(directory);
        self.unplug()
    }

    /// Whether the file system is read-only because one of its own writes failed.
    pub fn has_given_up(&self) -> anyhow::Result<bool> {
        Ok(statvfs(&self.mount)?.flags().contains(FsFlags::ST_RDONLY))
    }

    /// Checks the file system and mounts it again, like a boot after such a failure. No process may use the
    /// disk.
    pub fn check(&self) -> anyhow::Result<()> {
        self.unplug()?;
        let checked =
            Command::new("e2fsck").arg("-fy").arg(self.image()).output().context("cannot run e2fsck")?;
        // Exit code 1: all errors were corrected.
        let said = String::from_utf8_lossy(&checked.stdout);
        ensure!(matches!(checked.status.code(), Some(0 | 1)), "e2fsck: {}: {said}", checked.status);
        self.plug_in()
    }

    fn unplug(&self) -> anyhow::Result<()> {
        let mount = self.mount.display();
        WHILE_BUSY.block_until(&format!("no process uses {mount}"), || {
            match umount2(&self.mount, MntFlags::empty()) {
                Ok(()) => Ok(true),
                Err(Errno::EBUSY) => Ok(false),
                Err(error) => bail!("cannot unmount {mount}: {error}"),
            }
        })
    }

    /// Mounts the disk like a boot does: the ext4 replays its journal. Does nothing if the disk is mounted.
    pub fn plug_in(&self) -> anyhow::Result<()> {
        if is_mounted(&self.mount) {
            return Ok(());
        }
        // `discard` returns the memory of deleted files. With `commit=3600` only flushes write the journal.
        // Otherwise data without a flush would survive a power cut after a few seconds.
        let how = "loop,discard,commit=3600";
        run("mount", [OsStr::new("-o"), how.as_ref(), self.image().as_ref(), self.mount.as_ref()])
    }

    /// Keeps everything written so far, as if it had been written long ago.
    pub fn settle(&self) -> anyhow::Result<()> {
        syncfs(File::open(&self.mount)?).context("cannot flush the disk")
    }

    /// Ends every fault of the disk, except a power cut.
    pub fn well(&self) -> anyhow::Result<()> {
        self.thaw();
        self.mend()?;
        self.free()
    }

    /// Leaves a copy of the disk's file beside the disk, to examine a failure.
    pub fn keep(&self) -> anyhow::Result<()> {
        let copy = self.mount.with_extension("img");
        run("cp", [OsStr::new("--sparse=always"), self.image().as_ref(), copy.as_ref()])
    }

    fn image(&self) -> PathBuf {
        self.store.join(IMAGE)
    }

    fn mount_store(&self, flags: MsFlags, size: u64) -> nix::Result<()> {
        let size = format!("size={size}");
        mount(Some("tmpfs"), &self.store, Some("tmpfs"), flags, Some(size.as_str()))
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        for path in [&self.mount, &self.store] {
            remove(path);
            let _ = fs::remove_dir(path);
        }
    }
}

fn run<'a>(program: &str, args: impl IntoIterator<Item = &'a OsStr>) -> anyhow::Result<()> {
    processes::output(Command::new(program).args(args), program).map(drop)
}

#[cfg(test)]
mod tests;
