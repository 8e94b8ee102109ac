//! The streams between nodes. Each node keeps one stream open to every other node, and sends only on that
//! one. On the streams that other nodes open, it only receives.

use super::guard::was_removed;
use super::peers::{MAX_MESSAGE, Peers};
use crate::node::{Handle, Input, Outbox};
use crate::peer_channel::PeerChannel;
use crate::raft::{Raft, Replicated, Settings};
use rand::RngExt;
use regent_core::ids::NodeId;
use regent_core::log::level::Outdated;
use regent_core::message::ToNode;
use regent_proto::convert::{FromNode, NodeHello, outdated, rejection};
use regent_proto::transport::{Caller, Dialer, Process, follow_revocations, reason, warn_rarely};
use regent_proto::v1;
use regent_proto::v1::witness_client::WitnessClient;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::transport::Channel;

const BACKOFF: std::ops::RangeInclusive<Duration> = Duration::from_millis(50)..=Duration::from_secs(1);
/// After a stream that lasted this long, the next attempt comes soon.
const STEADY: Duration = Duration::from_secs(2);

/// The stream to one other node, for as long as this node runs.
pub struct PeerStream {
    pub hello: NodeHello,
    pub address: String,
    pub settings: Settings,
    pub dialer: Dialer,
    pub outbox: Arc<Outbox>,
}

impl PeerStream {
    /// Keeps the stream open until `stop`.
    pub async fn run(self, stop: CancellationToken) {
        let opened = PeerChannel::to(&self.dialer, Some(self.hello.to), &self.address, &self.settings);
        let peer_channel = match opened {
            Ok(peer_channel) => peer_channel,
            Err(error) => {
                let (to, address) = (self.hello.to, &self.address);
                tracing::error!("node {to} cannot be reached at {address:?}: {error}; correct its address");
                return;
            }
        };
        let keep = async {
            let mut pause = *BACKOFF.start();
            let mut trouble = String::new();
            loop {
                let begun = Instant::now();
                let connections = peer_channel.follow();
                let ended = self.send(connections.clone()).await;
                if connections.has_changed().unwrap_or_default() {
                    // The certificate of this node has changed, and the other node has accepted the new one.
                    continue;
                }
                peer_channel.reconnect();
                self.report(&ended, &mut trouble);
                pause = if begun.elapsed() > STEADY { *BACKOFF.start() } else { pause };
                let jitter = rand::rng().random_range(0.5..1.0);
                tokio::time::sleep(pause.mul_f64(jitter)).await;
                pause = (pause * 2).min(*BACKOFF.end());
            }
        };
        tokio::select! {
            () = stop.cancelled() => {}
            () = keep => {}
        }
    }

    /// Sends until the stream ends, or until there is another connection for it.
    async fn send(&self, mut connections: watch::Receiver<Channel>) -> Status {
        let channel = connections.borrow().clone();
        let _revocations = follow_revocations(&self.dialer, channel.clone());
        let hello = v1::NodeMessage::from(self.hello.clone());
        let outbox = self.outbox.clone();
        outbox.begin();
        let messages = async_stream::stream! {
            yield hello;
            loop {
                tokio::select! {
                    message = outbox.next() => {
                        yield v1::NodeMessage::from(message);
                    }
                    // The other node still gets everything that was sent, and then ends the stream.
                    _ = connections.changed() => break,
                }
            }
        };
        let mut client = WitnessClient::new(channel).max_decoding_message_size(MAX_MESSAGE);
        let mut answers = match client.confer(messages).await {
            Ok(answer) => answer.into_inner(),
            Err(status) => return status,
        };
        tracing::debug!("the stream to node {} is open", self.hello.to);
        loop {
            match answers.message().await {
                // The other node sends on its own stream, so this message has no meaning.
                Ok(Some(_)) => {}
                Ok(None) => return Status::unavailable("the node ended the stream"),
                Err(status) => return status,
            }
        }
    }

    /// Logs a lasting problem only once.
    fn report(&self, ended: &Status, last: &mut String) {
        let trouble = reason(ended);
        if trouble != *last {
            // Two kinds of trouble may take turns.
            warn_rarely(format!("no stream to node {} at {}: {trouble}", self.hello.to, self.address));
            *last = trouble;
        }
    }
}

/// Receives messages from another node until its stream ends.
pub async fn listen(
    mut messages: tonic::Streaming<v1::NodeMessage>,
    expected: &NodeHello,
    caller: &Caller,
    peers: &Peers,
    raft: &Raft,
    node: &Handle,
    stop: &CancellationToken,
) -> Result<(), Status> {
    let Some(first) = messages.message().await? else { return Ok(()) };
    let hello = NodeHello::try_from(first)?;
    let state = raft.state().borrow().state.clone();
    if let Some(node) = state.nodes.get(&hello.from) {
        state.admits_region(&node.region).map_err(|rejected| rejection(&rejected))?;
    }
    drop(state);
    check(&hello, expected, &peers.ids())?;
    let from = hello.from;
    caller.expect(&Process::Node(from))?;
    raft.note_level(from, hello.level).await;
    if hello.level < raft.state().borrow().state.level {
        // An older release was started on a node that had been upgraded.
        let behind = Outdated { nodes: vec![from], instances: Vec::new() };
        warn_rarely(format!("node {from} cannot read the log of this cluster any more: upgrade it"));
        return Err(outdated(&behind));
    }
    let opened = Input::NodeUp { id: from, takes_several: hello.takes_several };
    node.send(opened).await.map_err(super::stopping)?;
    let heard = tokio::select! {
        heard = hear(&mut messages, from, raft.state(), node) => heard,
        () = stop.cancelled() => Err(super::stopping(crate::node::Stopping)),
    };
    let _ = node.send(Input::NodeDown(from)).await;
    heard
}

/// Passes on the messages of a node, until its stream ends or the log says that the node was removed.
async fn hear(
    messages: &mut tonic::Streaming<v1::NodeMessage>,
    from: NodeId,
    mut state: watch::Receiver<Replicated>,
    node: &Handle,
) -> Result<(), Status> {
    loop {
        let message = tokio::select! {
            // Looked at before each message: no vote of a removed node may count.
            biased;
            () = until_removed(&mut state, from) => return Err(was_removed(from)),
            message = messages.message() => message?,
        };
        let Some(message) = message else { return Ok(()) };
        let messages = FromNode::try_from(message)?;
        let all: &[ToNode] = match &messages {
            FromNode::One(message) => std::slice::from_ref(message),
            FromNode::Several { messages, .. } => messages,
        };
        if let Some(sender) = all.iter().filter_map(sender).find(|sender| *sender != from) {
            return Err(Status::invalid_argument(format!(
                "expected messages of node {from} on its own stream, got one of node {sender}"
            )));
        }
        node.send(Input::Node(from, messages)).await.map_err(super::stopping)?;
    }
}

/// Waits until the node is among the removed ones.
async fn until_removed(state: &mut watch::Receiver<Replicated>, id: NodeId) {
    let closed = state.wait_for(|now| now.state.removed.contains(&id)).await.is_err();
    if closed {
        // Raft has stopped, so the node stops as well, and ends the stream.
        std::future::pending::<()>().await;
    }
}

/// The node that a message can only come from.
fn sender(message: &ToNode) -> Option<NodeId> {
    match message {
        ToNode::Vote(vote) => Some(vote.witness),
        ToNode::Standing(standing) => Some(standing.witness),
        ToNode::Decided(_) | ToNode::Solicit(_) => None,
    }
}

fn check(hello: &NodeHello, expected: &NodeHello, known: &[NodeId]) -> Result<(), Status> {
    const CORRECT: &str = "correct its configuration";
    let refuse = |what: &str, expected: String, got: String, next: &str| {
        let from = hello.from;
        let text = format!("{what} of node {from}: expected {expected}, got {got}; {next}");
        warn_rarely(format!("refused: {text}"));
        Err(Status::failed_precondition(text))
    };
    if hello.cluster != expected.cluster {
        return refuse("cluster", format!("{:?}", expected.cluster), format!("{:?}", hello.cluster), CORRECT);
    }
    if hello.to != expected.to {
        return refuse("addressee", format!("node {}", expected.to), format!("node {}", hello.to), CORRECT);
    }
    if !known.contains(&hello.from) {
        return refuse(
            "sender",
            format!("one of nodes {known:?}"),
            format!("node {}", hello.from),
            "add a new node with `regent node add`, or correct its configuration",
        );
    }
    Ok(())
}
