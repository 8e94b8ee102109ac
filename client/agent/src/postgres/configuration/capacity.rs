//! The parameters that a standby must not have lower than its primary.
//!
//! PostgreSQL does not start a standby with less than its WAL requires. A running one stops its replay where
//! the primary had more, and cannot be promoted then. The control file has the values that the WAL requires
//! so far. So the agent starts every standby with at least these, whatever the configuration says. As a
//! primary, the server then goes on with them until its next start.

use std::collections::BTreeMap;

use regent_core::postgres::setup::{CAPACITY_PARAMETERS, Capacity};

use super::{Cluster, Server};

/// PostgreSQL's own defaults.
const DEFAULTS: Capacity = Capacity([100, 8, 10, 0, 64]);

/// The values in the configuration files. One that is not a plain number is taken from `otherwise`.
pub(crate) fn configured(filed: &BTreeMap<String, String>, otherwise: &Capacity) -> Capacity {
    let mut values = DEFAULTS.0;
    for ((value, name), otherwise) in values.iter_mut().zip(CAPACITY_PARAMETERS).zip(otherwise.0) {
        if let Some(text) = filed.get(name) {
            *value = text.parse().unwrap_or(otherwise);
        }
    }
    Capacity(values)
}

impl Server {
    /// What the command line of a standby has to raise, with the values.
    pub(crate) fn raised(&self, cluster: &Cluster) -> Vec<(String, String)> {
        // PostgreSQL itself complains about files that cannot be read.
        let Ok(filed) = self.settings.filed(self.data_dir()) else { return Vec::new() };
        let needed = &cluster.capacity;
        let too_low = configured(&filed, needed).too_low_for(needed);
        for one in &too_low {
            tracing::warn!(
                "this standby starts with {} = {}, as its primary had it, instead of {}: set it in the \
                 configuration of this instance as well, for its time as a primary",
                one.parameter,
                one.needed,
                one.value
            );
        }
        too_low.into_iter().map(|one| (one.parameter.to_owned(), one.needed.to_string())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_not_set_has_postgres_own_default() {
        let filed = [("max_connections", "300"), ("max_wal_senders", "0x10"), ("port", "1")];
        let filed: BTreeMap<String, String> =
            filed.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        assert_eq!(configured(&filed, &Capacity([1, 2, 3, 4, 5])), Capacity([300, 8, 3, 0, 64]));
    }
}
