//! Estimates how long the disk would delay a promotion, for the forecast.
//!
//! The disk is measured once in each run of the agent, with unnamed files that PostgreSQL never sees.

use super::monitor::Monitor;
use crate::postgres::{Server, count_unlogged_relations};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::spawn_blocking;

const PAGE: usize = 8192;
/// The default size of a WAL segment. Other sizes are extrapolated.
const SAMPLE: usize = 16 << 20;
/// The samples must not take space that PostgreSQL may need.
const LEAST_ROOM: u64 = 1 << 30;
/// The small flushes of a promotion: the agent's record, the control file, the history and their directories.
const FLUSHES: u32 = 10;
const UNTIL_STREAMING: Duration = Duration::from_secs(5);
/// Counting unlogged relations lists every file.
const RECOUNT: Duration = Duration::from_secs(300);

/// The time to create, write and flush a file.
#[derive(Clone, Copy, Default)]
struct Disk {
    page: Duration,
    sample: Duration,
}

impl Disk {
    fn measure(pg_wal: &Path) -> io::Result<Disk> {
        // The forecast's fixed part covers a promotion in memory.
        if statfs(pg_wal)?.filesystem_type() == TMPFS_MAGIC {
            return Ok(Disk::default());
        }
        Ok(Disk { page: fastest_write(pg_wal, PAGE, 5)?, sample: fastest_write(pg_wal, SAMPLE, 2)? })
    }

    fn promotion_io(self, segment: u64, unlogged: u32) -> Duration {
        self.sample.mul_f64(segment as f64 / SAMPLE as f64) + self.page * FLUSHES.saturating_add(unlogged)
    }
}

/// The fastest attempt counts, so that one stall does not stay in the forecast.
fn fastest_write(directory: &Path, bytes: usize, attempts: u32) -> io::Result<Duration> {
    let mut fastest = Duration::MAX;
    for _ in 0..attempts {
        let began = Instant::now();
        let mut file = File::options().write(true).custom_flags(libc::O_TMPFILE).open(directory)?;
        (0..bytes / PAGE).try_for_each(|_| file.write_all(&[1; PAGE]))?;
        file.sync_all()?;
        fastest = fastest.min(began.elapsed());
    }
    Ok(fastest)
}

pub(super) async fn watch(server: Arc<Server>, monitor: Arc<Monitor>) {
    let segment = until_measurable(&server, &monitor).await;
    let pg_wal = server.settings().data_dir.join("pg_wal");
    let measured = spawn_blocking(move || Disk::measure(&pg_wal)).await;
    let disk = measured.unwrap_or_else(|error| Err(error.into())).unwrap_or_else(|error| {
        tracing::info!("cannot measure the disk of pg_wal, so the failover forecast omits it: {error}");
        Disk::default()
    });
    loop {
        let data_dir = server.settings().data_dir.clone();
        if let Ok(unlogged) = spawn_blocking(move || count_unlogged_relations(&data_dir)).await {
            monitor.set_promotion_io(disk.promotion_io(segment, unlogged));
        }
        tokio::time::sleep(RECOUNT).await;
    }
}

/// Waits until the server is a streaming standby with free space, and returns its segment size.
async fn until_measurable(server: &Server, monitor: &Monitor) -> u64 {
    loop {
        tokio::time::sleep(UNTIL_STREAMING).await;
        if monitor.upstream().is_none() || server.is_edge() || server.room().await < Some(LEAST_ROOM) {
            continue;
        }
        let seen = server.observe().await;
        if let (Some(_), Some(segment)) = (seen.streaming_from, seen.wal_segment) {
            return segment;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn larger_segments_and_unlogged_relations_take_longer() {
        let disk = Disk { page: Duration::from_millis(1), sample: Duration::from_millis(125) };
        for (segment, unlogged, expected) in [(16 << 20, 0, 135), (64 << 20, 0, 510), (16 << 20, 400, 535)] {
            assert_eq!(disk.promotion_io(segment, unlogged).as_millis(), expected);
        }
    }
}
