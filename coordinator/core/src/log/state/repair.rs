//! The steps of a [repair](crate::log::repair) in the log.

use super::{Applied, Group, Intervention, Pause, Rejected, State};
use crate::ids::{Epoch, GroupName, InstanceName, RegionName, Revision};
use crate::log::repair::{
    Database, MAX_FORMER_SYSTEMS, Outcome, Plan, Progress, Replacement, Request, Stage, Step,
};
use crate::log::review::Consent;
use crate::majority::quorum::is_majority;
use crate::message::Standing;
use crate::mutant::{self, Mutant};

impl State {
    pub(super) fn repair(
        &mut self,
        name: &GroupName,
        step: &Step,
        at_unix_ms: u64,
    ) -> Result<Applied, Rejected> {
        if let (Step::Request(Request::Replace { plan, .. } | Request::Propose { plan, .. }), Some(union)) =
            (step, self.union_of(name))
            && !plan.is_rehearsal()
        {
            return refuse(format!(
                "group {name} is in union {0}: run `regent union delete {0}` first",
                union.name
            ));
        }
        let is_in_union = self.union_of(name).is_some();
        let group = self.group_mut(name)?;
        let before = group.repairs.clone();
        match step {
            Step::Request(Request::Reinit(instance)) => group.reinit(instance)?,
            Step::Request(Request::CancelReinit(instance)) => group.cancel_reinit(instance)?,
            Step::Request(Request::Replace { source, plan }) => group.replace(source, plan, None)?,
            Step::Request(Request::Propose { source, plan, consent }) => {
                group.replace(source, plan, Some(consent))?
            }
            Step::Request(Request::Answer { ticket, is_yes }) => group.answer(*ticket, *is_yes)?,
            Step::Request(Request::Cancel { is_upgrade }) => {
                match group.repairs.active().and_then(|active| active.objection_to_cancel(name, *is_upgrade))
                {
                    Some(why) => return refuse(why),
                    None => group.cancel_replacement()?,
                }
            }
            Step::Request(Request::CancelReplacement) => group.cancel_replacement()?,
            Step::Progress(progress) => group.advance(progress, is_in_union, at_unix_ms),
            Step::Reopen { revision, highest, database } => {
                return group.reopen(*revision, *highest, *database, at_unix_ms);
            }
        }
        if group.repairs == before {
            return Ok(Applied::Unchanged);
        }
        group.repairs.changed = group.revision.next();
        Ok(group.changed())
    }
}

impl Group {
    /// Whether the instance still has the database from before a replacement.
    pub fn has_replaced_data(&self, name: &InstanceName) -> bool {
        self.repairs.outdated.get(name) == Some(&self.repairs.replaced)
    }

    /// Whether no other primary was decided before the pause of an upgrade reached the witnesses.
    pub fn is_undisputed(&self, standings: &[Standing]) -> bool {
        let calm =
            standings.iter().filter(|one| one.revision >= self.repairs.changed && one.floor == self.epoch);
        is_majority(&self.electorate, calm.map(|one| &one.witness))
    }

    /// The highest epoch that the witnesses of this sealed group can have decided, once enough of them have answered.
    pub fn highest_before_seal(&self, standings: &[Standing]) -> Option<Epoch> {
        let mut former_voters = self.recovery.seal.iter().flat_map(|seal| &seal.awaited);
        let have_answered = former_voters.all(|id| {
            standings
                .iter()
                .any(|one| one.witness == *id && one.revision >= self.revision && one.awaits.is_none())
        });
        if have_answered { self.highest_decided(standings) } else { None }
    }

    fn reinit(&mut self, name: &InstanceName) -> Result<(), Rejected> {
        self.instance(name)?;
        self.expect_no_replacement()?;
        self.check_running()?;
        let group = &self.name;
        if self.primary.as_ref() == Some(name) {
            return refuse(format!("{name} is the primary: run `regent switchover {group}` first"));
        }
        if self.repairs.active().is_some_and(|rehearsal| rehearsal.source == *name) {
            self.fail("its instance is being reinitialized");
        }
        let ticket = self.revision.next();
        self.repairs.outdated.entry(name.clone()).or_insert(ticket);
        // An instance may have been stopped because its data must not start again.
        if self.stopped.remove(name) {
            self.repairs.changed = ticket;
        }
        Ok(())
    }

    fn cancel_reinit(&mut self, name: &InstanceName) -> Result<(), Rejected> {
        self.instance(name)?;
        if self.has_replaced_data(name) {
            return refuse(format!(
                "{name} has the database from before a restore or upgrade, and must copy the new one"
            ));
        }
        self.repairs.outdated.remove(name);
        Ok(())
    }

    /// A rehearsal is in nobody's way: the next replacement ends it.
    fn expect_no_replacement(&self) -> Result<(), Rejected> {
        match self.repairs.active() {
            Some(active) if !active.plan.is_rehearsal() => {
                let cancel = active.cancel_command(&self.name).join(" ");
                refuse(format!(
                    "group {} is busy ({active}): finish that first, or run `{cancel}`",
                    self.name
                ))
            }
            _ if self.repairs.is_sealed => refuse(self.way_out_of_seal()),
            _ if self.system_id.is_none() => {
                refuse(format!("group {} has no database yet: start its agents first", self.name))
            }
            _ => Ok(()),
        }
    }

    /// Refuses a forced failover once the source of a replacement may have swapped its directories.
    pub(super) fn expect_old_database(&self) -> Result<(), Rejected> {
        if self.repairs.is_sealed { refuse(self.way_out_of_seal()) } else { Ok(()) }
    }

    pub(crate) fn way_out_of_seal(&self) -> String {
        format!(
            "the old database of group {0} takes no more writes. If its replacement cannot be finished, run \
             `regent restore {0} INSTANCE --from DIRECTORY`",
            self.name
        )
    }

    fn replace(
        &mut self,
        source: &InstanceName,
        plan: &Plan,
        consent: Option<&Consent>,
    ) -> Result<(), Rejected> {
        self.instance(source)?;
        if plan.needs_review() && consent.is_none() {
            return refuse("a restore that fetches or rehearses must be proposed".to_owned());
        }
        if let Some(mut same) = self.repairs.active().cloned()
            && (&same.source, &same.plan) == (source, plan)
        {
            if same.is_asking() {
                // The question may be days old, so the comparison begins anew.
                same.ticket = self.revision.next();
                same.review = None;
                same.awaited = [source.clone()].into();
            }
            if !same.is_confirmed() {
                same.consent = consent.cloned();
            }
            self.repairs.replacement = Some(Box::new(same));
            return Ok(());
        }
        // The source of the last attempt may be lost for good.
        let is_rescue = self.repairs.is_sealed && matches!(plan, Plan::Restore { is_rehearsal: false, .. });
        if !is_rescue {
            self.expect_no_replacement()?;
            self.check_running()?;
        }
        let (stage, awaited) = match plan {
            Plan::Restore { is_rehearsal: false, .. } if crate::log::tags::never_promoted(self, source) => {
                return refuse(format!("{source} has the tag no_promote: restore on another instance"));
            }
            Plan::Restore { .. } => (Stage::Preparing, [source.clone()].into()),
            Plan::Upgrade { .. } if self.primary.as_ref() != Some(source) => {
                return refuse(format!("{source} is not the primary any more: run the command again"));
            }
            Plan::Upgrade { .. } => (
                Stage::Checking,
                self.instances.keys().filter(|name| !self.lets_go_of(name)).cloned().collect(),
            ),
        };
        self.repairs.replacement = Some(Box::new(Replacement {
            ticket: self.revision.next(),
            source: source.clone(),
            plan: plan.clone(),
            stage,
            awaited,
            failure: None,
            consent: consent.cloned(),
            review: None,
        }));
        Ok(())
    }

    /// A yes stops no writes by itself: the source must report once more, so it is alive and still has its directory.
    fn answer(&mut self, ticket: Revision, is_yes: bool) -> Result<(), Rejected> {
        match self.repairs.replacement.as_deref_mut() {
            Some(asked) if asked.ticket == ticket && asked.is_asking() => {
                if is_yes {
                    asked.consent.get_or_insert_default().is_confirmed = true;
                    asked.awaited = [asked.source.clone()].into();
                } else {
                    self.fail("it was not confirmed");
                }
                Ok(())
            }
            Some(last)
                if last.ticket == ticket
                    && (last.stage == Stage::Failed || (is_yes && last.is_confirmed())) =>
            {
                Ok(())
            }
            _ => refuse(format!(
                "another command has taken over this question: see `regent status {}`",
                self.name
            )),
        }
    }

    fn cancel_replacement(&mut self) -> Result<(), Rejected> {
        if self.repairs.active().is_some_and(|active| active.stage == Stage::Installing) {
            return refuse(format!("it is too late to cancel: {}", self.way_out_of_seal()));
        }
        self.fail("it was canceled");
        Ok(())
    }

    fn advance(&mut self, progress: &Progress, is_in_union: bool, at_unix_ms: u64) {
        let Progress { instance, ticket, outcome } = progress;
        if *outcome == Outcome::Copied && self.repairs.outdated.get(instance) == Some(ticket) {
            self.repairs.outdated.remove(instance);
        }
        let Some(mut next) = self.repairs.awaiting(progress).cloned() else { return };
        let has_moved =
            matches!(next.plan, Plan::Upgrade { .. }) && self.primary.as_ref() != Some(&next.source);
        match outcome {
            Outcome::Copied | Outcome::Installed(_) => {}
            Outcome::Failed(why) if next.stage == Stage::Installing => next.failure = Some(why.clone()),
            Outcome::Failed(why) => return self.fail(&format!("{instance}: {why}")),
            _ if has_moved => return self.fail("the primary has changed"),
            _ if is_in_union && !next.plan.is_rehearsal() => {
                return self.fail("the group has joined a union");
            }
            Outcome::Compared(review) => {
                next.review = Some(review.clone());
                if let Some(why) = review.objection(&next.allowed())
                    && !mutant::on(Mutant::DifferenceIgnored)
                {
                    next.end(Stage::Failed, Some(why));
                } else if next.plan.is_rehearsal() {
                    next.end(Stage::Done, None);
                } else if next.stage == Stage::Preparing && !next.is_confirmed() {
                    next.awaited.clear();
                }
            }
            _ if next.awaits_review_of(instance) => {
                return self
                    .fail(&format!("the agent of {instance} cannot compare databases: upgrade it first"));
            }
            Outcome::Checked if next.awaited.len() > 1 => {
                next.awaited.remove(instance);
            }
            Outcome::Checked if matches!(next.plan, Plan::Upgrade { is_check: true, .. }) => {
                next.end(Stage::Done, None)
            }
            _ if !next.is_confirmed() => next.awaited.clear(),
            Outcome::Checked if self.paused.is_some() => return self.fail("the group was paused"),
            Outcome::Checked => {
                self.paused = Some(Pause { begun: self.revision.next(), lasts: None, at_unix_ms });
                next.stage = Stage::Preparing;
                next.awaited = [next.source.clone()].into();
            }
            Outcome::Prepared => {
                self.repairs.is_sealed = true;
                next.stage = Stage::Installing;
            }
        }
        self.repairs.replacement = Some(Box::new(next));
    }

    /// The caller raises the revision.
    pub(super) fn fail(&mut self, why: &str) {
        let Some(mut failed) = self.repairs.active().cloned() else { return };
        if failed.is_upgrading() {
            self.paused = None;
        }
        failed.end(Stage::Failed, Some(why.to_owned()));
        self.repairs.replacement = Some(Box::new(failed));
        self.repairs.changed = self.revision.next();
    }

    /// A restore must not go on unasked when its source returns days later. The caller raises the revision.
    pub(super) fn abandon_replacement_on(&mut self, is_gone: impl Fn(&InstanceName, &RegionName) -> bool) {
        let source = self.repairs.active().and_then(|active| self.instances.get_key_value(&active.source));
        if source.is_some_and(|(name, place)| is_gone(name, &place.region)) {
            self.fail("its instance was given up");
        }
    }

    /// The group may take writes that a running `pg_upgrade` would miss. The caller raises the revision.
    pub(super) fn abandon_upgrade(&mut self, why: &str) {
        if self.repairs.active().is_some_and(Replacement::is_upgrading)
            && !mutant::on(Mutant::UpgradeMissesWrites)
        {
            self.fail(why);
        }
    }

    /// The witnesses may have decided on this primary before a repair began. The caller raises the revision.
    pub(super) fn spare_new_primary(&mut self, primary: &InstanceName) {
        self.abandon_upgrade("the primary has changed");
        if self.repairs.outdated.remove(primary).is_some() {
            self.repairs.changed = self.revision.next();
        }
    }

    fn reopen(
        &mut self,
        revision: Revision,
        highest: Epoch,
        database: Database,
        at_unix_ms: u64,
    ) -> Result<Applied, Rejected> {
        let installed = self.repairs.active().filter(|active| active.stage == Stage::Installing);
        let (Some(mut done), true) = (installed.cloned(), revision == self.revision) else {
            return refuse(format!("group {} has changed since its witnesses were asked", self.name));
        };
        let source = done.source.clone();
        self.instance(&source)?;
        let ticket = self.revision.next();
        // A forced failover that found no instance to promote ends here too.
        let lowest = self.recovery.seal.take().map_or(Epoch(0), |seal| seal.lowest);
        self.above = highest.max(self.last_epoch()).max(lowest);
        self.first_revision = ticket;
        self.epoch = Epoch(0);
        self.succession.clear();
        self.offered = 0;
        self.configuration = None;
        self.paused = None;
        // Without a consent, nodes of 1.0.0 may apply this entry too.
        if done.consent.is_some() && self.system_id != Some(database.system_id) {
            let former = &mut self.repairs.former_systems;
            former.extend(self.system_id);
            former.drain(..former.len().saturating_sub(MAX_FORMER_SYSTEMS));
        }
        self.system_id = Some(database.system_id);
        // The next promotion must leave both the timelines of the old database and that of the new one behind.
        let ahead = database.timeline.saturating_sub(u32::try_from(self.above.ordinal()).unwrap_or(u32::MAX));
        self.timeline_base = self.timeline_base.max(ahead);
        let others = self.instances.keys().filter(|name| **name != source);
        self.repairs.outdated = others.map(|name| (name.clone(), ticket)).collect();
        self.repairs.is_sealed = false;
        self.repairs.changed = ticket;
        self.repairs.replaced = ticket;
        let intervention = match done.plan.clone() {
            Plan::Restore { directory, target_time, .. } => {
                let reached = done.review.as_ref().and_then(|review| review.reached.clone());
                let directory = directory.unwrap_or_else(|| "the repository".to_owned());
                Intervention::Restore { directory, target_time, reached }
            }
            Plan::Upgrade { major, .. } => Intervention::Upgrade {
                major,
                dropped: done.review.iter().flat_map(|review| review.unexpected.values().cloned()).collect(),
            },
        };
        done.end(Stage::Done, None);
        self.repairs.replacement = Some(Box::new(done));
        let applied = self.begin(&source, at_unix_ms)?;
        self.note_intervention(intervention);
        Ok(applied)
    }
}

impl Replacement {
    fn end(&mut self, stage: Stage, failure: Option<String>) {
        self.stage = stage;
        self.failure = failure;
        self.awaited.clear();
    }
}

fn refuse<T>(why: String) -> Result<T, Rejected> {
    Err(Rejected::RepairRefused(why))
}
