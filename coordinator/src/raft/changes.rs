//! The changes since the snapshot file was written, so that a snapshot of many groups costs only what has changed.
//!
//! The file is a list of records, each with its length before it. A record continues the one before. The first
//! continues the snapshot file. Records that the snapshot file contains already are left over from an
//! interruption, and are skipped. So is a last record that was not written to its end: nothing rests on it yet.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use regent_core::ids::GroupName;
use regent_core::log::state::{Deleted, Group, State};
use serde::{Deserialize, Serialize};

use super::engine::sync_parent;
use super::error::StartError;
use super::record::BadRecord;
use super::snapshot::Kept;
use super::types::{LogId, SnapshotMeta};
use super::{fatal, record};

const LENGTH: usize = 4;

/// What has changed from one snapshot to the next.
#[derive(Serialize, Deserialize)]
pub struct Changes {
    /// The last log entry of the snapshot before.
    after: Option<LogId>,
    meta: SnapshotMeta,
    /// The state without its groups.
    rest: State,
    groups: Vec<Group>,
    groups_gone: Vec<GroupName>,
    deleted: Vec<(GroupName, Deleted)>,
    deleted_gone: Vec<GroupName>,
}

impl Changes {
    pub fn between(before: &Kept, now: &Kept) -> Changes {
        let (groups, groups_gone) = now.state.groups.since(&before.state.groups);
        let (deleted, deleted_gone) = now.state.deleted.since(&before.state.deleted);
        let mut rest = now.state.as_ref().clone();
        (rest.groups, rest.deleted) = Default::default();
        Changes {
            after: before.meta.last_log_id,
            meta: now.meta.clone(),
            rest,
            groups: groups.into_iter().map(|(_, group)| group.clone()).collect(),
            groups_gone: groups_gone.into_iter().cloned().collect(),
            deleted: deleted.into_iter().map(|(name, deleted)| (name.clone(), deleted.clone())).collect(),
            deleted_gone: deleted_gone.into_iter().cloned().collect(),
        }
    }

    fn apply_to(self, kept: &mut Kept) {
        let Changes { meta, mut rest, groups, groups_gone, deleted, deleted_gone, .. } = self;
        (rest.groups, rest.deleted) = (kept.state.groups.clone(), kept.state.deleted.clone());
        groups_gone.iter().for_each(|name| drop(rest.groups.remove(name)));
        groups.into_iter().for_each(|group| rest.groups.insert(group.name.clone(), group));
        deleted_gone.iter().for_each(|name| drop(rest.deleted.remove(name)));
        deleted.into_iter().for_each(|(name, group)| rest.deleted.insert(name, group));
        *kept = Kept { meta, state: Arc::new(rest) };
    }
}

/// Applies the changes in a file to the snapshot that they follow. Returns the size up to the end of the last whole
/// record.
pub fn apply_all(bytes: &[u8], kept: &mut Kept) -> Result<u64, String> {
    let mut rest = bytes;
    while let Some((length, more)) = rest.split_first_chunk::<LENGTH>() {
        let length = u32::from_be_bytes(*length) as usize;
        let Some((record, more)) = more.split_at_checked(length).filter(|_| length > 0) else { break };
        let changes: Changes = match record::decode(record) {
            Ok(changes) => changes,
            Err(BadRecord::Short(_) | BadRecord::Checksum { .. } | BadRecord::Version(0))
                if more.is_empty() =>
            {
                break;
            }
            Err(e) => return Err(e.to_string()),
        };
        if changes.after == kept.meta.last_log_id {
            changes.apply_to(kept);
        } else if changes.meta.last_log_id > kept.meta.last_log_id {
            return Err("a change is missing".to_owned());
        }
        rest = more;
    }
    Ok((bytes.len() - rest.len()) as u64)
}

pub struct ChangesFile {
    path: PathBuf,
    /// Opened at the first change.
    file: Option<File>,
    /// The size up to the end of the last whole record.
    size: u64,
}

impl ChangesFile {
    pub fn new(path: PathBuf) -> ChangesFile {
        ChangesFile { path, file: None, size: 0 }
    }

    pub fn size(&self) -> u64 {
        self.size
    }

    /// Applies the changes in the file to the snapshot that it follows.
    pub fn load(&mut self, kept: &mut Kept) -> Result<(), StartError> {
        let bytes = match std::fs::read(&self.path) {
            Ok(bytes) => bytes,
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(source) => return Err(StartError::Io { file: self.path.clone(), source }),
        };
        self.size = apply_all(&bytes, kept).map_err(|what| StartError::corrupt(&self.path, what))?;
        Ok(())
    }

    /// Adds a record and makes it durable. An error ends the process.
    pub fn append(&mut self, record: &[u8]) {
        if let Err(e) = self.write(record) {
            fatal::end_for_io(&self.path, e);
        }
    }

    fn write(&mut self, record: &[u8]) -> io::Result<()> {
        let length = u32::try_from(record.len()).map_err(io::Error::other)?;
        let bytes = [&length.to_be_bytes()[..], record].concat();
        let file = match self.file.take() {
            Some(file) => file,
            None => open(&self.path, self.size)?,
        };
        file.write_all_at(&bytes, self.size)?;
        file.sync_data()?;
        self.size += bytes.len() as u64;
        self.file = Some(file);
        Ok(())
    }

    /// The snapshot file contains everything now. An error ends the process.
    pub fn clear(&mut self) {
        (self.size, self.file) = (0, None);
        match std::fs::remove_file(&self.path) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => fatal::end_for_io(&self.path, e),
            _ => {}
        }
    }
}

/// Opens the file, or creates it, without what follows its last whole record.
fn open(path: &Path, size: u64) -> io::Result<File> {
    let file = OpenOptions::new().write(true).create(true).truncate(false).open(path)?;
    file.set_len(size)?;
    sync_parent(path)?;
    Ok(file)
}
