//! What the gate tells the agent about clients' commits, without a connection to PostgreSQL.
//!
//! The agent makes this file on tmpfs, beside the lease file, and the gate writes into it
//! (`client/gate/fence/commits.c`). An older gate writes nothing, and neither does a gate that was started before
//! the file existed.
//!
//! ```text
//! offset  0  u64  magic     "RGNTCMT1", written by the gate when PostgreSQL starts
//!         8  u64  begun     commits that found a lease, since then; none with `remote_apply`
//!        16  u64  ended     those of them that are over
//!        24  u64  flushed   ns of CLOCK_BOOTTIME: the start of the newest commit that is on disk
//!        32  u64  postmaster  the process that has reset the counts
//!        40  u64  waits     commits that began to wait at the gate, since the file was made
//!        48  u64  refused   transactions and reads that the gate refused
//!        56  u64  severed   sessions that it ended
//! ```

use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::{OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use memmap2::{MmapOptions, MmapRaw};
use regent_core::time::Time;

use super::{read_words, reserve};

const SIZE: u64 = 4096;
const MAGIC: u64 = u64::from_le_bytes(*b"RGNTCMT1");

#[repr(C)]
struct Page {
    magic: AtomicU64,
    begun: AtomicU64,
    ended: AtomicU64,
    flushed: AtomicU64,
    postmaster: AtomicU64,
}

const _: () = {
    assert!(std::mem::offset_of!(Page, begun) == 8);
    assert!(std::mem::offset_of!(Page, ended) == 16);
    assert!(std::mem::offset_of!(Page, flushed) == 24);
    assert!(std::mem::offset_of!(Page, postmaster) == 32);
};

/// The agent's side of the file.
#[derive(Debug)]
pub struct CommitsFile(MmapRaw);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Commits {
    /// The beginning of the newest commit that has reached the disk.
    pub flushed: Time,
    /// Whether a commit is under way.
    pub waiting: bool,
}

impl CommitsFile {
    /// Opens the file that belongs to this lease file, or makes it. PostgreSQL runs as `owner`, or as this
    /// user.
    pub fn open(lease_file: &Path, owner: Option<(u32, u32)>) -> io::Result<CommitsFile> {
        let path = beside(lease_file);
        let file =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
        if let Some((user, group)) = owner {
            fchown(&file, Some(user), Some(group))?;
        }
        reserve(&file, SIZE)?;
        Ok(CommitsFile(MmapOptions::new().len(SIZE as usize).map_raw(&file)?))
    }

    /// `None` if the gate of this postmaster has not written to the file: an older one leaves what was there.
    pub fn read(&self, postmaster: i32) -> Option<Commits> {
        // SAFETY: the mapping is a whole page, page-aligned and shared. It lives as long as `self`, and
        // neither side shortens the file. Everything that is accessed in it is atomic.
        let page = unsafe { &*self.0.as_ptr().cast::<Page>() };
        let told = page.magic.load(SeqCst) == MAGIC && page.postmaster.load(SeqCst) == postmaster as u64;
        told.then(|| Commits {
            flushed: Time(page.flushed.load(SeqCst)),
            waiting: page.ended.load(SeqCst) != page.begun.load(SeqCst),
        })
    }
}

/// What the gate has done to clients. An older gate counts nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GateCounts {
    pub waits: u64,
    pub refused: u64,
    pub severed: u64,
}

pub fn gate_counts(lease_file: &Path) -> io::Result<GateCounts> {
    let [.., waits, refused, severed] = read_words::<8>(&beside(lease_file))?;
    Ok(GateCounts { waits, refused, severed })
}

fn beside(lease_file: &Path) -> PathBuf {
    let mut path = lease_file.as_os_str().to_owned();
    path.push(".commits");
    path.into()
}
