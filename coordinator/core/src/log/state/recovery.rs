//! What a forced failover does to the state. `docs/internals/protocol/forcing.md` has the argument.

use super::{Applied, Change, Forcing, Group, Intervention, MAX_WITNESSES, Rejected, State};
use crate::forced::generation::Founding;
use crate::ids::{Epoch, GENERATION, GroupName, InstanceName, NodeId, Position, RegionName, Revision};
use crate::log::level::Level;
use crate::majority::quorum::{Electorate, is_majority};
use crate::majority::vote::Reason;
use crate::mutant::{self, Mutant};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// How many timelines a new generation leaves to the lost side. Each costs the promotion one small file.
const TIMELINE_GAP: u64 = 32;

#[derive(Clone, PartialEq, Eq, Hash, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Recovery {
    /// See [`crate::forced::layout`].
    pub is_two_regions: bool,
    /// While there is one, witnesses neither promise nor vote. Only nodes know it.
    pub seal: Option<Seal>,
    /// The last epoch that an operator has forced; 0 for none.
    pub forced: Epoch,
    /// From this timeline on, a lost region may have used the same numbers; 0 for none.
    pub contested_timeline: u32,
    /// The voters before their regions were lost. Only nodes know them.
    pub former_voters: Electorate,
}

impl Recovery {
    pub(crate) fn is_unused(&self) -> bool {
        *self == Recovery::default()
    }
}

#[derive(Clone, PartialEq, Eq, Hash, Default, Debug, Serialize, Deserialize)]
pub struct Seal {
    pub revision: Revision,
    /// Former voters that must all have applied it, beside a majority of the electorate.
    pub awaited: Electorate,
    /// The lowest epoch of the next primary; 0 if a majority of the voters is left to tell.
    pub lowest: Epoch,
    /// Whether lost nodes could grant a lease among themselves.
    pub may_split: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RecoveryStep {
    Layout {
        is_two_regions: bool,
    },
    Seal,
    /// Ends the seal of revision `sealed` with a primary that no witness has voted for.
    Force {
        sealed: Revision,
        epoch: Epoch,
        primary: InstanceName,
        positions: BTreeMap<InstanceName, Position>,
        /// Wall clock of the proposer, for display only.
        at_unix_ms: u64,
        /// The name in the caller's certificate, for display only. It needs no level: older nodes skip it, and a level
        /// would keep those of a lost region from rejoining.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        operator: String,
    },
}

impl State {
    pub fn is_lost(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| self.lineage.lost.contains(&node.region))
    }

    /// The nodes outside of lost regions.
    pub fn survivors(&self) -> Electorate {
        self.nodes.keys().copied().filter(|id| !self.is_lost(*id)).collect()
    }

    pub fn has_two_regions(&self) -> bool {
        self.nodes.values().map(|node| &node.region).collect::<BTreeSet<_>>().len() == 2
    }

    /// Refuses the processes of a lost region.
    pub fn admits_region(&self, region: &RegionName) -> Result<(), Rejected> {
        if !self.lineage.lost.contains(region) {
            return Ok(());
        }
        Err(Rejected::Recovery(format!(
            "region {region} was declared lost: when its nodes run again, take it back with `regent rejoin {region}`"
        )))
    }

    /// Begins a generation. This is no entry of the log: the result becomes the generation's first snapshot.
    pub fn found(&mut self, founding: &Founding) {
        let is_overruling = !founding.overruled.is_empty();
        let was_whole = self.lineage.lost.is_empty();
        self.level = self.level.max(Level::SIXTH);
        self.lineage.generations.extend(founding.overruled.iter().chain([&founding.generation]));
        self.lineage.lost.extend(founding.lost.iter().cloned());
        let survivors = self.survivors();
        let base = founding.generation.number * GENERATION;
        // Two sides that are both forced skip different numbers of timelines, and the winner skips past both.
        let rank = self.nodes.range(..=founding.generation.founder).count();
        let gap = TIMELINE_GAP * (rank + if is_overruling { self.nodes.len() } else { 0 }) as u64;
        for mut group in self.groups.values().cloned().collect::<Vec<_>>() {
            group.abandon_replacement_on(|_, region| founding.lost.contains(region));
            group.revision = Revision(base + group.revision.0 % GENERATION + 1);
            if is_overruling || group.recovery.seal.is_some() || !is_majority(&group.electorate, &survivors) {
                let base = if mutant::on(Mutant::GenerationNotRaised) { 0 } else { base };
                let lowest = Epoch(base + group.last_epoch().ordinal() + gap);
                group.hand_to(&survivors, lowest, founding.is_log_complete && !is_overruling);
                if was_whole {
                    group.recovery.contested_timeline = 0;
                }
            }
            group.desired_electorate.take_if(|desired| !desired.is_subset(&survivors));
            self.groups.insert(group.name.clone(), group);
        }
        for mut deleted in self.deleted.values().cloned().collect::<Vec<_>>() {
            deleted.last.revision = Revision(base + deleted.last.revision.0 % GENERATION + 1);
            self.deleted.insert(deleted.last.name.clone(), deleted);
        }
    }

    pub(super) fn rejoin(&mut self, region: &RegionName) -> Applied {
        if self.lineage.lost.remove(region) { Applied::Region(region.clone()) } else { Applied::Unchanged }
    }

    /// The voters that a group had before a forced failover, once none of them is lost any more.
    pub(crate) fn returned_voters(&self, group: &Group) -> Option<Electorate> {
        let former = &group.recovery.former_voters;
        if former.iter().any(|id| self.is_lost(*id)) || group.recovery.is_two_regions {
            return None;
        }
        let voters: Electorate = former.iter().copied().filter(|id| self.nodes.contains_key(id)).collect();
        (!voters.is_empty()).then_some(voters)
    }

    pub(super) fn recover(&mut self, name: &GroupName, step: &RecoveryStep) -> Result<Applied, Rejected> {
        match step {
            RecoveryStep::Layout { is_two_regions } => self.set_layout(name, *is_two_regions),
            RecoveryStep::Seal => {
                let group = self.group_mut(name)?;
                group.expect_old_database()?;
                let revision = group.revision.next();
                group.recovery.seal.get_or_insert(Seal { revision, ..Seal::default() });
                Ok(group.changed())
            }
            RecoveryStep::Force { sealed, epoch, primary, positions, at_unix_ms, operator } => {
                let forcing = Forcing {
                    operator: operator.clone(),
                    lost_regions: self.lineage.lost.clone(),
                    may_split: self.may_split(self.group(name)?),
                };
                let group = self.group_mut(name)?;
                let applied = group.force(*sealed, *epoch, primary)?;
                group.remember(Change {
                    revision: group.revision,
                    epoch: *epoch,
                    primary: primary.clone(),
                    since: *epoch,
                    reason: Reason::Forced,
                    voters: Vec::new(),
                    positions: positions.clone(),
                    at_unix_ms: *at_unix_ms,
                    tails: Vec::new(),
                    intervention: Some(Box::new(Intervention::Forced(forcing))),
                });
                Ok(applied)
            }
        }
    }

    fn set_layout(&mut self, name: &GroupName, is_two_regions: bool) -> Result<Applied, Rejected> {
        if self.group(name)?.recovery.is_two_regions == is_two_regions {
            return Ok(Applied::Unchanged);
        }
        let is_in_union = self.union_of(name).is_some();
        if is_two_regions && (is_in_union || !self.has_two_regions()) {
            return Err(Rejected::Recovery(format!(
                "group {name} keeps automatic failover: the two-region layout needs nodes in exactly two regions, and \
                 a group that is in no union"
            )));
        }
        let all: Electorate = self.survivors().into_iter().take(MAX_WITNESSES).collect();
        let group = self.group_mut(name)?;
        group.recovery.is_two_regions = is_two_regions;
        if !is_two_regions && !is_in_union {
            group.desired_electorate = (all != group.electorate).then_some(all);
        }
        Ok(group.changed())
    }
}

impl Group {
    /// Seals the group, and makes the survivors its voters.
    fn hand_to(&mut self, survivors: &Electorate, lowest: Epoch, is_log_complete: bool) {
        let earlier = self.recovery.seal.take().unwrap_or_default();
        let voters =
            std::mem::replace(&mut self.electorate, survivors.iter().copied().take(MAX_WITNESSES).collect());
        let former = self.former_electorate.take().unwrap_or_default();
        let may_split = earlier.may_split
            || !is_log_complete
            || !earlier.awaited.is_subset(survivors)
            || [&voters, &former].into_iter().any(|old| is_majority(old, old.difference(survivors)));
        let awaited = &(&(&voters | &former) | &earlier.awaited) & survivors;
        let desired = self.desired_electorate.take();
        if self.recovery.former_voters.is_empty() {
            self.recovery.former_voters = desired.unwrap_or(voters);
        }
        self.first_revision = self.revision;
        if self.primary.is_some() {
            self.recovery.seal = Some(Seal { revision: self.revision, awaited, lowest, may_split });
        } else {
            self.above = lowest;
        }
    }

    pub(crate) fn changed_meanwhile(&self) -> Rejected {
        Rejected::Recovery(format!(
            "group {} has changed meanwhile: see `regent status`, then try again",
            self.name
        ))
    }

    fn force(&mut self, sealed: Revision, epoch: Epoch, primary: &InstanceName) -> Result<Applied, Rejected> {
        self.instance(primary)?;
        self.expect_old_database()?;
        let is_meant =
            self.recovery.seal.as_ref().is_some_and(|seal| seal.revision == sealed && seal.lowest <= epoch);
        if !is_meant || epoch <= self.last_epoch() {
            return Err(self.changed_meanwhile());
        }
        if epoch.generation() > self.epoch.generation() && self.recovery.contested_timeline == 0 {
            self.recovery.contested_timeline = self.timeline_of(epoch).unwrap_or(1);
        }
        self.recovery.seal = None;
        self.recovery.forced = epoch;
        self.epoch = epoch;
        self.since = epoch;
        self.primary = Some(primary.clone());
        self.removed.remove(primary);
        self.stopped.remove(primary);
        self.spare_new_primary(primary);
        self.fail("a failover was forced");
        self.paused = None;
        self.succession.clear();
        self.offered = 0;
        self.configuration = None;
        self.former_electorate = None;
        self.first_revision = self.revision.next();
        Ok(self.changed())
    }
}
