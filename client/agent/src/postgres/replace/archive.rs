//! The WAL archive as a backup sees it, and what keeps a new database from spoiling it for older backups.

use std::fs;
use std::path::Path;
use std::time::Duration;

use regent_core::ids::Lsn;
use regent_core::postgres::recovered::{Live, Wal};
use tokio::io::AsyncReadExt;

use super::choice::Provenance;
use super::{LiveGroup, unfit};
use crate::postgres::archive::ARCHIVED_FILE;
use crate::postgres::encoding::os_string;
use crate::postgres::error::PostgresError;
use crate::postgres::lineage::{self, Lineage};
use crate::postgres::restore::put_names;
use crate::postgres::timelines::{history_name, path_of};
use crate::postgres::tool::Tool;
use crate::postgres::{Cluster, RunAs, files, lsn};

/// Where a file is fetched to, in the data directory.
const LOOK: &str = "pg_wal/regent.sample";
const PATIENCE: Duration = Duration::from_secs(600);
/// Enough for any history, in bytes.
const LONGEST_READ: u64 = 1 << 20;
/// Where the header of a WAL file has the system identifier.
const SYSTEM_ID: std::ops::Range<usize> = 24..32;
/// How many files behind a missing one the archive is asked for. It cannot be listed.
const DISTANCES: [u64; 16] = [1, 2, 3, 4, 5, 6, 7, 8, 12, 16, 24, 32, 64, 128, 256, 1024];

#[derive(Clone, Copy)]
pub(super) struct Archive<'a> {
    /// The `restore_command`.
    pub command: &'a str,
    /// The data directory in which it runs.
    pub dir: &'a Path,
    pub system_id: u64,
    /// The size of a WAL file, in bytes.
    pub segment: u64,
    pub run_as: Option<RunAs>,
}

impl Archive<'_> {
    /// The beginning of a file.
    async fn fetch(&self, name: &str) -> Result<Option<Vec<u8>>, PostgresError> {
        let tool = Tool::of_the_operator("sh", self.run_as).in_directory(self.dir).timeout(PATIENCE);
        let ran = tool
            .arg("-c")
            .arg(os_string(&put_names(self.command)))
            .args(["sh", name, LOOK, name])
            .run()
            .await;
        let path = self.dir.join(LOOK);
        let mut bytes = None;
        if let Ok(file) = tokio::fs::File::open(&path).await {
            let read = file.take(LONGEST_READ).read_to_end(bytes.insert(Vec::new())).await;
            read.and(tokio::fs::remove_file(&path).await).map_err(PostgresError::file("read", &path))?;
        }
        match ran {
            Err(PostgresError::Tool { .. }) => Ok(None),
            ran => ran.map(|_| bytes),
        }
    }

    /// Whether it has this database's WAL file with that position.
    pub async fn has(&self, wal: &Wal, at: Lsn) -> Result<bool, PostgresError> {
        Ok(self.is_own(wal, at).await? == Some(true))
    }

    async fn is_own(&self, wal: &Wal, at: Lsn) -> Result<Option<bool>, PostgresError> {
        let timeline = wal.timeline_at(Lsn(at.0 | (self.segment - 1)));
        let file = self.fetch(&lineage::segment(timeline, lsn::Lsn(at.0), self.segment)).await?;
        Ok(file.map(|file| file.get(SYSTEM_ID) == Some(&self.system_id.to_ne_bytes())))
    }

    pub async fn has_before(&self, wal: &Wal, at: Lsn) -> Result<bool, PostgresError> {
        self.has(wal, Lsn(at.0.saturating_sub(self.segment))).await
    }

    pub async fn has_after(&self, wal: &Wal, at: Lsn) -> Result<bool, PostgresError> {
        let near = DISTANCES.map(|files| Lsn(at.0 + files * self.segment));
        let begins: Vec<Lsn> = wal.timelines.iter().map(|(_, begin)| *begin).collect();
        for later in near.into_iter().chain(begins) {
            if later.0 >= at.0 + self.segment && self.has(wal, later).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// As in PostgreSQL, the backup's own file counts if the archive has none. A placeholder has one timeline.
    async fn history(&self, timeline: u32) -> Result<Option<Wal>, PostgresError> {
        let fetched = self.fetch(&history_name(timeline)).await?;
        let text = fetched.or_else(|| fs::read(path_of(&self.dir.join("pg_wal"), timeline)).ok());
        Ok(text.map(|text| wal_of(lineage::parse(timeline, &String::from_utf8_lossy(&text)), Lsn(u64::MAX))))
    }

    /// The newest timeline that continues the backup, if there is one beyond its own. PostgreSQL's `latest` ends at a
    /// gap in the numbers, and fails for a backup from after the target of an earlier restore.
    pub async fn timeline_after(
        &self,
        backup: &Wal,
        live: Option<&Live>,
        group: &LiveGroup,
    ) -> Result<Option<u32>, PostgresError> {
        let own = backup.timeline();
        let known = live.map_or(own, |live| live.wal.timeline().max(own));
        let may_be_stale = live.is_none_or(|live| !live.is_primary);
        let is_present = group.system_id == Some(self.system_id);
        let mut newest = if may_be_stale && is_present { known.max(group.timeline) } else { known };
        while may_be_stale && self.history(newest + 1).await?.is_some() {
            newest += 1;
        }
        let mut candidates: Vec<u32> = match live {
            Some(live) if continues(&live.wal, backup) => {
                live.wal.timelines.iter().map(|(one, _)| *one).collect()
            }
            _ => (own..=known).collect(),
        };
        let provenance = Provenance::read(self.dir);
        candidates.extend((known + 1..=newest).filter(|timeline| !provenance.is_foreign(*timeline)));
        candidates.retain(|timeline| *timeline > own);
        while let Some(timeline) = candidates.pop() {
            if let Some(wal) = self.history(timeline).await?
                && let Some(&(_, begin)) = wal.timelines.last()
                && continues(&wal, backup)
                && self.is_own(&wal, begin).await? != Some(false)
            {
                return Ok(Some(timeline));
            }
        }
        Ok(None)
    }

    /// A recovery ends on a timeline whose number the group may take too. That is harmless unless it has WAL files of
    /// its own, which would be mixed with the group's in the archive.
    pub async fn expect_no_twin(&self, restored: &Wal, live: Option<&Live>) -> Result<(), PostgresError> {
        let of_group = live.map_or(&[][..], |live| &live.wal.timelines);
        let mut end = restored.end;
        for &(timeline, begin) in restored.timelines.iter().skip(1).rev() {
            if of_group.contains(&(timeline, begin)) {
                break;
            }
            if begin.0 / self.segment < end.0 / self.segment {
                let archived = self.history(timeline).await?.map(|wal| wal.timelines).unwrap_or_default();
                if archived
                    .iter()
                    .skip(1)
                    .chain(of_group)
                    .any(|other| other.0 == timeline && other.1 != begin)
                {
                    return Err(unfit(format!(
                        "{} has written WAL on a timeline {timeline} of its own, which would be mixed with the group's \
                         timeline {timeline} in the archive: unpack the backup again",
                        self.dir.display()
                    )));
                }
            }
            end = end.min(begin);
        }
        Ok(())
    }

    /// Whether this is the archive of the restored database, and the group has left no higher timeline in it.
    pub async fn belongs_to(&self, restored: &Wal, group: &LiveGroup) -> Result<bool, PostgresError> {
        if !self.has_before(restored, restored.end).await? {
            return Ok(false);
        }
        for timeline in (restored.timeline() + 1..=group.timeline).rev() {
            if self.fetch(&history_name(timeline)).await?.is_some() {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

pub(super) fn continues(wal: &Wal, backup: &Wal) -> bool {
    wal.timeline_at(backup.end) == backup.timeline()
}

/// A timeline number that the present database never takes, even if it fails over meanwhile. PostgreSQL finds the
/// latest timeline by counting up to the first missing history, so no backup from before that gap follows a new
/// database behind it, and no WAL files of the two have the same name.
pub(super) fn gap_after(group: &LiveGroup) -> u32 {
    group.timeline.saturating_add(4)
}

/// The number up to which the agents of this database archive no history any more. It is promoted above that.
pub(super) fn settled(dir: &Path) -> u32 {
    fs::read_to_string(dir.join(ARCHIVED_FILE)).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(1)
}

pub(super) fn settle(dir: &Path, timeline: u32, owner: Option<RunAs>) -> Result<(), PostgresError> {
    files::write_if_different(&dir.join(ARCHIVED_FILE), &format!("{}\n", timeline.max(settled(dir))), owner)
}

pub(in crate::postgres) fn wal_of(lineage: Lineage, end: Lsn) -> Wal {
    Wal { timelines: lineage.into_iter().map(|(timeline, begin)| (timeline, Lsn(begin.0))).collect(), end }
}

/// The WAL up to the last byte that the data in this directory depends on.
pub(super) fn wal_in(dir: &Path, cluster: &Cluster) -> Wal {
    let replayed = (cluster.min_recovery_end.0.saturating_sub(1), cluster.min_recovery_timeline);
    // Newer releases of pgBackRest make the position of the checkpoint invalid.
    let (end, timeline) = replayed.max((cluster.checkpoint.max(cluster.redo).0, cluster.checkpoint_timeline));
    wal_of(lineage::parse(timeline, &history_in(dir, timeline)), Lsn(end))
}

pub(super) fn history_in(dir: &Path, timeline: u32) -> String {
    String::from_utf8_lossy(&fs::read(path_of(&dir.join("pg_wal"), timeline)).unwrap_or_default())
        .into_owned()
}

/// Where the WAL file with this name begins.
pub(in crate::postgres) fn begin_of(name: &str, segment: u64) -> Option<Lsn> {
    lsn::timeline_of_segment(name)?;
    let high = u64::from_str_radix(&name[8..16], 16).ok()?;
    Some(Lsn(high << 32 | (u64::from_str_radix(&name[16..], 16).ok()? * segment)))
}
