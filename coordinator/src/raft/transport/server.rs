//! The receiving side: checks the addressee of each message, and passes the message to the library.

use std::sync::Arc;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::{Fatal, RaftError};
use openraft::raft::VoteRequest;
use regent_core::forced::generation::Generation;
use regent_core::ids::NodeId;
use regent_core::log::level::Level;
use regent_core::log::state::State;
use regent_proto::raft::raft_server::{Raft, RaftServer};
use regent_proto::raft::{Envelope, SnapshotChunk};
use regent_proto::transport::{Caller, Process, warn_rarely};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio_stream::StreamExt;
use tonic::{Request, Response, Status, Streaming};

use super::client::SnapshotHeader;
use super::wire::{AppendAnswer, Candidacy};
use super::{Address, MAX_MESSAGE, MAX_SNAPSHOT, Misdirected, open};
use crate::raft::peers::Peers;
use crate::raft::recovery::Recovery;
use crate::raft::state_machine::StateMachine;
use crate::raft::types::Types;

type Library = openraft::Raft<Types, StateMachine>;

#[derive(Clone)]
pub struct Server {
    me: Address,
    raft: Library,
    peers: Peers,
    recovery: Arc<Recovery>,
}

impl Server {
    pub fn new(me: Address, raft: Library, peers: Peers, recovery: Arc<Recovery>) -> Self {
        Self { me, raft, peers, recovery }
    }

    pub fn into_service(self) -> RaftServer<Self> {
        RaftServer::new(self).max_decoding_message_size(MAX_MESSAGE).max_encoding_message_size(MAX_MESSAGE)
    }

    /// Opens a message for the library.
    async fn admit<T: DeserializeOwned>(
        &self,
        envelope: &Envelope,
        caller: Option<Caller>,
    ) -> Result<T, Status> {
        let message = self.admit_any_generation(envelope, caller).await?;
        let generation = Generation { number: envelope.generation, founder: NodeId(envelope.founder) };
        if !self.recovery.generations.statement().admits(generation) {
            return Err(Status::unavailable("a forced failover has ended the sender's generation"));
        }
        Ok(message)
    }

    /// Opens a message. `caller` is the peer of the connection; only tests serve connections without one.
    async fn admit_any_generation<T: DeserializeOwned>(
        &self,
        envelope: &Envelope,
        caller: Option<Caller>,
    ) -> Result<T, Status> {
        #[cfg(test)]
        self.peers.cut.check()?;
        let sender = Process::Node(NodeId(envelope.from));
        caller.map_or(Ok(()), |caller| caller.expect(&sender))?;
        self.me.check(envelope).map_err(refuse)?;
        self.peers.admit(envelope.from, envelope.incarnation).await.map_err(refuse)?;
        open(envelope)
            .map_err(|e| Status::invalid_argument(format!("message from node {}: {e}", envelope.from)))
    }

    fn vote_request(&self, candidacy: Candidacy) -> VoteRequest<Types> {
        candidacy.into_request(self.raft.metrics().borrow_watched().vote)
    }

    fn answer(&self, to: &Envelope, answer: &impl Serialize) -> Result<Response<Envelope>, Status> {
        let envelope = self.me.envelope(to.from, to.incarnation, answer);
        let envelope = envelope.map_err(|e| Status::internal(e.to_string()))?;
        Ok(Response::new(envelope))
    }
}

fn open_request<T>(request: Request<T>) -> (Option<Caller>, T) {
    (request.extensions().get::<Caller>().cloned(), request.into_inner())
}

fn refuse(why: Misdirected) -> Status {
    warn_rarely(format!("refused: {why}"));
    Status::failed_precondition(why.to_string())
}

fn stopped(fatal: Fatal<Types>) -> Status {
    Status::unavailable(format!("this node's Raft has stopped: {fatal}"))
}

fn failed(error: RaftError<Types>) -> Status {
    stopped(error.unwrap_fatal())
}

#[tonic::async_trait]
impl Raft for Server {
    async fn recover(&self, request: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        let (caller, envelope) = open_request(request);
        let request = self.admit_any_generation(&envelope, caller).await?;
        self.answer(&envelope, &self.recovery.handle(envelope.from, request).await)
    }

    async fn append(&self, request: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        let (caller, envelope) = open_request(request);
        let answer = self.raft.append_entries(self.admit(&envelope, caller).await?).await.map_err(failed)?;
        self.answer(&envelope, &AppendAnswer::from(answer))
    }

    async fn vote(&self, request: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        let (caller, envelope) = open_request(request);
        let request = self.vote_request(self.admit(&envelope, caller).await?);
        let answer = self.raft.vote(request).await.map_err(failed)?;
        self.answer(&envelope, &answer)
    }

    async fn pre_vote(&self, request: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        let (caller, envelope) = open_request(request);
        let request = self.vote_request(self.admit(&envelope, caller).await?);
        let answer = self.raft.pre_vote(request).await.map_err(failed)?;
        self.answer(&envelope, &answer)
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<SnapshotChunk>>,
    ) -> Result<Response<Envelope>, Status> {
        let (caller, mut chunks) = open_request(request);
        let first = chunks.message().await?.and_then(|chunk| chunk.header);
        let envelope = first
            .ok_or_else(|| Status::invalid_argument("expected a header in the first chunk, got none"))?;
        let SnapshotHeader { vote, meta, size, size_for, crc32c } = self.admit(&envelope, caller).await?;
        let data = receive(&mut chunks, readable(size, size_for)?, crc32c).await?;
        let state: State = serde_json::from_slice(&data)
            .map_err(|e| Status::invalid_argument(format!("snapshot from node {}: {e}", envelope.from)))?;
        let snapshot = openraft::Snapshot { meta, snapshot: Arc::new(state) };
        let answer = self.raft.install_full_snapshot(vote, snapshot).await.map_err(stopped)?;
        self.answer(&envelope, &answer)
    }

    async fn transfer_leader(&self, request: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        let (caller, envelope) = open_request(request);
        let answer =
            self.raft.handle_transfer_leader(self.admit(&envelope, caller).await?).await.map_err(stopped)?;
        self.answer(&envelope, &answer)
    }
}

/// The size of a snapshot that this release can read.
fn readable(size: Option<usize>, size_for: Option<(usize, Level)>) -> Result<usize, Status> {
    match (size, size_for) {
        (Some(size), _) => Ok(size),
        (None, Some((size, level))) if level <= Level::PRESENT => Ok(size),
        (None, Some(_)) => Err(Status::failed_precondition(
            "the state of this cluster needs a newer release of regentd: upgrade this node",
        )),
        (None, None) => Err(Status::invalid_argument("expected the size of the snapshot, got none")),
    }
}

/// Receives a snapshot, and checks it against the announced size and checksum.
async fn receive(chunks: &mut Streaming<SnapshotChunk>, size: usize, crc32c: u32) -> Result<Vec<u8>, Status> {
    if size > MAX_SNAPSHOT {
        return Err(Status::resource_exhausted(format!(
            "snapshot of {size} bytes, expected at most {MAX_SNAPSHOT}"
        )));
    }
    let mut data = Vec::new();
    while let Some(chunk) = chunks.next().await.transpose()? {
        if data.len() + chunk.data.len() > size {
            return Err(Status::invalid_argument(format!("snapshot: expected {size} bytes, got more")));
        }
        data.extend_from_slice(&chunk.data);
    }
    if data.len() != size || crc32c::crc32c(&data) != crc32c {
        let got = data.len();
        return Err(Status::data_loss(format!(
            "snapshot: expected {size} bytes with crc32c {crc32c:08x}, got {got} others"
        )));
    }
    Ok(data)
}
