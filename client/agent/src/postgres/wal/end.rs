//! Finds the end of the WAL of a stopped server.
//!
//! Its control file has only the last checkpoint. PostgreSQL also replays all complete records after it. Among
//! them may be acknowledged commits that no other instance has.

use std::fs::{self, File};
use std::path::Path;
use std::time::SystemTime;

use super::directory::CONTROL_FILE;
use super::error::PostgresError;
use super::lineage::{parse, segment};
use super::lsn::{Lsn, timeline_of_segment};
use super::tail::{Found, Part, listed, parts_since};
use super::{Cluster, ControlState, Directory, Server, files};

impl Server {
    /// When the control file was last written, which PostgreSQL does at every start.
    pub async fn control_written(&self) -> Option<SystemTime> {
        let path = self.data_dir().join(CONTROL_FILE);
        files::off_thread(move || Ok(fs::metadata(path).and_then(|found| found.modified()).ok()))
            .await
            .ok()?
    }

    /// The end of the last complete record that this stopped server has, with the facts of its control file.
    /// PostgreSQL replays up to there when it starts. `None` if the control file tells the end, or if it is
    /// not sure that PostgreSQL can replay the WAL.
    ///
    /// This reads all WAL since the last checkpoint: gigabytes take minutes. Page headers within the last
    /// record are not counted, so the end may be some bytes too low, but never too high.
    pub async fn wal_end(&self) -> Result<Option<(Cluster, Lsn)>, PostgresError> {
        let Directory::Cluster(cluster) = self.directory().await? else { return Ok(None) };
        // A primary that was shut down cleanly has written nothing after its last checkpoint.
        if cluster.state == ControlState::ShutDown || !cluster.consistent {
            return Ok(None);
        }
        let history = self.local_history(cluster.timeline).await?;
        let parts = parts_since(&parse(cluster.timeline, &history), cluster.checkpoint);
        // PostgreSQL does not turn to a timeline that began before its checkpoint.
        if parts.first().is_none_or(|first| first.timeline != cluster.checkpoint_timeline) {
            return Ok(None);
        }
        // The newest timeline may have no complete record yet.
        for part in parts.into_iter().rev() {
            let pg_wal = self.pg_wal();
            files::off_thread(move || flush(&pg_wal, &part)).await?;
            let mut found = Found::default();
            self.read(&part, &mut found).await?;
            if found.end > part.from {
                return Ok(Some((cluster, found.end)));
            }
        }
        Ok(None)
    }
}

/// Flushes the segments of this part. A killed server may have written more than it has flushed, and other
/// instances need not keep the WAL that this one reports.
fn flush(pg_wal: &Path, part: &Part) -> Result<(), PostgresError> {
    let (names, size) = listed(pg_wal)?;
    let first = segment(part.timeline, part.from, size);
    let within = |name: &&String| timeline_of_segment(name) == Some(part.timeline) && **name >= first;
    for name in names.iter().filter(within) {
        let path = pg_wal.join(name);
        File::open(&path).and_then(|file| file.sync_all()).map_err(PostgresError::file("flush", &path))?;
    }
    Ok(())
}
