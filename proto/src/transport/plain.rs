//! The peers without TLS, while that is optional. The status lists them, because they still have to move over.
//!
//! Some programs connect only for a moment, once an hour. So a peer is remembered for a day after its last connection.

use super::identity::Process;
use crate::lock::Lock;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

/// How long a peer is remembered after its last connection.
const MEMORY: Duration = Duration::from_secs(86_400);
/// The most peers that are remembered. The latest ones stay, so the list is empty only if there were none.
const MOST: usize = 256;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PlainPeer {
    /// The node or agent that it says it is. Other clients say nothing.
    pub process: Option<Process>,
    pub address: IpAddr,
}

/// A connection without TLS. It is open as long as its peer's [`Caller`](super::Caller) exists.
#[derive(Debug)]
pub(super) struct PlainConnection {
    address: IpAddr,
    /// The node or agent that the peer says it is, as soon as it has said so.
    pub process: OnceLock<Process>,
}

#[derive(Default)]
pub(super) struct PlainPeers(Mutex<Known>);

#[derive(Default)]
struct Known {
    open: Vec<Arc<PlainConnection>>,
    /// The peers whose connections have ended, and when that was noticed.
    ended: BTreeMap<PlainPeer, Instant>,
}

impl PlainPeers {
    pub fn add(&self, address: IpAddr) -> Arc<PlainConnection> {
        let connection = Arc::new(PlainConnection { address, process: OnceLock::new() });
        let mut known = self.0.locked();
        known.update(Instant::now());
        known.open.push(connection.clone());
        connection
    }

    /// All peers, each with the time since its last connection. That is zero while it is connected.
    pub fn seen(&self, now: Instant) -> BTreeMap<PlainPeer, Duration> {
        let mut known = self.0.locked();
        known.update(now);
        let ended = known.ended.iter().map(|(peer, at)| (peer.clone(), now.saturating_duration_since(*at)));
        let open = known.open.iter().map(|connection| (connection.peer(), Duration::ZERO));
        ended.chain(open).collect()
    }
}

impl Known {
    /// Notes which connections have ended, and forgets old ones.
    fn update(&mut self, now: Instant) {
        let ended = self.open.extract_if(.., |connection| Arc::strong_count(connection) == 1);
        self.ended.extend(ended.map(|connection| (connection.peer(), now)));
        self.ended.retain(|_, at| now.saturating_duration_since(*at) < MEMORY);
        while self.ended.len() > MOST
            && let Some(oldest) = self.ended.iter().min_by_key(|(_, at)| **at).map(|(peer, _)| peer.clone())
        {
            self.ended.remove(&oldest);
        }
    }
}

impl PlainConnection {
    fn peer(&self) -> PlainPeer {
        PlainPeer { process: self.process.get().cloned(), address: self.address }
    }
}
