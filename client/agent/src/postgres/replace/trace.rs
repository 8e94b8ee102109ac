//! The comment that a restore leaves in the history of its timeline. PostgreSQL copies it into all later histories, so
//! it reaches the archive, and instances that hear no node.

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use regent_core::ids::Lsn;
use regent_core::postgres::recovered::Branch;

use super::archive::history_in;
use super::backup::Backup;
use super::journal::Journal;
use crate::postgres::error::PostgresError;
use crate::postgres::timelines::path_of;
use crate::postgres::{Server, Upstream, files};

const PREFIX: &str = "# Restore by regent-agent:";
/// The reason that a history gives for every promotion by an agent.
const NO_TARGET: &str = "no recovery target specified";

pub(super) struct Trace {
    /// The timeline that the restore has discarded, and where its own WAL begins.
    pub timeline: u32,
    pub fork: Lsn,
    /// When the old database took no more writes, in microseconds since 1970.
    pub until: i64,
}

impl Trace {
    pub fn parse(line: &str) -> Option<Trace> {
        let mut words = line.strip_prefix(PREFIX)?.split_whitespace();
        Some(Trace {
            timeline: words.next()?.parse().ok()?,
            fork: words.next()?.parse().ok()?,
            until: words.next()?.parse().ok()?,
        })
    }
}

impl Backup<'_> {
    /// The old primary may go on writing for one `lease`, and the new one waits that long.
    async fn leave_trace(&self, lease: Duration) -> Result<(), PostgresError> {
        let wal = self.wal();
        let history = history_in(self.dir, wal.timeline());
        let mut lines: Vec<&str> = history.lines().collect();
        lines.pop_if(|last| last.starts_with(PREFIX)); // of an interrupted attempt
        let journal = Journal::read(self.dir)?;
        let is_recovered = journal.is_some() || lines.last().is_some_and(|last| !last.ends_with(NO_TARGET));
        let (left, fork) = match wal.timelines[..] {
            [.., (left, _), (_, begin)] if is_recovered => (left, begin),
            // A snapshot has gone its own way somewhere in its last file.
            _ => (wal.timeline(), Lsn(wal.end.0 / self.segment * self.segment)),
        };
        let timeline = Branch::discarded_timeline(left, journal.as_ref().and_then(|one| one.live.as_ref()));
        let until = (SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default() + lease).as_micros();
        let trace = format!("{PREFIX} {timeline} {fork} {until}\n");
        lines.push(&trace);
        let text = lines.join("\n");
        let path = path_of(&self.dir.join("pg_wal"), wal.timeline());
        let owner = self.server.settings.run_as;
        files::off_thread(move || files::write_whole(&path, &text, owner)).await
    }
}

impl Server {
    pub(super) async fn trace_restore(&self, dir: &Path, lease: Duration) -> Result<(), PostgresError> {
        self.open_backup(dir).await?.leave_trace(lease).await
    }

    /// All timelines from this one up to `own` came after the last restore.
    pub(crate) async fn first_timeline_since_restore(&self, own: u32) -> Result<u32, PostgresError> {
        let dir = self.data_dir().to_owned();
        let history = files::off_thread(move || Ok(history_in(&dir, own))).await?;
        Ok(history.lines().rev().find_map(Trace::parse).map_or(1, |trace| own.min(trace.timeline + 1)))
    }

    /// Fails if the upstream comes from a restore that the agent has not heard of. A rewind would destroy the old data,
    /// which the copy after a restore keeps. `logged` is the newest timeline according to the agent's state of the log.
    pub(crate) async fn expect_no_unheard_restore(
        &self,
        upstream: &Upstream,
        (here, there): (u32, u32),
        logged: Option<u32>,
    ) -> Result<(), PostgresError> {
        if logged.is_none_or(|logged| there <= logged) {
            return Ok(());
        }
        // Timeline 1 has no history, except for a trace that a standby may have fetched from this upstream.
        let own = if here == 1 { String::new() } else { self.local_history(here).await? };
        let theirs = self.history_at(upstream, there).await?;
        if theirs.lines().any(|line| line.starts_with(PREFIX) && !own.contains(line)) {
            let what = "it was restored from a backup, so this instance keeps its data until the nodes order a copy. If \
                its region was given up, run `regent rejoin`";
            return Err(PostgresError::Upstream { upstream: upstream.clone(), what: what.to_owned() });
        }
        Ok(())
    }
}
