//! Which instances a vote may name. They follow from the last vote or certificate that binds this witness, or
//! else from the log.
//!
//! A witness that voted for X at floor f may have made X the primary of epoch f. The next primary must then
//! be X, or an instance that may take over from X. So the next vote names X again, or an instance in the
//! `rest` of that vote.

use super::group::{GroupWitness, Link};
use crate::ids::{Epoch, InstanceName};
use crate::mutant::{self, Mutant};

/// The facts that the next vote follows from.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Basis {
    pub epoch: Epoch,
    /// The primary of that epoch.
    pub owner: InstanceName,
    /// Since which epoch the owner is primary without interruption.
    pub since: Epoch,
    /// The instances that may take over from the owner, in order.
    pub rest: Vec<InstanceName>,
}

impl Basis {
    /// All instances that may be named: the rest, then the owner.
    pub fn all(&self) -> Vec<InstanceName> {
        self.rest.iter().chain([&self.owner]).cloned().collect()
    }

    /// `None` if the instance may not be named. Otherwise the epoch since which no other instance was
    /// primary, as far as this witness knows, and the instances that may follow.
    ///
    /// A successor counts from the epoch after the basis, not from the epoch voted for. It may have been
    /// decided in between without this witness, and then it goes on without interruption.
    /// Rule "Only the succession can be named" in `docs/internals/protocol.md`.
    pub fn naming(&self, named: &InstanceName) -> Option<(Epoch, Vec<InstanceName>)> {
        if *named == self.owner {
            return Some((self.since, self.rest.clone()));
        }
        if mutant::on(Mutant::BasisIgnored) {
            let others = self.rest.iter().filter(|name| *name != named);
            return Some((self.epoch.next(), others.cloned().collect()));
        }
        let index = self.rest.iter().position(|name| name == named)?;
        Some((self.epoch.next(), self.rest[index + 1..].to_vec()))
    }
}

impl GroupWitness {
    /// The last link that still binds, or else the log. `None` while the group has no primary.
    /// Rule "The last vote limits the next" in `docs/internals/protocol.md`.
    pub fn basis(&self) -> Option<Basis> {
        let group = &self.durable.group;
        let binding_link =
            self.durable.chain.iter().rfind(|link| link.epoch > group.epoch && !self.void(link));
        if let Some(link) = binding_link
            && !mutant::on(Mutant::ChainIgnored)
        {
            let Link { epoch, named, since, rest, .. } = link.clone();
            return Some(Basis { epoch, owner: named, since, rest });
        }
        let owner = group.primary.clone()?;
        let withdrawal = self.durable.withdrawal.as_ref().filter(|kept| kept.binds(group));
        let rest = withdrawal.map_or_else(|| group.succession.clone(), |kept| kept.succession(group));
        Some(Basis { epoch: group.epoch, owner, since: group.since, rest })
    }

    /// Whether the instance of the link has durably declined to act on it. Such a link decided nothing and
    /// never will.
    fn void(&self, link: &Link) -> bool {
        let word = self.heard.get(&link.named).map(|heard| &heard.report);
        word.is_some_and(|report| report.declined >= link.epoch && report.acted < link.epoch)
    }
}
