//! The Raft traffic between nodes: one gRPC service, and three connections to each peer.
//!
//! Votes and heartbeats, the log, and snapshots each have their own connection. On a shared one, a lost
//! packet or a large message delays everything after it, and a late heartbeat causes an election.
//!
//! Every message names its cluster, its sender, its addressee, and both incarnations. A wrong address in a
//! configuration must not mix two clusters. A node that lost its disk must not vote again as if it had not.

mod client;
mod server;
pub mod wire;

pub use client::{Network, Unanswered, check_addr};
pub use regent_proto::raft::raft_server::{Raft as RaftService, RaftServer};
pub use server::Server;

use regent_proto::raft::Envelope;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The largest message of the service, in bytes: some dozen of the largest entries, as JSON.
pub const MAX_MESSAGE: usize = 16 << 20;
/// The size of the chunks of a snapshot, in bytes.
pub const CHUNK: usize = 256 << 10;
/// The largest snapshot that a node accepts, in bytes.
pub const MAX_SNAPSHOT: usize = 256 << 20;

/// How a node identifies itself to its peers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    pub cluster: String,
    pub node: u64,
    pub incarnation: u64,
}

impl Address {
    /// Wraps a message for another node. `to_incarnation` is 0 if that node was never heard.
    fn envelope(
        &self,
        to: u64,
        to_incarnation: u64,
        payload: &impl Serialize,
    ) -> Result<Envelope, serde_json::Error> {
        Ok(Envelope {
            cluster: self.cluster.clone(),
            from: self.node,
            to,
            to_incarnation,
            incarnation: self.incarnation,
            payload: serde_json::to_vec(payload)?,
            ..Envelope::default()
        })
    }

    /// Whether a message from `envelope.from` was meant for this node.
    fn check(&self, envelope: &Envelope) -> Result<(), Misdirected> {
        if envelope.cluster != self.cluster {
            let (expected, got) = (self.cluster.clone(), envelope.cluster.clone());
            return Err(Misdirected::Cluster { from: envelope.from, expected, got });
        }
        if envelope.to != self.node {
            return Err(Misdirected::Node { from: envelope.from, expected: self.node, got: envelope.to });
        }
        if envelope.to_incarnation != 0 && envelope.to_incarnation != self.incarnation {
            let (expected, got) = (self.incarnation, envelope.to_incarnation);
            return Err(Misdirected::Former { from: envelope.from, expected, got });
        }
        Ok(())
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Misdirected {
    #[error(
        "message from node {from}: expected cluster {expected:?}, got {got:?}; correct the addresses in its configuration"
    )]
    Cluster {
        from: u64,
        /// This node's cluster.
        expected: String,
        got: String,
    },
    #[error(
        "message from node {from}: this is node {expected}, it was meant for node {got}; correct the addresses in its configuration"
    )]
    Node {
        from: u64,
        /// This node.
        expected: u64,
        got: u64,
    },
    /// The message is for this node as it was before it lost its disk. If the node took the log from its
    /// peers, it would vote and promise as if it had never done so before.
    #[error(
        "message from node {from}: this is incarnation {expected:016x}, it was meant for {got:016x}: this node has lost its disk and \
         must not come back under its id; remove it and add a new node under an id that was never used"
    )]
    Former {
        from: u64,
        /// The incarnation of this node.
        expected: u64,
        /// The incarnation that the sender knows.
        got: u64,
    },
    /// The sender has lost its disk, and with it what it promised.
    #[error(
        "message from node {from}: expected incarnation {expected:016x}, got {got:016x}: the node has lost its disk and \
         must not come back under this id; remove it and add a new node under an id that was never used"
    )]
    Incarnation {
        from: u64,
        /// The incarnation that this node saw first.
        expected: u64,
        got: u64,
    },
}

fn open<T: DeserializeOwned>(envelope: &Envelope) -> Result<T, serde_json::Error> {
    serde_json::from_slice(&envelope.payload)
}
