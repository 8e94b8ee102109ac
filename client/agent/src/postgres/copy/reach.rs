//! Checks whether a copy can become consistent with the WAL of its upstream.
//!
//! A server that was rewound or copied has to replay up to where its source was at that time. If the source
//! is lost before that, its successor may have branched off earlier. Then the copy can never be used,
//! whatever WAL it gets. PostgreSQL refuses to start it, or waits for ever. This module detects that and
//! marks the directory, so that it is cloned again.

use std::path::Path;
use std::time::{Duration, Instant};

use super::configuration::own_files::OwnFiles;
use super::error::PostgresError;
use super::lineage::{contains, segment};
use super::lsn::{Lsn, timeline_of_segment};
use super::settings::Upstream;
use super::{Server, files, process, tail};

/// Interval of checking a server that is not consistent yet.
const LOOK: Duration = Duration::from_secs(3);
/// The number of checks in a row that must find no progress and no primary at the upstream.
const LOOKS: u32 = 3;
/// Less processor time than this between two checks counts as none.
const IDLE: Duration = Duration::from_millis(200);
/// A copy that gets no further than one WAL file in this time never will, if its primary answers.
const STANDS_STILL: Duration = Duration::from_secs(90);

/// The WAL file in the title of the process that replays, without its timeline.
fn replayed_file(title: &str) -> Option<String> {
    let name = title.split([' ', '\0']).find(|word| timeline_of_segment(word).is_some())?;
    Some(name[8..].to_owned())
}

/// Where the recovery of a rewound server begins, if it has no WAL file with that position.
fn missing_start(data_dir: &Path) -> Result<Option<Lsn>, PostgresError> {
    let path = data_dir.join("backup_label");
    let label = std::fs::read_to_string(&path).map_err(PostgresError::file("read", &path))?;
    let start =
        label.strip_prefix("START WAL LOCATION: ").and_then(|rest| rest.split(' ').next()?.parse().ok());
    let Some(start) = start else { return Ok(None) };
    let (names, size) = tail::listed(&data_dir.join("pg_wal"))?;
    let is_present = names.iter().any(|name| {
        timeline_of_segment(name).is_some_and(|timeline| *name == segment(timeline, start, size))
    });
    Ok((!is_present).then_some(start))
}

impl Server {
    /// Fails for a rewound server that cannot get its first WAL, and marks its directory for replacement.
    ///
    /// It replays from the beginning of the last common checkpoint. `pg_rewind` removes that WAL here if the upstream
    /// has removed it, and still succeeds.
    pub(super) async fn expect_first_wal(&self, upstream: &Upstream) -> Result<(), PostgresError> {
        let data_dir = self.data_dir().to_owned();
        let Some(start) = files::off_thread(move || missing_start(&data_dir)).await? else { return Ok(()) };
        // An upstream that does not answer proves nothing.
        let Ok(Some(name)) = self.unobtainable(upstream, start).await else { return Ok(()) };
        let why = format!(
            "it has removed the WAL file {name}, which this server needs after its rewind, and no archive has it \
             (a higher wal_keep_size prevents that)"
        );
        Err(self.give_up_copy(upstream, why).await)
    }

    /// Fails for a copy that cannot become consistent with its upstream, and marks its directory for
    /// replacement.
    pub async fn expect_reachable(&self, upstream: &Upstream) -> Result<(), PostgresError> {
        let cluster = self.expect_cluster().await?;
        if cluster.consistent {
            return Ok(());
        }
        // A copy of a running primary does not know how far it has to replay.
        if cluster.min_recovery_timeline == 0 {
            return Ok(());
        }
        // An upstream that does not answer proves nothing. Nor does a standby: it may be about to follow a
        // new primary.
        let Ok(facts) = self.ask_primary(upstream).await else { return Ok(()) };
        let Ok(there) = self.lineage_at(upstream, facts.timeline).await else { return Ok(()) };
        if contains(&there, cluster.min_recovery_timeline, cluster.min_recovery_end) {
            return Ok(());
        }
        let (end, timeline) = (cluster.min_recovery_end, cluster.min_recovery_timeline);
        let why = format!(
            "it lacks WAL that this server needs to become consistent, up to {end} on timeline {timeline}"
        );
        Err(self.give_up_copy(upstream, why).await)
    }

    /// Marks the directory for replacement, and returns the error that says so.
    async fn give_up_copy(&self, upstream: &Upstream, why: String) -> PostgresError {
        let settings = self.settings.clone();
        match files::off_thread(move || OwnFiles::save(&settings)).await {
            Ok(_) => PostgresError::Upstream {
                upstream: upstream.clone(),
                what: format!("{why}: this server is copied again"),
            },
            Err(error) => error,
        }
    }

    /// Returns when a started server waits for an upstream that does not answer, that is a standby without the
    /// WAL it needs, or that will never have this WAL. Also when a copy stands still for any other reason.
    pub async fn wait_until_stuck(&self, upstream: &Upstream) -> PostgresError {
        let (mut before, mut looks) = (None, 0);
        let (mut furthest, mut moved_at) = (None, Instant::now());
        loop {
            tokio::time::sleep(LOOK).await;
            let data_dir = self.data_dir().to_owned();
            let now = files::off_thread(move || Ok(process::startup(&data_dir))).await.ok().flatten();
            let file = now.as_ref().and_then(|(title, _)| replayed_file(title));
            if file > furthest || furthest.is_none() {
                (furthest, moved_at) = (file, Instant::now());
            } else if moved_at.elapsed() > STANDS_STILL
                && self.expect_cluster().await.is_ok_and(|cluster| !cluster.consistent)
                && self.ask_primary(upstream).await.is_ok()
            {
                let secs = STANDS_STILL.as_secs();
                let why =
                    format!("for {secs} s this server has got no WAL that it can use to become consistent");
                return self.give_up_copy(upstream, why).await;
            }
            let replays = match (&before, &now) {
                (Some((did, took)), Some((does, takes))) => did != does || *takes > *took + IDLE,
                _ => true,
            };
            before = now;
            // A consistent server can be promoted, so it may wait.
            if replays || self.expect_cluster().await.is_ok_and(|cluster| cluster.consistent) {
                looks = 0;
                continue;
            }
            // Since the start, the upstream may have become primary on another timeline.
            if let Err(lacks @ PostgresError::Upstream { .. }) = self.expect_reachable(upstream).await {
                return lacks;
            }
            // An earlier primary may be a standby by now, without this WAL for ever.
            looks = if self.ask_primary(upstream).await.is_ok() { 0 } else { looks + 1 };
            if looks == LOOKS {
                let what = "it is silent or a standby, and does not send the WAL that this server needs to \
                            become consistent"
                    .into();
                return PostgresError::Upstream { upstream: upstream.clone(), what };
            }
        }
    }
}
