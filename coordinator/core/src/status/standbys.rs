//! Whether standbys confirm commits as the mode requires, and whether one could take over.

use super::group::Look;
use super::{Problem, ProblemKind};
use crate::fitness::{Purpose, fitness};
use crate::ids::InstanceName;
use crate::log::replication::Policy;

const NONE_CONFIRMS: &str = "commits wait: no standby confirms them";

impl Look<'_> {
    /// Why commits are not confirmed as the mode requires. `None` if they are.
    pub fn unconfirmed(&self) -> Option<Problem> {
        let terms = &self.group.terms;
        let (asked, there) = (terms.mode.count(), self.group.succession.len());
        if there >= asked && (asked == 0 || self.group.in_force()) {
            return None;
        }
        let is_alone = self.group.offered == 0 && there == 0;
        let (kind, text) = match (self.group.in_force(), there, terms.policy) {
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
            _ => (ProblemKind::TooFewConfirm, format!("{there} of {asked} standbys confirm commits")),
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

    pub fn no_heir(&self) -> Option<Problem> {
        let text = if self.group.succession.is_empty() {
            "no standby is in the succession: a loss of the primary would stop writes"
        } else if !self.group.succession.iter().any(|name| self.is_fit(name, Purpose::Failover)) {
            "no standby could take over now: a loss of the primary would stop writes"
        } else {
            return None;
        };
        Some(Problem::new(ProblemKind::NoHeir, text))
    }

    fn is_fit(&self, name: &InstanceName, purpose: Purpose<'_>) -> bool {
        !fitness(self.group, self.view, name, self.sight.now, purpose).is_unfit()
    }
}
