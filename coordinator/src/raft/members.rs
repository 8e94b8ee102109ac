//! The members of the Raft cluster, and how they change: one node at a time.
//!
//! A new node is first a learner, and gets its vote when it has caught up. Otherwise a cluster of three with
//! one node down could not commit while the fourth is still empty.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use tokio::time::Instant;

use super::error::MembersError;
use super::handle::Raft;
use super::types::{Member, Types};

/// The members, as the log has them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Members {
    /// The members that vote. A majority of them decides.
    pub voters: BTreeMap<u64, Member>,
    /// The members that receive the log, but have no vote yet.
    pub learners: BTreeMap<u64, Member>,
    /// A change is halfway. Until it is finished, both the old and the new majority are needed.
    pub changing: bool,
}

type Written<T> = Result<T, RaftError<Types, ClientWriteError<Types>>>;

impl Raft {
    pub fn members(&self) -> Members {
        let metrics = self.library.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let (voters, learners) =
            membership.nodes().map(|(id, node)| (*id, node.clone())).partition(|(id, _)| voters.contains(id));
        let changing = membership.get_joint_config().len() > 1;
        Members { voters, learners, changing }
    }

    /// Adds a node: first as a learner and, when it has caught up, as a voter. If the call does not finish,
    /// it has to be repeated.
    pub async fn add_member(
        &self,
        node_id: u64,
        member: Member,
        patience: Duration,
    ) -> Result<(), MembersError> {
        if !super::transport::check_addr(&member.addr) {
            let addr = &member.addr;
            return Err(MembersError::Refused(format!(
                "node {node_id}: expected an address like host:port, got {addr:?}"
            )));
        }
        let deadline = Instant::now() + patience;
        self.finish_change(node_id, deadline, patience).await?;
        let now = self.members();
        if let Some(known) =
            now.voters.get(&node_id).or_else(|| now.learners.get(&node_id)).filter(|k| **k != member)
        {
            let what = format!(
                "node {node_id} is a member at {} already, not at {}; remove it first",
                known.addr, member.addr
            );
            return Err(MembersError::Refused(what));
        }
        if now.voters.contains_key(&node_id) {
            return Ok(());
        }
        let learn = self.library.add_learner(node_id, member, true);
        self.written(node_id, deadline, patience, learn).await?;
        let promote = self.library.change_membership(ChangeMembers::AddVoterIds([node_id].into()), false);
        self.written(node_id, deadline, patience, promote).await
    }

    /// Removes a node. Its id must not be used again.
    pub async fn remove_member(&self, node_id: u64, patience: Duration) -> Result<(), MembersError> {
        let deadline = Instant::now() + patience;
        self.finish_change(node_id, deadline, patience).await?;
        let now = self.members();
        if now.voters.keys().eq([&node_id]) {
            return Err(MembersError::Refused(format!(
                "node {node_id} is the only voter; add another one first"
            )));
        }
        let change = if now.voters.contains_key(&node_id) {
            ChangeMembers::RemoveVoters([node_id].into())
        } else if now.learners.contains_key(&node_id) {
            ChangeMembers::RemoveNodes([node_id].into())
        } else {
            return Ok(());
        };
        self.written(node_id, deadline, patience, self.library.change_membership(change, false)).await
    }

    /// Finishes a change that was interrupted halfway, for example because the leader died. Until then the
    /// majorities of both memberships are needed, and no other change is possible.
    async fn finish_change(
        &self,
        node_id: u64,
        deadline: Instant,
        patience: Duration,
    ) -> Result<(), MembersError> {
        if !self.members().changing {
            return Ok(());
        }
        let flatten = self.library.change_membership(ChangeMembers::AddVoterIds(BTreeSet::new()), false);
        self.written(node_id, deadline, patience, flatten).await
    }

    async fn written<T>(
        &self,
        node_id: u64,
        deadline: Instant,
        patience: Duration,
        change: impl Future<Output = Written<T>>,
    ) -> Result<(), MembersError> {
        let unfinished = MembersError::Unfinished { node_id, waited: patience };
        match tokio::time::timeout_at(deadline, change).await {
            Err(_) => Err(unfinished),
            Ok(Ok(_)) => Ok(()),
            Ok(Err(RaftError::Fatal(e))) => Err(MembersError::Stopped(e.to_string())),
            Ok(Err(RaftError::APIError(e))) => Err(match e {
                ClientWriteError::ForwardToLeader(f) => MembersError::NotLeader { leader: f.leader_id },
                // A new leader has not committed its first entry yet, so the caller may try again.
                ClientWriteError::ChangeMembershipError(ChangeMembershipError::UncommittedLeaderLog(_)) => {
                    MembersError::NotLeader { leader: None }
                }
                ClientWriteError::LogEntryDiscarded(_) => unfinished,
                other => MembersError::Refused(other.to_string()),
            }),
        }
    }
}
