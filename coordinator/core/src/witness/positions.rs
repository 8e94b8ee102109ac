//! What a witness tells an heir about the positions of other standbys. They report only to witnesses.

use super::Effect;
use super::group::GroupWitness;
use crate::agent::REPORT_INTERVAL;
use crate::budget::{needs_standby, proceeds_alone};
use crate::ids::Epoch;
use crate::log::replication::Configuration;
use crate::log::tags::never_promoted;
use crate::majority::vote::{Reason, Vote};
use crate::message::{Report, Role, ToAgent};
use crate::mutant::{self, Mutant};
use crate::time::Time;

impl GroupWitness {
    /// Passes the position of a detached standby on to an heir that needs it before it can be promoted.
    pub fn pass_on(&self, report: &Report, out: &mut Vec<Effect>) {
        let Some(heir) = self.owner().filter(|heir| **heir != report.instance) else { return };
        let promoted = self.heard.get(heir).is_some_and(|heard| heard.report.role == Role::Primary);
        if self.heir_gathers() && !promoted && report.detached >= self.floor() {
            out.push(Effect::Tell(heir.clone(), position_of(report)));
        }
    }

    /// Whether standbys should buffer each other's WAL. This ends with the suspicion time, so a witness that is cut off
    /// from the primary causes no lasting traffic.
    /// Rule "An heir buffers what its standbys have" in `docs/internals/protocol/availability.md`.
    pub fn is_primary_late(&self, now: Time) -> bool {
        let Some(heard) = self.owner().and_then(|owner| self.heard.get(owner)) else { return false };
        let late = (self.suspicion() / 5).max(REPORT_INTERVAL * 3 / 2);
        // An overloaded witness has asked for long pauses between reports.
        !self.load.is_overloaded
            && heard.report.role == Role::Primary
            && (late..self.suspicion()).contains(&now.since(heard.at))
    }

    /// Tells the heir of this vote about standbys that have more WAL, if its first commits will wait for them.
    /// Rule "An heir catches up with its standbys" in `docs/internals/protocol.md`.
    pub fn tell_of_standbys_ahead(&self, vote: &Vote, now: Time, out: &mut Vec<Effect>) {
        let terms = &self.durable.group.terms;
        let has_to_wait = needs_standby(terms) && !proceeds_alone(terms, !vote.rest.is_empty());
        let has_all = vote.reason == Reason::Switchover;
        if has_all || self.heir_gathers() || mutant::on(Mutant::HeirStaysBehind) {
            return;
        }
        let Some(heir) = self.hears(&vote.named, now).filter(|heir| heir.role == Role::Standby) else {
            return;
        };
        if let Some(local) = self.local_standby_ahead(heir, now) {
            return out.push(Effect::Tell(vote.named.clone(), position_of(local)));
        }
        if !has_to_wait {
            return;
        }
        let (leading, trailing): (Vec<&Report>, Vec<&Report>) = self
            .next_confirmers(vote, now)
            .filter(|other| other.position.timeline == heir.position.timeline)
            .partition(|other| other.position.flushed > heir.position.flushed);
        let can_confirm_soon = trailing.iter().any(|other| {
            let lag = heir.position.flushed.0.saturating_sub(other.position.replayed.0);
            other.through.is_none() && lag <= terms.max_promotion_lag
        });
        // Without successors, any one standby is enough for the first commits.
        if !can_confirm_soon || !vote.rest.is_empty() {
            out.extend(leading.into_iter().map(|other| Effect::Tell(vote.named.clone(), position_of(other))));
        }
    }

    /// Rule "The local standby has every commit" in `docs/internals/protocol/durability.md`.
    fn local_standby_ahead(&self, heir: &Report, now: Time) -> Option<&Report> {
        let group = &self.durable.group;
        let primary = group
            .primary
            .as_ref()
            .filter(|_| group.terms.has_local_sync && !mutant::on(Mutant::LocalStandbyNotAsked))?;
        let recently_heard = self.heard.values().filter(|heard| now < heard.at + self.suspicion() / 2);
        let ahead = recently_heard.map(|heard| &heard.report).filter(|other| {
            other.role == Role::Standby
                && group.are_neighbors(primary, &other.instance)
                && other.position.timeline == heir.position.timeline
                && other.position.flushed > heir.position.flushed
        });
        ahead.max_by_key(|other| other.position.flushed)
    }

    /// The reports of the successors in the vote, or else of all standbys that its heir may choose.
    fn next_confirmers(&self, vote: &Vote, now: Time) -> impl Iterator<Item = &Report> {
        let group = &self.durable.group;
        // A standby that was lost with the primary has been silent for nearly the whole suspicion time.
        let recently_heard = self.heard.values().filter(move |heard| now < heard.at + self.suspicion() / 2);
        recently_heard.map(|heard| &heard.report).filter(move |other| {
            let name = &other.instance;
            let may_confirm =
                if vote.rest.is_empty() { !never_promoted(group, name) } else { vote.rest.contains(name) };
            may_confirm && *name != vote.named && other.role == Role::Standby && other.ready
        })
    }

    fn heir_gathers(&self) -> bool {
        self.durable.group.configuration.as_ref().is_some_and(Configuration::must_gather)
    }
}

fn position_of(report: &Report) -> ToAgent {
    ToAgent::Detached {
        group: report.group.clone(),
        instance: report.instance.clone(),
        // Agents refuse the epoch 0. The first epoch says as little: there is no primary below it.
        epoch: report.detached.max(Epoch(1)),
        position: report.position,
    }
}
