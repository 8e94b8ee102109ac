//! What a witness does when an instance gets another life: a promise to the former one may still run. The new
//! process has the same name, so the name alone would not keep the two apart.
//! Rule "A copy is not the instance" in `docs/internals/protocol.md`.

use super::Effect;
use super::group::{Durable, GroupWitness};
use crate::ids::{InstanceName, Life};
use crate::log::state::Group;
use crate::majority::lease::ABSENCE;
use crate::mutant::{self, Mutant};
use crate::time::{Time, outlived};
use std::collections::BTreeMap;

/// When the promises to a former life end that were given before a restart of the witness.
pub(super) fn end_after_restart(durable: &Durable, now: Time) -> Time {
    durable.former_life.as_ref().map_or(Time::ZERO, |_| now + outlived(durable.max_ttl.max(ABSENCE)))
}

impl GroupWitness {
    /// Compares the lives in a newer state of the group with those that this witness went by.
    pub fn notice_lives(&mut self, newer: &Group, now: Time) {
        for (name, life) in &newer.lives {
            if self.durable.group.lives.get(name).is_none_or(|former| former == life) {
                continue;
            }
            let name = name.clone();
            // The new process counts its reports by itself.
            self.heard.remove(&name);
            let promise = self.promise.as_ref().filter(|promise| promise.holder == name);
            let promised = promise.map_or(Time::ZERO, |promise| promise.until);
            let absence = self.durable.absence.as_ref().filter(|absence| absence.holder == name);
            let awaited = absence.map_or(Time::ZERO, |_| self.absent_until);
            let forgotten = if self.owner() == Some(&name) { self.young_until } else { Time::ZERO };
            let until = promised.max(awaited).max(forgotten);
            if until > now && !mutant::on(Mutant::FormerLifeForgotten) {
                self.former_until = self.former_until.max(until);
                self.durable.former_life = Some(name);
            }
        }
    }

    pub fn greeted(&mut self, instance: InstanceName, life: Option<Life>) {
        match life {
            Some(life) => self.greeted.insert(instance, life),
            None => self.greeted.remove(&instance),
        };
    }

    /// The greeted processes that do not speak for their instance yet.
    pub fn booted(&self) -> BTreeMap<InstanceName, Life> {
        let waiting =
            self.greeted.iter().filter(|(name, life)| !self.durable.group.is_itself(name, Some(**life)));
        waiting.map(|(name, life)| (name.clone(), *life)).collect()
    }

    /// The instance with a former life that may still hold a promise.
    pub fn former_life(&self, now: Time) -> Option<&InstanceName> {
        if now < self.former_until { self.durable.former_life.as_ref() } else { None }
    }

    pub fn expire_former_life(&mut self, now: Time, out: &mut Vec<Effect>) {
        if self.durable.former_life.is_some() && now >= self.former_until {
            self.durable.former_life = None;
            out.push(self.persist());
        }
    }
}
