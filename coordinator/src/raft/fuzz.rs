//! Gives any bytes to the readers of the files of Raft. See [`crate::fuzz`].

use super::contents::{self, Contents};
use super::snapshot::Kept;
use super::types::{Entry, SnapshotMeta};
use super::{changes, record, snapshot, watermark};
use openraft::EntryPayload;
use regent_core::log::state::State;
use std::path::Path;
use std::sync::Arc;

/// A value of the store, under each key, with a right checksum and without.
pub fn store(bytes: &[u8]) {
    let file = Path::new("store");
    let names = [contents::IDENTITY, contents::VOTE, contents::COMMITTED, contents::PURGED, watermark::KEY];
    let others = [contents::entry_key(0), contents::record_key("witness")];
    for key in names.map(<[u8]>::to_vec).into_iter().chain(others) {
        for value in [bytes.to_vec(), record::seal(bytes)] {
            if let Ok(contents) = Contents::read(file, vec![(key.clone(), value)]) {
                let _ = contents.check_log(file);
                let _ = contents.check_snapshot(file, None);
            }
        }
    }
}

/// Log entries, one a line, which are applied in order.
pub fn log(bytes: &[u8]) {
    let mut state = State::new("demo");
    for line in bytes.split(|byte| *byte == b'\n') {
        if let Ok(Entry { payload: EntryPayload::Normal(proposal), .. }) = record::decode(&record::seal(line))
        {
            let _ = state.apply(&proposal.0);
        }
    }
}

/// The file with the snapshot, and that with the changes since.
pub fn snapshot(bytes: &[u8]) {
    for file in [bytes.to_vec(), record::seal(bytes)] {
        let _ = snapshot::read(&file);
        let mut kept = Kept { meta: SnapshotMeta::default(), state: Arc::new(State::new("demo")) };
        let _ = changes::apply_all(&file, &mut kept);
        let length = u32::try_from(file.len()).unwrap_or(u32::MAX).to_be_bytes();
        let _ = changes::apply_all(&[&length, file.as_slice()].concat(), &mut kept);
    }
}
