//! Reads the end of other standbys' WAL, over SQL connections that are opened in advance.
//!
//! A statement needs one round trip and no WAL sender, and confirms nothing. But an idle TCP connection starts slowly,
//! with about 14 kB in its first round trip. So several connections, the *lanes*, take the pages in turns.

use super::libpq::{Connection, Library};
use crate::postgres::{WalPiece, WalRange};
use regent_core::ids::InstanceName;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, TryRecvError, sync_channel};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// For all sources together. Each counts for the `max_connections` of its source.
const MOST_LANES: usize = 8;
/// A source gets one lane, and another for each of these in its round trip, or a part of it.
const DISTANCE_PER_LANE: Duration = Duration::from_millis(20);
const PAGE: u64 = 8192;
/// The pages in one answer to the agent, and those that may wait for it.
const PAGES_PER_ANSWER: usize = 32;
const PAGES_WAITING: usize = 256;
/// The time between two checks of an idle connection.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const AFTER_EMPTY_READ: Duration = Duration::from_millis(20);
const AFTER_FAILURE: Duration = Duration::from_secs(2);
/// What precedes the first row of a binary COPY: a signature, no flags and no extension.
const COPY_HEADER: &[u8] = b"PGCOPY\n\xFF\r\n\0\0\0\0\0\0\0\0\0";

/// A thread for each lane. They end soon after this is dropped.
pub(super) struct Readers {
    pub(super) sources: BTreeMap<InstanceName, String>,
    lanes: Vec<SyncSender<WalRange>>,
    pieces: Receiver<WalPiece>,
}

impl Readers {
    pub(super) fn start(library: &Library, sources: BTreeMap<InstanceName, String>) -> Readers {
        let (sender, pieces) = sync_channel(PAGES_WAITING);
        let most = MOST_LANES.div_ceil(sources.len().max(1)) as u64;
        let mut lanes = Vec::new();
        for (source, conninfo) in &sources {
            let count: Arc<OnceLock<u64>> = Arc::default();
            let connected: Arc<AtomicU32> = Arc::default();
            let held: Arc<AtomicU64> = Arc::default();
            for number in 0..most {
                let (requests, ranges) = sync_channel(0);
                let lane = Lane {
                    source: source.clone(),
                    number,
                    most,
                    count: count.clone(),
                    connected: connected.clone(),
                    held: held.clone(),
                    ranges,
                    pieces: sender.clone(),
                };
                let (library, conninfo) = (library.clone(), conninfo.clone());
                std::thread::spawn(move || lane.run(&library, &conninfo));
                lanes.push(requests);
            }
        }
        Readers { sources, lanes, pieces }
    }

    /// Has the idle lanes read this range, and returns what has arrived. It never waits.
    pub(super) fn read(&self, range: Option<WalRange>) -> Vec<WalPiece> {
        if let Some(range) = range {
            for lane in &self.lanes {
                let _ = lane.try_send(range); // a busy lane takes a later request
            }
        }
        self.pieces.try_iter().take(PAGES_PER_ANSWER).collect()
    }
}

struct Lane {
    source: InstanceName,
    number: u64,
    most: u64,
    /// The first lane of the source sets this, when it knows the distance.
    count: Arc<OnceLock<u64>>,
    /// A bit for each lane of the source that has a connection.
    connected: Arc<AtomicU32>,
    /// The end of the source's WAL in the last answer to any of its lanes, or 0 if that was not ahead.
    held: Arc<AtomicU64>,
    ranges: Receiver<WalRange>,
    pieces: SyncSender<WalPiece>,
}

/// A lane reads the pages whose number leaves the remainder `turn` when divided by `lanes`.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Share {
    turn: u32,
    lanes: u32,
}

impl Lane {
    fn share(&self) -> Share {
        let own = 1_u32 << self.number;
        let connected = self.connected.load(Ordering::Relaxed) | own;
        Share { turn: (connected & (own - 1)).count_ones(), lanes: connected.count_ones() }
    }

    fn run(&self, library: &Library, conninfo: &str) {
        while self.number > 0 && self.count.get().is_none() {
            if self.ranges.recv_timeout(CHECK_INTERVAL) == Err(RecvTimeoutError::Disconnected) {
                return;
            }
        }
        if self.count.get().is_some_and(|count| self.number >= *count) {
            return;
        }
        let mut is_quiet = self.number > 0;
        while let Err(why) = self.read_ranges(library, conninfo) {
            self.connected.fetch_and(!(1 << self.number), Ordering::Relaxed);
            if !std::mem::replace(&mut is_quiet, true) {
                tracing::info!("the relay cannot read the WAL of {}, and keeps trying: {why}", self.source);
            }
            std::thread::sleep(AFTER_FAILURE);
            if self.ranges.try_recv() == Err(TryRecvError::Disconnected) {
                return;
            }
        }
    }

    /// Serves requests over one connection, until that fails or the lane is not needed any more.
    fn read_ranges(&self, library: &Library, conninfo: &str) -> Result<(), String> {
        let mut connection = Connection::open_for_sql(library, conninfo)?;
        let asked = Instant::now();
        connection.run("select 1")?;
        let wanted = 1 + asked.elapsed().as_nanos().div_ceil(DISTANCE_PER_LANE.as_nanos()) as u64;
        self.count.get_or_init(|| wanted.min(self.most));
        let mut share = self.share();
        // An empty read fills the caches of the session, and shows missing privileges before a failover does.
        let mut rest = WalRange { segment: PAGE, ..WalRange::default() };
        connection.copy_out(&share.statement(&rest), |_| {})?;
        self.connected.fetch_or(1 << self.number, Ordering::Relaxed);
        let mut last_read = None;
        let mut read_at = Instant::now();
        loop {
            let range = match self.ranges.recv_timeout(CHECK_INTERVAL) {
                Ok(range) => range,
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
                Err(RecvTimeoutError::Timeout) if connection.is_open() => continue,
                Err(RecvTimeoutError::Timeout) => return Err("it has closed the connection".to_owned()),
            };
            // A new share includes earlier pages that another lane may never have read.
            let earlier = std::mem::replace(&mut share, self.share());
            // Each statement takes CPU time from a server that may be promoted, so one lane looks for news.
            let is_unchanged = last_read == Some((range, share, self.held.load(Ordering::Relaxed)));
            if is_unchanged && share.turn > 0 && read_at.elapsed() < CHECK_INTERVAL {
                continue;
            }
            let is_continued = range.round == rest.round && share == earlier;
            let from = if is_continued { range.from.max(rest.from) } else { range.from };
            rest = WalRange { from, ..range };
            let mut end = 0;
            connection.copy_out(&share.statement(&rest), |row| {
                let Some((held, start, bytes)) = parse_row(row) else { return };
                end = held;
                rest.from = start.saturating_add(bytes.len() as u64);
                self.send(range.round, held, start, bytes);
            })?;
            self.held.store(end, Ordering::Relaxed);
            last_read = Some((range, share, end));
            read_at = Instant::now();
            if end == 0 {
                self.send(range.round, 0, from, &[]);
            }
            if rest.from == from {
                std::thread::sleep(AFTER_EMPTY_READ);
            }
        }
    }

    fn send(&self, round: u64, held: u64, start: u64, bytes: &[u8]) {
        let piece = WalPiece { source: self.source.clone(), round, held, start, bytes: bytes.to_vec() };
        let _ = self.pieces.send(piece); // this fails only when the lane is about to end
    }
}

impl Share {
    /// Returns a row without WAL and then these pages, if the server is a standby of the same system with more flushed
    /// WAL. A standby's position is on its newest timeline, so files of a later one are looked for after reading it.
    fn statement(self, range: &WalRange) -> String {
        let WalRange { system_id, timeline, segment, from, flushed, to, .. } = *range;
        let Share { turn, lanes } = self;
        let system_id = system_id.cast_signed();
        format!(
            "copy (with own as materialized (
               select (greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn(), '0/0') - pg_lsn '0/0')::int8 as held
               from pg_control_system() where system_identifier = {system_id} and pg_is_in_recovery()
             ), ahead as materialized (
               select held, least(held, {to}) as flushed from own where held > {flushed} and not exists(
                 select from pg_ls_dir('pg_wal', true, false) as file
                 where held > 0 and file collate \"C\" ~ '^[0-9A-F]{{24}}$'
                   and left(file, 8) collate \"C\" > '{timeline:08X}' offset 0)
             )
             select int8send(held) || int8send({from}::int8) from ahead
             union all
             select int8send(held) || int8send(start) || pg_read_binary_file('pg_wal/{timeline:08X}' || upper(
                 lpad(to_hex(start >> 32), 8, '0') || lpad(to_hex((start & 4294967295) / {segment}), 8, '0')),
               start % {segment}, least((page + 1) * {PAGE}, flushed) - start, true)
             from ahead, generate_series({from} / {PAGE}, (flushed - 1) / {PAGE}) as page,
               greatest(page * {PAGE}, {from}) as start
             where flushed > {from} and page % {lanes} = {turn}) to stdout (format binary)"
        )
    }
}

/// The end of the source's WAL, the position of a page, and its bytes. `None` for the end of the COPY, and
/// for the null of a missing file.
fn parse_row(row: &[u8]) -> Option<(u64, u64, &[u8])> {
    // The number of columns and the length of the value come first.
    let value = row.strip_prefix(COPY_HEADER).unwrap_or(row).get(6..)?;
    let (held, page) = value.split_first_chunk::<8>()?;
    let (start, bytes) = page.split_first_chunk::<8>()?;
    Some((u64::from_be_bytes(*held), u64::from_be_bytes(*start), bytes))
}
