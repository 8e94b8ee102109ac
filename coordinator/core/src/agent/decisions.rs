//! The decisions about the group as far as this agent knows them, and its own part in them: the epochs in
//! which this instance took over, stepped down or declined. All other parts of the agent read this one.

use super::durable::{Decided, Durable};
use super::interface::{Identity, Upstream};
use super::repair::Repaired;
use crate::explanation::Symptom;
use crate::ids::{Epoch, InstanceName, Life, Revision};
use crate::log::command::Instance;
use crate::log::replication::Policy;
use crate::log::state::Group;
use crate::majority::quorum::Electorate;
use crate::majority::vote::{Certificate, Reason};
use crate::message::{Release, ToWitness};
use crate::mutant::{self, Mutant, invariant};

#[derive(Clone, Hash, Debug)]
pub(super) struct Decisions {
    me: Identity,
    life: Option<Life>,
    /// The group as in the log, as far as this agent has heard.
    group: Option<Group>,
    /// What this run has measured before its last release.
    symptom: Option<Symptom>,
    // All below is durable: see `Durable`.
    decided: Option<Decided>,
    acted: Epoch,
    certificate: Option<Certificate>,
    declined: Epoch,
    repaired: Repaired,
    released: Epoch,
    release: Option<(Option<InstanceName>, Reason)>,
}

impl Decisions {
    pub fn new(me: Identity, durable: &Durable) -> Decisions {
        let Durable { decided, acted, certificate, declined, released, release, .. } = durable.clone();
        Decisions {
            me,
            life: None,
            group: None,
            symptom: None,
            decided,
            acted,
            certificate,
            declined,
            repaired: durable.repaired,
            released,
            release,
        }
    }

    pub fn save(&self, durable: &mut Durable) {
        durable.decided.clone_from(&self.decided);
        durable.acted = self.acted;
        durable.certificate.clone_from(&self.certificate);
        durable.declined = self.declined;
        durable.repaired = self.repaired;
        durable.released = self.released;
        durable.release.clone_from(&self.release);
    }

    pub fn identity(&self) -> &Identity {
        &self.me
    }

    /// Changes where this instance is registered. Returns whether that is new.
    pub fn set_place(&mut self, place: Instance) -> bool {
        std::mem::replace(&mut self.me.at, place) != self.me.at
    }

    pub fn set_life(&mut self, life: Life) {
        self.life = Some(life);
    }

    /// The first message to each witness.
    pub fn hello(&self) -> ToWitness {
        let Identity { group, instance, at } = self.me.clone();
        ToWitness::Hello { group, instance, at, life: self.life }
    }

    /// Whether this process is the instance, and not a copy of it, as far as the log is known.
    pub fn is_itself(&self) -> bool {
        self.group.as_ref().is_none_or(|group| group.is_itself(&self.me.instance, self.life))
    }

    pub fn me(&self) -> &InstanceName {
        &self.me.instance
    }

    pub fn group(&self) -> Option<&Group> {
        self.group.as_ref()
    }

    /// The epoch that this instance is primary of, as far as it knows: it took over in that epoch, has not
    /// stepped down, and knows of no later one.
    pub fn own_epoch(&self) -> Option<Epoch> {
        let decided = self.decided.as_ref()?;
        let mine = decided.primary == self.me.instance && decided.epoch == self.acted;
        let is_unreleased = self.released < decided.epoch || mutant::on(Mutant::ReleasedClaimedAgain);
        (mine && is_unreleased).then_some(decided.epoch)
    }

    /// The highest decided epoch that the agent knows.
    pub fn seen(&self) -> Epoch {
        self.decided.as_ref().map_or(Epoch(0), |decided| decided.epoch)
    }

    /// The epoch since which the decided primary has been so without interruption.
    pub fn since(&self) -> Option<Epoch> {
        self.decided.as_ref().map(|decided| decided.since)
    }

    /// Whether the decided primary asks other instances for their positions before its promotion, or did.
    pub fn primary_gathers(&self) -> bool {
        self.decided.as_ref().is_some_and(|decided| decided.gathers)
    }

    /// The last epoch in which this instance took over.
    pub fn acted(&self) -> Epoch {
        self.acted
    }

    /// Whether the newest decision names this instance, which may not have taken over yet.
    pub fn is_named(&self) -> bool {
        self.decided.as_ref().is_some_and(|decided| decided.primary == self.me.instance)
    }

    pub fn declined(&self) -> Epoch {
        self.declined
    }

    /// Whether this instance may take over in that epoch. It must be above all epochs in which it took over,
    /// declined or stepped down, and not below the highest decided one.
    /// Rule "The newest decision counts" in `docs/internals/protocol.md`.
    pub fn may_take_over(&self, epoch: Epoch) -> bool {
        let declined = epoch <= self.declined && !mutant::on(Mutant::DeclinedActedOn);
        let overtaken = epoch < self.seen() && !mutant::on(Mutant::ActsBelowSeen);
        epoch > self.acted && epoch > self.released && !declined && !overtaken
    }

    /// Whether this instance is decided to be primary again, but another may have been primary in between.
    pub fn is_interrupted(&self) -> bool {
        self.decided.as_ref().is_some_and(|decided| {
            let mine = decided.primary == self.me.instance && self.may_take_over(decided.epoch);
            mine && self.acted < decided.since
        })
    }

    /// Whether this instance last stepped down because its PostgreSQL hangs.
    pub fn stepped_down_hung(&self) -> bool {
        let stepped_down = self.released == self.acted && self.acted > Epoch(0);
        stepped_down && matches!(self.release, Some((_, Reason::PostgresHung)))
    }

    /// The certificate by which this instance took over in the present epoch.
    pub fn own_certificate(&self) -> Option<&Certificate> {
        let epoch = self.own_epoch()?;
        self.certificate.as_ref().filter(|certificate| certificate.epoch() == epoch)
    }

    /// The electorate that governs the present epoch: that of the log once it has recorded the epoch, else
    /// that of the voters.
    pub fn electorate(&self) -> Option<&Electorate> {
        match &self.group {
            Some(group) if group.epoch >= self.acted => Some(&group.electorate),
            _ => self.certificate.as_ref().map(|certificate| certificate.basis().1),
        }
    }

    /// The group, if the log has recorded the epoch that this instance is primary of.
    pub fn recorded(&self) -> Option<&Group> {
        self.group.as_ref().filter(|group| Some(group.epoch) == self.own_epoch())
    }

    /// Whether a standby can take over from this primary now, by the log.
    pub fn has_heir(&self) -> bool {
        let Some(group) = &self.group else { return false };
        group.succession.iter().any(|heir| group.fails_over(self.me(), heir)) && !self.is_paused()
    }

    /// Whether the group has no database yet. Only its first primary makes one.
    pub fn has_no_database(&self) -> bool {
        self.group.as_ref().is_some_and(|group| group.system_id.is_none())
    }

    /// Whether the group is paused: nothing is promoted, restarted or rewound.
    /// Rule "A paused group stays as it is" in `docs/internals/protocol.md`.
    pub fn is_paused(&self) -> bool {
        let paused = self.group.as_ref().is_some_and(|group| group.paused.is_some());
        paused && !mutant::on(Mutant::GroupPauseIgnored)
    }

    /// Whether this instance shall be stopped, and neither commits nor the next primary depend on it any
    /// more.
    pub fn is_to_stay_stopped(&self) -> bool {
        let Some(group) = &self.group else { return false };
        let is_needed = group.counts_on(self.me()) && !mutant::on(Mutant::StoppedAtOnce);
        self.own_epoch().is_none() && group.stopped.contains(self.me()) && !is_needed
    }

    /// Whether commits wait while no standby can confirm them. A new primary may be an exception:
    /// [`proceeds`](Self::proceeds).
    pub fn blocks(&self) -> bool {
        self.group.as_ref().is_none_or(|group| group.terms.policy != Policy::Degrade)
    }

    /// Whether a new primary acknowledges commits alone until it makes its first offer.
    pub fn proceeds(&self) -> bool {
        self.group.as_ref().is_some_and(|group| group.terms.policy == Policy::Proceed)
    }

    /// The decided primary, if it is another instance.
    pub fn primary(&self) -> Option<Upstream> {
        let decided = self.decided.as_ref().filter(|decided| decided.primary != self.me.instance)?;
        self.locate(&decided.primary)
    }

    /// An instance with its address.
    pub fn locate(&self, instance: &InstanceName) -> Option<Upstream> {
        let address = self.group.as_ref()?.instances.get(instance)?.address.clone();
        Some(Upstream { instance: instance.clone(), address })
    }

    /// Accepts a newer state of the log. Returns whether the durable state has changed.
    pub fn learn(&mut self, group: Group) -> bool {
        let is_outranked = group.revision.generation() < self.seen().generation();
        if is_outranked || self.group.as_ref().is_some_and(|known| known.revision >= group.revision) {
            return false;
        }
        if group.revision < self.repaired.heard && !mutant::on(Mutant::RepairReplayed) {
            return false;
        }
        let changed = Decided::logged(&group).is_some_and(|decided| self.decide(decided));
        let has_new_repair = group.repairs.changed > self.repaired.heard;
        self.repaired.heard = self.repaired.heard.max(group.repairs.changed);
        self.group = Some(group);
        changed || has_new_repair
    }

    /// The ticket of the copy that this instance still has to make.
    pub fn outdated(&self) -> Option<Revision> {
        let ticket = *self.group.as_ref()?.repairs.outdated.get(self.me())?;
        let is_due = ticket > self.repaired.copied && self.own_epoch().is_none();
        (is_due && !mutant::on(Mutant::OutdatedDataKept)).then_some(ticket)
    }

    pub fn note_copy(&mut self, ticket: Revision) {
        self.repaired.copied = ticket;
    }

    /// Forgets what the log says of the group. Without it the agent begins nothing.
    pub fn forget_group(&mut self) {
        self.group = None;
    }

    /// Accepts a decision, if it is newer. Returns whether the durable state has changed.
    pub fn decide(&mut self, decided: Decided) -> bool {
        // More votes for the same decision can show that no other instance was primary since an earlier epoch.
        let is_news = self.decided.as_ref().is_none_or(|last| {
            last.epoch < decided.epoch || (last.epoch == decided.epoch && decided.since < last.since)
        });
        if is_news {
            self.decided = Some(decided);
        }
        is_news
    }

    /// Declines all epochs up to this one. Returns whether the durable state has changed.
    /// Rule "A declined epoch stays declined" in `docs/internals/protocol.md`.
    pub fn decline(&mut self, up_to: Epoch) -> bool {
        let news = up_to > self.declined;
        self.declined = self.declined.max(up_to);
        news
    }

    pub fn take_over(&mut self, decided: Decided, certificate: Option<Certificate>) {
        invariant!(
            decided.primary == self.me.instance,
            "an instance takes over only by a decision that names it"
        );
        invariant!(
            decided.epoch > self.acted.max(self.released),
            "no epoch is taken twice, or after its release"
        );
        self.acted = decided.epoch;
        self.decided = Some(decided);
        self.certificate = certificate;
    }

    /// Steps down from that epoch.
    /// Rule "A release is final" in `docs/internals/protocol.md`.
    pub fn step_down(
        &mut self,
        epoch: Epoch,
        to: Option<InstanceName>,
        reason: Reason,
        symptom: Option<Symptom>,
    ) {
        invariant!(
            epoch == self.acted && epoch > self.released,
            "an instance steps down once, from its present epoch"
        );
        self.released = epoch;
        self.release = Some((to, reason));
        self.symptom = symptom;
    }

    /// The last release, until the group has moved on. Witnesses may have missed it.
    pub fn release(&self) -> Option<Release> {
        let epoch = self.released;
        let (to, reason) = self.release.clone()?;
        let stands = epoch > Epoch(0) && epoch == self.seen();
        stands.then(|| Release {
            group: self.me.group.clone(),
            instance: self.me.instance.clone(),
            epoch,
            to,
            reason,
            symptom: self.symptom,
        })
    }
}
