//! The terms for `regent.durability` and `--local-sync`. `docs/internals/protocol/durability.md` has the argument.

use super::{Applied, Group, Rejected};
use crate::ids::InstanceName;
use crate::log::level::Level;
use crate::message::Report;
use crate::mutant::{self, Mutant};

impl Group {
    /// Whether both are instances in one region.
    pub fn are_neighbors(&self, one: &InstanceName, other: &InstanceName) -> bool {
        let region = |name| self.instances.get(name).map(|place| &place.region);
        region(one).is_some() && region(one) == region(other)
    }

    /// Whether the instance would ignore `regent.durability` or `--local-sync` as the primary, although clients may rely on it.
    /// Rule "An older instance does not take over" in `docs/internals/protocol/durability.md`.
    pub fn would_ignore_durability(&self, report: &Report) -> bool {
        let is_older = report.level < Level::NINTH || report.knows_durability == Some(false);
        (self.terms.knows_durability || self.terms.has_local_sync)
            && is_older
            && !mutant::on(Mutant::OlderGateTakesOver)
    }

    pub(super) fn note_durability(&mut self) -> Applied {
        if std::mem::replace(&mut self.terms.knows_durability, true) {
            Applied::Unchanged
        } else {
            self.changed()
        }
    }

    /// Turning it on tightens the mode: earlier commits may still be on their way to the local standby.
    pub(super) fn set_local_sync(&mut self, is_on: bool) -> Result<Applied, Rejected> {
        if self.terms.has_local_sync == is_on {
            return Ok(Applied::Unchanged);
        }
        if is_on && self.terms.mode.rpo().is_none() {
            return Err(Rejected::BadTerms(format!(
                "--local-sync is for the mode bounded, and group {} is in {}: add --mode bounded",
                self.name, self.terms.mode
            )));
        }
        self.terms.has_local_sync = is_on;
        let applied = self.changed();
        if is_on && !mutant::on(Mutant::TightenedAtOnce) {
            self.tightened = self.revision;
        }
        Ok(applied)
    }
}
