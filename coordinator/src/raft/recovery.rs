//! One node's part in going on without a region, and in meeting it again. [`super::abandon`] drives the steps.
//!
//! A generation begins with a snapshot whose term and index are above all that the former one can reach. To Raft, a
//! node of an earlier generation is then only a follower that lags, and the snapshot replaces whatever it has.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use openraft::storage::RaftLogStorage;
use openraft::{EntryPayload, Membership, RaftLogReader};
use regent_core::forced::generation::{Founding, Memory, Pledge, Statement};
use regent_core::ids::{GENERATION, NodeId, RegionName};
use regent_core::log::level::Level;
use regent_core::log::state::State;
use regent_core::status::{Contact, FENCED};
use regent_core::witness::Restriction;
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, watch};

use super::generations::Generations;
use super::state_machine::StateMachine;
use super::store::LogStore;
use super::transport::{Network, Unanswered};
use super::types::{LogId, Member, SnapshotMeta, StoredMembership, Types, Vote};

/// The pause between two attempts to reach another region.
const CONTACT: Duration = Duration::from_millis(200);
/// No node has this id. It stands for the leader that has written the first snapshot of a generation.
pub const NOBODY: u64 = 0;

pub type Regions = BTreeSet<RegionName>;

#[derive(Clone, Serialize, Deserialize)]
pub enum Request {
    /// Tells where the sender stands.
    Greet(Statement),
    /// Asks which nodes of these regions answer.
    Survey(Regions),
    Pledge(Pledge),
    Found(Founding),
}

#[derive(Serialize, Deserialize)]
pub struct Answer {
    pub statement: Statement,
    pub level: Level,
    pub last_log: Option<LogId>,
    pub members: BTreeMap<u64, Member>,
    /// One set, or two while the membership changes.
    pub voters: Vec<BTreeSet<u64>>,
    /// The result of a survey.
    pub answering: BTreeSet<u64>,
}

pub fn is_in(member: &Member, regions: &Regions) -> bool {
    regions.iter().any(|region| region.as_str() == member.region)
}

fn listed(regions: &Regions) -> String {
    regions.iter().map(RegionName::as_str).collect::<Vec<_>>().join(", ")
}

pub struct Recovery {
    pub node_id: u64,
    pub region: Option<RegionName>,
    pub library: openraft::Raft<Types, StateMachine>,
    pub log: LogStore,
    pub network: Network,
    pub generations: Generations,
    /// The nodes that have greeted this one since it last surveyed them. The lock orders all changes of the memory.
    pub greeters: Mutex<BTreeSet<u64>>,
    pub wants_confirmation: AtomicBool,
    pub is_confirmed: AtomicBool,
    /// For the status.
    pub contact: watch::Sender<Contact>,
    /// When each lost node first answered.
    pub fenced_at: watch::Sender<BTreeMap<NodeId, Instant>>,
}

impl Recovery {
    pub fn restriction(&self) -> Restriction {
        // Read first: a confirmation must not be combined with a state from before it.
        let is_confirmed = self.is_confirmed.load(Ordering::SeqCst);
        let statement = self.generations.statement();
        Restriction {
            generation: statement.lineage.present().number,
            is_fenced: statement.is_fenced(),
            is_frozen: statement.is_frozen(),
            is_confirmed,
        }
    }

    fn membership(&self) -> Membership<u64, Member> {
        self.library.metrics().borrow_watched().membership_config.membership().clone()
    }

    pub fn members(&self) -> BTreeMap<u64, Member> {
        self.membership().nodes().map(|(id, member)| (*id, member.clone())).collect()
    }

    /// The nodes of these regions, whether or not they are members.
    pub fn nodes_in(&self, regions: &Regions) -> BTreeMap<u64, Member> {
        let mut nodes = self.members();
        for (id, node) in &self.generations.replicated.borrow().state.nodes {
            nodes
                .entry(id.0)
                .or_insert_with(|| Member { region: node.region.to_string(), addr: node.address.clone() });
        }
        nodes.retain(|_, member| is_in(member, regions));
        nodes
    }

    pub async fn handle(&self, from: u64, request: Request) -> Result<Answer, String> {
        let mut answering = BTreeSet::new();
        match request {
            Request::Greet(statement) => {
                self.greeters.lock().await.insert(from);
                self.hear(&statement).await?;
            }
            Request::Survey(lost) => answering = self.survey(&lost).await,
            Request::Pledge(pledge) => self.pledge(pledge).await?,
            Request::Found(founding) => self.found(&founding).await?,
        }
        let log = self.log.clone().get_log_state().await.map_err(|error| error.to_string())?;
        Ok(Answer {
            statement: self.generations.statement(),
            level: Level::PRESENT,
            last_log: log.last_log_id,
            members: self.members(),
            voters: self.membership().get_joint_config().clone(),
            answering,
        })
    }

    async fn hear(&self, other: &Statement) -> Result<(), String> {
        let _order = self.greeters.lock().await;
        let mut own = self.generations.statement();
        if let Some(rival) = self.region.as_ref().and_then(|region| own.rival(region, other))
            && own.open.rivals.insert(rival)
        {
            tracing::error!(generation = rival.number, "{FENCED}");
            self.generations.remember(own.open).await?;
        }
        self.allow_elections();
        Ok(())
    }

    /// Both nodes learn where the other stands.
    pub async fn greet(&self, id: u64, member: &Member) -> Result<Answer, Unanswered> {
        let answer = self.network.recover(id, member, &Request::Greet(self.generations.statement())).await?;
        self.hear(&answer.statement).await.map_err(Unanswered::Refused)?;
        Ok(answer)
    }

    async fn survey(&self, lost: &Regions) -> BTreeSet<u64> {
        let nodes = self.nodes_in(lost);
        self.greeters.lock().await.retain(|id| !nodes.contains_key(id));
        let answers = join_all(nodes.iter().map(|(id, member)| self.greet(*id, member))).await;
        let answering =
            nodes.keys().zip(answers).filter(|(_, answer)| !matches!(answer, Err(Unanswered::Silent(_))));
        answering.map(|(id, _)| *id).collect()
    }

    async fn pledge(&self, pledge: Pledge) -> Result<(), String> {
        let greeters = self.greeters.lock().await;
        let own = self.generations.statement();
        let members = self.members();
        // It may have taken the answer to its greeting as a confirmation, which a pledged node does not give.
        if own.open.pledge.as_ref() != Some(&pledge)
            && let Some((id, _)) =
                members.iter().find(|(id, member)| greeters.contains(id) && is_in(member, &pledge.lost))
        {
            return Err(format!("node {id} has just come back"));
        }
        if !own.may_pledge(&pledge) {
            return Err("another forced failover is under way".to_owned());
        }
        tracing::warn!("this node leaves its generation, to go on without {}", listed(&pledge.lost));
        self.generations.remember(Memory { pledge: Some(pledge), ..own.open }).await?;
        self.allow_elections();
        Ok(())
    }

    async fn found(&self, founding: &Founding) -> Result<(), String> {
        let _order = self.greeters.lock().await;
        let pledge = Pledge { number: founding.generation.number, lost: founding.lost.clone() };
        if self.generations.statement().open.pledge != Some(pledge) {
            return Err("another forced failover is under way".to_owned());
        }
        let mut state = self.state_at_end_of_log().await?;
        state.found(founding);
        let mut members = self.members();
        members.retain(|_, member| !is_in(member, &founding.lost));
        let voters = members.keys().copied().collect();
        let membership = Membership::new(vec![voters], members).map_err(|error| error.to_string())?;
        let base = founding.generation.number * GENERATION;
        let vote = Vote::new_committed(base, NOBODY);
        let last_log_id = Some(LogId::new(vote.leader_id, base));
        let meta =
            SnapshotMeta { last_log_id, last_membership: StoredMembership::new(last_log_id, membership) };
        let snapshot = openraft::Snapshot { meta, snapshot: Arc::new(state) };
        self.library.install_full_snapshot(vote, snapshot).await.map_err(|error| error.to_string())?;
        if self.generations.statement().lineage.present() != founding.generation {
            return Err("another forced failover has overtaken this one".to_owned());
        }
        tracing::warn!(
            "generation {} begins, without {}",
            founding.generation.number,
            listed(&founding.lost)
        );
        self.library.trigger().elect(false).await.map_err(|error| error.to_string())
    }

    /// The lost leader may have committed entries without telling this node, so all of them count.
    async fn state_at_end_of_log(&self) -> Result<State, String> {
        // The entries are read first: whatever is purged before that has been applied.
        let entries = self.log.clone().try_get_log_entries(..).await.map_err(|error| error.to_string())?;
        let replicated = self.generations.replicated.borrow().clone();
        let mut state = State::clone(&replicated.state);
        for entry in entries.iter().filter(|entry| Some(entry.log_id.index) > replicated.applied) {
            if let EntryPayload::Normal(proposal) = &entry.payload {
                let _ = state.apply(&proposal.0); // a log has rejected commands too
            }
        }
        Ok(state)
    }

    /// A frozen node may learn a term of the next generation before it gets the snapshot. It must not lead in that.
    pub fn allow_elections(&self) {
        self.library.runtime_config().elect(!self.generations.statement().is_frozen());
    }

    /// Runs until Raft stops.
    pub async fn run(self: Arc<Self>) {
        tokio::select! {
            () = self.follow_state() => {}
            () = self.keep_contact() => {}
        }
    }

    async fn follow_state(&self) {
        let mut replicated = self.generations.replicated.clone();
        while replicated.changed().await.is_ok() {
            let _order = self.greeters.lock().await;
            self.allow_elections();
        }
    }

    /// Fences the nodes of lost regions as soon as they can be reached. A whole cluster sends nothing here.
    async fn keep_contact(&self) {
        loop {
            tokio::time::sleep(CONTACT).await;
            if self.wants_confirmation.load(Ordering::SeqCst) && self.confirm().await {
                self.wants_confirmation.store(false, Ordering::SeqCst);
                self.is_confirmed.store(true, Ordering::SeqCst);
            }
            let mut lost = self.nodes_in(&self.generations.statement().lineage.lost);
            lost.remove(&self.node_id);
            let answers = join_all(lost.iter().map(|(id, member)| self.greet(*id, member))).await;
            let answering = lost.keys().zip(answers).filter(|(_, answer)| answer.is_ok());
            self.note_contact(answering.map(|(id, _)| NodeId(*id)).collect());
        }
    }

    fn note_contact(&self, mut answering: BTreeSet<NodeId>) {
        let own = self.generations.statement();
        // During its rejoin, this node is a lost one itself.
        answering.insert(NodeId(self.node_id));
        let lost = self.nodes_in(&own.lineage.lost);
        let mut fenced = &self.contact.borrow().fenced | &answering;
        fenced.retain(|id| lost.contains_key(&id.0));
        self.fenced_at.send_modify(|times| {
            *times =
                fenced.iter().map(|id| (*id, times.get(id).copied().unwrap_or_else(Instant::now))).collect();
        });
        let mut silent = self.members();
        silent.retain(|id, _| !answering.contains(&NodeId(*id)));
        let mut half_joined = own.lineage.lost;
        half_joined.retain(|region| silent.values().any(|member| member.region == region.as_str()));
        let pledged = own.open.pledge.map(|pledge| pledge.lost).unwrap_or_default();
        self.contact.send_replace(Contact { answering, fenced, pledged, half_joined });
    }

    /// Forcing needs a pledge of every survivor, so one node can speak for its region.
    async fn confirm(&self) -> bool {
        let mut others = self.members();
        let Some(me) = others.remove(&self.node_id) else { return false };
        others.retain(|_, member| member.region != me.region);
        let answers = join_all(others.iter().map(|(id, member)| self.greet(*id, member))).await;
        let own = self.generations.statement();
        let mut missing: BTreeSet<&String> = others.values().map(|member| &member.region).collect();
        for (member, answer) in others.values().zip(answers) {
            if answer.is_ok_and(|answer| own.is_confirmed_by(&answer.statement)) {
                missing.remove(&member.region);
            }
        }
        missing.is_empty() && !own.is_frozen()
    }
}
