//! What the restore of a backup leaves in a data directory. Copies inherit it, and a standby with a target of recovery
//! stops there, or does not start.

use std::path::Path;

use super::error::PostgresError;
use super::{Server, files, own};

const SIGNAL: &str = "recovery.signal";
/// The beginning of all parameters that belong to a target.
pub(crate) const TARGET: &str = "recovery_target";
/// Each of these is a target.
pub(crate) const TARGETS: [&str; 5] =
    [TARGET, "recovery_target_lsn", "recovery_target_name", "recovery_target_time", "recovery_target_xid"];
const DETAILS: [&str; 3] =
    ["recovery_target_action", "recovery_target_inclusive", "recovery_target_timeline"];

/// Fails while PostgreSQL has not ended the recovery of a restored backup. It removes the file itself.
pub(crate) fn expect_ended(data_dir: &Path) -> Result<(), PostgresError> {
    if data_dir.join(SIGNAL).exists() { Err(PostgresError::Unrecovered(data_dir.to_owned())) } else { Ok(()) }
}

/// Removes the request for a recovery, and the target that a backup tool has written. For a stopped server.
pub(crate) fn end(data_dir: &Path) -> Result<(), PostgresError> {
    for (name, value) in own::take_out(data_dir, &[&TARGETS[..], &DETAILS].concat())? {
        tracing::info!("{name} = '{value}' is removed from {}: it belonged to a restore", own::AUTO_FILE);
    }
    files::remove_if_there(&data_dir.join(SIGNAL))
}

impl Server {
    /// Empty values for the command line of a standby, for targets in files that belong to the operator.
    pub(crate) fn without_targets(&self) -> Vec<(String, String)> {
        // PostgreSQL itself complains about files that cannot be read.
        let filed = self.settings.filed(self.data_dir()).unwrap_or_default();
        let has_target = TARGETS.iter().any(|name| filed.get(*name).is_some_and(|value| !value.is_empty()));
        if has_target { TARGETS.map(|name| (name.to_owned(), String::new())).into() } else { Vec::new() }
    }
}
