//! The phases of a migration, and where the names of its groups lead.

use super::{Applied, Rejected, State};
use crate::ids::{Epoch, GroupName};
use crate::migration::{Migration, Phase, Proof, Route, Step, Writers};
use crate::mutant::{self, Mutant};

/// A name's epoch jumps by this. Witnesses may have decided epochs that the log has not recorded.
const EPOCH_GAP: u64 = 1_000;

fn refuse<T>(why: String) -> Result<T, Rejected> {
    Err(Rejected::RepairRefused(why))
}

impl State {
    /// All steps but `Look` and `Release` are for the target.
    pub(super) fn migrate(&mut self, name: &GroupName, step: &Step) -> Result<Applied, Rejected> {
        match step {
            Step::Begin { source } => return self.begin_migration(name, source.as_ref()),
            Step::Look => return self.group(name).map(|_| Applied::Unchanged),
            Step::Release => return self.release(name),
            _ => {}
        }
        let migration = match self.group(name)?.migration.as_deref() {
            Some(migration) if migration.target == *name => migration.clone(),
            Some(Migration { target, .. }) => {
                return refuse(format!("group {name} is the source: use `regent migrate {target}`"));
            }
            None => return refuse(format!("group {name} has no migration: begin one with --from")),
        };
        if let Step::Fence { since } | Step::Decide { since, .. } | Step::CallOff { since } = step
            && *since != migration.since
            && !mutant::on(Mutant::CalledOffSwitchDecided)
        {
            return refuse("the switch has been called off".to_owned());
        }
        let phase = match (step, migration.phase) {
            (Step::Fence { .. }, Phase::Following) => Phase::CuttingOver,
            (Step::Fence { .. }, Phase::CutOver) => Phase::RollingBack,
            (Step::Decide { proof, .. }, Phase::CuttingOver | Phase::RollingBack) => {
                self.check_proof(&migration, proof)?;
                if migration.phase == Phase::CuttingOver { Phase::CutOver } else { Phase::RolledBack }
            }
            (Step::Resume | Step::CallOff { .. }, Phase::CuttingOver) => Phase::Following,
            (Step::Resume | Step::CallOff { .. }, Phase::RollingBack) => Phase::CutOver,
            (Step::Finish, Phase::CutOver) => Phase::Finished,
            (Step::Cancel, Phase::Following) => Phase::Cancelled,
            (Step::Resume, _) | (Step::Finish, Phase::Finished) | (Step::Cancel, Phase::Cancelled) => {
                return Ok(Applied::Unchanged);
            }
            (_, phase) => {
                return refuse(format!(
                    "the migration into {name} is {}. --cancel is for the time before a cutover, and --rollback and \
                     --finish for the time after it",
                    phase.word()
                ));
            }
        };
        if let (Step::Decide { .. }, (Some(from), Some(to))) = (step, migration.sides()) {
            self.reroute(from, to)?;
        }
        self.enter(Migration { phase, ..migration })
    }

    fn begin_migration(
        &mut self,
        target: &GroupName,
        source: Option<&GroupName>,
    ) -> Result<Applied, Rejected> {
        let last = self.group(target)?.migration.as_deref();
        if last.is_some_and(|last| {
            (&last.target, last.source.as_ref(), last.phase) == (target, source, Phase::Following)
        }) {
            return Ok(Applied::Unchanged);
        }
        self.may_migrate(target, source)?;
        let id = self.group(target)?.revision;
        for name in source.into_iter().flat_map(|source| [source, target]) {
            self.routes.entry(name.clone()).or_insert_with(|| Route::new(name.clone(), None, 0, Epoch(0), 0));
        }
        self.enter(Migration::new(id.0, source.cloned(), target.clone(), Phase::Following, id))
    }

    fn may_migrate(&self, target: &GroupName, source: Option<&GroupName>) -> Result<(), Rejected> {
        if source == Some(target) {
            return refuse(format!("group {target} cannot be its own source: create a second group"));
        }
        for name in source.into_iter().chain([target]) {
            let group = self.group(name)?;
            self.expect_no_migration(name)?;
            if let Some(union) = self.union_of(name) {
                return refuse(format!("group {name} is in union {}, which cannot migrate", union.name));
            }
            if !group.terms.knows_durability {
                return refuse(format!(
                    "group {name} has no primary yet, or an instance whose agent or gate is of an earlier release: \
                     see `regent status {name}`"
                ));
            }
            let is_former_source = group.migration.as_ref().is_some_and(|last| last.target != *name);
            if group.writers() == Writers::None && (Some(name) == source || is_former_source) {
                return refuse(format!(
                    "an earlier migration has closed group {name}: `regent migrate {name} --release` opens it"
                ));
            }
        }
        Ok(())
    }

    pub(super) fn expect_no_migration(&self, name: &GroupName) -> Result<(), Rejected> {
        match self.groups.get(name).and_then(|group| group.active_migration()) {
            Some(Migration { target, .. }) => refuse(format!(
                "group {name} is in a migration: end it with `regent migrate {target} --finish` or `--cancel`"
            )),
            None => Ok(()),
        }
    }

    /// A new group under such a name would be empty, and take the clients of the one that serves it.
    pub(super) fn expect_unrouted(&self, name: &GroupName) -> Result<(), Rejected> {
        match self.routes.get(name) {
            Some(Route { serving, .. }) if serving != name && self.groups.contains_key(serving) => {
                refuse(format!(
                    "the name {name} leads to group {serving} since a migration: `regent migrate {name} --release` frees it"
                ))
            }
            _ => Ok(()),
        }
    }

    /// Rule "A switch is decided on the primaries that it has seen" in `docs/internals/protocol/migration.md`.
    fn check_proof(&self, migration: &Migration, proof: &Proof) -> Result<(), Rejected> {
        let (closed, opening) = migration.sides();
        for (name, epoch) in [(closed, proof.closed), (opening, proof.opening)] {
            if let Some(name) = name
                && self.group(name)?.epoch != epoch
                && !mutant::on(Mutant::SwitchIgnoresFailover)
            {
                return refuse(format!("group {name} has had a failover during the switch"));
            }
        }
        let candidates = opening.and_then(|name| self.groups.get(name)).map(|group| &group.succession);
        match candidates.into_iter().flatten().find(|name| !proof.complete.contains(*name)) {
            Some(name) if !mutant::on(Mutant::SwitchLeavesCandidate) => {
                refuse(format!("the failover candidate {name} lacks the last changes"))
            }
            _ => Ok(()),
        }
    }

    fn enter(&mut self, migration: Migration) -> Result<Applied, Rejected> {
        for name in migration.groups() {
            let group = self.group_mut(name)?;
            group.changed();
            group.migration = Some(Box::new(Migration { since: group.revision, ..migration.clone() }));
        }
        // A target's own name does not lead to the source before it has served.
        let (writer, follower) = migration.sides();
        for route in
            self.routes.values_mut().filter(|route| migration.groups().any(|name| *name == route.serving))
        {
            let is_writer = migration.phase.is_active() && Some(&route.serving) == writer;
            route.partner = follower.filter(|_| is_writer).cloned();
            route.version += 1;
        }
        Ok(Applied::Group(migration.target.clone(), self.group(&migration.target)?.revision))
    }

    fn reroute(&mut self, from: &GroupName, to: &GroupName) -> Result<(), Rejected> {
        let (last, next) = (self.group(from)?.epoch, self.group(to)?.epoch);
        for route in self.routes.values_mut().filter(|route| route.serving == *from) {
            route.lead_to(to, last, next);
        }
        Ok(())
    }

    pub(super) fn route_to_itself(&mut self, name: &GroupName) {
        let own = self.groups.get(name).map_or(Epoch(0), |group| group.epoch);
        if let Some(route) = self.routes.get_mut(name).filter(|route| route.serving != *name) {
            route.lead_to(name, self.groups.get(&route.serving).map_or(Epoch(0), |group| group.epoch), own);
        }
    }

    /// Opens a group that a migration has left closed, and gives it its name back. Of a deleted group, only the name is left.
    fn release(&mut self, name: &GroupName) -> Result<Applied, Rejected> {
        self.expect_no_migration(name)?;
        if !self.routes.contains_key(name) {
            self.group(name)?;
        }
        self.route_to_itself(name);
        let Some(group) = self.groups.get_mut(name).filter(|group| group.writers() == Writers::None) else {
            return Ok(Applied::Unchanged);
        };
        let applied = group.changed();
        if let Some(migration) = &mut group.migration {
            (migration.phase, migration.since) = (Phase::Released, group.revision);
        }
        Ok(applied)
    }
}

impl Route {
    /// `last` is the epoch of the group that has served, and `next` that of the other.
    fn lead_to(&mut self, serving: &GroupName, last: Epoch, next: Epoch) {
        self.shift = (self.shown(last).max(self.first).0 + EPOCH_GAP).saturating_sub(next.0);
        self.first = self.shown(next);
        self.serving = serving.clone();
        self.partner = None;
        self.version += 1;
    }
}
