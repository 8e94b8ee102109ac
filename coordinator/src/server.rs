//! Starts a node, runs it, and stops it in order.

use crate::audit::{Audit, Writer};
use crate::config::{Config, Peer};
use crate::node::{self, Node, NodeError, listen_to_log};
use crate::raft::{Member, Raft, RaftConfig, StartError};
use crate::rpc::peers::Peers;
use crate::rpc::{self, MountError, PeerStreams, Places};
use crate::security::{self, SecurityError};
use crate::unions::UnionAgents;
use crate::watch::Hub;
use crate::{http, membership};
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use futures::future::{Fuse, FusedFuture};
use regent_core::ids::NodeId;
use regent_proto::transport::{Dialer, Tls};
use regent_runtime::task;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::task::{JoinError, JoinHandle};
use tokio_util::sync::CancellationToken;

/// How long the streams may take to end by themselves when the node stops.
const GOODBYE: Duration = Duration::from_millis(500);

/// Why a node does not start, or why it stopped.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The address is in use, or does not belong to this machine.
    #[error(
        "cannot listen on {address}: {source}; stop what uses it (`ss -ltnp` shows it), or correct `listen`"
    )]
    Listen { address: SocketAddr, source: io::Error },
    #[error(
        "cannot open the audit file {}: {source}; correct `audit`, or let this user write into its directory",
        .file.display()
    )]
    Audit { file: PathBuf, source: io::Error },
    #[error(transparent)]
    Raft(#[from] StartError),
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error(transparent)]
    Mount(#[from] MountError),
    #[error(transparent)]
    Security(#[from] SecurityError),
    /// The gRPC server ended without being asked to.
    #[error("the gRPC server failed: {0}; start the node again")]
    Server(tonic::transport::Error),
}

pub async fn bind(config: &Config) -> Result<TcpListener, ServeError> {
    let address = config.listen;
    TcpListener::bind(address).await.map_err(|source| ServeError::Listen { address, source })
}

/// Runs a node until `stop`. Then it hands the Raft leadership over, ends the streams and flushes everything.
///
/// An `async fn` would be compiled in each program that awaits it, with its own copy of Raft and the RPC server.
pub fn run(
    config: Config,
    listener: TcpListener,
    stop: CancellationToken,
) -> LocalBoxFuture<'static, Result<(), ServeError>> {
    Box::pin(run_node(config, listener, stop))
}

async fn run_node(config: Config, listener: TcpListener, stop: CancellationToken) -> Result<(), ServeError> {
    let dialer = security::dialer(&config)?;
    security::allow(&config).await?;
    let (audit, audit_writer) = open_audit(&config)?;
    let (on_change, log) = listen_to_log();
    let raft = Raft::start(raft_config(&config, dialer.clone()), on_change).await?;
    security::announce(&config, dialer.tls());
    let ended = serve(Arc::new(config), listener, raft.clone(), dialer, log, audit.clone(), stop).await;
    raft.shutdown().await;
    audit.note("stopped", serde_json::json!({}));
    drop(audit);
    // A caller that keeps its call open also keeps the audit file open, until the runtime ends. The runtime then
    // waits for this thread, so no line is lost.
    let finished = tokio::task::spawn_blocking(move || audit_writer.finish());
    if let Ok(Err(_)) = tokio::time::timeout(GOODBYE, finished).await {
        tracing::warn!("the last lines of the audit file may be missing");
    }
    ended
}

fn open_audit(config: &Config) -> Result<(Audit, Writer), ServeError> {
    let file = config.audit.clone().unwrap_or_default();
    Audit::open(config.audit.as_deref(), config.node, config.region.as_str())
        .map_err(|source| ServeError::Audit { file, source })
}

pub(crate) fn raft_config(config: &Config, dialer: Dialer) -> RaftConfig {
    let member =
        |peer: &Peer| (peer.id, Member { region: peer.region.to_string(), addr: peer.address.clone() });
    RaftConfig {
        cluster_id: config.cluster.clone(),
        node_id: config.node,
        data_dir: config.data_dir.clone(),
        members: config.peers.iter().map(member).collect(),
        max_round_trip: config.max_round_trip(),
        dialer,
    }
}

async fn serve(
    config: Arc<Config>,
    listener: TcpListener,
    raft: Raft,
    dialer: Dialer,
    log: node::LogNews,
    audit: Audit,
    stop: CancellationToken,
) -> Result<(), ServeError> {
    let hub = Arc::new(Hub::default());
    let settings = raft.settings();
    let tls = dialer.tls().cloned();
    let peers = Arc::new(Peers::new(config.cluster.clone(), settings, dialer));
    peers.set_peers(&membership::others(&config, &raft.state().borrow().state));
    let union_agents = Arc::new(UnionAgents::default());
    let parts = node::Parts {
        union_agents: union_agents.clone(),
        config: config.clone(),
        raft: raft.clone(),
        log,
        hub: hub.clone(),
        audit: audit.clone(),
    };
    let (node, handle) = Node::new(parts)?;
    let end = CancellationToken::new();
    let peer_streams =
        PeerStreams::new(config.clone(), settings, peers.clone(), handle.clone(), node.outboxes());
    let places = Places::default();
    task::essential(
        "node health",
        security::observe(config.clone(), tls.clone(), handle.clone(), end.clone()),
    );
    task::auxiliary(
        "union orders",
        end.clone().run_until_cancelled_owned(union_agents.clone().follow(raft.state())),
    );
    let parts = rpc::Parts {
        union_agents,
        config: config.clone(),
        node: handle.clone(),
        raft: raft.clone(),
        hub,
        peers: peers.clone(),
        audit: audit.clone(),
        tls: tls.as_ref().map(Tls::mode),
        places: places.clone(),
        stop: end.clone(),
    };
    let (services, health) = rpc::mount(parts).await?;
    let parts = http::Parts {
        config: config.clone(),
        node: handle,
        raft: raft.clone(),
        tls: tls.clone(),
        places: places.clone(),
    };
    {
        let readers = services.readers();
        let _context = readers.enter();
        task::auxiliary("HTTP server", http::run(parts, end.clone()));
    }
    let address = listener.local_addr().unwrap_or(config.listen);
    let server = tokio::spawn(rpc::serve(services, listener, tls, places, end.clone()));
    let (abort_server, mut server) = (server.abort_handle(), server.fuse());
    let peer_streams = task::essential("peer streams", peer_streams.run(raft.clone(), end.clone()));
    found(&raft, &peers, &config).await?;
    announce(&config, address, &audit);
    let end_of_node = CancellationToken::new();
    let mut node = tokio::spawn(node.run(end_of_node.clone())).fuse();
    let ended = tokio::select! {
        () = stop.cancelled() => Ok(()),
        ended = &mut node => joined(ended).map_err(ServeError::Node),
        ended = &mut server => joined(ended).map_err(ServeError::Server),
    };
    tracing::info!("stopping");
    rpc::not_serving(&health).await;
    if let Err(error) = raft.step_down().await {
        tracing::info!("the Raft leadership was not handed over: {error}");
    }
    end.cancel();
    if !server.is_terminated() && tokio::time::timeout(GOODBYE, &mut server).await.is_err() {
        abort_server.abort();
    }
    end_of_node.cancel();
    let ended = ended.and(end_of_loop(node).await);
    if let Err(error) = peer_streams.await {
        tracing::warn!("the task for the streams to the other nodes failed: {error}");
    }
    ended
}

/// Creates the cluster. All nodes with the same list of peers do this. If the cluster already has a leader, a
/// new node waits for that leader instead. The leader contacts a node that is a member already, and any other
/// node when it is added.
async fn found(raft: &Raft, peers: &Peers, config: &Config) -> Result<(), StartError> {
    let led = if raft.is_fresh().await? { peers.led().await } else { None };
    let Some(status) = led else { return raft.initialize().await };
    let me = NodeId(config.node);
    if !status.nodes.iter().any(|node| node.id == me) {
        let address =
            config.peers.iter().find(|peer| peer.id == config.node).map_or("HOST:PORT", Peer::advertised);
        tracing::warn!(
            "node {me} is not a member of the cluster yet: add it with `regent node add {address}`"
        );
    }
    Ok(())
}

fn announce(config: &Config, address: SocketAddr, audit: &Audit) {
    let Config { node, cluster, region, .. } = config;
    tracing::info!("node {node} of cluster {cluster} in {region} serves on {address}");
    audit.note("started", serde_json::json!({"cluster": cluster, "address": address.to_string()}));
}

/// Waits for the main loop and returns its error, unless the caller has taken its result already.
async fn end_of_loop(node: Fuse<JoinHandle<Result<(), NodeError>>>) -> Result<(), ServeError> {
    if node.is_terminated() {
        return Ok(());
    }
    joined(node.await).map_err(ServeError::Node)
}

/// Passes on the panic of a task. A task that was cancelled counts as ended without an error.
fn joined<E>(ended: Result<Result<(), E>, JoinError>) -> Result<(), E> {
    match ended {
        Ok(ended) => ended,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::{Closed, PutError};

    #[tokio::test]
    async fn a_main_loop_that_fails_while_the_node_stops_is_an_error() {
        let failing = || async { Err(NodeError::Store(PutError::Closed(Closed))) };
        let node = tokio::spawn(failing());
        while !node.is_finished() {
            tokio::task::yield_now().await;
        }
        assert!(matches!(end_of_loop(node.fuse()).await, Err(ServeError::Node(_))));

        let mut node = tokio::spawn(failing()).fuse();
        assert!((&mut node).await.is_ok_and(|ended| ended.is_err()));
        assert!(end_of_loop(node).await.is_ok(), "the caller has this error already");
    }
}
