//! Collects what a node hears during a change of primary, and keeps the last changes of each group.

use super::{Ballot, Candidate, Condition, Explanation, Moments, Silence, Symptom, SymptomKind, Testimony};
use crate::fitness::{Obstacle, fitness_for_vote};
use crate::ids::{Epoch, GroupName, InstanceName, Lsn, NodeId};
use crate::leader::view::GroupView;
use crate::log::state::Group;
use crate::majority::vote::{Certificate, Reason, Vote};
use crate::message::{Release, Report, Role};
use crate::mutant::{self, Mutant};
use crate::status::ProblemKind;
use crate::time::Time;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The number of changes that a node keeps of each group.
pub const KEPT: usize = 8;
/// The most votes in one change. Witnesses can vote many times while no instance claims its epoch.
pub const BALLOTS: usize = 64;
/// Votes that have decided nothing for this long do not belong to the next failure.
const STALE: Duration = Duration::from_secs(5);
/// For so long after its last report, a primary that was starved can still tell why it fell silent.
const HINDSIGHT: Duration = Duration::from_secs(15);

/// A group when something is heard of it.
#[derive(Clone, Copy)]
pub struct Scene<'a> {
    pub me: NodeId,
    pub group: &'a Group,
    pub view: &'a GroupView,
    pub now: Time,
    pub now_unix_ms: u64,
}

/// What the node has to pass on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum News {
    /// The primary of this epoch has opened its gate.
    Writable(GroupName, Epoch),
    /// For the other nodes.
    Testimony(Testimony),
    /// A failover in which this node voted has ended with an open gate.
    FailedOver(Moments),
    /// This node voted for another instance, and the primary stayed.
    NeedlessVote,
}

#[derive(Clone, Debug, Default)]
pub struct Chronicle {
    groups: BTreeMap<GroupName, GroupChronicle>,
    /// The groups whose explanations have changed since they were last stored.
    unstored: BTreeSet<GroupName>,
    news: Vec<News>,
}

#[derive(Clone, Debug, Default)]
struct GroupChronicle {
    /// The oldest first.
    explanations: Vec<Explanation>,
    /// Belongs to the last explanation. `None` if an earlier run of this node began that: its clock is another one.
    clock: Option<Clock>,
    /// The highest epoch with an open gate, whichever process told of it.
    writable: Epoch,
    /// The same, from the primary's own reports.
    reported_writable: Epoch,
    /// The epoch of this node's last vote, and what it measured.
    silence: Option<(Epoch, Silence)>,
}

#[derive(Clone, Copy, Debug)]
struct Clock {
    /// The zero of [`Moments`].
    begun: Time,
    last_vote: Time,
    /// How far the old primary had reported to have flushed.
    primary_flushed: Option<Lsn>,
}

impl Chronicle {
    /// Takes what an earlier run has stored.
    pub fn restore(&mut self, group: GroupName, explanations: Vec<Explanation>) {
        self.groups.insert(group, GroupChronicle { explanations, ..GroupChronicle::default() });
    }

    /// The last changes of a group, the oldest first.
    pub fn explanations(&self, group: &GroupName) -> &[Explanation] {
        self.groups.get(group).map_or(&[], |chronicle| &chronicle.explanations)
    }

    /// The highest epoch of a group with an open gate.
    pub fn writable(&self, group: &GroupName) -> Epoch {
        self.groups.get(group).map_or(Epoch(0), |chronicle| chronicle.writable)
    }

    pub fn take_news(&mut self) -> Vec<News> {
        std::mem::take(&mut self.news)
    }

    /// Some of the groups whose explanations have to be stored.
    pub fn take_unstored(&mut self, most: usize) -> Vec<GroupName> {
        std::iter::from_fn(|| self.unstored.pop_first()).take(most).collect()
    }

    /// The group was deleted.
    pub fn forget(&mut self, group: &GroupName) {
        if self.groups.remove(group).is_some_and(|chronicle| !chronicle.explanations.is_empty()) {
            self.unstored.insert(group.clone());
        }
    }

    pub fn released(&mut self, scene: Scene<'_>, release: &Release) {
        let chronicle = self.groups.entry(release.group.clone()).or_default();
        let epoch = release.epoch.next();
        if epoch <= chronicle.last_decided(scene.group) {
            return;
        }
        let before = chronicle.explanations.last().cloned();
        // A release is repeated until the group has moved on, however long that takes.
        let is_repeated =
            before.as_ref().is_some_and(|last| last.to.is_none() && last.reason == release.reason);
        if !is_repeated {
            chronicle.drop_stale(scene.now);
        }
        let held = scene.view.switching().filter(|switching| switching.passed.is_none());
        let begun = match release.reason {
            Reason::Switchover => held.and_then(|switching| switching.held),
            _ => None,
        };
        let Some(explanation) =
            chronicle.open(scene, epoch, release.reason, Some(begun.unwrap_or(scene.now)))
        else {
            return;
        };
        explanation.reason = release.reason;
        // A primary that steps down was not silent.
        explanation.symptom.take_if(|symptom| PRESSURES.iter().any(|(_, kind)| *kind == symptom.kind));
        explanation.symptom = release.symptom.or(explanation.symptom);
        if before.as_ref() != Some(explanation) {
            self.unstored.insert(release.group.clone());
        }
    }

    /// A vote of any witness, which may have been heard before.
    pub fn voted(&mut self, scene: Scene<'_>, vote: &Vote) {
        let chronicle = self.groups.entry(vote.group.clone()).or_default();
        if chronicle.ballot(vote.witness, vote.floor).is_some() {
            return;
        }
        let is_own = vote.witness == scene.me;
        let silence = if is_own { chronicle.silence_of_primary(scene) } else { None };
        let is_undecided = vote.floor > chronicle.last_decided(scene.group);
        if is_undecided {
            // The leader asks for votes because of earlier ones, and a release is repeated until there are votes.
            if vote.reason == Reason::Silent {
                chronicle.drop_stale(scene.now);
            }
            chronicle.open(scene, vote.floor, vote.reason, None);
        }
        if chronicle.add_ballot(vote, is_undecided, silence, scene.now) {
            self.unstored.insert(vote.group.clone());
        }
        if let Some(silence) = silence {
            chronicle.silence = Some((vote.floor, silence));
            self.news.push(chronicle.testimony(&vote.group));
        }
    }

    pub fn decided(&mut self, scene: Scene<'_>, certificate: &Certificate) {
        for vote in certificate.votes() {
            self.voted(scene, vote);
        }
        self.close(scene, certificate.epoch(), certificate.named());
    }

    /// The log has changed the group.
    pub fn applied(&mut self, scene: Scene<'_>) {
        let Some(primary) = &scene.group.primary else { return };
        self.close(scene, scene.group.epoch, primary);
        let Some(chronicle) = self.groups.get_mut(&scene.group.name) else { return };
        if let Some((explanation, after)) = chronicle.timed(scene.group.epoch, scene.now)
            && explanation.moments.recorded.is_none()
        {
            explanation.moments.recorded = Some(after);
            self.unstored.insert(scene.group.name.clone());
        }
    }

    /// Called for every report, so a calm group costs one lookup.
    pub fn reported(&mut self, report: &Report, me: NodeId, now: Time) {
        if let Some(chronicle) = self.groups.get_mut(&report.group)
            && (chronicle.follow(report, now) | chronicle.explain_silence(report, now))
        {
            self.unstored.insert(report.group.clone());
        }
        let is_writable = report.writable || mutant::on(Mutant::AnnouncedUnwritable);
        let (Some(epoch), true) = (report.claims, is_writable) else { return };
        if self.groups.get(&report.group).is_some_and(|chronicle| chronicle.reported_writable >= epoch) {
            return;
        }
        self.note_writable(&report.group, epoch, me, now);
        let chronicle = self.groups.entry(report.group.clone()).or_default();
        chronicle.reported_writable = epoch;
        self.news.push(chronicle.testimony(&report.group));
    }

    pub fn testified(&mut self, witness: NodeId, testimony: &Testimony, me: NodeId, now: Time) {
        let group = &testimony.group;
        self.note_writable(group, testimony.writable, me, now);
        if let Some((epoch, silence)) = testimony.silence
            && let Some(ballot) =
                self.groups.get_mut(group).and_then(|chronicle| chronicle.ballot(witness, epoch))
            && ballot.silence.replace(silence).is_none()
        {
            self.unstored.insert(group.clone());
        }
    }

    fn note_writable(&mut self, group: &GroupName, epoch: Epoch, me: NodeId, now: Time) {
        let chronicle = self.groups.entry(group.clone()).or_default();
        if epoch <= chronicle.writable {
            return;
        }
        chronicle.writable = epoch;
        self.news.push(News::Writable(group.clone(), epoch));
        let Some((explanation, after)) = chronicle.timed(epoch, now) else { return };
        explanation.moments.writable = Some(after);
        self.unstored.insert(group.clone());
        let has_moved = explanation.to.as_ref() != Some(&explanation.from);
        if has_moved && explanation.reason != Reason::Switchover && explanation.was_witnessed_by(me) {
            self.news.push(News::FailedOver(explanation.moments));
        }
    }

    /// Gives the change that is under way its result.
    fn close(&mut self, scene: Scene<'_>, epoch: Epoch, primary: &InstanceName) {
        let Some(chronicle) = self.groups.get_mut(&scene.group.name) else { return };
        let Some(explanation) = chronicle.explanations.last_mut() else { return };
        let first_epoch = explanation.ballots.iter().map(|ballot| ballot.epoch).min();
        if explanation.to.is_some() || epoch < first_epoch.unwrap_or(explanation.epoch) {
            return;
        }
        (explanation.epoch, explanation.to) = (epoch, Some(primary.clone()));
        explanation.moments.decided = chronicle.clock.map(|clock| scene.now.since(clock.begun));
        let mut own_ballots = explanation.ballots.iter().filter(|ballot| ballot.witness == scene.me);
        if *primary == explanation.from && own_ballots.any(|ballot| ballot.named != *primary) {
            self.news.push(News::NeedlessVote);
        }
        self.unstored.insert(scene.group.name.clone());
    }
}

impl GroupChronicle {
    fn testimony(&self, group: &GroupName) -> News {
        News::Testimony(Testimony {
            group: group.clone(),
            writable: self.reported_writable,
            silence: self.silence,
        })
    }

    fn last_decision(&self) -> Option<(Epoch, &InstanceName)> {
        self.explanations.iter().rev().find_map(|change| Some((change.epoch, change.to.as_ref()?)))
    }

    fn last_decided(&self, group: &Group) -> Epoch {
        self.last_decision().map_or(Epoch(0), |(epoch, _)| epoch).max(group.last_epoch())
    }

    /// The last decided primary, which the log may not have yet.
    fn primary<'a>(&'a self, group: &'a Group) -> Option<&'a InstanceName> {
        match self.last_decision() {
            Some((epoch, primary)) if epoch > group.epoch => Some(primary),
            _ => group.primary.as_ref(),
        }
    }

    fn silence_of_primary(&self, scene: Scene<'_>) -> Option<Silence> {
        let (_, heard) = scene.view.last_report(self.primary(scene.group)?)?;
        Some(Silence { lasted: scene.now.since(heard), limit: scene.group.terms.suspicion })
    }

    fn ballot(&mut self, witness: NodeId, epoch: Epoch) -> Option<&mut Ballot> {
        let mut ballots = self.explanations.iter_mut().rev().flat_map(|change| &mut change.ballots);
        ballots.find(|ballot| (ballot.witness, ballot.epoch) == (witness, epoch))
    }

    fn drop_stale(&mut self, now: Time) {
        let is_stale = self.clock.is_none_or(|clock| now > clock.last_vote + STALE);
        if is_stale && self.explanations.last().is_some_and(|last| last.to.is_none()) {
            self.explanations.pop();
            self.clock = None;
        }
    }

    /// The change that is under way. If there is none, one begins at `begun`, or else at the primary's last report.
    fn open(
        &mut self,
        scene: Scene<'_>,
        epoch: Epoch,
        reason: Reason,
        begun: Option<Time>,
    ) -> Option<&mut Explanation> {
        if self.clock.is_none() {
            self.drop_stale(scene.now);
        }
        if self.explanations.last().is_none_or(|last| last.to.is_some()) {
            let from = self.primary(scene.group)?.clone();
            let last_report = scene.view.last_report(&from);
            let primary_flushed = last_report.map(|(report, _)| report.position.flushed);
            let begun = begun.or(last_report.map(|(_, heard)| heard)).unwrap_or(scene.now);
            self.clock = Some(Clock { begun, last_vote: scene.now, primary_flushed });
            self.explanations.drain(..self.explanations.len().saturating_sub(KEPT - 1));
            self.explanations.push(Explanation {
                epoch,
                to: None,
                reason,
                at_unix_ms: scene.now_unix_ms,
                symptom: last_report.and_then(|(report, _)| report.symptom.or(pressure(report, reason))),
                ballots: Vec::new(),
                candidates: candidates(scene, &from, epoch, primary_flushed),
                moments: Moments::default(),
                from,
            });
        }
        let explanation = self.explanations.last_mut()?;
        explanation.epoch = explanation.epoch.max(epoch);
        Some(explanation)
    }

    /// Returns whether the vote belongs to the last change.
    fn add_ballot(&mut self, vote: &Vote, is_undecided: bool, silence: Option<Silence>, now: Time) -> bool {
        let (Some(explanation), Some(clock)) = (self.explanations.last_mut(), &mut self.clock) else {
            return false;
        };
        let belongs = if explanation.to.is_some() { vote.floor == explanation.epoch } else { is_undecided };
        if !belongs || explanation.ballots.len() >= BALLOTS {
            return false;
        }
        let (witness, epoch, named, reason) = (vote.witness, vote.floor, vote.named.clone(), vote.reason);
        let heard_after = now.since(clock.begun);
        explanation.ballots.push(Ballot { witness, epoch, named, reason, heard_after, silence });
        explanation.moments.voted.get_or_insert(heard_after);
        if explanation.reason == Reason::Joined {
            explanation.reason = reason;
        }
        clock.last_vote = now;
        true
    }

    /// The last change if it is that of this epoch, and the time since its beginning.
    fn timed(&mut self, epoch: Epoch, now: Time) -> Option<(&mut Explanation, Duration)> {
        let explanation = self.explanations.last_mut().filter(|last| last.epoch == epoch)?;
        Some((explanation, now.since(self.clock?.begun)))
    }

    /// A load spike silences an agent before it can report one. Returns whether this report adds that cause.
    fn explain_silence(&mut self, report: &Report, now: Time) -> bool {
        let (Some(explanation), Some(clock)) = (self.explanations.last_mut(), self.clock) else {
            return false;
        };
        if now > clock.begun + HINDSIGHT
            || explanation.from != report.instance
            || explanation.symptom.is_some()
        {
            return false;
        }
        explanation.symptom = pressure(report, explanation.reason);
        explanation.symptom.is_some()
    }

    /// Follows the standbys until the new primary is promoted. Returns whether that has just happened.
    fn follow(&mut self, report: &Report, now: Time) -> bool {
        let (Some(explanation), Some(clock)) = (self.explanations.last_mut(), self.clock) else {
            return false;
        };
        if explanation.moments.promoted.is_some() {
            return false;
        }
        if report.role == Role::Primary && report.claims == Some(explanation.epoch) {
            explanation.moments.promoted = Some(now.since(clock.begun));
            return true;
        }
        // WAL may have been on its way at the first vote.
        let is_heir = explanation.to.as_ref().is_none_or(|to| *to == report.instance);
        if is_heir && report.role == Role::Standby {
            for candidate in explanation.candidates.iter_mut().filter(|one| one.instance == report.instance) {
                candidate.lag_bytes = lag_bytes(clock.primary_flushed, report);
            }
        }
        false
    }
}

/// The warnings that can explain the silence of an agent, the more specific first.
const PRESSURES: [(ProblemKind, SymptomKind); 2] = [
    (ProblemKind::CpuThrottled, SymptomKind::CpuThrottled),
    (ProblemKind::LeaseMarginThin, SymptomKind::LeaseMarginThin),
];

fn pressure(report: &Report, reason: Reason) -> Option<Symptom> {
    let (_, symptom) =
        PRESSURES.iter().find(|(kind, _)| report.warnings.iter().any(|warning| warning.kind == *kind))?;
    matches!(reason, Reason::Silent | Reason::Joined).then_some(Symptom::sudden(*symptom))
}

fn lag_bytes(primary_flushed: Option<Lsn>, report: &Report) -> Option<u64> {
    Some(primary_flushed?.0.saturating_sub(report.position.flushed.0))
}

fn candidates(
    scene: Scene<'_>,
    primary: &InstanceName,
    epoch: Epoch,
    flushed: Option<Lsn>,
) -> Vec<Candidate> {
    let Scene { group, view, now, .. } = scene;
    let succession = group.succession.iter().filter(|name| *name != primary).zip((1..).map(Some));
    let others = group.instances.keys().filter(|name| *name != primary && !group.succession.contains(name));
    let mut candidates = Vec::new();
    for (instance, place) in succession.chain(others.map(|name| (name, None))) {
        let report = view.fresh(group, instance, now);
        let condition = match fitness_for_vote(report, epoch).obstacle() {
            None => Condition::Fit,
            Some(Obstacle::Silent) => Condition::Silent,
            Some(Obstacle::Troubled(troubles)) if !troubles.is_empty() => {
                Condition::Troubled(troubles[0].kind)
            }
            Some(_) => Condition::NotReady,
        };
        let lag_bytes = report.and_then(|report| lag_bytes(flushed, report));
        candidates.push(Candidate { instance: instance.clone(), place, lag_bytes, condition });
    }
    candidates
}
