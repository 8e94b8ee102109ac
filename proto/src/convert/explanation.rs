//! Conversion of what explains a change of primary. No decision rests on it, so a word of a later release is no error.

use super::MAX_INSTANCES;
use super::field::{ConvertError, all, at_most, epoch, micros, name, node, optional_name, real_epoch};
use super::vote::reason;
use crate::api::History;
use crate::v1;
use regent_core::explanation::{
    BALLOTS, Ballot, Candidate, Condition, Explanation, Moments, Silence, Symptom, SymptomKind, Testimony,
};
use regent_core::ids::Epoch;
use regent_core::status::ProblemKind;
use std::time::Duration;
use v1::candidate::Condition as WireCondition;
use v1::symptom::Kind;

impl From<Symptom> for v1::Symptom {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn from(symptom: Symptom) -> v1::Symptom {
        let kind = match symptom.kind {
            SymptomKind::Unanswered => Kind::Unanswered,
            SymptomKind::CommitsHang => Kind::CommitsHang,
            SymptomKind::TestsFail => Kind::TestsFail,
            SymptomKind::DiskFull => Kind::DiskFull,
            SymptomKind::Ended => Kind::Ended,
            SymptomKind::TaskFailed => Kind::TaskFailed,
            SymptomKind::NotPrimary => Kind::NotPrimary,
            SymptomKind::CpuThrottled => Kind::CpuThrottled,
            SymptomKind::LeaseMarginThin => Kind::LeaseMarginThin,
            _ => Kind::default(),
        };
        v1::Symptom { kind: kind.into(), lasted_us: micros(symptom.lasted), limit_us: micros(symptom.limit) }
    }
}

/// `None` for a kind that this release does not know.
pub(super) fn symptom(wire: v1::Symptom) -> Option<Symptom> {
    let kind = match Kind::try_from(wire.kind).ok()? {
        Kind::Unanswered => SymptomKind::Unanswered,
        Kind::CommitsHang => SymptomKind::CommitsHang,
        Kind::TestsFail => SymptomKind::TestsFail,
        Kind::DiskFull => SymptomKind::DiskFull,
        Kind::Ended => SymptomKind::Ended,
        Kind::TaskFailed => SymptomKind::TaskFailed,
        Kind::NotPrimary => SymptomKind::NotPrimary,
        Kind::CpuThrottled => SymptomKind::CpuThrottled,
        Kind::LeaseMarginThin => SymptomKind::LeaseMarginThin,
    };
    let [lasted, limit] = [wire.lasted_us, wire.limit_us].map(Duration::from_micros);
    Some(Symptom { kind, lasted, limit })
}

impl From<Silence> for v1::Silence {
    fn from(silence: Silence) -> v1::Silence {
        v1::Silence { lasted_us: micros(silence.lasted), limit_us: micros(silence.limit) }
    }
}

impl From<v1::Silence> for Silence {
    fn from(wire: v1::Silence) -> Silence {
        Silence { lasted: Duration::from_micros(wire.lasted_us), limit: Duration::from_micros(wire.limit_us) }
    }
}

impl From<Testimony> for v1::Testimony {
    fn from(testimony: Testimony) -> v1::Testimony {
        let (voted, silence) = testimony.silence.unzip();
        v1::Testimony {
            group: testimony.group.into(),
            writable: testimony.writable.0,
            voted: voted.unwrap_or(Epoch(0)).0,
            silence: silence.map(Into::into),
        }
    }
}

impl TryFrom<v1::Testimony> for Testimony {
    type Error = ConvertError;
    fn try_from(wire: v1::Testimony) -> Result<Testimony, ConvertError> {
        let voted = epoch("testimony.voted", wire.voted)?;
        Ok(Testimony {
            group: name("testimony.group", wire.group)?,
            writable: epoch("testimony.writable", wire.writable)?,
            silence: wire.silence.map(|silence| (voted, silence.into())),
        })
    }
}

impl From<Explanation> for v1::Explanation {
    fn from(explanation: Explanation) -> v1::Explanation {
        let Moments { voted, decided, promoted, writable, recorded } = explanation.moments;
        v1::Explanation {
            epoch: explanation.epoch.0,
            from: explanation.from.into(),
            to: explanation.to.map(Into::into),
            reason: v1::Reason::from(explanation.reason).into(),
            at_unix_ms: explanation.at_unix_ms,
            symptom: explanation.symptom.map(Into::into),
            ballots: explanation.ballots.into_iter().map(Into::into).collect(),
            candidates: explanation.candidates.into_iter().map(Into::into).collect(),
            voted_us: voted.map(micros),
            decided_us: decided.map(micros),
            promoted_us: promoted.map(micros),
            writable_us: writable.map(micros),
            recorded_us: recorded.map(micros),
        }
    }
}

impl TryFrom<v1::Explanation> for Explanation {
    type Error = ConvertError;
    fn try_from(wire: v1::Explanation) -> Result<Explanation, ConvertError> {
        at_most("ballots", wire.ballots.len(), BALLOTS)?;
        at_most("candidates", wire.candidates.len(), MAX_INSTANCES)?;
        let moments = [wire.voted_us, wire.decided_us, wire.promoted_us, wire.writable_us, wire.recorded_us];
        let [voted, decided, promoted, writable, recorded] = moments.map(|us| us.map(Duration::from_micros));
        Ok(Explanation {
            epoch: real_epoch("epoch", wire.epoch)?,
            from: name("from", wire.from)?,
            to: optional_name("to", wire.to)?,
            reason: reason("reason", wire.reason)?,
            at_unix_ms: wire.at_unix_ms,
            symptom: wire.symptom.and_then(symptom),
            ballots: wire.ballots.into_iter().map(Ballot::try_from).collect::<Result<_, _>>()?,
            candidates: wire.candidates.into_iter().map(Candidate::try_from).collect::<Result<_, _>>()?,
            moments: Moments { voted, decided, promoted, writable, recorded },
        })
    }
}

impl From<Ballot> for v1::Ballot {
    fn from(ballot: Ballot) -> v1::Ballot {
        v1::Ballot {
            witness: ballot.witness.0,
            epoch: ballot.epoch.0,
            named: ballot.named.into(),
            reason: v1::Reason::from(ballot.reason).into(),
            heard_after_us: micros(ballot.heard_after),
            silence: ballot.silence.map(Into::into),
        }
    }
}

impl TryFrom<v1::Ballot> for Ballot {
    type Error = ConvertError;
    fn try_from(wire: v1::Ballot) -> Result<Ballot, ConvertError> {
        Ok(Ballot {
            witness: node("ballots.witness", wire.witness)?,
            epoch: real_epoch("ballots.epoch", wire.epoch)?,
            named: name("ballots.named", wire.named)?,
            reason: reason("ballots.reason", wire.reason)?,
            heard_after: Duration::from_micros(wire.heard_after_us),
            silence: wire.silence.map(Into::into),
        })
    }
}

impl From<Candidate> for v1::Candidate {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn from(candidate: Candidate) -> v1::Candidate {
        let (condition, trouble) = match candidate.condition {
            Condition::Fit => (WireCondition::Fit, ""),
            Condition::Silent => (WireCondition::Unheard, ""),
            Condition::Troubled(kind) => (WireCondition::Troubled, kind.word()),
            Condition::NotReady => (WireCondition::NotReady, ""),
            _ => (WireCondition::default(), ""),
        };
        v1::Candidate {
            instance: candidate.instance.into(),
            place: candidate.place,
            lag_bytes: candidate.lag_bytes,
            condition: condition.into(),
            trouble: trouble.to_owned(),
        }
    }
}

impl TryFrom<v1::Candidate> for Candidate {
    type Error = ConvertError;
    fn try_from(wire: v1::Candidate) -> Result<Candidate, ConvertError> {
        let condition = match WireCondition::try_from(wire.condition) {
            Ok(WireCondition::Fit) => Condition::Fit,
            Ok(WireCondition::Unheard) => Condition::Silent,
            Ok(WireCondition::Troubled) => Condition::Troubled(ProblemKind::from(wire.trouble.as_str())),
            Ok(WireCondition::NotReady) | Err(_) => Condition::NotReady,
        };
        let instance = name("candidates.instance", wire.instance)?;
        Ok(Candidate { instance, place: wire.place, lag_bytes: wire.lag_bytes, condition })
    }
}

impl From<History> for v1::GetHistoryResponse {
    fn from(history: History) -> v1::GetHistoryResponse {
        v1::GetHistoryResponse {
            changes: history.changes.into_iter().map(Into::into).collect(),
            node: history.node.map(|id| id.0),
            explanations: history.explanations.into_iter().map(Into::into).collect(),
            unacknowledged_epochs: Vec::new(),
        }
    }
}

impl TryFrom<v1::GetHistoryResponse> for History {
    type Error = ConvertError;
    fn try_from(wire: v1::GetHistoryResponse) -> Result<History, ConvertError> {
        Ok(History {
            changes: wire.changes.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?,
            node: wire.node.map(|id| node("node", id)).transpose()?,
            explanations: all("explanations", wire.explanations)?,
        })
    }
}
