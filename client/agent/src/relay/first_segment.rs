//! The first WAL file of a new timeline, made while the new primary is being promoted.
//!
//! By itself, the WAL receiver fills that file with zeros, flushes it, and receives its beginning again, all before it
//! confirms a commit. If the file exists, the receiver uses it as it is.
//!
//! The file has no name until the receiver requests the new timeline. So neither PostgreSQL nor the agent can take it
//! for WAL of a timeline that the standby has not reached, and nothing is left of it if the stream never begins.

use super::Wanted;
use crate::postgres::{Lsn, segment_name};
use nix::fcntl::{AT_FDCWD, AtFlags, posix_fallocate};
use nix::unistd::linkat;
use std::fs::{self, File};
use std::io::{self, Read};
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;

/// PostgreSQL's page of WAL, and where its header has its position.
const PAGE: u64 = 8192;
const PAGE_ADDRESS: u64 = 8;

/// Whether the standby's present file has all that it has replayed. Just after an earlier change of timeline, its
/// receiver may still have been filling that file, page by page.
pub(super) fn has_source(wanted: &Wanted) -> bool {
    let Wanted { own_timeline, replayed, segment, .. } = *wanted;
    if replayed.is_multiple_of(segment) {
        return true;
    }
    let path = wanted.data_dir.join("pg_wal").join(segment_name(own_timeline, Lsn(replayed), segment));
    let last_page = (replayed - 1) / PAGE * PAGE;
    let mut address = [0; 8];
    let read = File::open(path)
        .and_then(|file| file.read_exact_at(&mut address, last_page % segment + PAGE_ADDRESS));
    read.is_ok() && u64::from_ne_bytes(address) == last_page
}

pub(super) struct FirstSegment {
    file: File,
    pg_wal: PathBuf,
    name: String,
    /// The WAL that it has. Zeros follow.
    filled: Range<u64>,
}

impl FirstSegment {
    /// Copies the whole pages that the standby has replayed of its present file. A part of a page would pass
    /// [`has_source`] at the next failover, even if the receiver never wrote the rest.
    pub(super) fn prepare(wanted: &Wanted) -> io::Result<FirstSegment> {
        let Wanted { timeline, own_timeline, replayed, segment, .. } = *wanted;
        let pg_wal = wanted.data_dir.join("pg_wal");
        let source = File::open(pg_wal.join(segment_name(own_timeline, Lsn(replayed), segment)))?;
        let mut file = File::options().write(true).custom_flags(libc::O_TMPFILE).open(&pg_wal)?;
        file.set_permissions(source.metadata()?.permissions())?;
        posix_fallocate(&file, 0, segment.try_into().map_err(io::Error::other)?)?;
        let start = replayed / segment * segment;
        let length = (replayed - start) / PAGE * PAGE;
        if io::copy(&mut source.take(length), &mut file)? != length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        file.sync_all()?;
        let name = segment_name(timeline, Lsn(replayed), segment);
        Ok(FirstSegment { file, pg_wal, name, filled: start..start + length })
    }

    /// Names the file durably, for a receiver that requests the new timeline from this position. That timeline must
    /// not begin before the replayed position. Returns from where the receiver still needs WAL.
    pub(super) fn install(self, from: u64) -> io::Result<u64> {
        let path = self.pg_wal.join(&self.name);
        let descriptor = PathBuf::from(format!("/proc/self/fd/{}", self.file.as_raw_fd()));
        // A link never replaces a file.
        if from != self.filled.start
            || linkat(AT_FDCWD, &descriptor, AT_FDCWD, &path, AtFlags::AT_SYMLINK_FOLLOW).is_err()
        {
            return Ok(from);
        }
        if let Err(error) = self.file.sync_all().and_then(|()| File::open(&self.pg_wal)?.sync_all()) {
            fs::remove_file(&path)?; // the next receiver would take its name for durable
            return Err(error);
        }
        Ok(self.filled.end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn it_has_only_replayed_wal_appears_on_request_and_replaces_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let pg_wal = dir.path().join("pg_wal");
        fs::create_dir(&pg_wal).unwrap();
        let mut source = vec![7; 2 * PAGE as usize];
        source[8..16].copy_from_slice(&(3 * MIB).to_ne_bytes());
        fs::write(pg_wal.join("000000010000000000000003"), &source).unwrap();
        let wanted = Wanted {
            directory: PathBuf::new(),
            port: 1,
            timeline: 2,
            own_timeline: 1,
            replayed: 3 * MIB + PAGE + 100,
            data_dir: dir.path().to_owned(),
            segment: MIB,
        };
        assert!(has_source(&Wanted { replayed: 3 * MIB + PAGE, ..wanted.clone() }));
        assert!(!has_source(&Wanted { replayed: 3 * MIB + PAGE + 8, ..wanted.clone() }));
        let [elsewhere, first, second] = [(); 3].map(|()| FirstSegment::prepare(&wanted).unwrap());
        assert_eq!(elsewhere.install(4 * MIB).unwrap(), 4 * MIB);
        assert_eq!(fs::read_dir(&pg_wal).unwrap().count(), 1);

        assert_eq!(first.install(3 * MIB).unwrap(), 3 * MIB + PAGE);
        let path = pg_wal.join("000000020000000000000003");
        let mut expected = vec![0; MIB as usize];
        expected[..PAGE as usize].copy_from_slice(&source[..PAGE as usize]);
        assert!(fs::read(&path).unwrap() == expected);

        fs::write(&path, "newer").unwrap();
        assert_eq!(second.install(3 * MIB).unwrap(), 3 * MIB);
        assert_eq!(fs::read(&path).unwrap(), b"newer");
    }
}
