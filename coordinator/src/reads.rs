//! Linearizable reads, each by a round of requests to a majority of witnesses. Concurrent callers share a
//! round, but only one that begins after their calls. A round that is already under way may have asked its
//! witnesses before another caller got a newer answer.

use crate::node::{Handle, Stopping};
use crate::rpc::peers::Peers;
use crate::watch::Hub;
use futures::stream::{FuturesUnordered, StreamExt};
use regent_core::ids::{Epoch, GroupName};
use regent_core::log::state::Rejected;
use regent_core::majority::read::{Outcome, decide};
use regent_core::majority::vote::Certificate;
use regent_core::message::Standing;
use regent_proto::api::Assignment;
use regent_proto::lock::Lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// The pause between two rounds that settled nothing.
const PAUSE: Duration = Duration::from_millis(10);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    #[error(transparent)]
    Unknown(#[from] Rejected),
    /// Too few witnesses answered before the deadline.
    #[error(
        "no majority of the witnesses of group {group} has answered: {answered} did, {needed} are needed. \
         Ask another node, or ask with LOCAL consistency (`--local`)"
    )]
    NoMajority {
        group: GroupName,
        answered: usize,
        /// A majority of the group's electorate.
        needed: usize,
    },
    /// Until the deadline it was not known which instance is primary.
    #[error(
        "group {group} is between two primaries: it is not known yet whether epoch {epoch} is decided; ask \
         again"
    )]
    InTransition {
        group: GroupName,
        /// The epoch that may or may not be decided.
        epoch: Epoch,
    },
    #[error(transparent)]
    Stopping(#[from] Stopping),
}

/// Linearizable reads. Clones share their rounds.
#[derive(Clone)]
pub struct Reads {
    node: Handle,
    hub: Arc<Hub>,
    peers: Arc<Peers>,
    waiting: Arc<Mutex<BTreeMap<GroupName, Queue>>>,
}

type Answer = Result<Outcome, Stopping>;
/// Callers that wait for the next round of a group while another round is under way.
type Queue = Vec<oneshot::Sender<Answer>>;

impl Reads {
    pub fn new(node: Handle, hub: Arc<Hub>, peers: Arc<Peers>) -> Reads {
        Reads { node, hub, peers, waiting: Arc::default() }
    }

    /// The primary of a group. The result is never older than any answer given before this call.
    pub async fn primary(&self, group: &GroupName, patience: Duration) -> Result<Assignment, ReadError> {
        let mut present = self.hub.present(group)?;
        let deadline = Instant::now() + patience;
        let mut last = ReadError::NoMajority { group: group.clone(), answered: 0, needed: 1 };
        loop {
            let Ok(outcome) = tokio::time::timeout_at(deadline, self.round(group)).await else {
                return Err(last);
            };
            match outcome? {
                Outcome::Decided(epoch, primary) => {
                    if let Some(assignment) = self.hub.assignment(group, epoch, &primary) {
                        return Ok(assignment);
                    }
                    // The epoch is decided, but this node's log does not know that instance yet.
                    last = ReadError::InTransition { group: group.clone(), epoch };
                }
                Outcome::NoPrimary => {
                    (present.epoch, present.primary) = (Epoch(0), None);
                    return Ok(present);
                }
                Outcome::TooFew { answered, needed } => {
                    last = ReadError::NoMajority { group: group.clone(), answered, needed };
                }
                Outcome::InTransition(epoch) => {
                    last = ReadError::InTransition { group: group.clone(), epoch };
                }
            }
            if Instant::now() + PAUSE >= deadline {
                return Err(last);
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// The result of a round that begins after this call.
    /// Rule "Reads share only later rounds" in `docs/internals/protocol.md`.
    async fn round(&self, group: &GroupName) -> Answer {
        let (tell, told) = oneshot::channel();
        let idle = {
            let mut waiting = self.waiting.locked();
            let idle = !waiting.contains_key(group);
            waiting.entry(group.clone()).or_default().push(tell);
            idle
        };
        if idle {
            let (reads, group) = (self.clone(), group.clone());
            tokio::spawn(async move { reads.serve(&group).await });
        }
        told.await.unwrap_or(Err(Stopping))
    }

    /// Runs one round after the other while callers wait.
    async fn serve(&self, group: &GroupName) {
        while let Some(callers) = self.next_callers(group) {
            let answer = self.ask_all(group).await;
            for caller in callers {
                // The caller may have given up.
                let _ = caller.send(answer.clone());
            }
        }
    }

    fn next_callers(&self, group: &GroupName) -> Option<Queue> {
        let mut waiting = self.waiting.locked();
        let callers = std::mem::take(waiting.get_mut(group)?);
        if callers.is_empty() {
            waiting.remove(group);
            return None;
        }
        Some(callers)
    }

    async fn ask_all(&self, group: &GroupName) -> Answer {
        let mut asked: FuturesUnordered<_> =
            self.peers.ids().into_iter().map(|peer| self.peers.standing(peer, group.clone())).collect();
        let (own, mut known) = self.own(group).await?;
        let mut answers: Vec<Standing> = own.into_iter().collect();
        let begun = Instant::now();
        let mut settled = decide(&answers, known.as_ref());
        let mut until = begun + self.peers.patience();
        while !matches!(settled, Outcome::Decided(..)) {
            let Ok(Some(answer)) = tokio::time::timeout_at(until, asked.next()).await else { break };
            let Ok(answer) = answer else { continue };
            answers.push(answer);
            known = self.own(group).await?.1;
            settled = decide(&answers, known.as_ref());
            if matches!(settled, Outcome::InTransition(_)) {
                // A majority has answered. A witness that is cut off must not delay the next round for long.
                until = until.min(Instant::now() + begun.elapsed() + PAUSE);
            }
        }
        Ok(settled)
    }

    async fn own(&self, group: &GroupName) -> Result<(Option<Standing>, Option<Certificate>), Stopping> {
        let group = group.clone();
        let look = move |knowledge: &crate::node::Knowledge, now| {
            (knowledge.witness.standing(&group, now), knowledge.witness.decided(&group).cloned())
        };
        self.node.ask(look).await
    }
}
