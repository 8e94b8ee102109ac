//! The two messages whose released JSON is not that of the library's types. All others are sent as the library
//! serializes them, and `tests/released.rs` pins every form.

use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest};
use serde::de::Error as _;
use serde::{Deserialize, Serialize};

use crate::raft::types::{LogId, Types, Vote};

/// The answer to log entries or a heartbeat. It has no room for the library's conflict hint, so the leader finds a
/// follower's position by bisection.
#[derive(Debug, Serialize, Deserialize)]
pub enum AppendAnswer {
    /// All entries are durable: the library never accepts a part of a request.
    Success,
    Conflict,
    HigherVote(Vote),
}

impl From<AppendResult<Types>> for AppendAnswer {
    fn from(result: AppendResult<Types>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

impl AppendAnswer {
    pub fn into_result(
        self,
        request: &AppendEntriesRequest<Types>,
    ) -> serde_json::Result<AppendResult<Types>> {
        match (self, request.prev_log_id) {
            (Self::Success, _) => Ok(Ok(request.last_log_id())),
            (Self::HigherVote(vote), _) => Ok(Err(AppendError::HigherVote(vote))),
            (Self::Conflict, Some(log_id)) => Ok(Err(AppendError::Conflict { log_id, hint: None })),
            (Self::Conflict, None) => Err(serde_json::Error::custom("conflict before the first log entry")),
        }
    }
}

/// A request for a vote or a pre-vote. In a leadership transfer, voters do not wait for the old leader's lease.
#[derive(Debug, Serialize, Deserialize)]
pub struct Candidacy {
    vote: Vote,
    last_log_id: Option<LogId>,
    leadership_transfer: bool,
    /// The leader that hands over. Releases up to 0.3.0 neither send nor read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    leadership_transfer_from: Option<Vote>,
}

impl From<VoteRequest<Types>> for Candidacy {
    fn from(request: VoteRequest<Types>) -> Self {
        let VoteRequest { vote, last_log_id, leadership_transfer_from } = request;
        let leadership_transfer = leadership_transfer_from.is_some();
        Self { vote, last_log_id, leadership_transfer, leadership_transfer_from }
    }
}

impl Candidacy {
    /// A transfer that names no leader counts as one from the voter's own. At worst that costs an election: Regent
    /// serves no reads under Raft's lease.
    pub fn into_request(self, own_vote: Vote) -> VoteRequest<Types> {
        let implied_leader = self.leadership_transfer.then_some(own_vote);
        VoteRequest {
            vote: self.vote,
            last_log_id: self.last_log_id,
            leadership_transfer_from: self.leadership_transfer_from.or(implied_leader),
        }
    }
}
