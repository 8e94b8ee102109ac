//! The snapshot: the state as of some index, in one file with a checksum over all of it.
//!
//! It is a file and not a value in the store, because it is larger than what the store is made for.
//!
//! The log is short, so there is a snapshot every few dozen entries. With many groups, most of each would repeat
//! the last one. So a large file is followed by the changes since then, in a second file, and is only replaced
//! when these have grown as large ([`changes`](super::changes)).

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use regent_core::log::state::State;
use regent_proto::lock::Lock;
use serde::{Deserialize, Serialize};

use super::changes::{Changes, ChangesFile};
use super::error::StartError;
use super::fatal;
use super::identity::SNAPSHOT_CHANGES;
use super::record::{self, BadRecord};
use super::types::{LogId, SnapshotMeta, Types};

/// The state that the library passes around. It becomes text only when it leaves the process.
pub type SnapshotData = Arc<State>;
pub type RaftSnapshot = openraft::type_config::alias::SnapshotOf<Types, SnapshotData>;

/// A smaller file is always replaced as a whole.
const LARGE: u64 = 256 << 10;
/// The first byte of a file that can be followed by changes. An older release would miss them, so it must refuse
/// the file: no record begins with this byte.
const WITH_CHANGES: u8 = 0x80;

#[derive(Serialize, Deserialize)]
struct Contents {
    meta: SnapshotMeta,
    state: State,
}

/// A snapshot with its parsed state.
#[derive(Clone)]
pub struct Kept {
    pub meta: SnapshotMeta,
    pub state: Arc<State>,
}

/// The newest snapshot, in memory and on disk. Clones share it.
#[derive(Clone)]
pub struct SnapshotFile {
    path: PathBuf,
    /// A panic while the lock is held leaves the older snapshot, which is still valid.
    newest: Arc<Mutex<Newest>>,
}

struct Newest {
    kept: Option<Kept>,
    /// The size of the file, if changes can follow it.
    large: Option<u64>,
    changes: ChangesFile,
}

/// Reads the snapshot in a file, and its size if changes can follow it.
pub fn read(bytes: &[u8]) -> Result<(Kept, Option<u64>), BadRecord> {
    let record = bytes.strip_prefix(&[WITH_CHANGES]);
    let Contents { meta, state } = record::decode(record.unwrap_or(bytes))?;
    Ok((Kept { meta, state: Arc::new(state) }, record.map(|record| record.len() as u64)))
}

impl SnapshotFile {
    /// Reads and checks the files, if there are any.
    pub fn load(path: &Path) -> Result<Self, StartError> {
        let (mut kept, mut large) = (None, None);
        match std::fs::read(path) {
            Ok(bytes) => {
                let (found, size) = read(&bytes).map_err(|e| StartError::corrupt(path, e))?;
                (kept, large) = (Some(found), size);
            }
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => {}
            Err(source) => return Err(StartError::Io { file: path.to_owned(), source }),
        }
        let mut changes = ChangesFile::new(path.with_extension(SNAPSHOT_CHANGES));
        if let Some(kept) = kept.as_mut().filter(|_| large.is_some()) {
            changes.load(kept)?;
        }
        Ok(Self { path: path.to_owned(), newest: Arc::new(Mutex::new(Newest { kept, large, changes })) })
    }

    pub fn newest(&self) -> Option<Kept> {
        self.newest.locked().kept.clone()
    }

    /// The last log entry that the newest snapshot contains.
    pub fn last_log_id(&self) -> Option<LogId> {
        self.newest.locked().kept.as_ref().and_then(|kept| kept.meta.last_log_id)
    }

    /// Makes a snapshot durable, unless a newer one is there already. While this node builds a snapshot, the
    /// leader may send a newer one. An error ends the process.
    pub async fn keep(&self, kept: Kept) -> std::io::Result<()> {
        let file = self.clone();
        tokio::task::spawn_blocking(move || file.keep_blocking(kept)).await.map_err(std::io::Error::other)?
    }

    fn keep_blocking(&self, kept: Kept) -> std::io::Result<()> {
        // The lock is held while writing: two snapshots must not share the temporary file.
        let mut newest = self.newest.locked();
        let newest = &mut *newest;
        if newest.kept.as_ref().is_some_and(|n| n.meta.last_log_id > kept.meta.last_log_id) {
            return Ok(());
        }
        if let (Some(before), Some(large)) = (&newest.kept, newest.large) {
            let changes = record::encode_for(kept.state.level, &Changes::between(before, &kept))?;
            if newest.changes.size() + changes.len() as u64 <= large {
                newest.changes.append(&changes);
                newest.kept = Some(kept);
                return Ok(());
            }
        }
        let contents = Contents { meta: kept.meta.clone(), state: kept.state.as_ref().clone() };
        let mut bytes = record::encode_for(contents.state.level, &contents)?;
        let size = bytes.len() as u64;
        newest.large = (size >= LARGE).then_some(size);
        if newest.large.is_some() {
            bytes.insert(0, WITH_CHANGES);
        }
        if let Err(e) = regent_runtime::file::replace(&self.path, &bytes) {
            fatal::end_for_io(&self.path, e);
        }
        newest.changes.clear();
        newest.kept = Some(kept);
        Ok(())
    }
}
