//! Why a primary changed, in words and as JSON. Both come from the log's record of the change and from what one node
//! has heard of it. Either may be missing.

use crate::intervention::{self, fencing, is_replacement, loss_of_replacement};
use crate::view::TailView;
use crate::words::{bytes, clean, list, span, time};
use regent_core::explanation::{Ballot, Candidate, Condition, KEPT, Phase, Symptom, SymptomKind};
use regent_core::ids::{Epoch, GroupName, InstanceName, NodeId};
use regent_core::log::state::Intervention;
use regent_core::majority::vote::Reason;
use regent_proto::api::json::millis;
use regent_proto::api::{Change, Explanation, FullHistory};
use serde::Serialize;
use std::collections::BTreeSet;
use std::time::Duration;

/// A vote that comes this long after the limit needs a word.
const LATE: Duration = Duration::from_secs(2);
const WAITS_LONGER: &str = " Nodes wait longer for an agent that has announced its restart, in a pause, and while there is no failover candidate.";

/// The format of `regent explain -o json`. Fields are added, never renamed. The texts may change.
#[derive(Debug, Serialize)]
pub struct ExplanationView {
    group: String,
    epoch: u64,
    from: Option<String>,
    to: Option<String>,
    reason: Reason,
    #[serde(skip_serializing_if = "Option::is_none")]
    intervention: Option<Intervention>,
    at_unix_ms: u64,
    /// The node whose clock has measured the phases.
    timed_by: Option<u64>,
    symptom: Option<SymptomView>,
    votes: Vec<VoteView>,
    candidates: Vec<CandidateView>,
    phases: Vec<PhaseView>,
    writable_after_ms: Option<u64>,
    recorded_after_ms: Option<u64>,
    left_behind: Vec<TailView>,
    title: String,
    parts: Vec<Part>,
}

#[derive(Debug, Serialize)]
struct SymptomView {
    kind: SymptomKind,
    lasted_ms: u64,
    limit_ms: u64,
}

#[derive(Debug, Serialize)]
struct VoteView {
    node: u64,
    epoch: u64,
    instance: String,
    reason: Reason,
    heard_after_ms: u64,
    primary_silent_ms: Option<u64>,
}

#[derive(Debug, Serialize)]
struct CandidateView {
    instance: String,
    place_in_succession: Option<u32>,
    lag_bytes: Option<u64>,
    condition: &'static str,
}

#[derive(Debug, Serialize)]
struct PhaseView {
    phase: &'static str,
    ms: u64,
}

#[derive(Debug, Serialize)]
struct Part {
    heading: &'static str,
    lines: Vec<String>,
}

/// The epochs that can be explained, in order. The first primary of a group has replaced none.
pub fn epochs(full: &FullHistory) -> Vec<Epoch> {
    let history = &full.history;
    let logged = history
        .changes
        .iter()
        .filter(|change| change.reason != Reason::First || is_replacement(change, full));
    let logged = logged.map(|change| change.epoch);
    let all: BTreeSet<Epoch> = logged.chain(history.explanations.iter().map(|heard| heard.epoch)).collect();
    all.into_iter().collect()
}

/// The last epoch in which the primary or the database was replaced or was to be replaced, or else the last of all.
pub fn most_recent(history: &FullHistory) -> Option<Epoch> {
    let epochs = epochs(history);
    let moved = epochs.iter().rev().find(|epoch| {
        Facts::of(history, **epoch).is_some_and(|facts| !facts.has_stayed() || facts.is_ordered())
    });
    moved.or(epochs.last()).copied()
}

const UNKNOWN: &str = "Whether clients got an acknowledgement is unknown.";
const CROSS_REGION: &str =
    "Unless the mode had changed to async, no acknowledged cross_region commit is lost.";

/// What is known about the commits in the lost WAL of an epoch.
pub fn acknowledgement(history: &FullHistory, epoch: Epoch) -> &'static str {
    if history.unacknowledged_epochs.contains(&epoch) {
        "No client that waited for a synchronous standby got an acknowledgement."
    } else {
        UNKNOWN
    }
}

/// One change, as far as it is known.
struct Facts<'a> {
    epoch: Epoch,
    from: Option<&'a InstanceName>,
    to: Option<&'a InstanceName>,
    reason: Reason,
    at_unix_ms: u64,
    logged: Option<&'a Change>,
    heard: Option<&'a Explanation>,
    node: Option<NodeId>,
    intervention: Option<&'a Intervention>,
    is_replacement: bool,
    acknowledgement: &'static str,
}

impl ExplanationView {
    /// `None` if the history has no such epoch.
    pub fn of(group: &GroupName, history: &FullHistory, epoch: Epoch) -> Option<ExplanationView> {
        let facts = Facts::of(history, epoch)?;
        let heard = facts.heard;
        let moments = heard.map(|heard| heard.moments).unwrap_or_default();
        let phases = moments.phases().into_iter();
        Some(ExplanationView {
            group: group.to_string(),
            epoch: epoch.0,
            from: facts.from.map(ToString::to_string),
            to: facts.to.map(ToString::to_string),
            reason: facts.reason,
            intervention: facts.intervention.cloned(),
            at_unix_ms: facts.at_unix_ms,
            timed_by: heard.and(facts.node).map(|node| node.0),
            symptom: heard.and_then(|heard| heard.symptom).map(Into::into),
            votes: heard.iter().flat_map(|heard| &heard.ballots).map(Into::into).collect(),
            candidates: heard.iter().flat_map(|heard| &heard.candidates).map(Into::into).collect(),
            phases: phases.map(|(phase, time)| PhaseView { phase: phase.word(), ms: millis(time) }).collect(),
            writable_after_ms: moments.writable.map(millis),
            recorded_after_ms: moments.recorded.map(millis),
            left_behind: facts.logged.iter().flat_map(|change| &change.tails).map(Into::into).collect(),
            title: facts.title(),
            parts: facts.parts(),
        })
    }

    pub fn text(&self) -> String {
        let mut text = format!("Group {}. {}\n", self.group, self.title);
        for Part { heading, lines } in &self.parts {
            text += &format!("\n{heading}\n");
            lines.iter().for_each(|line| text += &format!("  {}\n", clean(line)));
        }
        text
    }
}

impl<'a> Facts<'a> {
    fn of(full: &'a FullHistory, epoch: Epoch) -> Option<Facts<'a>> {
        let history = &full.history;
        let logged = history.changes.iter().find(|change| change.epoch == epoch);
        // Votes for the same epoch did not bring about what an operator has ordered.
        let is_voted = logged.is_none_or(|change| !matches!(change.reason, Reason::Forced | Reason::First));
        let heard = history.explanations.iter().find(|heard| is_voted && heard.epoch == epoch);
        let before = history.changes.iter().rfind(|change| change.epoch < epoch);
        let (reason, at_unix_ms) = match (heard, logged) {
            (Some(heard), _) => (heard.reason, heard.at_unix_ms),
            (None, logged) => logged.map(|change| (change.reason, change.at_unix_ms))?,
        };
        Some(Facts {
            epoch,
            from: heard.map(|heard| &heard.from).or(before.map(|change| &change.primary)),
            to: logged.map(|change| &change.primary).or(heard.and_then(|heard| heard.to.as_ref())),
            reason,
            at_unix_ms,
            logged,
            heard,
            node: history.node,
            intervention: full.interventions.get(&epoch),
            acknowledgement: acknowledgement(full, epoch),
            is_replacement: logged.is_some_and(|change| is_replacement(change, full)),
        })
    }

    fn is_ordered(&self) -> bool {
        self.is_replacement || self.reason == Reason::Forced
    }

    fn has_stayed(&self) -> bool {
        self.to.is_some() && self.to == self.from
    }

    fn old_primary(&self) -> &str {
        self.from.map_or("the old primary", InstanceName::as_str)
    }

    fn title(&self) -> String {
        let (epoch, from, when) = (self.epoch, self.old_primary(), time(self.at_unix_ms));
        let what = match self.to {
            None => format!("no primary is decided yet in place of {from}"),
            Some(to) if self.is_replacement => match self.intervention {
                Some(Intervention::Restore { .. }) => format!("a backup was restored on {to}"),
                Some(Intervention::Upgrade { major, .. }) => {
                    format!("{to} was upgraded to PostgreSQL {major}")
                }
                _ => format!("the database was replaced on {to}"),
            },
            Some(to) if self.reason == Reason::First => format!("{to} became the first primary"),
            Some(to) if self.has_stayed() => format!("{to} stayed primary"),
            Some(to) => format!("{to} took over from {from}"),
        };
        format!("Epoch {epoch} at {when}: {what}")
    }

    fn parts(&self) -> Vec<Part> {
        let parts = [
            ("Cause", vec![self.cause()]),
            ("Votes", self.votes()),
            ("Choice of the new primary", self.choice()),
            ("Fencing", Vec::from_iter(fencing(self.intervention))),
            ("Timing", self.times()),
            ("Data loss", self.loss()),
        ];
        let parts = parts.into_iter().map(|(heading, lines)| Part { heading, lines });
        parts.filter(|part| !part.lines.is_empty()).collect()
    }

    fn cause(&self) -> String {
        if let Some(intervention) = self.intervention {
            return intervention::cause(intervention);
        }
        let from = self.old_primary();
        if let Some(symptom) = self.heard.and_then(|heard| heard.symptom) {
            return symptom_of(from, symptom);
        }
        let mut ballots = self.heard.iter().flat_map(|heard| &heard.ballots);
        let first = ballots.find_map(|ballot| Some((ballot.witness, ballot.silence?)));
        match (self.reason, first) {
            (Reason::Silent | Reason::Joined, Some((node, silence))) => format!(
                "Node {node} had not heard from the agent of {from} for {}, and the limit is {}.{}",
                span(silence.lasted),
                span(silence.limit),
                if silence.lasted > silence.limit + LATE { WAITS_LONGER } else { "" }
            ),
            (Reason::Silent | Reason::Joined, None) => {
                format!("The nodes did not hear from the agent of {from}.")
            }
            (Reason::PostgresDied, _) => {
                format!("The PostgreSQL of {from} died, and its agent stepped down.")
            }
            (Reason::PostgresHung, _) => format!("The PostgreSQL of {from} did not serve its clients."),
            (Reason::Switchover, _) => {
                format!(
                    "{from} handed over: for a switchover, a drain, a restart, or the shutdown of its machine."
                )
            }
            (Reason::Reaffirmed, _) => {
                "Earlier votes had decided nothing, and the Raft leader asked for new ones.".into()
            }
            (Reason::Terms, _) => {
                "The voting nodes or the group settings changed, which needs a new epoch.".into()
            }
            (Reason::Forced, _) => {
                "An operator ran `regent failover`. The audit files of the nodes say who.".into()
            }
            _ if self.is_replacement => "An operator restored a backup or upgraded PostgreSQL.".into(),
            (Reason::First, _) => "The group had no primary.".into(),
            _ => format!("The reason was: {}.", self.reason),
        }
    }

    fn votes(&self) -> Vec<String> {
        let Some(heard) = self.heard else {
            let voters = self.logged.map(|change| &change.voters).filter(|voters| !voters.is_empty());
            return voters.map(|voters| format!("Nodes {} voted.", list(voters))).into_iter().collect();
        };
        heard.ballots.iter().map(|ballot| self.vote(ballot)).collect()
    }

    fn vote(&self, ballot: &Ballot) -> String {
        let Ballot { witness, epoch, named, reason, heard_after, silence } = ballot;
        let epoch = if *epoch == self.epoch { String::new() } else { format!(" in epoch {epoch}") };
        let why = match (reason, silence) {
            (Reason::Silent, Some(silence)) => {
                format!("it had not heard from the primary for {}", span(silence.lasted))
            }
            _ => reason.to_string(),
        };
        format!("After {}, node {witness} voted for {named}{epoch}: {why}.", span(*heard_after))
    }

    fn choice(&self) -> Vec<String> {
        let Some(heard) = self.heard else { return Vec::new() };
        let mut lines = Vec::new();
        match self.to {
            _ if self.has_stayed() => return lines,
            Some(to) if self.reason == Reason::Switchover => {
                lines.push(format!("{to} was chosen for the switchover."))
            }
            _ => lines.push(
                "The nodes vote for the first failover candidate that is able to take over.".to_owned(),
            ),
        }
        lines.extend(heard.candidates.iter().map(candidate));
        lines
    }

    fn times(&self) -> Vec<String> {
        let (Some(heard), Some(node)) = (self.heard, self.node) else {
            return match self.node {
                _ if self.reason == Reason::First || self.is_ordered() => Vec::new(),
                Some(node) => vec![format!(
                    "Node {node} has no measurements: it was away or cut off, or it keeps only the last {KEPT} changes."
                )],
                None => vec![
                    "The node that answered is of an earlier release, which measures nothing.".to_owned(),
                ],
            };
        };
        let phases = heard.moments.phases().into_iter();
        let mut lines: Vec<String> = phases.map(|(phase, time)| self.phase(phase, time)).collect();
        lines.push(match heard.moments.writable {
            Some(time) => format!(
                "Writable after {} by node {node}'s clock, plus any wait for a synchronous standby.",
                span(time)
            ),
            None => format!("Node {node} has not heard that the primary of this epoch accepted writes."),
        });
        match heard.moments.recorded {
            Some(time) => lines.push(format!(
                "The Raft log recorded the change after {}. No write waited for that.",
                span(time)
            )),
            None if self.logged.is_none() => {
                lines.push("The Raft log does not have this change yet.".to_owned())
            }
            None => {}
        }
        if !heard.was_witnessed_by(node) && heard.to.is_some() {
            lines.push(format!("Node {node} did not vote. If it was cut off, these times are too long."));
        }
        lines
    }

    fn phase(&self, phase: Phase, time: Duration) -> String {
        let until = match phase {
            Phase::Detection if self.reason == Reason::Switchover => {
                "from the first held commit to the first vote"
            }
            Phase::Detection if matches!(self.reason, Reason::PostgresDied | Reason::PostgresHung) => {
                "from the moment when the old primary stepped down to the first vote"
            }
            Phase::Detection => "from the last message of the old primary to the first vote",
            Phase::Decision => "until a majority had voted",
            Phase::Promotion => "until PostgreSQL was primary in this epoch",
            Phase::Opening => "until it accepted writes",
        };
        format!("{}: {} {until}.", phase.word(), span(time))
    }

    fn loss(&self) -> Vec<String> {
        let (from, Some(to)) = (self.old_primary(), self.to) else { return Vec::new() };
        let tails = self.logged.iter().flat_map(|change| &change.tails).map(|tail| {
            format!(
                "Only {} had {} of WAL, with {} commits. Its machine keeps them in {}.",
                tail.instance,
                bytes(tail.bytes()),
                tail.commits,
                tail.kept
            )
        });
        let mut lines: Vec<String> = tails.collect();
        if self.logged.iter().flat_map(|change| &change.tails).any(|tail| tail.commits > 0) {
            lines.push(self.acknowledgement.to_owned());
            if self.acknowledgement == UNKNOWN && !self.is_ordered() {
                lines.push(CROSS_REGION.to_owned());
            }
        }
        if self.is_replacement {
            return [loss_of_replacement(self.intervention), lines].concat();
        }
        if !lines.is_empty() || self.reason == Reason::First {
            return lines;
        }
        if self.has_stayed() || self.reason == Reason::Switchover {
            return vec!["None.".to_owned()];
        }
        let heir = self.heard.iter().flat_map(|heard| &heard.candidates).find(|one| one.instance == *to);
        let estimate = heir.and_then(|heir| heir.lag_bytes).map(|lag| match lag {
            0 => format!("{to} had all WAL that {from} had reported. {from} may have written more after its last report."),
            lag => format!("{to} lacked about {} of the WAL that {from} had reported.", bytes(lag)),
        });
        let rest = format!(
            "No lost WAL is recorded. If {from} has some, its agent keeps it and records it when it is back."
        );
        estimate.into_iter().chain([rest]).collect()
    }
}

#[deny(clippy::wildcard_enum_match_arm)]
fn symptom_of(primary: &str, symptom: Symptom) -> String {
    let what = match symptom.kind {
        SymptomKind::Ended => {
            return format!("The PostgreSQL of {primary} ended, and its agent had not stopped it.");
        }
        SymptomKind::TaskFailed => {
            return format!("The PostgreSQL of {primary} could not be started or promoted.");
        }
        SymptomKind::CpuThrottled => {
            return format!(
                "The nodes did not hear the agent of {primary}. Around that time it reported CPU throttling: raise or \
                 remove the CPU limit of its container or unit."
            );
        }
        SymptomKind::LeaseMarginThin => {
            return format!(
                "The nodes did not hear the agent of {primary}. Around that time it reported a thin lease margin: check \
                 CPU load and network latency to the nodes."
            );
        }
        SymptomKind::Unanswered => format!("The PostgreSQL of {primary} did not answer"),
        SymptomKind::CommitsHang => format!("Commits of clients did not reach the disk of {primary}"),
        SymptomKind::TestsFail => format!("No test commit succeeded on {primary}"),
        SymptomKind::DiskFull => format!("The disk of {primary} was full"),
        SymptomKind::NotPrimary => format!("The PostgreSQL of {primary} did not run as a primary"),
        _ => format!("The PostgreSQL of {primary} failed"),
    };
    let measured = format!("{what} for {}, and the limit is {}.", span(symptom.lasted), span(symptom.limit));
    if symptom.lasted < symptom.limit {
        format!("{measured} That was the last report of its agent.")
    } else {
        measured
    }
}

fn candidate(candidate: &Candidate) -> String {
    let place = match candidate.place {
        Some(1) => "was the first failover candidate".to_owned(),
        Some(place) => format!("was failover candidate {place}"),
        None => "was not a failover candidate".to_owned(),
    };
    let condition = match (candidate.condition, candidate.lag_bytes) {
        (Condition::Fit, Some(lag)) => format!(", and was {} behind", bytes(lag)),
        (Condition::Silent, _) => ", and did not report".to_owned(),
        (Condition::Troubled(kind), _) => format!(", and its agent reported `{kind}`"),
        (Condition::NotReady, _) => ", and was not ready to take over".to_owned(),
        _ => String::new(),
    };
    format!("{} {place}{condition}.", candidate.instance)
}

impl From<Symptom> for SymptomView {
    fn from(symptom: Symptom) -> SymptomView {
        SymptomView { kind: symptom.kind, lasted_ms: millis(symptom.lasted), limit_ms: millis(symptom.limit) }
    }
}

impl From<&Ballot> for VoteView {
    fn from(ballot: &Ballot) -> VoteView {
        VoteView {
            node: ballot.witness.0,
            epoch: ballot.epoch.0,
            instance: ballot.named.to_string(),
            reason: ballot.reason,
            heard_after_ms: millis(ballot.heard_after),
            primary_silent_ms: ballot.silence.map(|silence| millis(silence.lasted)),
        }
    }
}

impl From<&Candidate> for CandidateView {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn from(candidate: &Candidate) -> CandidateView {
        CandidateView {
            instance: candidate.instance.to_string(),
            place_in_succession: candidate.place,
            lag_bytes: candidate.lag_bytes,
            condition: match candidate.condition {
                Condition::Fit => "fit",
                Condition::Silent => "silent",
                Condition::Troubled(kind) => kind.word(),
                Condition::NotReady => "not_ready",
                _ => "unknown",
            },
        }
    }
}
