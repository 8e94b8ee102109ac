//! Keeps the lease file at its path, where new sessions of PostgreSQL look for it.
//!
//! Another program may remove it while PostgreSQL runs. systemd does that when the last session of a user
//! ends, if that is not a system user (`RemoveIPC`).

use crate::observe::monitor::{About, Monitor};
use crate::with_causes;
use regent_gate::{CommitsFile, LeaseFile};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The time between two looks.
const INTERVAL: Duration = Duration::from_millis(250);
/// How long the status tells that the file was removed.
const TOLD: Duration = Duration::from_secs(3_600);

pub(crate) struct LeasePlace {
    path: PathBuf,
    /// The user and group of PostgreSQL, if the agent has another one.
    owner: Option<(u32, u32)>,
    monitor: Arc<Monitor>,
    looked: Instant,
    restored: Option<Instant>,
    warning: String,
}

impl LeasePlace {
    pub fn new(path: PathBuf, owner: Option<(u32, u32)>, monitor: Arc<Monitor>) -> LeasePlace {
        LeasePlace { path, owner, monitor, looked: Instant::now(), restored: None, warning: String::new() }
    }

    /// Makes the file anew if it is gone. Cheap enough for every step of the agent.
    pub fn watch(&mut self, lease: &mut LeaseFile) {
        if self.looked.elapsed() < INTERVAL {
            return;
        }
        self.looked = Instant::now();
        match lease.restore() {
            Ok(false) if self.restored.is_some_and(|at| at.elapsed() > TOLD) => {
                self.restored = None;
                self.warn(String::new());
            }
            Ok(false) => {}
            Ok(true) => {
                // PostgreSQL maps this file at its next start. Without it, the agent relies on its test
                // commits.
                let _ = CommitsFile::open(&self.path, self.owner);
                self.restored = Some(self.looked);
                self.warning.clear(); // each time is worth a line in the log
                self.warn(format!(
                    "the lease file {} was removed, and the agent has made it anew. If systemd removes it, \
                     set RemoveIPC=no in logind.conf",
                    self.path.display()
                ));
            }
            Err(error) => self.warn(format!(
                "the lease file was removed, and new sessions cannot write until the agent can make it \
                 anew: {}",
                with_causes(&error)
            )),
        }
    }

    fn warn(&mut self, warning: String) {
        if warning != self.warning && !warning.is_empty() {
            tracing::warn!("{warning}");
        }
        self.monitor.set_warning(About::Lease, warning.clone());
        self.warning = warning;
    }
}
