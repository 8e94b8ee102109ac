//! The two-region layout: the primary's region holds the voting majority, and only a command moves the primary out.

use crate::ids::InstanceName;
use crate::leader::view::GroupView;
use crate::log::command::Command;
use crate::log::state::{Group, MAX_WITNESSES, State};
use crate::majority::quorum::{Electorate, is_majority};
use crate::mutant::{self, Mutant};
use crate::time::Time;

impl Group {
    /// Whether `heir` may replace `primary` without an operator.
    pub fn fails_over(&self, primary: &InstanceName, heir: &InstanceName) -> bool {
        if !self.recovery.is_two_regions || mutant::on(Mutant::CrossesRegionsUnasked) {
            return true;
        }
        let [from, to] = [primary, heir].map(|name| self.instances.get(name).map(|place| &place.region));
        from == to
    }
}

/// All nodes of the primary's region. If their number is even, one of the other region breaks ties.
fn voters(state: &State, group: &Group) -> Option<Electorate> {
    let home = &group.instances.get(group.primary.as_ref()?)?.region;
    let (mut voters, others): (Electorate, Electorate) =
        state.survivors().into_iter().partition(|id| state.nodes[id].region == *home);
    if voters.is_empty() {
        return None;
    }
    if voters.len().is_multiple_of(2) {
        voters.extend(others.first());
    }
    Some(voters.into_iter().take(MAX_WITNESSES).collect())
}

/// Moves the majority after the primary. It waits for all new voters, or the lease would depend on a node that is down.
pub(crate) fn follow_primary(state: &State, group: &Group, view: &GroupView, now: Time) -> Option<Command> {
    let applies = group.recovery.is_two_regions && state.union_of(&group.name).is_none();
    if !applies || !view.well(group, now) || mutant::on(Mutant::MajorityStaysBehind) {
        return None;
    }
    let electorate = voters(state, group)?;
    let is_new = electorate != *group.desired_electorate.as_ref().unwrap_or(&group.electorate);
    let is_heard = electorate.iter().all(|id| view.hears_witness(group, *id, now));
    (is_new && is_heard).then(|| Command::SetDesiredElectorate { group: group.name.clone(), electorate })
}

/// Whether a two-region group would still stop without the region that does not have its primary. The log is not
/// enough: the voters at home must have applied it, because they may be left without a Raft leader.
pub fn is_majority_moving(state: &State, group: &Group, view: &GroupView, now: Time) -> bool {
    if !group.recovery.is_two_regions || state.union_of(&group.name).is_some() {
        return false;
    }
    if view.current(group).0 > group.epoch {
        return true;
    }
    let home = group.primary.as_ref().and_then(|primary| group.instances.get(primary));
    let (Some(home), Some(voters)) = (home, voters(state, group)) else { return false };
    let at_home: Electorate = voters.into_iter().filter(|id| state.nodes[id].region == home.region).collect();
    let standings = view.standings(group, now).filter(|standing| at_home.contains(&standing.witness));
    let applied = standings.map(|standing| standing.revision).min();
    !is_majority(&group.electorate, &at_home) || applied < Some(group.revision)
}

/// Whether the leader is changing the voters, or is about to. It cannot in a pause, or without the new ones.
pub fn are_voters_changing(state: &State, group: &Group, view: &GroupView, now: Time) -> bool {
    let desired = state.returned_voters(group).or_else(|| group.desired_electorate.clone());
    let is_possible =
        desired.is_some_and(|voters| voters.iter().all(|id| view.hears_witness(group, *id, now)));
    group.paused.is_none() && (is_possible || follow_primary(state, group, view, now).is_some())
}
