//! Whether standbys stream, whether they confirm commits as the mode requires, and whether one could take over.

use super::group::Look;
use super::{Degree, Problem, ProblemKind};
use crate::fitness::{Obstacle, Purpose, fitness};
use crate::ids::InstanceName;
use crate::leader::succession::lag_bytes;
use crate::log::replication::Policy;
use crate::message::Role;
use crate::time::in_words;
use std::time::Duration;

/// How long a standby may be without a stream before that is a problem. Each change of primary ends all streams.
const WITHOUT_STREAM: Duration = Duration::from_secs(10);
/// The same for too much lag, which any import causes.
const BEHIND: Duration = Duration::from_secs(300);

const NONE_CONFIRMS: &str = "commits wait: no standby confirms them";

impl Look<'_> {
    /// Why commits are not confirmed as the mode requires. `None` if they are.
    pub fn unconfirmed(&self) -> Option<Problem> {
        let terms = &self.group.terms;
        let (needed, members) = (terms.mode.count(), self.group.succession.len());
        if members >= needed && (needed == 0 || self.group.in_force()) {
            return None;
        }
        let is_alone = self.group.offered == 0 && members == 0;
        let (kind, text) = match (self.group.in_force(), members, terms.policy) {
            (false, _, Policy::Proceed) if is_alone => (
                ProblemKind::PrimaryAlone,
                "the primary acknowledges commits alone until a standby has caught up".to_owned(),
            ),
            (false, _, Policy::Block | Policy::Proceed) if self.awaits_standby() => {
                (ProblemKind::CommitsWait, NONE_CONFIRMS.to_owned())
            }
            (false, ..) => (
                ProblemKind::ModeNotInForce,
                format!(
                    "{} is not in force yet: the primary has not yet named the standbys that confirm",
                    terms.mode
                ),
            ),
            (_, 0, Policy::Block | Policy::Proceed) => (ProblemKind::CommitsWait, NONE_CONFIRMS.to_owned()),
            (_, 0, Policy::Degrade) => (
                ProblemKind::Degraded,
                "DEGRADED: no standby confirms commits, only the primary has the newest ones".to_owned(),
            ),
            _ => (ProblemKind::TooFewConfirm, format!("{members} of {needed} standbys confirm commits")),
        };
        Some(Problem::new(kind, text))
    }

    /// Whether a new primary has no standby that could confirm its first commits. After a change from `async`,
    /// commits pass until there is one.
    fn awaits_standby(&self) -> bool {
        let begun = self.group.history.last().map(|change| change.revision);
        begun > Some(self.group.mode_since)
            && !self.group.instances.keys().any(|name| self.is_fit(name, Purpose::Confirmation))
    }

    /// In a pause no standby takes over, which is a problem of its own.
    pub fn no_heir(&self) -> Option<Problem> {
        if self.group.instances.len() == 1 && self.sight.state.union_of(&self.group.name).is_some() {
            let text =
                "it has no standby: after a loss of the primary, its clients have to write in another region";
            return Some(Problem { degree: Degree::Note, ..Problem::new(ProblemKind::NoHeir, text) });
        }
        let text = if self.group.succession.is_empty() {
            "no standby is a failover candidate: a loss of the primary would stop writes"
        } else if self.group.paused.is_some() {
            return None;
        } else if !self.group.succession.iter().any(|name| self.is_fit(name, Purpose::Failover)) {
            "no standby could take over now: a loss of the primary would stop writes"
        } else {
            return None;
        };
        let lagging = self.group.instances.keys().find(|name| {
            let fitness = fitness(self.group, self.view, name, self.sight.now, Purpose::Failover);
            matches!(fitness.obstacle(), Some(Obstacle::Behind { .. }))
        });
        let cause = lagging.map(|name| {
            format!(
                ". This ends when {name} has caught up. To accept more data loss during bulk loads, run `regent \
                 group set {} --max-promotion-lag SIZE`",
                self.group.name
            )
        });
        Some(Problem::new(ProblemKind::NoHeir, format!("{text}{}", cause.unwrap_or_default())))
    }

    /// A standby without a stream or with too much lag: a note at first, and a problem when it lasts.
    pub fn lapse_of(&self, name: &InstanceName) -> Option<Problem> {
        let (report, _) = self.view.last_report(name)?;
        let has_other_problem = self.is_silent(name) || !report.troubles.is_empty();
        if has_other_problem || self.group.lets_go_of(name) || self.view.current(self.group).1 == Some(name) {
            return None;
        }
        let lapse = self.view.lapse(name);
        let lasts = self.sight.now.since(lapse.no_stream_since.or(lapse.behind_since)?);
        let (kind, limit, text) = if lapse.no_stream_since.is_some() {
            let state = match report.role {
                _ if !report.progress.is_empty() => {
                    format!("wait for its agent, which is {}", report.progress)
                }
                Role::Standby => "the log of its PostgreSQL says why".to_owned(),
                role => format!("its PostgreSQL is {role}, and the log of its agent says why"),
            };
            (
                ProblemKind::NoStream,
                WITHOUT_STREAM,
                format!("streaming replication has been down for {}: {state}", in_words(lasts)),
            )
        } else {
            let text = format!(
                "replication lag has been above {} bytes for {}, now {}: look at its disk and the network",
                self.group.terms.max_promotion_lag,
                in_words(lasts),
                lag_bytes(self.group, self.view, report)?
            );
            (ProblemKind::StandbyLags, BEHIND, text)
        };
        let degree = if lasts >= limit { Degree::Problem } else { Degree::Note };
        Some(Problem { degree, ..Problem::of_instance(name, kind, text) })
    }

    fn is_fit(&self, name: &InstanceName, purpose: Purpose<'_>) -> bool {
        !fitness(self.group, self.view, name, self.sight.now, purpose).is_unfit()
    }
}
