//! Repairs that are under way, and the pause that an upgrade needs.

use super::group::Look;
use super::{Advice, Problem, ProblemKind, pause};
use crate::log::repair::{Plan, Replacement, Stage};

impl Look<'_> {
    fn is_upgrading(&self) -> bool {
        self.group.repairs.active().is_some_and(Replacement::is_upgrading)
    }

    /// Whether a restore or an upgrade has stopped the writes on purpose.
    pub fn is_stopped_for_replacement(&self) -> bool {
        self.group.repairs.is_sealed || self.is_upgrading()
    }

    pub fn repairs(&self) -> Vec<Problem> {
        let group = self.group;
        let mut found = Vec::from_iter(self.replacement());
        for name in group.repairs.outdated.keys().filter(|name| !group.lets_go_of(name)) {
            let text = if self.is_silent(name) || !self.has_lease() {
                format!("{name} waits to be reinitialized from the primary")
            } else {
                format!("{name} is being reinitialized from the primary")
            };
            found.push(Problem::new(ProblemKind::Reinitializing, text).about(name));
        }
        found
    }

    fn replacement(&self) -> Option<Problem> {
        let group = self.group;
        let Some(active) = group.repairs.active() else {
            let problem = group
                .repairs
                .is_sealed
                .then(|| Problem::new(ProblemKind::Replacing, group.way_out_of_seal()))?;
            return Some(problem.advising(self.restoring_again()));
        };
        let cancel = Advice::new(active.cancel_command(&group.name), None);
        let silent = active.awaited.iter().chain([&active.source]).find(|name| self.is_silent(name));
        let (text, advice) = match silent {
            Some(name) if active.stage == Stage::Installing => {
                (format!("{active}. Start the agent of {name}: {}", group.way_out_of_seal()), None)
            }
            Some(name) => (
                format!("{active}. That goes on when the agent of {name} is back"),
                self.with_leader(cancel.only_if(format!("you cannot start {name}"))),
            ),
            None if active.is_asking() => (
                format!("{active}. `{}` ends it", cancel.line()),
                self.with_leader(Advice::new(active.command(&group.name), None).only_if("you still want it")),
            ),
            None if active.stage == Stage::Checking => return None,
            None => (active.to_string(), None),
        };
        Some(Problem::new(ProblemKind::Replacing, text).advising(advice))
    }

    /// For a restore that was given up after it had stopped the writes. It may have moved the backup by then.
    fn restoring_again(&self) -> Option<Advice> {
        let last = self.group.repairs.replacement.as_ref()?;
        let Plan::Restore { directory, .. } = &last.plan else { return None };
        self.view.fresh(self.group, &last.source, self.sight.now)?;
        let condition =
            format!("{directory} on {} still has the backup, or you have unpacked it again", last.source);
        self.with_leader(Advice::new(last.command(&self.group.name), Some(condition)))
    }

    pub fn paused(&self) -> Option<Problem> {
        let problem = pause(self.group)?;
        if self.is_stopped_for_replacement() {
            return Some(Problem::new(ProblemKind::Paused, "paused until the database is replaced"));
        }
        let resume = Advice::run(&format!("regent resume {}", self.group.name));
        Some(Problem {
            advice: self.with_leader(resume.only_if("nobody works on the group any more")),
            ..problem
        })
    }
}
