//! WAL of other standbys in memory, and how a standby gets it just before its promotion.
//!
//! A standby that is told to promote while it waits for WAL ends its WAL receiver, and then replays whatever more
//! `pg_wal` has. So the buffer is written there, behind the flushed WAL, and `replay` waits for such a moment. That needs
//! no reload. A receiver that still runs writes the same bytes to the same places. PostgreSQL checks each record's
//! checksum and its link to the one before, and ignores an incomplete last one.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nix::fcntl::posix_fallocate;
use regent_core::agent::{BUFFERED_WAL, BufferBase};
use regent_core::ids::InstanceName;
use serde::{Deserialize, Serialize};

use super::error::PostgresError;
use super::lsn::Lsn;
use super::settings::{RunAs, Upstream};
use super::{Server, conninfo, files, lineage};

/// How many bytes of the standby's own WAL are read again. They differ if the source has another history.
const OVERLAP: u64 = 1024;
/// After a crash, PostgreSQL removes files whose names begin like this one.
const NEW_SEGMENT: &str = "xlogtemp.regent";

/// The WAL to read from other standbys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct WalRange {
    /// Within a round, only the positions change.
    pub round: u64,
    pub system_id: u64,
    pub timeline: u32,
    /// The size of a WAL file.
    pub segment: u64,
    pub from: u64,
    /// The end of this standby's own WAL.
    pub flushed: u64,
    pub to: u64,
}

impl WalRange {
    pub fn after(base: BufferBase, round: u64) -> Option<WalRange> {
        let BufferBase { system_id, timeline, .. } = base;
        let segment = base.segment?;
        let flushed = base.flushed.0;
        // The file before may be gone, or belong to an earlier timeline.
        let from = flushed.saturating_sub(OVERLAP).max(flushed.checked_sub(1)? / segment * segment);
        Some(WalRange { round, system_id, timeline, segment, from, flushed, to: flushed + BUFFERED_WAL })
    }
}

/// At most one page of a standby's WAL. One without bytes only tells how much the standby has.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct WalPiece {
    pub source: InstanceName,
    pub round: u64,
    /// The end of the source's WAL, or 0 if it has nothing for this standby.
    pub held: u64,
    pub start: u64,
    #[serde(skip)]
    pub bytes: Vec<u8>,
}

/// The pieces that have arrived, in any order.
#[derive(Default)]
pub struct WalPieces(Vec<WalPiece>);

impl WalPieces {
    /// Adds pieces, and returns what each source has sent of the range without a gap. Sources are never mixed.
    pub fn join(&mut self, range: WalRange, pieces: Vec<WalPiece>) -> Vec<BufferedWal> {
        for piece in pieces.into_iter().filter(|piece| piece.round == range.round && !piece.bytes.is_empty())
        {
            // Pages are read again when a connection comes or goes.
            self.0.retain(|old| {
                old.start != piece.start || old.source != piece.source || old.end() > piece.end()
            });
            self.0.push(piece);
        }
        self.0.retain(|piece| piece.round == range.round && (range.from..=range.to).contains(&piece.end()));
        self.0.sort_by_key(|piece| piece.start);
        let mut joined = BTreeMap::new();
        for piece in &self.0 {
            let wal = joined.entry(&piece.source).or_insert_with(|| BufferedWal {
                source: piece.source.clone(),
                range,
                bytes: Vec::new(),
            });
            let end = wal.end();
            if (piece.start..piece.end()).contains(&end) {
                wal.bytes.extend_from_slice(&piece.bytes[(end - piece.start) as usize..]);
            }
        }
        joined.into_values().collect()
    }
}

impl WalPiece {
    fn end(&self) -> u64 {
        self.start.saturating_add(self.bytes.len() as u64)
    }
}

/// WAL of one other standby, from the beginning of the range.
#[derive(Debug, Clone)]
pub struct BufferedWal {
    pub source: InstanceName,
    pub range: WalRange,
    pub bytes: Vec<u8>,
}

impl BufferedWal {
    pub fn end(&self) -> u64 {
        self.range.from + self.bytes.len() as u64
    }

    /// The bytes between two of its positions, with their files and offsets.
    fn parts(&self, pg_wal: &Path, mut from: u64, to: u64) -> Vec<(PathBuf, u64, &[u8])> {
        let WalRange { timeline, segment, from: start, .. } = self.range;
        let mut parts = Vec::new();
        while from < to {
            let end = to.min((from / segment + 1) * segment);
            let path = pg_wal.join(lineage::segment(timeline, Lsn(from), segment));
            parts.push((path, from % segment, &self.bytes[(from - start) as usize..(end - start) as usize]));
            from = end;
        }
        parts
    }

    /// Whether it begins with the last bytes of the WAL that ends at `flushed`, and has more.
    fn continues(&self, pg_wal: &Path, flushed: u64) -> bool {
        (self.range.flushed..self.end()).contains(&flushed)
            && self.parts(pg_wal, self.range.from, flushed).into_iter().all(|(path, offset, expected)| {
                let mut own = vec![0; expected.len()];
                File::open(path).and_then(|file| file.read_exact_at(&mut own, offset)).is_ok()
                    && own == expected
            })
    }

    /// A file that this completes gets `status` for the archiver.
    fn append(
        &self,
        pg_wal: &Path,
        flushed: u64,
        status: &str,
        owner: Option<RunAs>,
    ) -> Result<u64, PostgresError> {
        let mut appended = 0;
        for (path, offset, bytes) in self.parts(pg_wal, flushed, self.end()) {
            let file = match open_segment(pg_wal, &path, self.range.segment) {
                Ok(file) => file,
                Err(error) => {
                    let _ = fs::remove_file(pg_wal.join(NEW_SEGMENT)); // the promotion may need its space
                    tracing::warn!(
                        "cannot open {}, so this instance is promoted without the last WAL of {}: {error}",
                        path.display(),
                        self.source
                    );
                    break;
                }
            };
            // PostgreSQL takes what it replays for durable.
            let written = file.write_all_at(bytes, offset).and_then(|()| file.sync_data());
            written.map_err(PostgresError::file("write", &path))?;
            if offset == 0 {
                files::sync_parent(&path)?;
            }
            if offset + bytes.len() as u64 == self.range.segment {
                let mark = pg_wal.join("archive_status").join(path.file_name().unwrap_or_default());
                files::open_owned(&mark.with_extension(status), owner)?;
            }
            appended += bytes.len() as u64;
        }
        Ok(appended)
    }
}

/// Opens a WAL file for writing. A missing one appears with its full size, and replaces none that PostgreSQL has
/// made meanwhile.
fn open_segment(pg_wal: &Path, path: &Path, size: u64) -> io::Result<File> {
    if !path.try_exists()? {
        let directory = fs::metadata(pg_wal)?;
        let temporary = pg_wal.join(NEW_SEGMENT);
        files::if_found(fs::remove_file(&temporary))?;
        let file = File::options().write(true).create_new(true).mode(0o600).open(&temporary)?;
        if file.metadata()?.uid() != directory.uid() {
            fchown(&file, Some(directory.uid()), Some(directory.gid()))?;
        }
        file.set_permissions(fs::Permissions::from_mode(directory.mode() & 0o640))?;
        posix_fallocate(&file, 0, size.try_into().map_err(io::Error::other)?)?;
        file.sync_all()?;
        let linked = fs::hard_link(&temporary, path);
        fs::remove_file(&temporary)?;
        if !path.try_exists()? {
            linked?;
        }
    }
    File::options().write(true).custom_flags(libc::O_NOFOLLOW).open(path)
}

impl Server {
    /// The connection string with which the relay reads the WAL of another standby. It may contain the password.
    pub fn reader_conninfo(&self, source: &Upstream) -> String {
        conninfo::of_reader(&self.settings_for_upstream(), source, self.version())
    }

    /// The longest of these buffers that continues this standby's WAL. This changes nothing.
    pub async fn choose_buffer(&self, buffers: Vec<BufferedWal>) -> Option<BufferedWal> {
        let pg_wal = self.pg_wal();
        let usable = buffers.into_iter().filter(move |wal| wal.continues(&pg_wal, wal.range.flushed));
        files::off_thread(move || Ok(usable.max_by_key(BufferedWal::end))).await.ok()?
    }

    /// Appends what this standby lacks of the buffer, if that continues its WAL, and returns the number of bytes. Only
    /// for an instance that has won the vote. It must not be promoted after an error. This may wait for the replay.
    pub async fn append_wal(&self, wal: Arc<BufferedWal>) -> Result<u64, PostgresError> {
        let seen = self.observe().await;
        let is_same =
            seen.system_id == Some(wal.range.system_id) && seen.timeline == Some(wal.range.timeline);
        // Without `whole`, it may have confirmed WAL beyond that position.
        let (Some(Lsn(flushed)), true) = (seen.flushed, is_same && seen.whole) else { return Ok(0) };
        // As the WAL receiver does. An unmarked file would be archived again, which many archives refuse for ever.
        let completes_file = flushed / wal.range.segment < wal.end() / wal.range.segment;
        let is_archived_here =
            completes_file && self.shown("archive_mode").await.is_ok_and(|(mode, _)| mode == "always");
        let status = if is_archived_here { "ready" } else { "done" };
        let owner = self.settings.run_as;
        let pg_wal = self.pg_wal();
        let appended = files::off_thread(move || {
            if wal.continues(&pg_wal, flushed) { wal.append(&pg_wal, flushed, status, owner) } else { Ok(0) }
        })
        .await?;
        if appended > 0 {
            Box::pin(self.prepare_replay_to(Lsn(flushed + appended))).await?;
        }
        Ok(appended)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn piece(source: &str, round: u64, start: u64, bytes: &[u8]) -> WalPiece {
        WalPiece { source: InstanceName::new(source).unwrap(), round, held: 0, start, bytes: bytes.to_vec() }
    }

    #[test]
    fn a_gap_is_filled_only_by_the_same_source_in_the_same_round() {
        let range = WalRange { round: 2, from: 10, to: 16, ..WalRange::default() };
        let mut pieces = WalPieces::default();
        for (next, expected) in [
            (piece("b", 2, 14, b"ef"), ""),
            (piece("b", 2, 9, b"-ab"), "ab"),
            (piece("c", 2, 12, b"xx"), "ab"),
            (piece("b", 1, 12, b"xx"), "ab"),
            (piece("b", 2, 12, b"cd"), "abcdef"),
            (piece("b", 2, 16, b"g"), "abcdef"),
        ] {
            assert_eq!(pieces.join(range, vec![next])[0].bytes, expected.as_bytes());
        }
    }
}
