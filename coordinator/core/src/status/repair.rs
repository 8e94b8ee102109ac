//! Repairs that are under way, and the pause that an upgrade needs.

use super::group::Look;
use super::{Advice, Degree, Problem, ProblemKind, pause};
use crate::ids::InstanceName;
use crate::log::repair::{Plan, Replacement, Stage};
use crate::log::tags::never_promoted;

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
            } else if self.has_failed_task(name) && !group.has_replaced_data(name) {
                format!(
                    "{name} cannot be reinitialized, and its agent keeps trying: fix the cause, or keep its old data with \
                     `regent instance reinit {} {name} --cancel`",
                    group.name
                )
            } else if self.has_failed_task(name) {
                format!("{name} cannot copy the primary yet, and its agent keeps trying")
            } else {
                format!("{name} is being reinitialized from the primary")
            };
            found.push(Problem::new(ProblemKind::Reinitializing, text).about(name));
        }
        found
    }

    /// The error is a problem of its own, with the same cause.
    fn has_failed_task(&self, name: &InstanceName) -> bool {
        let report = self.view.last_report(name);
        report
            .is_some_and(|(report, _)| report.troubles.iter().any(|one| one.kind == ProblemKind::TaskFailed))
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
        if active.plan.is_rehearsal() {
            return Some(Problem {
                degree: Degree::Note,
                ..Problem::new(ProblemKind::Replacing, active.to_string())
            });
        }
        let cancel = Advice::new(active.cancel_command(&group.name), None);
        let silent = active.awaited.iter().chain([&active.source]).find(|name| self.is_silent(name));
        let (text, advice) = match silent {
            Some(name) if active.stage == Stage::Installing => (
                format!("{active}. Start the agent of {name}: {}", group.way_out_of_seal()),
                self.restoring_again(),
            ),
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

    /// For a restore that has stopped the writes, and was given up or has lost its source. It may have moved the backup.
    fn restoring_again(&self) -> Option<Advice> {
        let last = self.group.repairs.replacement.as_ref()?;
        let Plan::Restore { directory, .. } = &last.plan else { return None };
        let source = [&last.source].into_iter().chain(self.group.instances.keys()).find(|name| {
            self.view.fresh(self.group, name, self.sight.now).is_some()
                && !never_promoted(self.group, name)
                && (**name == last.source || !self.group.lets_go_of(name))
        })?;
        let lost = &last.source;
        let condition = match directory {
            None if source == lost => "you still want it".to_owned(),
            None => format!("{lost} stays lost"),
            Some(directory) if source == lost => {
                format!("{directory} on {source} still has the backup, or you have unpacked it again")
            }
            Some(directory) => {
                format!("{lost} stays lost, and you have unpacked the backup into {directory} on {source}")
            }
        };
        let again = Replacement { source: source.clone(), ..Replacement::clone(last) };
        self.with_leader(Advice::new(again.command(&self.group.name), Some(condition)))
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
