//! Settings that are added to the files of pg_autoctl. Only this module knows their keys.

use std::fmt::Write as _;
use std::fs::OpenOptions;
use std::io::Write as _;
use std::path::Path;

use anyhow::Context;

use crate::race::contestant::Speed;
use crate::race::site::settings;
use crate::wan::NETWORKS;

/// Settings of the monitor: its health checks and its timeouts, in milliseconds. It accepts 1 ms for each.
/// Keepers report once a second. So these are the lowest values with which no healthy node counts as dead
/// over a round trip of 140 ms.
pub fn monitor(speed: Speed) -> String {
    let fastest = [
        ("health_check_period", 500),
        ("health_check_timeout", 1000),
        ("health_check_max_retries", 1),
        ("health_check_retry_delay", 250),
        ("node_considered_unhealthy_timeout", 2500),
        ("primary_demote_timeout", 2500),
        ("startup_grace_period", 1000),
    ];
    let mut text = "dynamic_shared_memory_type = 'mmap'\nshared_buffers = '128MB'\n".to_owned();
    for (name, value) in fastest.into_iter().filter(|_| speed == Speed::Fastest) {
        let _ = writeln!(text, "pgautofailover.{name} = {value}");
    }
    text
}

pub fn keeper(speed: Speed) -> &'static [(&'static str, &'static str)] {
    match speed {
        Speed::Default => &[],
        // A primary without a monitor and without a standby stops its PostgreSQL after this many seconds.
        // This must not be later than the monitor stops waiting for it.
        Speed::Fastest => &[("timeout.network_partition_timeout", "2")],
    }
}

/// Settings of a server: those that all contestants have.
pub fn server() -> String {
    settings().map(|(name, value)| format!("{name} = '{value}'\n")).collect()
}

/// Appends to a server's own settings, and lets in every client of the network.
pub fn extend(data: &Path, settings: &str) -> anyhow::Result<()> {
    let trusted = format!("host all all {NETWORKS} trust\nhost replication all {NETWORKS} trust\n");
    for (file, text) in [("postgresql.conf", settings), ("pg_hba.conf", &trusted)] {
        let path = data.join(file);
        let opened = OpenOptions::new().append(true).open(&path);
        let mut file = opened.with_context(|| format!("cannot open {}", path.display()))?;
        file.write_all(text.as_bytes())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_fastest_changes_its_timers() {
        assert!(!monitor(Speed::Default).contains("pgautofailover."));
        assert!(keeper(Speed::Default).is_empty());
        assert!(
            monitor(Speed::Fastest).contains("pgautofailover.node_considered_unhealthy_timeout = 2500\n")
        );
    }

    #[test]
    fn a_server_has_the_common_settings() {
        let text = server();
        assert!(text.contains("wal_retrieve_retry_interval = '50ms'\n"), "{text}");
    }
}
