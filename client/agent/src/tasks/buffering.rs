//! Fills the buffer with WAL of other standbys when the primary may be lost. `AwaitedWal` decides whether a promotion
//! waits for it.

use super::{AFTER_FAILED_RELAY, LOOK_AT_RELAY, Runner, Tasks};
use crate::postgres::{BufferedWal, PostgresError, WalPieces, WalRange};
use regent_core::agent::{AwaitedWal, BufferBase, Event, Upstream, WalProgress};
use regent_core::ids::Lsn;
use regent_core::message::ToAgent;
use regent_proto::lock::Lock;
use regent_runtime::task;
use std::sync::{Arc, Mutex, Once};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// For how long after a sign of the primary's loss WAL is requested, and answers are collected.
const REQUEST_FOR: Duration = Duration::from_millis(100);
const COLLECT_FOR: Duration = Duration::from_millis(600);
const COLLECT_INTERVAL: Duration = Duration::from_millis(10);
/// The core names no sources during a vote or a promotion. Their connections stay for this long.
const KEEP_SOURCES: Duration = Duration::from_secs(5);
/// After a promotion, the exits of their backends would take CPU time from the sessions that resume.
const KEEP_UNUSED_SOURCES: Duration = Duration::from_secs(2);

pub(super) struct Buffering {
    state: Mutex<State>,
    changed: Notify,
    started: Once,
}

impl Buffering {
    pub(super) fn new() -> Buffering {
        Buffering { state: Mutex::default(), changed: Notify::new(), started: Once::new() }
    }

    fn request(&self) {
        let now = Instant::now();
        let mut state = self.state.locked();
        let pause = state.late_at.replace(now).map_or(Duration::MAX, |at| now.duration_since(at));
        if pause >= COLLECT_FOR {
            state.progress.ask(crate::now());
        }
        if pause >= REQUEST_FOR {
            self.changed.notify_one();
        }
    }

    /// Returns at once unless this standby is known to be behind.
    async fn until_filled(&self) {
        let began = Instant::now();
        let mut awaited = AwaitedWal::since(crate::now());
        while self.is_filling(&mut awaited) {
            self.request();
            tokio::time::sleep(COLLECT_INTERVAL).await;
        }
        let waited = began.elapsed();
        if waited >= COLLECT_INTERVAL {
            tracing::info!(total_ms = waited.as_millis() as u64, "waited for the WAL of other standbys");
        }
        let buffered = self.end();
        let mut state = self.state.locked();
        state.late_at = None;
        state.promoted_round = Some(state.round);
        if let Some(range) = state.range
            && let Some((source, bytes)) = state.progress.missing(range.flushed.max(buffered))
        {
            tracing::warn!(
                bytes,
                "{source} has WAL that did not arrive in time: if this instance is promoted without it, that standby \
                 is rewound"
            );
        }
    }

    fn is_filling(&self, awaited: &mut AwaitedWal) -> bool {
        let mut state = self.state.locked();
        let Some(range) = state.range else { return false };
        if state.late_at.is_none_or(|at| at.elapsed() >= COLLECT_FOR) {
            state.progress.ask(crate::now());
        }
        let buffered =
            state.wal.as_ref().filter(|wal| wal.range.round == range.round).map_or(0, |wal| wal.end());
        awaited.goes_on(
            &state.progress,
            state.sources.len(),
            range.flushed.max(buffered)..range.to,
            crate::now(),
        )
    }

    fn end(&self) -> u64 {
        self.wal().map_or(0, |wal| wal.end())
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
    /// When the core last named any.
    named_at: Option<Instant>,
    is_streaming: bool,
    /// The round of the last promotion, which ends the stream itself.
    promoted_round: Option<u64>,
    /// Counts how often all WAL that was read became invalid.
    round: u64,
    range: Option<WalRange>,
    late_at: Option<Instant>,
    progress: WalProgress,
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
            state.progress = WalProgress::default();
            state.late_at = None;
        }
        state.range = base.and_then(|base| WalRange::after(base, state.round));
        let keep_for = if base.is_some() { KEEP_SOURCES } else { KEEP_UNUSED_SOURCES };
        if !sources.is_empty() {
            state.named_at = Some(Instant::now());
        } else if state.named_at.is_some_and(|at| at.elapsed() < keep_for) {
            return;
        }
        if state.sources != sources {
            state.sources = sources;
            buffering.changed.notify_one();
            buffering.started.call_once(|| {
                task::auxiliary("WAL buffer", self.runner.clone().fill_buffer());
            });
        }
    }

    /// Requests WAL when a witness calls the primary late, or the stream from it breaks.
    pub fn watch_primary(&self, event: &Event) {
        let buffering = &self.runner.buffering;
        let may_be_lost = match event {
            Event::Heard(_, ToAgent::Heard { ahead, is_primary_late, .. }) => {
                buffering.state.locked().progress.hear_of_primary(ahead.0);
                *is_primary_late
            }
            Event::Observed(seen) => {
                let mut state = buffering.state.locked();
                let was_streaming = std::mem::replace(&mut state.is_streaming, seen.streaming);
                was_streaming && !seen.streaming && state.promoted_round != Some(state.round)
            }
            _ => false,
        };
        if may_be_lost {
            buffering.request();
        }
    }

    /// The end of the WAL that a promotion would append, or 0.
    pub fn buffered(&self) -> Lsn {
        Lsn(self.runner.buffering.end())
    }
}

impl Runner {
    async fn fill_buffer(self: Arc<Self>) {
        let Some(relay) = &self.relay else { return };
        let mut pieces = WalPieces::default();
        loop {
            let State { sources, range, late_at, .. } = self.buffering.state.locked().clone();
            let age = late_at.map_or(Duration::MAX, |at| at.elapsed());
            let pause = if age < COLLECT_FOR && range.is_some() && !sources.is_empty() {
                COLLECT_INTERVAL
            } else {
                LOOK_AT_RELAY
            };
            let conninfos = sources
                .iter()
                .filter_map(|of| {
                    Some((of.instance.clone(), self.server.reader_conninfo(&self.route(of).ok()?)))
                })
                .collect();
            let request = if age < REQUEST_FOR { range } else { None };
            match (relay.read(conninfos, request).await, range) {
                (Some(arrived), Some(range)) if !arrived.is_empty() => {
                    let wal = self.server.choose_buffer(pieces.join(range, arrived.clone())).await;
                    let mut state = self.buffering.state.locked();
                    state.wal = wal.map(Arc::new);
                    let round = state.round;
                    for piece in arrived.iter().filter(|piece| piece.round == round) {
                        state.progress.add(&piece.source, piece.held, !piece.bytes.is_empty(), crate::now());
                    }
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
        if self.relay.is_some() {
            self.buffering.until_filled().await;
        }
        let Some(wal) = self.buffering.wal() else { return Ok(()) };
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
