//! Which process speaks for an instance, and which one is only a copy.
//!
//! A copy of an instance has its name, its files and its settings, but not its [`Life`]. The log has the life
//! that counts. The leader replaces it when the instance has fallen silent and is back after a boot
//! ([`crate::leader::life`]).
//! Rule "A copy is not the instance" in `docs/internals/protocol.md`.

use super::{Applied, Group, Rejected};
use crate::ids::{InstanceName, Life, Revision};
use crate::mutant::{self, Mutant};

impl Group {
    /// Whether a process with this name and life is the instance.
    pub fn is_itself(&self, name: &InstanceName, life: Option<Life>) -> bool {
        self.lives.get(name).is_none_or(|logged| life == Some(*logged)) || mutant::on(Mutant::CopySpeaks)
    }

    pub(super) fn set_life(
        &mut self,
        name: &InstanceName,
        life: Option<Life>,
        revision: Revision,
    ) -> Result<Applied, Rejected> {
        self.instance(name)?;
        if self.lives.get(name).copied() == life {
            return Ok(Applied::Unchanged);
        }
        if revision != self.revision {
            return Err(Rejected::Stale {
                group: self.name.clone(),
                expected: format!("{} at revision {}", self.epoch, self.revision),
                got: format!("{} at revision {revision}", self.epoch),
            });
        }
        match life {
            Some(life) => self.lives.insert(name.clone(), life),
            None => self.lives.remove(name),
        };
        Ok(self.changed())
    }
}
