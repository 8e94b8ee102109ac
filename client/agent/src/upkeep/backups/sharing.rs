//! Finds out whether all hosts see the same backup directory.

use super::Work;
use crate::observe::monitor::About;
use crate::with_causes;
use std::collections::BTreeMap;
use std::time::Instant;
use tokio::time::sleep;

/// The mark of each instance, and since when it has been so.
type Marks = BTreeMap<String, (Option<String>, Instant)>;

impl Work<'_> {
    /// A mark that stands still is in a copy of the directory. Only the primary concludes that: a standby may have
    /// outlived the others.
    fn unseen(&self, marks: &mut Marks, found: Vec<(String, Option<String>)>) -> Vec<String> {
        let earlier = std::mem::take(marks);
        let mut missing = Vec::new();
        for (name, mark) in found {
            let since = match earlier.get(&name) {
                Some((same, since)) if *same == mark => *since,
                _ => Instant::now(),
            };
            if (mark.is_none() || self.situation.is_primary) && since.elapsed() > self.interval() * 2 {
                missing.push(name.clone());
            }
            marks.insert(name, (mark, since));
        }
        missing
    }

    /// Looks for the marks of the primary and the failover candidates. NFS may hide a new file for a minute.
    pub(super) async fn watch_sharing(&self) {
        let repository = &self.situation.repository;
        let Some(directory) = &repository.table.directory else { return };
        let mut marks = Marks::new();
        loop {
            sleep(self.interval() / 10).await;
            // A copy has the same names, and writes nothing there.
            if !*self.held.borrow() {
                marks.clear();
                self.monitor.set_warning(About::BackupSharing, String::new());
                continue;
            }
            let names = self
                .groups
                .borrow()
                .iter()
                .flat_map(|group| group.primary.iter().chain(&group.succession))
                .map(ToString::to_string)
                .collect();
            let found = self.server.exchange_marks(repository, names).await;
            let warning = match found.map(|found| self.unseen(&mut marks, found)) {
                Ok(missing) if missing.is_empty() => String::new(),
                Ok(missing) => format!(
                    "its backup directory {directory} is not shared with {}: mount the same storage on all hosts",
                    missing.join(", ")
                ),
                Err(error) => format!("its backup directory is not writable: {}", with_causes(&error)),
            };
            self.monitor.set_warning(About::BackupSharing, warning);
        }
    }
}
