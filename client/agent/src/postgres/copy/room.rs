//! Keeps a copy from filling a disk that a server, the agent or a node may need.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use nix::sys::statfs::{BTRFS_SUPER_MAGIC, FsType, statfs};
use nix::sys::statvfs::statvfs;
use regent_core::postgres::disk::reserve;

use super::error::PostgresError;
use super::{Server, files, place};
use crate::tasks::work;

/// At 1 GB/s, a copy takes less than half of the smallest usual reserve in this time.
const LOOK: Duration = Duration::from_millis(50);
/// Btrfs and ZFS. The size of the files does not tell how much room they take there.
const COMPRESSING: [FsType; 2] = [BTRFS_SUPER_MAGIC, FsType(0x2FC1_2FC1)];

impl Server {
    /// Fails if a copy cannot be made beside the data of this running standby. One that streams is as large as its copy
    /// will be. The size of any other says nothing.
    pub(crate) async fn expect_place_for_copy(&self) -> Result<(), PostgresError> {
        let is_current = self.observe().await.streaming_from.is_some();
        let (data_dir, version) = (self.data_dir().to_owned(), self.version());
        files::off_thread(move || {
            place::expect_replaceable(&data_dir)?;
            let mut by_device: BTreeMap<u64, (PathBuf, u64)> = BTreeMap::new();
            for dir in directories_of_tables(&data_dir, version) {
                let Ok(metadata) = dir.metadata() else { continue };
                let size = if is_current && !may_compress(&dir) { size_of_tables(&dir) } else { 0 };
                let place = dir.parent().unwrap_or(&dir).to_owned();
                by_device.entry(metadata.dev()).or_insert((place, 0)).1 += size;
            }
            by_device.into_values().try_for_each(|(dir, needed)| expect(&[dir], needed))
        })
        .await
    }

    /// The free bytes on all file systems that a copy is known to write to.
    pub(crate) async fn room_for_copy(&self) -> Result<u64, PostgresError> {
        let data_dir = self.data_dir().to_owned();
        files::off_thread(move || {
            let beside = place::unfinished(&data_dir).parent().map(Path::to_owned);
            let dirs = places(&data_dir).into_iter().chain(beside);
            let free = dirs.filter_map(|dir| Some((dir.metadata().ok()?.dev(), free_and_reserve(&dir)?.0)));
            Ok(free.collect::<BTreeMap<u64, u64>>().values().sum())
        })
        .await
    }
}

/// The place of a tablespace may also have the files of other versions and of earlier copies.
fn directories_of_tables(data_dir: &Path, version: u32) -> Vec<PathBuf> {
    let own = format!("PG_{version}_");
    let mut dirs = vec![data_dir.join("base"), data_dir.join("global")];
    for dir in files::entries(data_dir.join("pg_tblspc")).flat_map(files::entries) {
        if dir.file_name().is_some_and(|name| name.to_string_lossy().starts_with(&own)) {
            dirs.push(dir);
        }
    }
    dirs
}

/// Without the files of running queries, which no copy gets.
fn size_of_tables(path: &Path) -> u64 {
    work::goes_on();
    match path.symlink_metadata() {
        Ok(found) if found.is_file() => found.len(),
        Ok(found) if found.is_dir() && !path.ends_with("pgsql_tmp") => {
            files::entries(path.to_owned()).map(|below| size_of_tables(&below)).sum()
        }
        _ => 0,
    }
}

/// Fails if the file system of one of these directories is down to its reserve, or if together they cannot take
/// `needed` bytes more.
pub(crate) fn expect(dirs: &[PathBuf], needed: u64) -> Result<(), PostgresError> {
    let by_device: BTreeMap<u64, &PathBuf> =
        dirs.iter().rev().filter_map(|dir| Some((dir.metadata().ok()?.dev(), dir))).collect();
    let mut usable = 0;
    let mut is_known = !by_device.is_empty();
    for dir in by_device.into_values() {
        let Some((free, reserve)) = free_and_reserve(dir) else {
            is_known = false;
            continue;
        };
        if free < reserve {
            return Err(PostgresError::AtReserve { path: dir.clone(), reserve });
        }
        usable = (free - reserve).saturating_add(usable);
    }
    if is_known && usable < needed {
        return Err(PostgresError::CopyTooLarge { path: dirs[0].clone(), usable, needed });
    }
    Ok(())
}

fn free_and_reserve(dir: &Path) -> Option<(u64, u64)> {
    // A file system without a limit reports a size of zero.
    let disk = statvfs(dir).ok().filter(|disk| disk.blocks() > 0)?;
    let size = disk.blocks().saturating_mul(disk.fragment_size());
    Some((disk.blocks_available().saturating_mul(disk.fragment_size()), reserve(size).min(size / 4)))
}

/// A rewind may use a part of the reserve: it is often what frees the disk.
fn usable_for_rewind((free, reserve): (u64, u64)) -> u64 {
    free - reserve.min(free / 2)
}

/// Fails unless these files of a data directory can grow to these sizes.
pub(crate) fn expect_growth(
    data_dir: &Path,
    sizes: impl Iterator<Item = (PathBuf, u64)>,
) -> Result<(), PostgresError> {
    let places: Vec<(u64, PathBuf)> =
        places(data_dir).into_iter().filter_map(|dir| Some((dir.metadata().ok()?.dev(), dir))).collect();
    let mut growth: BTreeMap<u64, u64> = BTreeMap::new();
    for (file, size) in sizes {
        if let Some((device, _)) = places.iter().rfind(|(_, dir)| file.starts_with(dir)) {
            *growth.entry(*device).or_default() +=
                size.saturating_sub(file.metadata().map_or(0, |own| own.len()));
        }
    }
    places.into_iter().try_for_each(|(device, dir)| {
        let needed = if may_compress(&dir) { 0 } else { growth.get(&device).copied().unwrap_or(0) };
        match free_and_reserve(&dir).map(usable_for_rewind) {
            Some(usable) if usable < needed => Err(PostgresError::CopyTooLarge { path: dir, usable, needed }),
            _ => Ok(()),
        }
    })
}

fn may_compress(dir: &Path) -> bool {
    statfs(dir).is_ok_and(|found| COMPRESSING.contains(&found.filesystem_type()))
}

/// Runs `work` as long as [`expect`] passes. `needed` is for work that learns its size only after its start.
pub(crate) async fn guard<T>(
    dirs: impl Fn() -> Vec<PathBuf> + Clone + Send + 'static,
    needed: &AtomicU64,
    work: impl Future<Output = Result<T, PostgresError>>,
) -> Result<T, PostgresError> {
    look(dirs.clone(), 0).await?;
    let watching = async move {
        loop {
            tokio::time::sleep(LOOK).await;
            if let Err(error) = look(dirs.clone(), needed.swap(0, Ordering::Relaxed)).await {
                return error;
            }
        }
    };
    tokio::select! {
        result = work => result,
        error = watching => Err(error),
    }
}

/// Not `off_thread`: a look is no part of the work, and no sign of its progress.
async fn look(dirs: impl Fn() -> Vec<PathBuf> + Send + 'static, needed: u64) -> Result<(), PostgresError> {
    let looked = tokio::task::spawn_blocking(move || {
        let dirs = dirs();
        expect(&dirs, if dirs.iter().any(|dir| may_compress(dir)) { 0 } else { needed })
    });
    looked.await.unwrap_or(Ok(()))
}

/// The directories that a server or a copy writes to.
pub(crate) fn places(data_dir: &Path) -> Vec<PathBuf> {
    let own = [data_dir.to_owned(), data_dir.join("pg_wal")];
    own.into_iter().chain(super::files::entries(data_dir.join("pg_tblspc"))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rewind_gets_half_of_what_is_free_below_the_reserve() {
        assert_eq!([(0, 128), (100, 128), (1000, 128)].map(usable_for_rewind), [0, 50, 872]);
    }
}
