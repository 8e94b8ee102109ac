//! The streams to the other nodes. A stream begins when a node is added while this node runs, and ends when
//! that node is removed.

use super::peer_stream::PeerStream;
use super::peers::Peers;
use crate::config::Config;
use crate::membership;
use crate::node::{Handle, Input, Outbox};
use crate::raft::{Raft, Settings};
use regent_core::ids::NodeId;
use regent_core::log::level::Level;
use regent_proto::convert::NodeHello;
use regent_runtime::task;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

pub struct PeerStreams {
    config: Arc<Config>,
    settings: Settings,
    peers: Arc<Peers>,
    node: Handle,
    outboxes: BTreeMap<NodeId, Arc<Outbox>>,
    /// The address of each node, and the guard that ends its stream when dropped.
    open: BTreeMap<NodeId, (String, DropGuard)>,
    tasks: TaskTracker,
}

impl PeerStreams {
    /// `outboxes` has the messages for the nodes that were known at the start.
    pub fn new(
        config: Arc<Config>,
        settings: Settings,
        peers: Arc<Peers>,
        node: Handle,
        outboxes: BTreeMap<NodeId, Arc<Outbox>>,
    ) -> PeerStreams {
        let (open, tasks) = (BTreeMap::new(), TaskTracker::new());
        PeerStreams { config, settings, peers, node, outboxes, open, tasks }
    }

    /// Keeps the streams open until `stop`. Returns when every stream has ended.
    pub async fn run(mut self, raft: Raft, stop: CancellationToken) {
        let mut log = raft.state();
        loop {
            let others = membership::others(&self.config, &log.borrow_and_update().state);
            self.connect_to(&others, &stop).await;
            tokio::select! {
                () = stop.cancelled() => break,
                changed = log.changed() => if changed.is_err() { break },
            }
        }
        self.open.clear();
        self.tasks.close();
        self.tasks.wait().await;
    }

    async fn connect_to(&mut self, others: &BTreeMap<NodeId, String>, stop: &CancellationToken) {
        let now = self.open.iter().map(|(id, (address, _))| (id, address));
        if now.eq(others) {
            return;
        }
        self.open.retain(|id, (address, _)| others.get(id) == Some(address));
        self.outboxes.retain(|id, _| others.contains_key(id));
        for (id, address) in others {
            if !self.open.contains_key(id) {
                let guard = self.begin(*id, address, stop.child_token());
                self.open.insert(*id, (address.clone(), guard));
            }
        }
        self.peers.set_peers(others);
        // Sending fails only when the main loop has ended.
        let _ = self.node.send(Input::Outboxes(self.outboxes.clone())).await;
    }

    fn begin(&mut self, to: NodeId, address: &str, stop: CancellationToken) -> DropGuard {
        let outbox = self.outboxes.entry(to).or_default().clone();
        let (cluster, from) = (self.config.cluster.clone(), NodeId(self.config.node));
        let hello = NodeHello { cluster, from, to, level: Level::PRESENT, takes_several: true };
        let (settings, dialer) = (self.settings, self.peers.dialer().clone());
        let stream = PeerStream { hello, address: address.to_owned(), settings, dialer, outbox };
        task::essential("peer stream", self.tasks.track_future(stream.run(stop.clone())));
        stop.drop_guard()
    }
}
