//! The handle to this node's Raft: start, propose, watch, stop.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, Weak};
use std::thread::JoinHandle;
use std::time::Duration;

use openraft::errors::{ClientWriteError, ForwardReason, InitializeError, RaftError};
use regent_core::ids::GroupName;
use regent_core::log::command::Command;
use regent_core::log::state::{Applied, Group, RecoveryStep, Rejected};
use regent_proto::lock::Lock;
use regent_proto::transport::Dialer;
use tokio::sync::{RwLock, watch};
use tokio::time::Instant;

use super::durable::Durable;
use super::engine::Durability;
use super::error::{ProposeError, StartError};
use super::generations::Generations;
use super::identity;
use super::leadership::{self, Leadership};
use super::open::Disk;
use super::peers::Peers;
use super::record::MAX_VALUE;
use super::recovery::Recovery;
use super::settings::Settings;
use super::state_machine::{OnChange, Replicated, StateMachine};
use super::transport::{self, Address, Network, RaftServer, RaftService, Server};
use super::types::{Member, Proposal, Types};
use super::writer::Writer;

/// The largest command, in bytes. The difference to the largest value is room for what a log entry adds to
/// the command.
const MAX_COMMAND: usize = MAX_VALUE - 1024;

/// What a node must know to take part.
#[derive(Debug, Clone)]
pub struct RaftConfig {
    /// The cluster's name. Nodes of different clusters refuse each other.
    pub cluster_id: String,
    pub node_id: u64,
    pub data_dir: PathBuf,
    /// The members with which a new cluster starts: the same ids on every node. Later the members in the log
    /// count. The addresses are those at which *this* node reaches the members, and may differ from node to
    /// node. For a member listed here they take precedence over the address in the log.
    pub members: BTreeMap<u64, Member>,
    /// The longest round trip between two nodes with which the cluster still has to work.
    pub max_round_trip: Duration,
    pub dialer: Dialer,
}

impl RaftConfig {
    /// Refuses what [`Raft::start`] refuses before it opens the data directory. Changes nothing.
    pub fn check(&self) -> Result<Settings, StartError> {
        let settings = Settings::for_round_trip(self.max_round_trip)?;
        for (&node_id, member) in &self.members {
            if !transport::check_addr(&member.addr) {
                return Err(StartError::Address { node_id, addr: member.addr.clone() });
            }
        }
        identity::inspect(&self.data_dir, &self.cluster_id, self.node_id)?;
        Ok(settings)
    }
}

/// This node's Raft. It is cheap to clone, and runs until [`Raft::shutdown`].
#[derive(Clone)]
pub struct Raft {
    pub(super) library: openraft::Raft<Types, StateMachine>,
    pub(super) node_id: u64,
    pub(super) settings: Settings,
    members: BTreeMap<u64, Member>,
    server: Server,
    pub(super) recovery: Arc<Recovery>,
    durable: Durable,
    replicated: watch::Receiver<Replicated>,
    leadership: watch::Receiver<Leadership>,
    writer: Writer,
    writer_thread: Arc<Mutex<Option<JoinHandle<()>>>>,
    electorates: Arc<Mutex<BTreeMap<GroupName, Weak<RwLock<()>>>>>,
    #[cfg(test)]
    pub(super) cut: super::tests::Cut,
}

impl Raft {
    /// Opens the data directory, checks everything in it, and starts to take part.
    ///
    /// `on_change` first gets the snapshot on disk. Then it gets every later entry that is known to be
    /// committed, and from then on every change, in order: see [`super::Change`].
    pub async fn start(config: RaftConfig, on_change: OnChange) -> Result<Self, StartError> {
        let settings = config.check()?;
        let RaftConfig { cluster_id, node_id, data_dir, members, dialer, .. } = config;
        let library_config =
            settings.library_config(&cluster_id).map_err(|e| StartError::Raft(e.to_string()))?;
        let disk = {
            let cluster_id = cluster_id.clone();
            let open = move || Disk::open(&data_dir, &cluster_id, node_id, Durability::Full);
            tokio::task::spawn_blocking(open).await.map_err(|e| StartError::Raft(e.to_string()))??
        };
        let me =
            Address { cluster: cluster_id.clone(), node: node_id, incarnation: disk.identity.incarnation };
        let peers = Peers::new(disk.durable.clone());
        let routes = members.iter().map(|(id, member)| (*id, member.addr.clone())).collect();

        let (machine, replicated) = StateMachine::new(&cluster_id, disk.snapshot, on_change);
        let generations = Generations::load(disk.durable.clone(), replicated.clone())?;
        let network = Network::new(me.clone(), peers.clone(), generations.clone(), settings, dialer, routes);
        let library_config =
            openraft::Config { enable_elect: !generations.statement().is_frozen(), ..library_config };
        let library = openraft::Raft::new(
            node_id,
            Arc::new(library_config),
            network.clone(),
            disk.log.clone(),
            machine,
        )
        .await
        .map_err(|e| StartError::Raft(e.to_string()))?;
        let recovery = Arc::new(Recovery {
            node_id,
            region: members.get(&node_id).and_then(|me| me.region.parse().ok()),
            library: library.clone(),
            log: disk.log,
            network,
            generations,
            greeters: Default::default(),
            fenced_at: Default::default(),
            wants_confirmation: Default::default(),
            is_confirmed: Default::default(),
            contact: Default::default(),
        });
        regent_runtime::task::essential("contact with lost regions", recovery.clone().run());
        let server = Server::new(me, library.clone(), peers.clone(), recovery.clone());
        Ok(Self {
            leadership: leadership::watch(library.metrics(), settings.election_max),
            library,
            node_id,
            settings,
            members,
            server,
            recovery,
            durable: disk.durable,
            replicated,
            writer: disk.writer,
            writer_thread: Arc::new(Mutex::new(Some(disk.thread))),
            electorates: Arc::default(),
            #[cfg(test)]
            cut: peers.cut,
        })
    }

    /// The gRPC service through which the other nodes reach this one.
    pub fn service(&self) -> RaftServer<impl RaftService + use<>> {
        self.server.clone().into_service()
    }

    /// Creates the cluster with the configured members. A founding member calls this at every start. If the
    /// cluster exists already, this does nothing. All founding members may call it at once, because they
    /// write the same first entry. A node that joins later is not a founding member and must not call it.
    pub async fn initialize(&self) -> Result<(), StartError> {
        if !self.members.contains_key(&self.node_id) {
            let members = self.members.keys().copied().collect();
            return Err(StartError::NotAMember { node_id: self.node_id, members });
        }
        match self.library.initialize(self.members.clone()).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(e) => Err(StartError::Raft(e.to_string())),
        }
    }

    /// Whether nothing was ever written here. Such a node has neither created a cluster nor heard of one that
    /// it belongs to.
    pub async fn is_fresh(&self) -> Result<bool, StartError> {
        let begun = self.library.is_initialized().await;
        begun.map(|begun| !begun).map_err(|error| StartError::Raft(error.to_string()))
    }

    /// Puts a command into the log and waits until it is applied here. Only the leader can do this.
    ///
    /// A leader that was just elected cannot write yet, or its lease may be late. Then this tries again until
    /// `patience` is over. [`ProposeError::Undecided`] is the only error after which the command may still
    /// take effect.
    pub async fn propose(
        &self,
        command: Command,
        patience: Duration,
    ) -> Result<Result<Applied, Rejected>, ProposeError> {
        let got = serde_json::to_vec(&command).map_or(usize::MAX, |json| json.len());
        if got > MAX_COMMAND {
            return Err(ProposeError::TooLarge { got, max: MAX_COMMAND });
        }
        self.check_level(&command)?;
        let deadline = Instant::now() + patience;
        let written = async {
            // See "The electorate changes by one witness" in `docs/internals/protocol/log.md`.
            let (_alone, _shared);
            match &command {
                Command::SetDesiredElectorate { group, .. }
                | Command::Recover { group, step: RecoveryStep::Layout { .. } } => {
                    _alone = self.electorate_lock(group).write_owned().await;
                }
                Command::Record { certificate, electorate: Some(_), .. } => {
                    _shared = self.electorate_lock(certificate.group()).read_owned().await;
                    let state = &self.replicated.borrow().state;
                    if let Err(stale) =
                        state.group(certificate.group()).and_then(Group::expect_change_of_electorate)
                    {
                        return Ok(Err(stale));
                    }
                }
                _ => {}
            }
            self.write(&command, patience, deadline).await
        };
        tokio::time::timeout_at(deadline, written)
            .await
            .unwrap_or(Err(ProposeError::Undecided { waited: patience }))
    }

    /// Keeps steps of a group's electorate and requests for one from being under way at once.
    fn electorate_lock(&self, group: &GroupName) -> Arc<RwLock<()>> {
        let mut locks = self.electorates.locked();
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(group).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(group.clone(), Arc::downgrade(&lock));
        lock
    }

    async fn write(
        &self,
        command: &Command,
        patience: Duration,
        deadline: Instant,
    ) -> Result<Result<Applied, Rejected>, ProposeError> {
        loop {
            let forward = match self.library.client_write(Proposal(command.clone())).await {
                // A command always has an outcome. Without one, it is unknown what happened.
                Ok(answer) => return answer.data.ok_or(ProposeError::Undecided { waited: patience }),
                Err(RaftError::Fatal(e)) => return Err(ProposeError::Stopped(e.to_string())),
                Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => forward,
                Err(RaftError::APIError(_)) => {
                    return Err(ProposeError::Undecided {
                        waited: patience.saturating_sub(deadline - Instant::now()),
                    });
                }
            };
            let pause = self.settings.heartbeat / 8;
            if forward.reason != ForwardReason::LeaseExpired || Instant::now() + pause >= deadline {
                return Err(ProposeError::NotLeader { leader: forward.leader_id });
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// The replicated state as applied here, and every later one. A slow watcher sees only the latest.
    pub fn state(&self) -> watch::Receiver<Replicated> {
        self.replicated.clone()
    }

    /// The Raft leader as far as this node knows, and every change.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.clone()
    }

    pub fn contact(&self) -> watch::Receiver<regent_core::status::Contact> {
        self.recovery.contact.subscribe()
    }

    /// Whether no leader has ever reached this node: it is new, or has lost its disk.
    pub fn is_without_data(&self) -> bool {
        self.state().borrow().state.nodes.is_empty() && !self.leadership.borrow().has_elected_leader()
    }

    /// The store for the witness's records. It is the same as the log's, with the same writer and one order
    /// of writes.
    pub fn durable(&self) -> Durable {
        self.durable.clone()
    }

    pub fn settings(&self) -> Settings {
        self.settings
    }

    /// Stops taking part. Returns when everything acknowledged is on disk and the directory is free again.
    pub async fn shutdown(&self) {
        if let Err(e) = self.library.try_shutdown().await {
            tracing::warn!("Raft did not stop cleanly: {e}");
        }
        self.writer.close();
        let thread = self.writer_thread.locked().take();
        if let Some(thread) = thread {
            let ended = tokio::task::spawn_blocking(move || thread.join()).await;
            if !matches!(ended, Ok(Ok(()))) {
                tracing::error!("the thread that writes the store has panicked");
            }
        }
    }
}
