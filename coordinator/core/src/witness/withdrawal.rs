//! How a witness stops naming a standby that has fallen silent, before the log has that. The primary then need
//! not wait for a Raft leader, which may be in the region of that standby.
//! Rule "A silent standby is withdrawn at once" in `docs/internals/protocol.md`.

use super::Effect;
use super::group::GroupWitness;
use crate::ids::{Epoch, InstanceName};
use crate::log::level::Level;
use crate::log::state::Group;
use crate::log::tags::never_promoted;
use crate::message::{Report, ToAgent};
use crate::mutant::{self, Mutant};
use crate::time::Time;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// An offer of the primary that leaves out a silent standby. In its epoch this witness names only its members,
/// until the log has this offer or a later one.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Withdrawal {
    pub epoch: Epoch,
    pub version: u64,
    pub members: BTreeSet<InstanceName>,
}

impl Withdrawal {
    /// Whether this still limits what the log says.
    pub fn binds(&self, group: &Group) -> bool {
        let logged = group.offered >= self.version || mutant::on(Mutant::OldOfferRestores);
        group.epoch == self.epoch && group.terms.mode.succession_needs_offer() && !logged
    }

    /// The standbys that may take over: first those in the log, in its order. The others have every commit as
    /// well, or the primary would not have offered them.
    pub fn succession(&self, group: &Group) -> Vec<InstanceName> {
        let mut succession = group.succession.clone();
        succession.retain(|name| self.members.contains(name));
        for name in &self.members {
            let can_take_over =
                group.instances.contains_key(name) && !group.lets_go_of(name) && !never_promoted(group, name);
            if can_take_over && !group.succession.contains(name) {
                succession.push(name.clone());
            }
        }
        succession
    }
}

impl GroupWitness {
    /// Tells the primary which of its standbys are silent here. If its offer leaves one of them out, this witness
    /// first makes that durable.
    pub fn tell_of_silence(&mut self, report: &Report, now: Time, out: &mut Vec<Effect>) {
        let group = &self.durable.group;
        let (epoch, primary) = (group.epoch, group.primary.as_ref());
        let leads = report.claims == Some(epoch) && primary == Some(&report.instance);
        let confirmed = group.terms.mode.succession_needs_offer();
        if !leads || !confirmed || self.link().is_some() || report.level < Level::THIRD {
            return;
        }
        let standbys = group.instances.keys().filter(|name| **name != report.instance);
        let silent: BTreeSet<InstanceName> =
            standbys.filter(|name| self.is_silent(name, now)).cloned().collect();
        if silent.is_empty() {
            return;
        }
        self.withdraw(report, &silent, out);
        let (group, offered) = (report.group.clone(), self.durable.offered());
        let word = ToAgent::Silent { group, epoch, instances: silent, offered };
        out.push(Effect::Tell(report.instance.clone(), word));
    }

    /// Whether this witness has heard an instance before, but not within the suspicion time.
    fn is_silent(&self, name: &InstanceName, now: Time) -> bool {
        self.heard.contains_key(name) && self.hears(name, now).is_none()
    }

    fn withdraw(&mut self, report: &Report, silent: &BTreeSet<InstanceName>, out: &mut Vec<Effect>) {
        let Some(offer) = &report.offer else { return };
        let group = &self.durable.group;
        let drops_silent =
            group.succession.iter().any(|name| silent.contains(name) && !offer.members.contains(name));
        // In `quorum` the heir goes by a configuration, which only the log has. An offer from another change of
        // the mode may be forgotten when this witness applies that change.
        let fits = offer.count.is_none() && offer.tightened == group.tightened;
        if !fits || offer.version <= self.durable.offered() || !drops_silent {
            return;
        }
        let (epoch, version, members) = (group.epoch, offer.version, offer.members.clone());
        self.durable.withdrawal = Some(Withdrawal { epoch, version, members });
        if !mutant::on(Mutant::WithdrawalForgotten) {
            out.push(self.persist());
        }
    }
}
