//! Fills the buffer with WAL of other standbys while the primary is late. A promotion takes what is there, and waits
//! neither for this task nor for the relay.

use super::{AFTER_FAILED_RELAY, LOOK_AT_RELAY, Runner, Tasks};
use crate::postgres::{BufferedWal, PostgresError, WalPieces, WalRange};
use regent_core::agent::{BufferBase, Upstream};
use regent_core::ids::Lsn;
use regent_proto::lock::Lock;
use regent_runtime::task;
use std::sync::{Arc, Mutex, Once};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// For how long after a witness has called the primary late WAL is requested, and answers are collected.
const REQUEST_FOR: Duration = Duration::from_millis(100);
const COLLECT_FOR: Duration = Duration::from_millis(600);
const COLLECT_INTERVAL: Duration = Duration::from_millis(10);

pub(super) struct Buffering {
    state: Mutex<State>,
    changed: Notify,
    started: Once,
}

impl Buffering {
    pub(super) fn new() -> Buffering {
        Buffering { state: Mutex::default(), changed: Notify::new(), started: Once::new() }
    }

    /// The buffer, if it is still valid and has more than PostgreSQL.
    fn wal(&self) -> Option<Arc<BufferedWal>> {
        let state = self.state.locked();
        let range = state.range?;
        state.wal.clone().filter(|wal| wal.range.round == range.round && wal.end() > range.flushed)
    }
}

#[derive(Default, Clone)]
struct State {
    sources: Vec<Upstream>,
    /// Counts how often all WAL that was read became invalid.
    round: u64,
    range: Option<WalRange>,
    late_at: Option<Instant>,
    /// When the last WAL arrived, usable or not.
    arrived_at: Option<Instant>,
    wal: Option<Arc<BufferedWal>>,
}

impl Tasks {
    /// Stays connected to these standbys, to read the WAL after `base`.
    pub fn prepare_buffer(&self, sources: Vec<Upstream>, base: Option<BufferBase>) {
        let buffering = &self.runner.buffering;
        let mut state = buffering.state.locked();
        let is_continued = state.range.zip(base).is_some_and(|(range, base)| {
            (range.system_id, range.timeline) == (base.system_id, base.timeline)
                && range.flushed <= base.flushed.0
        });
        if !is_continued {
            state.round += 1;
        }
        state.range = base.and_then(|base| WalRange::after(base, state.round));
        if state.sources != sources {
            state.sources = sources;
            buffering.changed.notify_one();
            buffering.started.call_once(|| {
                task::auxiliary("WAL buffer", self.runner.clone().fill_buffer());
            });
        }
    }

    /// A witness says that the primary is late.
    pub fn request_wal(&self) {
        let buffering = &self.runner.buffering;
        let before = buffering.state.locked().late_at.replace(Instant::now());
        if before.is_none_or(|at| at.elapsed() >= REQUEST_FOR) {
            buffering.changed.notify_one();
        }
    }

    /// The end of the WAL that a promotion would append, or 0.
    pub fn buffered(&self) -> Lsn {
        Lsn(self.runner.buffering.wal().map_or(0, |wal| wal.end()))
    }
}

impl Runner {
    async fn fill_buffer(self: Arc<Self>) {
        let Some(relay) = &self.relay else { return };
        let mut pieces = WalPieces::default();
        loop {
            let State { sources, range, late_at, .. } = self.buffering.state.locked().clone();
            let age = late_at.map_or(Duration::MAX, |at| at.elapsed());
            let pause =
                if age < COLLECT_FOR && !sources.is_empty() { COLLECT_INTERVAL } else { LOOK_AT_RELAY };
            let conninfos = sources
                .iter()
                .filter_map(|of| {
                    Some((of.instance.clone(), self.server.reader_conninfo(&self.route(of).ok()?)))
                })
                .collect();
            let request = if age < REQUEST_FOR { range } else { None };
            match (relay.read(conninfos, request).await, range) {
                (Some(arrived), Some(range)) if !arrived.is_empty() => {
                    let wal = self.server.choose_buffer(pieces.join(range, arrived)).await;
                    let mut state = self.buffering.state.locked();
                    state.wal = wal.map(Arc::new);
                    state.arrived_at = Some(Instant::now());
                }
                (Some(_), _) => {
                    let _ = tokio::time::timeout(pause, self.buffering.changed.notified()).await;
                }
                (None, _) => tokio::time::sleep(AFTER_FAILED_RELAY).await,
            }
        }
    }

    /// The first step of a promotion.
    pub(super) async fn append_buffered(&self) -> Result<(), PostgresError> {
        let Some(wal) = self.buffering.wal() else {
            let State { late_at, arrived_at, .. } = *self.buffering.state.locked();
            if late_at.is_some_and(|at| at.elapsed() < COLLECT_FOR) {
                let last_arrival_ms = arrived_at.map(|at| at.elapsed().as_millis() as u64);
                tracing::info!(last_arrival_ms, "no other standby has sent WAL that this instance lacks");
            }
            return Ok(());
        };
        let began = Instant::now();
        let bytes = self.server.append_wal(wal.clone()).await?;
        let total_ms = began.elapsed().as_millis() as u64;
        if bytes > 0 {
            tracing::info!(bytes, total_ms, "appended the WAL that only {} had", wal.source);
        } else {
            tracing::warn!(
                "the buffered WAL of {} was not appended: if this instance lacks it, that standby is rewound",
                wal.source
            );
        }
        Ok(())
    }
}
