//! Votes and certificates: the durable choice of one witness, and the decision of a majority.

use crate::ids::{Epoch, GroupName, InstanceName, NodeId, Revision, Seq};
use crate::log::replication::Configuration;
use crate::majority::quorum::{Electorate, is_majority, majority};
use crate::mutant::{self, Mutant};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// Why a vote was cast. Log lines, history and status use the same words.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Reason {
    /// The primary was silent for the suspicion time.
    Silent,
    /// The primary's PostgreSQL died, and the primary stepped down.
    PostgresDied,
    Switchover,
    /// Another witness had voted so.
    Joined,
    /// The Raft leader asked for the vote because earlier votes had decided nothing.
    Reaffirmed,
    /// The Raft leader asked for the vote to change the electorate or the terms.
    Terms,
    First,
    /// The primary's PostgreSQL ran but committed nothing any more, and the primary stepped down, or fell
    /// silent before it could.
    PostgresHung,
    /// An operator has named the primary with `regent failover`. No vote has this reason.
    Forced,
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Reason::Silent => "primary silent",
            Reason::PostgresDied => "Postgres died",
            Reason::Switchover => "switchover",
            Reason::Joined => "joined another witness",
            Reason::Reaffirmed => "reaffirmed by the leader",
            Reason::Terms => "electorate or terms changed",
            Reason::First => "first primary",
            Reason::PostgresHung => "Postgres hung",
            Reason::Forced => "forced failover",
        })
    }
}

/// A durable statement of one witness: it grants no epoch below `floor` again, and `floor` only to the named
/// instance.
///
/// A vote is also a promise of `ttl` to the named instance, in answer to its report `seq`. So a certificate
/// is a first lease. `seq` is fixed when the vote is cast, and stays the same when the vote is sent again.
/// With a later `seq`, the instance would count on the promise for longer than the witness keeps it.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Vote {
    pub group: GroupName,
    pub witness: NodeId,
    /// The epoch that is voted for, and the lowest that this witness may still grant.
    pub floor: Epoch,
    /// The instance that may become primary in this epoch.
    pub named: InstanceName,
    /// From this epoch on, the voter knows of no primary but the named instance. So an instance that was
    /// primary in it or later goes on without interruption.
    pub since: Epoch,
    /// The instances that may follow the named one, in order.
    pub rest: Vec<InstanceName>,
    /// The report of the named instance that the promise in this vote answers, if the witness had heard one.
    /// Rule "A repeated vote keeps its report" in `docs/internals/protocol.md`.
    pub seq: Option<Seq>,
    /// How long that promise lasts.
    pub ttl: Duration,
    /// The epoch that the voter had applied from the log. `revision`, `electorate` and `configuration` are
    /// also those it had applied.
    pub basis: Epoch,
    pub revision: Revision,
    pub electorate: Electorate,
    /// The heir uses the configuration with the highest revision among its votes.
    #[serde(default)]
    pub configuration: Option<Configuration>,
    pub reason: Reason,
}

/// The votes of a majority for one instance and one floor. This is a decision.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(try_from = "Vec<Vote>", into = "Vec<Vote>")]
pub struct Certificate {
    votes: Vec<Vote>,
}

/// Why a set of votes is no certificate.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoCertificate {
    #[error("a certificate needs votes, got none")]
    Empty,
    #[error("the votes of a certificate must be for one group, epoch and instance")]
    Mixed,
    #[error("the certificate has two votes of witness {0}")]
    Twice(NodeId),
    #[error("a certificate needs a majority of the electorate {electorate:?}, got the votes of {voters:?}")]
    Minority {
        /// The electorate with the highest basis among the votes.
        electorate: Electorate,
        voters: Vec<NodeId>,
    },
}

impl Certificate {
    /// Checks that the votes are a decision. The electorate with the highest basis among them counts, because
    /// a voter that is behind in the log may have an older one.
    /// Rule "The newest electorate counts" in `docs/internals/protocol.md`.
    pub fn new(mut votes: Vec<Vote>) -> Result<Certificate, NoCertificate> {
        votes.sort_by_key(|vote| vote.witness);
        let first = votes.first().ok_or(NoCertificate::Empty)?;
        let same =
            |vote: &Vote| (&vote.group, vote.floor, &vote.named) == (&first.group, first.floor, &first.named);
        if !votes.iter().all(same) {
            return Err(NoCertificate::Mixed);
        }
        if let Some(pair) = votes.windows(2).find(|pair| pair[0].witness == pair[1].witness) {
            return Err(NoCertificate::Twice(pair[0].witness));
        }
        let electorate = highest(&votes).electorate.clone();
        let voters: Vec<NodeId> = votes.iter().map(|vote| vote.witness).collect();
        if !is_majority(&electorate, &voters) && !mutant::on(Mutant::MinorityDecides) {
            return Err(NoCertificate::Minority { electorate, voters });
        }
        Ok(Certificate { votes })
    }

    /// Sorted by witness.
    pub fn votes(&self) -> &[Vote] {
        &self.votes
    }

    pub fn group(&self) -> &GroupName {
        &self.votes[0].group
    }

    pub fn epoch(&self) -> Epoch {
        self.votes[0].floor
    }

    pub fn named(&self) -> &InstanceName {
        &self.votes[0].named
    }

    /// Since which epoch the named instance is primary without interruption. From that epoch on, a majority
    /// of the electorate knows of no other primary. Any two majorities share a witness, so no other primary
    /// was decided.
    pub fn since(&self) -> Epoch {
        let (_, electorate) = self.basis();
        let counting = self.votes.iter().filter(|vote| electorate.contains(&vote.witness));
        let mut since: Vec<Epoch> = counting.map(|vote| vote.since).collect();
        since.sort_unstable();
        since.get(majority(electorate.len()) - 1).copied().unwrap_or(self.epoch())
    }

    /// The highest basis among the votes, and its electorate.
    pub fn basis(&self) -> (Epoch, &Electorate) {
        let vote = highest(&self.votes);
        (vote.basis, &vote.electorate)
    }

    /// The configuration that the voter with the highest revision had applied, and that revision.
    pub fn configuration(&self) -> (Revision, Option<&Configuration>) {
        let vote = highest(&self.votes);
        (vote.revision, vote.configuration.as_ref())
    }

    /// The instances that may follow: those in the `rest` of every vote, in the order of the first vote. Any
    /// two majorities share a voter, so the intersection for one majority is part of the union for every
    /// other.
    pub fn rest(&self) -> Vec<InstanceName> {
        let mut rest = self.votes[0].rest.clone();
        rest.retain(|name| self.votes.iter().all(|vote| vote.rest.contains(name)));
        rest
    }

    /// The reason that the former primary gave, if a voter heard it. Otherwise that of the first voter that did not just
    /// join another.
    pub fn reason(&self) -> Reason {
        let mut reasons = self.votes.iter().map(|vote| vote.reason);
        let given = reasons.clone().find(|reason| {
            matches!(reason, Reason::Switchover | Reason::PostgresDied | Reason::PostgresHung)
        });
        given.or_else(|| reasons.find(|reason| *reason != Reason::Joined)).unwrap_or(Reason::Joined)
    }
}

impl TryFrom<Vec<Vote>> for Certificate {
    type Error = NoCertificate;
    fn try_from(votes: Vec<Vote>) -> Result<Self, NoCertificate> {
        Certificate::new(votes)
    }
}

impl From<Certificate> for Vec<Vote> {
    fn from(certificate: Certificate) -> Vec<Vote> {
        certificate.votes
    }
}

fn highest(votes: &[Vote]) -> &Vote {
    if mutant::on(Mutant::OldElectorateDecides) {
        return &votes[0];
    }
    // There is at least one vote. The first wins a tie, so the result is the same for every caller.
    votes.iter().fold(&votes[0], |best, vote| {
        if (vote.basis, vote.revision) > (best.basis, best.revision) { vote } else { best }
    })
}
