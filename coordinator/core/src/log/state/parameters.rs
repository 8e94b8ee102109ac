//! The PostgreSQL parameters that all instances of a group share. No decision rests on them.

use super::{Applied, Group, Rejected};
use crate::ids::Revision;
use std::collections::BTreeMap;

/// How many bytes the names and values of a group's parameters may have, all together. Every agent gets them
/// with each change of its group.
pub const MAX_PARAMETERS: usize = 4_096;
/// The longest name of a parameter.
const MAX_NAME: usize = 63;

impl Group {
    /// Whether a group that a witness has sent is known to have all its parameters. A released node leaves them out,
    /// which looks as if the last one had been removed.
    pub fn shows_parameters(&self) -> bool {
        !self.deleted && (self.parameters_since.is_zero() || !self.parameters.is_empty())
    }

    /// `since` is the revision of the parameters that this change was decided on.
    pub(super) fn set_parameters(
        &mut self,
        since: Revision,
        changes: &BTreeMap<String, Option<String>>,
    ) -> Result<Applied, Rejected> {
        if since != self.parameters_since {
            return Err(Rejected::ParametersChanged(self.name.clone()));
        }
        let mut parameters = self.parameters.clone();
        for (name, value) in changes {
            match value {
                Some(value) => drop(parameters.insert(name.clone(), value.clone())),
                None => drop(parameters.remove(name)),
            }
        }
        if parameters == self.parameters {
            return Ok(Applied::Unchanged);
        }
        check_parameters(&parameters)?;
        self.parameters = parameters;
        let applied = self.changed();
        self.parameters_since = self.revision;
        Ok(applied)
    }
}

/// Refuses what cannot be written into a configuration file, and too much of it. Whether there are such
/// parameters, and what they can be, is for PostgreSQL to say.
pub fn check_parameters(parameters: &BTreeMap<String, String>) -> Result<(), Rejected> {
    for (name, value) in parameters {
        let is_plain = name.bytes().all(|c| matches!(c, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'.'));
        if name.is_empty() || name.len() > MAX_NAME || !is_plain {
            let shown: String = name.chars().take(MAX_NAME).collect();
            return Err(Rejected::BadTerms(format!("{shown:?} is not the name of a PostgreSQL parameter")));
        }
        if value.chars().any(char::is_control) {
            return Err(Rejected::BadTerms(format!("{name}: expected a text without control characters")));
        }
    }
    let size: usize = parameters.iter().map(|(name, value)| name.len() + value.len()).sum();
    if size <= MAX_PARAMETERS {
        return Ok(());
    }
    Err(Rejected::BadTerms(format!(
        "the parameters of a group have at most {MAX_PARAMETERS} bytes, all together, and these have {size}: \
         set some of them in the configuration of each agent"
    )))
}
