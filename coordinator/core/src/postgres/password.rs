//! When the replication role gets the password of the primary's configuration.
//!
//! All instances connect to each other as one role, and a role has one password. An operator changes the
//! configuration of one instance after the other. If the role's password changed with the first of them, the
//! others could not connect any more, and with a typing error no instance could.
//!
//! So every agent tells whether the password in its configuration is that of the role. The role gets the
//! new one when no standby that reports has the old one any more. Until then, agents with the new one use
//! the old one.

use crate::ids::InstanceName;
use crate::mutant::{self, Mutant};

/// The instances for which the role must keep its password. With none, the primary may give the role the
/// password of its own configuration.
///
/// `standbys` are those that report. Each says whether the password in its configuration is the role's; an
/// agent that does not say so may have the old one.
pub fn needed_by<'a>(
    standbys: impl IntoIterator<Item = (&'a InstanceName, Option<bool>)>,
) -> Vec<&'a InstanceName> {
    if mutant::on(Mutant::PasswordChangedEarly) {
        return Vec::new();
    }
    standbys.into_iter().filter(|(_, is_current)| *is_current != Some(false)).map(|(name, _)| name).collect()
}
