//! When a process may become an instance that another process was before: after a boot of the machine, or on
//! another machine with the same disk.
//!
//! A copy of a machine has the same name, the same record and the same database. While the instance is heard,
//! a process with another [`Life`] is a copy and is refused. When the instance has been silent for long enough,
//! such a process takes its place. A copy that was refused once does not get that far: it would take the place
//! when the instance is lost, without its last commits.
//! Rule "A copy is not the instance" in `docs/internals/protocol.md`.

use crate::ids::{InstanceName, Life, NodeId};
use crate::leader::succession::CALM;
use crate::leader::view::GroupView;
use crate::log::level::Level;
use crate::log::state::Group;
use crate::majority::quorum::is_majority;
use crate::mutant::{self, Mutant};
use crate::process::overload::stretched;
use crate::time::Time;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long the agent of a copy must be stopped before its process counts as a new one.
pub const STAYS_COPY: Duration = Duration::from_secs(60);
/// An instance that was silent for this long may have been booted. Two processes that are heard for this long beside
/// each other are an instance and a copy.
pub const APART: Duration = Duration::from_secs(1);

/// Whether a node has to refuse a process that greets it as this instance. Agents of earlier releases tell no life, and
/// are not refused: the leader then drops the lives of the group.
pub fn is_refused(
    group: &Group,
    view: &GroupView,
    name: &InstanceName,
    life: Option<Life>,
    now: Time,
) -> bool {
    let refused = life.is_some()
        && !group.is_itself(name, life)
        && (is_known_copy(view, name, life, now) || is_heard(group, view, name, now));
    refused && !mutant::on(Mutant::CopyTakesPlace)
}

/// Whether the process was refused while the instance went on.
pub fn is_known_copy(view: &GroupView, name: &InstanceName, life: Option<Life>, now: Time) -> bool {
    let refused = view.refused_life(name, life);
    let heard = view.last_report(name).map(|(_, at)| at);
    refused
        .zip(heard)
        .is_some_and(|(refused, heard)| heard >= refused.first + APART && now < refused.last + STAYS_COPY)
}

/// Whether the last process that has greeted this node as the instance speaks for it. Another one may be about to
/// take its place.
pub fn speaks(group: &Group, view: &GroupView, name: &InstanceName) -> bool {
    view.greeted(name).is_none_or(|(life, _)| group.is_itself(name, life))
}

/// Whether any witness hears the instance, or has promised it anything that is not over.
fn is_heard(group: &Group, view: &GroupView, name: &InstanceName, now: Time) -> bool {
    let apart = APART.max(stretched(group.terms.suspicion, view.is_overloaded()));
    let here = view.last_report(name).is_some_and(|(_, at)| now < at + apart);
    here || view.standings(group, now).any(|standing| {
        let promised = standing.promised.as_ref().is_some_and(|(holder, _)| holder == name);
        promised || standing.hears.iter().any(|(heard, _)| heard == name)
    })
}

/// The next instance whose life in the log has to change, and to what. `nodes` is the lowest level of all nodes.
///
/// Lives count only in a group without an agent of an earlier release. Such a primary would look for its
/// standbys under other names. An instance that is away says nothing about that.
pub fn next_change(
    group: &Group,
    view: &GroupView,
    nodes: Level,
    now: Time,
) -> Option<(InstanceName, Option<Life>)> {
    if group.instances.keys().any(|name| has_older_agent(view, name)) {
        return group.lives.keys().next().map(|name| (name.clone(), None));
    }
    let all_know =
        nodes >= Level::FOURTH && group.instances.keys().all(|name| view.last_report(name).is_some());
    // A standby streams anew under its new name. One after the other, so that commits can wait for another.
    let is_first_life_due = (all_know || !group.lives.is_empty()) && now >= view.new_life_at() + CALM;
    for name in group.instances.keys() {
        let next_life = match group.lives.get(name) {
            Some(_) => booted(group, view, name, now)
                .filter(|(_, since)| has_left(group, view, name, *since, now))
                .map(|(life, _)| life),
            None if is_first_life_due => view.greeted(name).and_then(|(life, _)| life),
            None => None,
        };
        if next_life.is_some() {
            return Some((name.clone(), next_life));
        }
    }
    None
}

/// Whether the agent of this instance is of a release without lives.
fn has_older_agent(view: &GroupView, name: &InstanceName) -> bool {
    view.greeted(name).is_some_and(|(life, _)| life.is_none())
        || view.last_report(name).is_some_and(|(report, _)| report.level < Level::FOURTH)
}

/// Another life than the logged one that a majority of the witnesses has accepted for an instance, and since when this
/// node knows it. One witness is not enough: it forgets a copy when it restarts.
fn booted(group: &Group, view: &GroupView, name: &InstanceName, now: Time) -> Option<(Life, Time)> {
    let mut accepted: BTreeMap<Life, Vec<NodeId>> = BTreeMap::new();
    for standing in view.standings(group, now) {
        if let Some(life) = standing.booted.get(name).filter(|life| !group.is_itself(name, Some(**life))) {
            accepted.entry(*life).or_default().push(standing.witness);
        }
    }
    let (life, _) = accepted.into_iter().find(|(_, witnesses)| {
        is_majority(&group.electorate, witnesses) || mutant::on(Mutant::OneWitnessAcceptsLife)
    })?;
    let greeting = view.greeted(name).filter(|(greeted, _)| *greeted == Some(life));
    Some((life, greeting.map_or(now, |(_, since)| since)))
}

/// Whether an instance has been silent for so long that its place is free for the process that has greeted at
/// `since`. This node hears a majority of the witnesses, because they have accepted that process.
fn has_left(group: &Group, view: &GroupView, name: &InstanceName, since: Time, now: Time) -> bool {
    // A node that has just started may not have heard the instance yet.
    let is_settled = view.last_report(name).is_some() || now >= since + APART;
    is_settled && !is_heard(group, view, name, now)
}
