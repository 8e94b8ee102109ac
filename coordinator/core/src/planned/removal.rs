//! When the removal of an instance ends: as soon as no majority of witnesses can name it any more. Until then
//! it may be the only instance that can take over.
//! Rule "A removed instance leaves last" in `docs/internals/protocol.md`.

use crate::ids::{Epoch, InstanceName};
use crate::leader::view::GroupView;
use crate::log::state::Group;
use crate::majority::quorum::is_majority;
use crate::mutant::{self, Mutant};
use crate::time::Time;

/// Why an instance that is being removed is still in its group, as a clause that can follow its name and a
/// colon; `None` if it can go.
pub fn obstacle(group: &Group, view: &GroupView, name: &InstanceName, now: Time) -> Option<String> {
    if view.current(group).1 == Some(name) {
        return Some("it is the primary".to_owned());
    }
    if group.counts_on(name) {
        return Some("no other standby has taken its place yet, see `regent status`".to_owned());
    }
    // Before the first primary there are no votes.
    let gone = group.epoch == Epoch(0) || no_majority_names(group, view, name, now);
    (!gone).then(|| "a majority of the nodes has not confirmed yet that it can never take over".to_owned())
}

/// Whether a majority of witnesses has applied this state of the group and has no vote above it. Their next
/// votes follow from the log, which does not list the instance. Every later certificate needs one of them.
fn no_majority_names(group: &Group, view: &GroupView, name: &InstanceName, now: Time) -> bool {
    let settled = view.standings(group, now).filter(|standing| {
        let has_applied = standing.revision >= group.revision && standing.floor <= standing.epoch;
        has_applied && !standing.may_name.contains(name)
    });
    is_majority(&group.electorate, settled.map(|standing| &standing.witness))
        || mutant::on(Mutant::RemovedWhileNamed)
}
