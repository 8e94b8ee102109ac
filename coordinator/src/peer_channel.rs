//! A connection to another node. It is opened on first use and kept alive. It is replaced when the wrong node
//! answers, and when the certificate of this node has changed.

use crate::raft::Settings;
use regent_core::ids::NodeId;
use regent_proto::transport::{Dialer, Limits, Target};
use regent_runtime::task;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_stream::StreamExt;
use tokio_util::task::AbortOnDropHandle;
use tonic::transport::{Channel, Error};

/// Messages on one connection wait for those sent before them.
pub struct PeerChannel {
    target: Target,
    channel: Arc<watch::Sender<Channel>>,
    _renewing: AbortOnDropHandle<()>,
}

impl PeerChannel {
    /// Prepares a connection to `node` at `host:port`. This never waits.
    pub fn to(
        dialer: &Dialer,
        node: Option<NodeId>,
        address: &str,
        settings: &Settings,
    ) -> Result<PeerChannel, Error> {
        let (connect, ping) = (settings.connect_timeout(dialer.round_trips()), Duration::from_secs(1));
        let limits = Limits { connect, ping, silence: ping.max(settings.max_round_trip * 3) };
        let target = dialer.to(address, limits, node)?;
        // A follower may first need this connection when the leader is lost, and a name server with it.
        target.prepare();
        // Before the first connection, so that no change of the certificate is missed.
        let mut renewals = target.renewals();
        let channel = Arc::new(watch::Sender::new(target.connect_lazily()));
        let current = channel.clone();
        let renewing = task::auxiliary("peer certificate renewal", async move {
            while let Some(renewed) = renewals.next().await {
                current.send_replace(renewed);
            }
        });
        Ok(PeerChannel { target, channel, _renewing: AbortOnDropHandle::new(renewing) })
    }

    pub fn current(&self) -> Channel {
        self.channel.borrow().clone()
    }

    /// The same for a stream that lasts. The receiver tells when the stream should move to another connection.
    pub fn follow(&self) -> watch::Receiver<Channel> {
        self.channel.subscribe()
    }

    /// A new connection for one change. If the node does not accept it, the call fails as one that was never sent.
    pub fn for_change(&self) -> Channel {
        self.target.clone().for_change().connect_lazily()
    }

    /// Replaces the connection, because the wrong node may have answered on it. The name may resolve to the
    /// right host by now, but a connection to the wrong host would stay open.
    pub fn reconnect(&self) {
        self.channel.send_replace(self.target.connect_lazily());
    }
}
