//! Speeds up a promotion from outside, and times its phases. If any of this fails, the promotion only takes longer.
//!
//! The startup process does all the work. It needs tens of milliseconds of CPU time to copy a WAL segment, and would
//! otherwise get the same share as each session that logs in.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use regent_runtime::priority;
use tokio_postgres::types::PgLsn;

use super::Server;
use super::files::entries;
use super::lineage::segment;
use super::lsn::{Lsn, timeline_of_segment};
use super::process::works_in;
use super::temporary::hold_open;
use crate::postgres::columns::Columns;

const STARTUP: &str = "select (select pid from pg_stat_get_activity(null) where backend_type = 'startup'), \
    pg_last_wal_replay_lsn()";
/// The resolution of the phases.
const POLL: Duration = Duration::from_millis(4);
/// Removed segments are freed after the first commits.
const HOLD_SEGMENTS: Duration = Duration::from_secs(3);
/// Each session beyond these delays the upkeep after a promotion, up to a limit.
const FEW_SESSIONS: i32 = 25;
const PER_SESSION: Duration = Duration::from_millis(20);
const LONGEST_RESUMPTION: Duration = Duration::from_millis(1500);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Phase {
    /// Replays the WAL that was received.
    Replay,
    /// Stops the WAL receiver, and resets unlogged relations.
    Reset,
    /// Copies and flushes the first segment of the new timeline.
    Segment,
    /// Writes the history and the control file, and recycles or preallocates later segments.
    Finish,
}

impl Phase {
    /// Goes by the files of the startup process. Between two of them, this may return an earlier phase.
    fn of(data_dir: &Path, startup: i32) -> Phase {
        if !data_dir.join("standby.signal").exists() {
            Phase::Finish
        } else if data_dir.join(format!("pg_wal/xlogtemp.{startup}")).exists() {
            Phase::Segment
        } else if data_dir.join("promote").exists() {
            Phase::Replay
        } else {
            Phase::Reset
        }
    }
}

/// Where the time of one promotion went.
pub(crate) struct Promotion {
    phase: Phase,
    counted_until: Instant,
    spent: [Duration; 4],
    is_prioritized: bool,
}

impl Promotion {
    pub(crate) fn begin() -> Promotion {
        Promotion {
            phase: Phase::Replay,
            counted_until: Instant::now(),
            spent: Default::default(),
            is_prioritized: false,
        }
    }

    fn reach(&mut self, phase: Phase, now: Instant) {
        self.spent[self.phase as usize] += now - self.counted_until;
        self.counted_until = now;
        self.phase = self.phase.max(phase);
    }

    pub(crate) fn log_end(mut self) {
        self.reach(Phase::Finish, Instant::now());
        let total_ms = self.spent.iter().sum::<Duration>().as_millis() as u64;
        let [replay_ms, reset_ms, segment_ms, finish_ms] = self.spent.map(|spent| spent.as_millis() as u64);
        let prioritized = self.is_prioritized;
        tracing::info!(
            total_ms,
            replay_ms,
            reset_ms,
            segment_ms,
            finish_ms,
            prioritized,
            "PostgreSQL was promoted"
        );
    }
}

impl Server {
    /// Runs beside a promotion that was requested.
    pub(crate) async fn assist(&self, promotion: &mut Promotion) -> Infallible {
        // These queries must end with the replay. The end of recovery invalidates their plans, and the observation
        // that opens the gate would wait while they are planned again.
        let startup = tokio::select! {
            biased;
            startup = self.until_copying(promotion) => startup,
            never = self.free_replay() => match never {},
            never = self.end_late_receiver() => match never {},
        };
        loop {
            self.note_phase(promotion, startup).await;
        }
    }

    /// Returns the startup process when it is seen to copy the segment. Its raised priority ends with it.
    async fn until_copying(&self, promotion: &mut Promotion) -> i32 {
        let Some((startup, current)) = self.startup_process().await else {
            return std::future::pending().await;
        };
        promotion.is_prioritized = prioritize(startup, self.data_dir());
        if works_in(startup, self.data_dir()).unwrap_or(false) {
            // The postmaster passes the request on with this signal, but may first have to signal every backend.
            let _ = kill(Pid::from_raw(startup), Signal::SIGUSR2);
        }
        let pg_wal = self.pg_wal();
        drop(hold_open(move || segments_after(pg_wal, &current), HOLD_SEGMENTS));
        while promotion.phase != Phase::Segment {
            self.note_phase(promotion, startup).await;
        }
        startup
    }

    async fn note_phase(&self, promotion: &mut Promotion, startup: i32) {
        let data_dir = self.data_dir().to_owned();
        if let Ok(phase) = tokio::task::spawn_blocking(move || Phase::of(&data_dir, startup)).await {
            promotion.reach(phase, Instant::now());
        }
        tokio::time::sleep(POLL).await;
    }

    /// Many sessions need longer for their first commits, and a checkpoint would take their CPU time and disk.
    pub(crate) async fn let_sessions_resume(&self) {
        const SESSIONS: &str =
            "select count(*)::int from pg_stat_get_activity(null) where backend_type = 'client backend'";
        let count =
            self.query(|session| async move { Ok(session.row(SESSIONS, &[]).await?.column::<i32>(0)) });
        let further = u32::try_from(count.await.unwrap_or(0) - FEW_SESSIONS).unwrap_or(0);
        tokio::time::sleep((PER_SESSION * further).min(LONGEST_RESUMPTION)).await;
    }

    /// Its pid, and the name of the segment that it replays, without the timeline.
    async fn startup_process(&self) -> Option<(i32, String)> {
        let answer =
            self.query(|session| async move { Ok((session.row(STARTUP, &[]).await?, session.wal_segment)) });
        let (row, size) = answer.await.ok()?;
        let replayed = Lsn(row.column::<Option<PgLsn>>(1)?.into());
        Some((row.column::<Option<i32>>(0)?, segment(0, replayed, size).split_off(8)))
    }

    /// Gives a backend the agent's CPU priority, and returns whether it rose.
    pub(crate) fn prioritize_backend(&self, pid: i32) -> bool {
        prioritize(pid, &self.settings().data_dir)
    }
}

/// Gives a process of the server the agent's CPU priority, and returns whether it rose.
pub(super) fn prioritize(pid: i32, data_dir: &Path) -> bool {
    works_in(pid, data_dir).unwrap_or(false) && priority::share_with(pid)
}

/// The recycled segments, up to `max_wal_size`. A promotion keeps ten and removes the others, one after the other.
fn segments_after(pg_wal: PathBuf, current: &str) -> Vec<PathBuf> {
    let later = entries(pg_wal).filter(|path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        timeline_of_segment(&name).is_some() && name.get(8..) > Some(current)
    });
    later.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn phases_follow_the_files_and_never_go_back() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("pg_wal")).unwrap();
        let mut promotion = Promotion::begin();
        for files in [
            &["standby.signal", "promote", "pg_wal/xlogtemp.8"][..],
            &["standby.signal"],
            &["standby.signal", "pg_wal/xlogtemp.7"],
            &["standby.signal"],
            &["pg_wal/xlogtemp.7"],
            &[],
        ] {
            files.iter().for_each(|file| fs::write(dir.path().join(file), "").unwrap());
            promotion.reach(Phase::of(dir.path(), 7), promotion.counted_until + POLL);
            files.iter().for_each(|file| fs::remove_file(dir.path().join(file)).unwrap());
        }
        assert_eq!(promotion.spent, [POLL * 2, POLL, POLL * 2, POLL]);
    }

    #[test]
    fn only_later_segments_are_held() {
        let dir = tempfile::tempdir().unwrap();
        let later = "000000010000000100000000";
        for name in ["000000030000000000000004", "000000030000000000000005", "00000003.history", later] {
            fs::write(dir.path().join(name), "").unwrap();
        }
        assert_eq!(segments_after(dir.path().to_owned(), "0000000000000005"), [dir.path().join(later)]);
    }
}
