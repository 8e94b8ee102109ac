//! Why a primary changed and how long that took, as values that one node has heard and measured. No decision depends
//! on them. They contain no text of an agent, which could quote a secret.
//!
//! Each duration is measured by one clock: that of the agent in a [`Symptom`], that of the voter in a [`Silence`], and
//! that of the explaining node in all others.

mod chronicle;

pub use chronicle::{BALLOTS, Chronicle, KEPT, News, Scene};

use crate::ids::{Epoch, GroupName, InstanceName, NodeId};
use crate::majority::vote::Reason;
use crate::status::ProblemKind;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// One change of a group's epoch.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Explanation {
    /// The decided epoch. Before the decision, the highest that has a vote.
    pub epoch: Epoch,
    /// The primary before the change.
    pub from: InstanceName,
    /// The decided primary; `None` before the decision.
    pub to: Option<InstanceName>,
    /// The reason of the release, or else of the first vote.
    pub reason: Reason,
    /// When this node first heard of the change. For display only.
    pub at_unix_ms: u64,
    pub symptom: Option<Symptom>,
    /// In the order in which this node heard them.
    pub ballots: Vec<Ballot>,
    /// The other instances at the beginning: the succession in its order, and then the rest.
    pub candidates: Vec<Candidate>,
    pub moments: Moments,
}

/// What the agent of a primary has measured when it steps down, or is about to.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Symptom {
    pub kind: SymptomKind,
    pub lasted: Duration,
    /// The time after which the agent steps down. Zero if it does so at once.
    pub limit: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum SymptomKind {
    /// PostgreSQL answered no new connection, or no open session.
    Unanswered,
    /// Commits of clients did not reach the disk.
    CommitsHang,
    /// No test commit of the agent succeeded.
    TestsFail,
    DiskFull,
    /// The postmaster ended.
    Ended,
    /// A start or a promotion failed.
    TaskFailed,
    /// PostgreSQL was stopped or still a standby for too long.
    NotPrimary,
    /// The agent fell silent, and reported CPU throttling just before or after.
    CpuThrottled,
    /// The agent fell silent, and reported a thin lease margin just before or after.
    LeaseMarginThin,
}

impl Symptom {
    /// A symptom that has no duration.
    pub fn sudden(kind: SymptomKind) -> Symptom {
        Symptom { kind, lasted: Duration::ZERO, limit: Duration::ZERO }
    }
}

/// A vote, as the explaining node has heard it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Ballot {
    pub witness: NodeId,
    pub epoch: Epoch,
    pub named: InstanceName,
    pub reason: Reason,
    /// See [`Moments`].
    pub heard_after: Duration,
    /// `None` if the voter is of an earlier release, or had never heard the primary.
    pub silence: Option<Silence>,
}

/// For how long a witness had not heard the primary when it voted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Silence {
    pub lasted: Duration,
    /// The suspicion time of the group.
    pub limit: Duration,
}

/// An instance that could have become the primary.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Candidate {
    pub instance: InstanceName,
    /// Its place in the succession: 1 for the heir.
    pub place: Option<u32>,
    /// The WAL that the old primary had reported and this instance had not flushed.
    pub lag_bytes: Option<u64>,
    pub condition: Condition,
}

/// Whether a witness could name an instance.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Condition {
    Fit,
    Silent,
    /// Its agent reported this.
    Troubled(ProblemKind),
    NotReady,
}

/// When the explaining node heard of each step. The times count from the last report of a silent primary, from the
/// release of one that stepped down, or from the moment when a switchover held commits.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Moments {
    /// The first vote.
    pub voted: Option<Duration>,
    pub decided: Option<Duration>,
    pub promoted: Option<Duration>,
    /// The gate of the new primary opened.
    pub writable: Option<Duration>,
    /// The log had the change. No write waits for this.
    pub recorded: Option<Duration>,
}

/// The phases of a change until writes continue, in order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase {
    Detection,
    Decision,
    Promotion,
    Opening,
}

impl Phase {
    pub const ALL: [Phase; 4] = [Phase::Detection, Phase::Decision, Phase::Promotion, Phase::Opening];

    /// The word in JSON and in metrics.
    pub fn word(self) -> &'static str {
        match self {
            Phase::Detection => "detection",
            Phase::Decision => "decision",
            Phase::Promotion => "promotion",
            Phase::Opening => "opening",
        }
    }
}

impl Moments {
    /// The length of each phase whose end was heard. Messages can overtake each other, so a phase may have none.
    pub fn phases(&self) -> Vec<(Phase, Duration)> {
        let ends = [self.voted, self.decided, self.promoted, self.writable];
        let (mut phases, mut start) = (Vec::new(), Duration::ZERO);
        for (phase, end) in Phase::ALL.into_iter().zip(ends) {
            let Some(end) = end else { continue };
            let end = end.min(self.writable.unwrap_or(end)).max(start);
            phases.push((phase, end - start));
            start = end;
        }
        phases
    }
}

impl Explanation {
    /// Whether this node voted before it heard of the decision, or beside the deciding votes. Otherwise it may have
    /// been cut off, and its times show when it was reached again.
    pub fn was_witnessed_by(&self, node: NodeId) -> bool {
        self.ballots.iter().any(|ballot| ballot.witness == node)
    }
}

/// What a node tells the others of a group, beside the lease protocol. Nodes of earlier releases ignore it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Testimony {
    pub group: GroupName,
    /// The highest epoch whose primary has reported an open gate to the sender; 0 for none.
    pub writable: Epoch,
    /// The epoch of the sender's last vote, and what it measured.
    pub silence: Option<(Epoch, Silence)>,
}
