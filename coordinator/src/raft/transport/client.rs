//! The sending side: the library's calls, each with a deadline. Connections are opened when they are first
//! needed.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{RPCOption, RPCTypes};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use regent_core::ids::NodeId;
use regent_core::log::level::Level;
use regent_proto::lock::Lock;
use regent_proto::raft::raft_client::RaftClient;
use regent_proto::raft::{Envelope, SnapshotChunk};
use regent_proto::transport::{Dialer, is_address, reason};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::wire::{AppendAnswer, Candidacy};
use super::{Address, CHUNK, MAX_MESSAGE, open};
use crate::peer_channel::PeerChannel;
use crate::raft::generations::Generations;
use crate::raft::peers::Peers;
use crate::raft::recovery::{Answer, Request};
use crate::raft::settings::Settings;
use crate::raft::snapshot::{RaftSnapshot, SnapshotData};
use crate::raft::types::{Member, SnapshotMeta, Types, Vote};

/// The first part of a snapshot transfer.
#[derive(Serialize, serde::Deserialize)]
pub struct SnapshotHeader {
    pub vote: Vote,
    pub meta: SnapshotMeta,
    /// The size in bytes, if every release can read the snapshot. The first release needs this field. So it
    /// refuses a snapshot without it, instead of dropping what it does not know.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<usize>,
    /// The size in bytes, and the level that a node needs to read the snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size_for: Option<(usize, Level)>,
    pub crc32c: u32,
}

impl SnapshotHeader {
    fn new(vote: Vote, meta: SnapshotMeta, level: Level, data: &[u8]) -> SnapshotHeader {
        let for_all = level == Level::FIRST;
        SnapshotHeader {
            vote,
            meta,
            size: for_all.then_some(data.len()),
            size_for: (!for_all).then_some((data.len(), level)),
            crc32c: crc32c::crc32c(data),
        }
    }
}

/// The connections to one peer, and the address that they lead to.
struct Links {
    addr: String,
    beat: PeerChannel,
    log: PeerChannel,
    snapshot: PeerChannel,
}

/// Creates clients. Clones share the connections.
#[derive(Clone)]
pub struct Network {
    me: Address,
    peers: Peers,
    generations: Generations,
    settings: Settings,
    dialer: Dialer,
    /// The addresses at which this node reaches the configured members.
    routes: Arc<BTreeMap<u64, String>>,
    links: Arc<Mutex<BTreeMap<u64, Arc<Links>>>>,
}

impl Network {
    pub fn new(
        me: Address,
        peers: Peers,
        generations: Generations,
        settings: Settings,
        dialer: Dialer,
        routes: BTreeMap<u64, String>,
    ) -> Self {
        Self { me, peers, generations, settings, dialer, routes: Arc::new(routes), links: Arc::default() }
    }

    /// The connections to a peer. They open on first use, so this never waits.
    fn links(&self, target: u64, addr: &str) -> Result<Arc<Links>, String> {
        let mut links = self.links.locked();
        if let Some(known) = links.get(&target).filter(|l| l.addr == addr) {
            return Ok(known.clone());
        }
        let open = || {
            let opened = PeerChannel::to(&self.dialer, Some(NodeId(target)), addr, &self.settings);
            opened.map_err(|error| error.to_string())
        };
        let made = Links { addr: addr.to_owned(), beat: open()?, log: open()?, snapshot: open()? };
        let made = Arc::new(made);
        links.insert(target, made.clone());
        Ok(made)
    }

    /// A call that crosses generations.
    pub async fn recover(&self, target: u64, node: &Member, request: &Request) -> Result<Answer, Unanswered> {
        let greeting = self.settings.connect_timeout(self.dialer.round_trips()).max(Duration::from_secs(1));
        // A survey waits for greetings, and the other steps for the disk.
        let deadline = if matches!(request, Request::Greet(_)) { greeting } else { greeting * 5 };
        let client = self.client(target, node, Lane::Recovery);
        let mut answer = client.recover(request, deadline).await;
        // A connection from before a restart of the peer fails once.
        if matches!(answer, Err(CallError::Refused(_))) {
            answer = client.recover(request, deadline).await;
        }
        match answer {
            Ok(answer) => answer.map_err(Unanswered::Refused),
            Err(CallError::Refused(status)) if status.code() == Code::Unimplemented => {
                Err(Unanswered::Refused("it has to be upgraded first".to_owned()))
            }
            Err(CallError::Garbled(error)) => Err(Unanswered::Refused(error.to_string())),
            Err(CallError::Refused(status)) => Err(Unanswered::Silent(reason(&status))),
            Err(CallError::Timeout(_)) => Err(Unanswered::Silent("timed out".to_owned())),
            Err(CallError::NoAddress(why)) => Err(Unanswered::Silent(why)),
        }
    }

    fn client(&self, target: u64, node: &Member, entries_on: Lane) -> Client {
        let addr = self.routes.get(&target).unwrap_or(&node.addr);
        let links = self.links(target, addr);
        if let Err(error) = &links {
            tracing::error!(node = target, addr, error, "cannot be reached at this address; correct it");
        }
        Client { network: self.clone(), target, links, entries_on }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum Unanswered {
    #[error("does not answer ({0})")]
    Silent(String),
    #[error("refuses: {0}")]
    Refused(String),
}

pub fn check_addr(addr: &str) -> bool {
    addr.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
        && is_address(addr)
}

/// The connection that a message takes: that for votes and heartbeats, or that for the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lane {
    Beat,
    Log,
    /// That for the log, also while this node is frozen.
    Recovery,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: u64, node: &Member) -> Client {
        self.client(target, node, Lane::Log)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Member) -> Client {
        self.client(target, node, Lane::Beat)
    }
}

pub struct Client {
    network: Network,
    target: u64,
    links: Result<Arc<Links>, String>,
    entries_on: Lane,
}

/// Why a call failed, before the conversion to an error of the library.
enum CallError {
    Timeout(Duration),
    Refused(Status),
    Garbled(serde_json::Error),
    NoAddress(String),
}

impl Client {
    async fn recover(
        &self,
        request: &Request,
        deadline: Duration,
    ) -> Result<Result<Answer, String>, CallError> {
        self.call(request, deadline, Lane::Recovery, |mut c, e| async move { c.recover(e).await }).await
    }

    async fn call<Q, A, F, Fut>(
        &self,
        request: &Q,
        deadline: Duration,
        lane: Lane,
        rpc: F,
    ) -> Result<A, CallError>
    where
        Q: Serialize,
        A: DeserializeOwned,
        F: FnOnce(RaftClient<Channel>, Envelope) -> Fut,
        Fut: Future<Output = Result<tonic::Response<Envelope>, Status>>,
    {
        #[cfg(test)]
        self.network.peers.cut.check().map_err(CallError::Refused)?;
        let links = self.links.as_ref().map_err(|e| CallError::NoAddress(e.clone()))?;
        let peer_channel = match lane {
            Lane::Beat => &links.beat,
            Lane::Log | Lane::Recovery => &links.log,
        };
        let envelope = self.envelope(request)?;
        let client = RaftClient::new(peer_channel.current()).max_decoding_message_size(MAX_MESSAGE);
        self.trusted(peer_channel, within(deadline, rpc(client, envelope)).await).await
    }

    fn error(&self, error: CallError, action: RPCTypes) -> RPCError<Types> {
        let (id, target) = (self.network.me.node, self.target);
        match error {
            CallError::Timeout(timeout) => RPCError::Timeout(Timeout { action, id, target, timeout }),
            CallError::Refused(status) if is_away(&status) => {
                RPCError::Unreachable(Unreachable::from_string(describe(target, &status)))
            }
            CallError::Refused(status) => {
                RPCError::Network(NetworkError::from_string(describe(target, &status)))
            }
            CallError::Garbled(e) => RPCError::Network(NetworkError::new(&e)),
            CallError::NoAddress(e) => RPCError::Unreachable(Unreachable::from_string(e)),
        }
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: RaftSnapshot,
        deadline: Duration,
    ) -> Result<SnapshotResponse<Types>, CallError> {
        #[cfg(test)]
        self.network.peers.cut.check().map_err(CallError::Refused)?;
        let links = self.links.as_ref().map_err(|e| CallError::NoAddress(e.clone()))?;
        let state = snapshot.snapshot;
        let data = Bytes::from(serde_json::to_vec(state.as_ref()).map_err(CallError::Garbled)?);
        let header = self.envelope(&SnapshotHeader::new(vote, snapshot.meta, state.level, &data))?;
        let mut client = RaftClient::new(links.snapshot.current());
        let sent = within(deadline, client.snapshot(tokio_stream::iter(chunks(header, data)))).await;
        self.trusted(&links.snapshot, sent).await
    }

    /// Addresses the peer with its known incarnation. A peer that has lost its disk since then refuses the
    /// message.
    fn envelope(&self, payload: &impl Serialize) -> Result<Envelope, CallError> {
        let known = self.network.peers.incarnation(self.target);
        let statement = self.network.generations.statement();
        if statement.is_frozen() && self.entries_on != Lane::Recovery {
            return Err(CallError::Refused(Status::unavailable("this node has left its generation")));
        }
        let present = statement.lineage.present();
        let envelope = self.network.me.envelope(self.target, known, payload).map_err(CallError::Garbled)?;
        Ok(Envelope { generation: present.number, founder: present.founder.0, ..envelope })
    }

    /// Returns the answer, if it comes from the peer that was called.
    async fn trusted<A: DeserializeOwned>(
        &self,
        peer_channel: &PeerChannel,
        came: Result<tonic::Response<Envelope>, CallError>,
    ) -> Result<A, CallError> {
        let answer = match came {
            Ok(answer) => answer.into_inner(),
            Err(error) => {
                if matches!(&error, CallError::Refused(status) if status.code() == Code::FailedPrecondition) {
                    peer_channel.reconnect();
                }
                return Err(error);
            }
        };
        self.trust(&answer).await?;
        open(&answer).map_err(CallError::Garbled)
    }

    /// Checks an answer like any other message: a vote from a node that lost its disk must not count.
    async fn trust(&self, answer: &Envelope) -> Result<(), CallError> {
        let sound = match self.network.me.check(answer) {
            Ok(()) => self.network.peers.admit(self.target, answer.incarnation).await,
            Err(wrong) => Err(wrong),
        };
        sound.map_err(|why| {
            tracing::warn!("answer refused: {why}");
            CallError::Refused(Status::failed_precondition(why.to_string()))
        })
    }
}

async fn within<T>(
    deadline: Duration,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, CallError> {
    match tokio::time::timeout(deadline, call).await {
        Ok(answer) => answer.map_err(CallError::Refused),
        Err(_) => Err(CallError::Timeout(deadline)),
    }
}

fn chunks(header: Envelope, data: Bytes) -> impl Iterator<Item = SnapshotChunk> {
    let first = SnapshotChunk { header: Some(header), data: Vec::new() };
    let rest = (0..data.len()).step_by(CHUNK).map(move |at| {
        let end = data.len().min(at + CHUNK);
        SnapshotChunk { header: None, data: data.slice(at..end).to_vec() }
    });
    std::iter::once(first).chain(rest)
}

/// No node answers at this address, or a wrong one does. The library then tries again later, and not at once.
fn is_away(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::FailedPrecondition | Code::Unimplemented)
}

fn describe(target: u64, status: &Status) -> String {
    format!("node {target}: {:?}: {}", status.code(), reason(status))
}

impl RaftNetworkV2<Types> for Client {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        // The library passes the heartbeat interval as the deadline for both. That is right for a heartbeat.
        // The peer has to flush log entries first, so they get the time of a lease.
        let deadline = match self.entries_on {
            Lane::Beat => option.hard_ttl(),
            Lane::Log | Lane::Recovery => self.network.settings.election_max,
        };
        self.call(&request, deadline, self.entries_on, |mut c, e| async move { c.append(e).await })
            .await
            .and_then(|answer: AppendAnswer| answer.into_result(&request).map_err(CallError::Garbled))
            .map_err(|e| self.error(e, RPCTypes::AppendEntries))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let request = Candidacy::from(request);
        self.call(&request, option.hard_ttl(), Lane::Beat, |mut c, e| async move { c.vote(e).await })
            .await
            .map_err(|e| self.error(e, RPCTypes::Vote))
    }

    // The library's default grants the vote. A peer that cannot be asked must not grant one.
    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let request = Candidacy::from(request);
        self.call(&request, option.hard_ttl(), Lane::Beat, |mut c, e| async move { c.pre_vote(e).await })
            .await
            .map_err(|e| self.error(e, RPCTypes::Vote))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let sent = tokio::select! {
            closed = cancel => return Err(StreamingError::Closed(closed)),
            sent = self.send_snapshot(vote, snapshot, option.hard_ttl()) => sent,
        };
        sent.map_err(|e| match self.error(e, RPCTypes::InstallSnapshot) {
            RPCError::Timeout(e) => e.into(),
            RPCError::Unreachable(e) => e.into(),
            RPCError::Network(e) => e.into(),
            RPCError::RemoteError(e) => match e.source {},
        })
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let deadline = option.hard_ttl();
        self.call(&request, deadline, Lane::Beat, |mut c, e| async move { c.transfer_leader(e).await })
            .await
            .map_err(|e| self.error(e, RPCTypes::TransferLeader))
    }
}
