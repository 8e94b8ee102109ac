//! The tasks of the Raft leader. It keeps the succession in the log, records decisions, and asks for new
//! votes when earlier ones decided nothing. It computes each plan anew from the present state, so doing a
//! thing twice is harmless. No promotion waits for the leader, and safety never depends on it.

use crate::fitness::fitness_for_vote;
use crate::forced::layout;
use crate::ids::{Epoch, GroupName, InstanceName, RegionName};
use crate::leader::life;
use crate::leader::succession;
use crate::leader::view::{GroupView, Solicited, View};
use crate::log::command::Command;
use crate::log::level::Level;
use crate::log::state::{Group, State};
use crate::log::tags::never_promoted;
use crate::majority::quorum::{Electorate, is_majority};
use crate::majority::vote::{Certificate, Reason};
use crate::message::{HandOver, Role, Solicit, Step, ToAgent};
use crate::mutant::{self, Mutant};
use crate::planned::drain;
use crate::planned::removal;
use crate::process::overload::stretched;
use crate::time::Time;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long the leader repeats a request for a switchover that the primary does not confirm. Then it drops
/// the request.
pub const HAND_OVER_PATIENCE: Duration = Duration::from_secs(10);

/// The interval at which the leader repeats a request for votes.
const SOLICIT_AGAIN: Duration = Duration::from_millis(100);

/// The pauses between two looks at a group of which nothing new is heard.
const LOOK_SOON: Duration = Duration::from_millis(20);
const LOOK_AT_WELL: Duration = Duration::from_millis(200);
const LOOK_LATE: Duration = Duration::from_secs(1);
const LOOK_AT_EMPTY: Duration = Duration::from_secs(10);
/// A group that is unwell for this long waits for something new, such as an instance that is back.
const GIVEN_UP: Duration = Duration::from_secs(10);

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// Write this command to the log.
    Propose(Command),
    /// Ask every witness for a vote, and record this in the view.
    Solicit(Solicit),
    /// Repeat the request for witnesses that did not receive it or were behind in the log. Record this in the
    /// view.
    SolicitAgain(Solicit),
    /// Send this message to an agent.
    Ask(GroupName, InstanceName, ToAgent),
    /// Begin a switchover, and record this in the view.
    Move(GroupName, HandOver),
}

/// What the leader should do now. `at_unix_ms` is the wall clock, for display only.
pub fn plan(state: &State, view: &View, now: Time, at_unix_ms: u64) -> Vec<Action> {
    let groups = state.groups.values().flat_map(|group| plan_group(state, group, view, now, at_unix_ms));
    plan_nodes(state, view).chain(groups).chain(plan_drain(state, view, now)).collect()
}

/// The part of the plan that brings the nodes into the log.
pub fn plan_nodes(state: &State, view: &View) -> impl Iterator<Item = Action> {
    let new = view.members.iter().filter(|(id, node)| state.nodes.get(id) != Some(node));
    new.map(|(id, node)| Action::Propose(Command::SetNode { id: *id, node: node.clone() }))
}

/// The part of the plan for one group.
pub fn plan_group(state: &State, group: &Group, view: &View, now: Time, at_unix_ms: u64) -> Vec<Action> {
    let (nodes, drained) = (view.level, &state.drained);
    let view = view.group(&group.name);
    let planner = Planner { group, view, nodes, drained, now, at_unix_ms };
    if group.recovery.seal.is_some() {
        return planner.registrations().chain(planner.change_life()).collect();
    }
    let mut actions = planner.plan();
    if actions.is_empty() {
        actions.extend(planner.note_durability(state));
    }
    let returned = state
        .returned_voters(group)
        .map(|electorate| Command::SetDesiredElectorate { group: group.name.clone(), electorate });
    actions.extend(returned.or_else(|| layout::follow_primary(state, group, view, now)).map(Action::Propose));
    actions
}

/// The part of the plan that moves primaries out of drained regions.
pub fn plan_drain(state: &State, view: &View, now: Time) -> impl Iterator<Item = Action> {
    drain::moves(state, view, now).into_iter().map(|(group, wish)| Action::Move(group, wish))
}

/// When the leader should look at a group again if it hears nothing new of it. `planned` are its actions now.
/// Time alone changes little in a group that is well, in one without a primary, and in one that could not be
/// repaired for long.
pub fn next_look(group: &Group, view: &GroupView, planned: &[Action], now: Time) -> Time {
    let asked_for_votes =
        view.last_solicited().is_some_and(|asked| now < asked.first + group.terms.suspicion * 2);
    let asked_agent = view.hand_over(group).is_some_and(|(_, asked)| now < asked + HAND_OVER_PATIENCE);
    let busy = !planned.is_empty() || group.desired_electorate.is_some();
    let is_empty = group.instances.is_empty() && view.hellos().next().is_none();
    let pause = match now.since(view.well_at()) {
        _ if busy || asked_for_votes || asked_agent => LOOK_SOON,
        _ if is_empty => LOOK_AT_EMPTY,
        _ if group.primary.is_none() => LOOK_LATE,
        unwell if unwell.is_zero() => LOOK_AT_WELL,
        unwell if unwell < GIVEN_UP => LOOK_SOON,
        _ => LOOK_LATE,
    };
    now + stretched(pause, view.is_overloaded())
}

struct Planner<'a> {
    group: &'a Group,
    view: &'a GroupView,
    /// The lowest level of all nodes.
    nodes: Level,
    drained: &'a BTreeSet<RegionName>,
    now: Time,
    at_unix_ms: u64,
}

impl Planner<'_> {
    fn plan(&self) -> Vec<Action> {
        let mut actions: Vec<Action> = self.registrations().chain(self.change_life()).collect();
        actions.extend(self.record().or_else(|| self.begin()).or_else(|| self.identify()));
        if actions.is_empty() && self.view.well(self.group, self.now) {
            actions.extend(self.change_electorate().or_else(|| self.set_succession()));
        }
        if actions.is_empty() {
            actions.extend(self.drop_removed().or_else(|| self.resume()));
        }
        actions.extend(self.tails());
        actions.extend(self.hand_over());
        actions.extend(self.repair());
        actions.extend(self.solicit_again());
        actions
    }

    fn registrations(&self) -> impl Iterator<Item = Action> {
        // Nothing else may wait for an instance that the log would refuse, and proposing it again would only
        // fill the log.
        let newcomers = self.view.hellos().filter(|(name, place)| {
            self.group.instances.get(*name) != Some(*place) && self.group.accepts(name, place).is_ok()
        });
        newcomers.map(|(name, place)| {
            Action::Propose(Command::Register {
                group: self.group.name.clone(),
                instance: name.clone(),
                at: place.clone(),
            })
        })
    }

    fn change_life(&self) -> Option<Action> {
        let (instance, life) = life::next_change(self.group, self.view, self.nodes, self.now)?;
        let (group, revision) = (self.group.name.clone(), self.group.revision);
        Some(Action::Propose(Command::SetLife { group, instance, life, revision }))
    }

    /// Only where `regent.durability` can be promised, so that another group may still be joined by older instances.
    fn note_durability(&self, state: &State) -> Option<Action> {
        let group = self.group;
        if group.terms.knows_durability || self.nodes < Level::NINTH || group.primary.is_none() {
            return None;
        }
        let is_of_use = group.terms.mode.waits_for_standbys() || state.union_of(&group.name).is_some();
        let mut heirs = group
            .instances
            .keys()
            .filter(|name| group.primary.as_ref() == Some(name) || !never_promoted(group, name));
        let knows = |name| {
            self.view.fresh(group, name, self.now).is_some_and(|report| report.knows_durability == Some(true))
        };
        (is_of_use && heirs.all(knows))
            .then(|| Action::Propose(Command::NoteDurability { group: group.name.clone() }))
    }

    /// Ends the removal of an instance that no majority of witnesses can name any more.
    fn drop_removed(&self) -> Option<Action> {
        let mut leaving = self.group.removed.iter().filter(|name| self.group.instances.contains_key(*name));
        let instance =
            leaving.find(|name| removal::obstacle(self.group, self.view, name, self.now).is_none())?.clone();
        let (group, revision) = (self.group.name.clone(), self.group.revision);
        Some(Action::Propose(Command::DropInstance { group, instance, revision }))
    }

    /// Ends a pause whose time is over.
    fn resume(&self) -> Option<Action> {
        let begun = Some(self.view.expired_pause(self.group, self.now)?);
        Some(Action::Propose(Command::Resume { group: self.group.name.clone(), begun }))
    }

    /// Records lost WAL once the log has the change of primary that caused it.
    fn tails(&self) -> impl Iterator<Item = Action> {
        let group = self.group;
        let unrecorded = self.view.tails().filter(move |tail| {
            group.instances.contains_key(&tail.instance)
                && tail.epoch <= group.epoch
                && !group.knows_tail(tail)
        });
        unrecorded.map(|tail| {
            Action::Propose(Command::RecordTail { group: group.name.clone(), tail: tail.clone() })
        })
    }

    /// Records a decision of the witnesses. The next step of the electorate goes with it if the votes were
    /// for that.
    fn record(&self) -> Option<Action> {
        let certificate = self.view.ahead(self.group)?;
        let positions = self
            .group
            .instances
            .keys()
            .filter_map(|name| self.view.last_report(name).map(|(report, _)| (name.clone(), report.position)))
            .collect();
        Some(Action::Propose(Command::Record {
            certificate: certificate.clone(),
            electorate: if self.continues(certificate) { self.next_electorate() } else { None },
            positions,
            at_unix_ms: self.at_unix_ms,
        }))
    }

    fn continues(&self, certificate: &Certificate) -> bool {
        self.group.primary.as_ref() == Some(certificate.named())
            && certificate.votes().iter().all(|vote| vote.basis == self.group.epoch)
    }

    /// The electorate one witness closer to the desired one. New witnesses are added before old ones are
    /// removed.
    fn next_electorate(&self) -> Option<Electorate> {
        let desired = self.group.desired_electorate.as_ref()?;
        let mut next = self.group.electorate.clone();
        if mutant::on(Mutant::ElectorateInOneLeap) {
            next = desired.clone();
        } else if let Some(new) = desired.difference(&next).next().copied() {
            next.insert(new);
        } else if let Some(old) = next.difference(desired).next().copied() {
            next.remove(&old);
        }
        (next != self.group.electorate).then_some(next)
    }

    /// The first primary: the one that was requested, else an instance with data, else the first by name.
    fn begin(&self) -> Option<Action> {
        if self.group.epoch != Epoch(0) {
            return None;
        }
        let primary = self.first_primary()?.clone();
        Some(Action::Propose(Command::Begin {
            group: self.group.name.clone(),
            primary,
            at_unix_ms: self.at_unix_ms,
        }))
    }

    /// The instance that the group has named as its first one. Without that, one with a database is preferred.
    fn first_primary(&self) -> Option<&InstanceName> {
        let mut candidates = Vec::new();
        for name in self.group.instances.keys() {
            let Some(report) = self.view.fresh(self.group, name, self.now) else { continue };
            let is_wanted = match &self.group.first {
                Some(first) => name == first,
                None => !never_promoted(self.group, name),
            };
            if is_wanted && report.role != Role::Refused && !self.group.lets_go_of(name) {
                candidates.push((name, report));
            }
        }
        let with_data = candidates.iter().find(|(_, report)| report.system_id.is_some());
        with_data.or(candidates.first()).map(|(name, _)| *name)
    }

    fn identify(&self) -> Option<Action> {
        let report = self.view.fresh(self.group, self.group.primary.as_ref()?, self.now)?;
        if self.group.system_id.is_some() || report.role != Role::Primary || !report.leased {
            return None;
        }
        let system_id = report.system_id?;
        // Every later epoch must get a number above the present timeline. The timeline of an adopted
        // PostgreSQL can be ahead of its epoch.
        let ahead = u64::from(report.position.timeline).saturating_sub(report.claims?.ordinal());
        let timeline_base = u32::try_from(ahead).unwrap_or_default();
        Some(Action::Propose(Command::SetSystem { group: self.group.name.clone(), system_id, timeline_base }))
    }

    fn set_succession(&self) -> Option<Action> {
        if mutant::on(Mutant::SuccessionKept) && !self.group.succession.is_empty() {
            return None;
        }
        let (succession, offer) = succession::desired(self.group, self.view, self.now)?;
        // This is applied last, to the instances that may be in the succession at all. So in `sync` the last
        // standby that confirms stays, even in a drained region.
        let succession = drain::spared(self.group, succession, self.drained);
        if self.restarts() && self.group.succession.iter().any(|name| !succession.contains(name)) {
            return None;
        }
        let newer = offer
            .as_ref()
            .is_some_and(|offer| offer.version >= self.group.offered && !self.group.has_taken(offer));
        (newer || succession != self.group.succession).then(|| {
            Action::Propose(Command::SetSuccession {
                group: self.group.name.clone(),
                epoch: self.group.epoch,
                revision: self.group.revision,
                succession,
                offer,
            })
        })
    }

    /// Whether the primary's PostgreSQL stops or is stopped at present, under its lease. No standby can stream from
    /// it then. But the standbys that could take over still can, if it does not start again.
    fn restarts(&self) -> bool {
        let primary = self.view.current(self.group).1;
        let Some(report) = primary.and_then(|primary| self.view.fresh(self.group, primary, self.now)) else {
            return false;
        };
        let is_stopping = report.hand_over.as_ref().is_some_and(|progress| progress.step == Step::Stopping);
        (is_stopping || report.role == Role::Stopped) && !mutant::on(Mutant::RestartEmptiesSuccession)
    }

    fn change_electorate(&self) -> Option<Action> {
        if self.next_electorate().is_none() || !self.may_solicit() {
            return None;
        }
        let primary = self.group.primary.as_ref()?;
        Some(self.solicit(self.group.epoch.next(), primary, Reason::Terms))
    }

    fn hand_over(&self) -> Option<Action> {
        let (wish, asked_at) = self.view.hand_over(self.group)?;
        if self.now >= asked_at + HAND_OVER_PATIENCE {
            return None;
        }
        let primary = self.view.current(self.group).1?;
        let addressee = wish.change.actor(primary);
        let has_heard = self.view.progress(addressee).is_some_and(|progress| progress.ticket == wish.ticket);
        if has_heard || (self.view.was_begun(wish.ticket) && !mutant::on(Mutant::RestartedTwice)) {
            return None;
        }
        let message = ToAgent::HandOver { group: self.group.name.clone(), wish: wish.clone() };
        Some(Action::Ask(self.group.name.clone(), addressee.clone(), message))
    }

    /// Acts when a group has not been well for so long that the witnesses themselves should have repaired it.
    fn repair(&self) -> Vec<Action> {
        let well_at = self.view.well_at();
        let suspicion = stretched(self.group.terms.suspicion, self.view.is_overloaded());
        if self.group.primary.is_none() || self.now < well_at + suspicion || !self.may_solicit() {
            return Vec::new();
        }
        let candidate = self.next_candidate();
        if self.now < well_at + suspicion * 3 && !self.is_in_vain(candidate.as_ref()) {
            return Vec::new();
        }
        // In a pause, only the primary is named again: votes without effect may have cost it its lease.
        let stays =
            candidate.as_ref().is_some_and(|(_, named)| self.view.current(self.group).1 == Some(named));
        if self.group.paused.is_some() && !stays {
            return Vec::new();
        }
        if let Some((epoch, named)) = candidate {
            return vec![self.solicit(epoch, &named, Reason::Reaffirmed)];
        }
        let up_to = self.highest_floor();
        let mut actions = Vec::new();
        for name in self.group.instances.keys() {
            if self.view.fresh(self.group, name, self.now).is_some_and(|report| report.declined < up_to) {
                let message = ToAgent::Decline { group: self.group.name.clone(), up_to };
                actions.push(Action::Ask(self.group.name.clone(), name.clone(), message));
            }
        }
        actions
    }

    /// Whether undecided votes are the only problem: the primary holds its lease and can be named again.
    /// While such votes stand, the shortest silence towards one more witness replaces the primary. On lossy
    /// links this causes needless promotions.
    fn is_in_vain(&self, candidate: Option<&(Epoch, InstanceName)>) -> bool {
        let primary = self.view.current(self.group).1;
        let stays = candidate.is_some_and(|(_, named)| primary == Some(named));
        stays && self.view.leased(self.group, self.now) && !mutant::on(Mutant::VainVotesStand)
    }

    /// A round trip and a claim must have had time since the last request for votes. Otherwise the requests
    /// would use up epochs quickly. Each request in vain doubles that time, up to a bound: the nodes may be too busy.
    fn may_solicit(&self) -> bool {
        self.view.last_solicited().is_none_or(|asked| !self.waits_for(asked))
            || mutant::on(Mutant::SolicitsWithoutPause)
    }

    fn waits_for(&self, asked: &Solicited) -> bool {
        let doubled = if mutant::on(Mutant::SolicitsAtOneRate) { 0 } else { asked.in_vain.min(3) };
        self.now < asked.first + self.group.terms.suspicion * (2 << doubled)
    }

    /// A witness that had not applied the leader's revision has not answered, and will not answer by itself.
    /// If its vote is needed, the other votes alone would cost the primary its lease for nothing.
    fn solicit_again(&self) -> Option<Action> {
        let last_request = self.view.last_solicited().filter(|last_request| self.waits_for(last_request))?;
        let epoch = last_request.solicit.epoch;
        let undecided = epoch > self.view.current(self.group).0 && epoch >= self.highest_floor();
        let due = self.now >= last_request.last + SOLICIT_AGAIN && !mutant::on(Mutant::SolicitsOnce);
        (undecided && due && self.still_wanted(last_request))
            .then(|| Action::SolicitAgain(last_request.solicit.clone()))
    }

    /// Whether the named instance has reported since the last request and could still act on it. Safety does
    /// not need this check. But each vote for an instance that has failed since keeps its witness from voting
    /// for another for one more suspicion time.
    fn still_wanted(&self, asked: &Solicited) -> bool {
        let named = &asked.solicit.named;
        let Some((report, _)) = self.view.last_report(named).filter(|(_, heard)| *heard > asked.last) else {
            return mutant::on(Mutant::SolicitsTheDead);
        };
        match asked.solicit.reason {
            Reason::Terms => report.claims.is_some(),
            _ => !self.view.well(self.group, self.now) && self.usable(named, asked.solicit.epoch),
        }
    }

    fn solicit(&self, epoch: Epoch, named: &InstanceName, reason: Reason) -> Action {
        Action::Solicit(Solicit {
            group: self.group.name.clone(),
            epoch,
            named: named.clone(),
            revision: self.group.revision,
            reason,
        })
    }

    fn highest_floor(&self) -> Epoch {
        let floors = self.view.standings(self.group, self.now).map(|standing| standing.floor);
        floors.max().unwrap_or(Epoch(0)).max(self.view.current(self.group).0)
    }

    /// An epoch above all floors, and the instance to name for it: the first that is alive and that a
    /// majority may name. The order is primary, succession, other instances.
    fn next_candidate(&self) -> Option<(Epoch, InstanceName)> {
        let declined = self.view.all_fresh(self.group, self.now).map(|report| report.declined).max();
        let epoch = self.highest_floor().max(declined.unwrap_or(Epoch(0))).next();
        let (_, primary) = self.view.current(self.group);
        for name in primary.into_iter().chain(&self.group.succession).chain(self.group.instances.keys()) {
            let willing = self.view.standings(self.group, self.now).filter(|one| one.may_name.contains(name));
            let voters = willing.map(|standing| &standing.witness);
            // Votes of a switchover may have named an instance in the other region already.
            let is_allowed = primary.is_none_or(|primary| self.group.fails_over(primary, name))
                || self.view.standings(self.group, self.now).any(|one| one.named.as_ref() == Some(name));
            if is_allowed && self.usable(name, epoch) && is_majority(&self.group.electorate, voters) {
                return Some((epoch, name.clone()));
            }
        }
        None
    }

    fn usable(&self, name: &InstanceName, epoch: Epoch) -> bool {
        let Some(report) = self.view.fresh(self.group, name, self.now) else { return false };
        // An instance that claims an epoch was decided, even if the leader has not heard of it. So was an
        // instance that has acted on an epoch and stepped down since.
        let (current, primary) = self.view.current(self.group);
        let owner = primary == Some(name) || report.claims.is_some() || report.acted > current;
        let is_back = owner && report.declined < epoch && self.group.holds_data(report.role);
        is_back || !fitness_for_vote(Some(report), epoch).is_unfit()
    }
}
