//! Rebuilds a store that has large values in one piece, as earlier releases wrote them. sled may have put
//! them into files that it never synced (see [`parts`](super::parts)).
//!
//! The new store is complete and durable before it replaces the old one, and only then is the old one
//! removed. After an interruption at any point, the next start finds one of the two stores and continues from
//! there.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;

use super::engine::{Durability, LogEngine, Op, Sled, sync_parent};
use super::parts::Parts;

const NEW: &str = "store.new";
const OLD: &str = "store.old";

/// Whether the store in this directory has to be rebuilt. The engine must have loaded it.
pub fn is_due(store: &Path, engine: &Parts<Sled>) -> io::Result<bool> {
    let blobs = match fs::read_dir(store.join("blobs")) {
        Ok(mut entries) => entries.next().is_some(),
        Err(e) if e.kind() == ErrorKind::NotFound => false,
        Err(e) => return Err(e),
    };
    Ok(blobs || engine.has_large_values())
}

/// Copies everything into a new store, which then replaces the old one. The old one is closed.
pub fn rebuild(store: &Path, mut engine: Parts<Sled>) -> io::Result<()> {
    let (new, old) = (store.with_file_name(NEW), store.with_file_name(OLD));
    remove(&new)?;
    let mut rebuilt = Parts::new(Sled::open(&new, Durability::Full)?);
    for (key, value) in engine.load()? {
        rebuilt.write(vec![Op::Put(key, value)])?;
    }
    rebuilt.sync()?;
    drop((engine, rebuilt));
    sync_all_below(&new)?;
    fs::rename(store, &old)?;
    sync_parent(store)?;
    finish(store)
}

/// Completes an interrupted rebuild, or discards it.
pub fn finish(store: &Path) -> io::Result<()> {
    let (new, old) = (store.with_file_name(NEW), store.with_file_name(OLD));
    // The old store was moved aside only after the new one was complete.
    if !store.exists() && old.exists() && new.exists() {
        fs::rename(&new, store)?;
        sync_parent(store)?;
    }
    if store.exists() {
        remove(&new)?;
        remove(&old)?;
    }
    Ok(())
}

fn remove(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(e) if e.kind() != ErrorKind::NotFound => Err(e),
        _ => Ok(()),
    }
}

fn sync_all_below(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            sync_all_below(&entry.path())?;
        } else {
            File::open(entry.path())?.sync_all()?;
        }
    }
    File::open(dir)?.sync_all()
}
