//! Which problems have the same cause. They get the same key in [`Problem::cause`].

use super::group::Look;
use super::{Degree, Problem, ProblemKind};
use crate::ids::{InstanceName, RegionName};
use crate::log::tags::never_promoted;

/// The key of all that follows from nodes and regions that do not answer.
pub const UNREACHABLE: &str = "unreachable";

pub(super) fn lost(region: &RegionName) -> String {
    format!("lost:{region}")
}

impl Problem {
    pub(super) fn caused_by(self, cause: impl Into<String>) -> Problem {
        Problem { cause: Some(cause.into()), ..self }
    }
}

impl Look<'_> {
    pub fn cause_of(&self, problem: &Problem) -> Option<String> {
        use ProblemKind::*;
        let misses_voter = !self.group.electorate.is_subset(self.sight.reached);
        match problem.kind {
            _ if problem.degree == Degree::Note => None,
            CertificateExpires | InstanceRefused => None,
            NodeUnreachable | NoMajority => Some(UNREACHABLE.to_owned()),
            MajorityAtRisk | NodeWithoutPromise if misses_voter => Some(UNREACHABLE.to_owned()),
            NoRaftLeader | NotRecorded | VoteWithoutDecision if !self.has_raft_majority() => {
                Some(UNREACHABLE.to_owned())
            }
            FailoverNeeded | WritesUnknown | PrimaryLost | PrimaryDown | NoLease => {
                Some(self.cause_of_stop())
            }
            Replacing | Paused if self.is_stopped_for_replacement() => Some(self.cause_of_stop()),
            NoHeir | CommitsWait | Degraded | PrimaryAlone | TooFewConfirm | ModeNotInForce
            | StandbyUnreachable => self.standbys().find_map(|name| self.cause_of_absence(name)),
            NoStream if !self.has_lease() || self.is_stopped_for_replacement() => Some(self.cause_of_stop()),
            _ => self.cause_of_absence(problem.instance.as_ref()?),
        }
    }

    /// Those that are meant to confirm commits or to take over.
    pub fn standbys(&self) -> impl Iterator<Item = &InstanceName> {
        let primary = self.view.current(self.group).1;
        self.group.instances.keys().filter(move |name| {
            Some(*name) != primary && !self.group.lets_go_of(name) && !never_promoted(self.group, name)
        })
    }

    fn cause_of_stop(&self) -> String {
        let primary = self.view.current(self.group).1;
        if !self.has_voting_majority() || primary.is_some_and(|name| self.is_in_silent_region(name)) {
            return UNREACHABLE.to_owned();
        }
        format!("writes:{}", self.group.name)
    }

    fn cause_of_absence(&self, name: &InstanceName) -> Option<String> {
        if let Some(region) = self.lost_region_of(name) {
            return Some(lost(region));
        }
        if self.is_in_silent_region(name) {
            return Some(UNREACHABLE.to_owned());
        }
        let is_absent = self.is_silent(name) || self.group.repairs.outdated.contains_key(name);
        is_absent.then(|| format!("instance:{}/{name}", self.group.name))
    }
}
