//! A store of an earlier release, with large values in one piece, opens without loss and is split. An
//! interruption at any point does not change that.

use std::fs;
use std::path::Path;

use super::damage::copied;
use super::{close, open};
use crate::raft::engine::Durability;
use crate::raft::open::Disk;

const RECORDS: usize = 40;
const SIZE: usize = 20_000;

/// Writes a store in the format of commit 6d7a123, which did not split values.
async fn filled() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let disk = Disk::open(dir.path(), "test", 1, Durability::WholeValues).unwrap();
    for number in 0..RECORDS {
        disk.durable.put(&format!("n/{number:02}"), vec![number as u8; SIZE]).await.unwrap();
    }
    close(disk);
    assert!(blobs(dir.path()) > 0, "sled keeps large leaves elsewhere by now: is the split still needed?");
    dir
}

fn blobs(dir: &Path) -> usize {
    fs::read_dir(dir.join("store/blobs")).unwrap().count()
}

fn is_whole(dir: &Path) {
    for _ in 0..2 {
        let disk = open(dir).unwrap();
        let records = disk.durable.scan("n/");
        assert_eq!(records.len(), RECORDS);
        assert!(records.iter().enumerate().all(|(number, (_, value))| *value == vec![number as u8; SIZE]));
        close(disk);
        assert_eq!(blobs(dir), 0);
        assert!(!dir.join("store.new").exists() && !dir.join("store.old").exists());
    }
}

#[tokio::test]
async fn a_store_with_large_values_in_one_piece_is_split() {
    let dir = filled().await;
    is_whole(dir.path());
}

#[tokio::test]
async fn an_interrupted_rebuild_is_finished_or_begun_again() {
    let old = filled().await;
    let finished = copied(old.path());
    is_whole(finished.path());

    // The interruption came while the new store was being written.
    fs::create_dir(old.path().join("store.new")).unwrap();
    fs::write(old.path().join("store.new/db"), b"half a file").unwrap();
    let first = copied(old.path());
    is_whole(first.path());

    // The old store was moved aside, but the new one had not replaced it yet.
    fs::remove_dir_all(old.path().join("store.new")).unwrap();
    fs::rename(old.path().join("store"), old.path().join("store.old")).unwrap();
    fs::rename(finished.path().join("store"), old.path().join("store.new")).unwrap();
    is_whole(old.path());
}
