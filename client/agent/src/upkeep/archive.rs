//! The WAL archive of a primary. It must have every timeline history and all WAL up to the primary's timeline,
//! and planned changes depend on how much it has to do.

use crate::observe::monitor::{About, Monitor};
use crate::postgres::{ArchiveSeen, Histories, Server};
use crate::with_causes;
use regent_runtime::task;
use std::sync::Arc;
use std::time::Duration;

/// The time between two attempts, and between two looks for a stuck archiver.
const AGAIN: Duration = Duration::from_secs(10);
/// The same after the first attempts. The archiver has to store a file of its own, then most histories, then the last.
const SOON: Duration = Duration::from_secs(1);
const FIRST_ATTEMPTS: u32 = 10;
/// After this many failed attempts in a row, the operator is warned. Fewer are normal: a new primary has not
/// archived anything yet.
const MANY: u32 = FIRST_ATTEMPTS + 5;
/// The time between looks at what waits for the archive.
const LOOK: Duration = Duration::from_secs(1);

const NOT_SAFE: &str = "the WAL archive may lack timeline histories, and the agent adds none because it cannot \
    ask the archive for them. Set restore_command as well, or a restore to the latest timeline may end too early";
const MISSING: &str = "the WAL archive lacks timeline histories or WAL from before the last failover, or \
    restore_command cannot fetch them: a restore to the latest timeline ends too early. See archive_command and \
    restore_command in PostgreSQL's log";
const FOREIGN: &str = "another server has written to the WAL archive under one of this primary's timeline numbers, \
    so a restore cannot reach this primary's WAL. Set archive_command and restore_command to a new archive, and take \
    a base backup";

/// Fills the gaps of the archive whenever PostgreSQL has become primary, and keeps its archiver from getting
/// stuck.
pub(crate) fn start(server: Arc<Server>, monitor: Arc<Monitor>) {
    let mut primary = monitor.primary();
    task::auxiliary("archive gaps", async move {
        loop {
            let mut gaps = Gaps::default();
            while *primary.borrow_and_update() {
                let before = gaps.warning();
                gaps.fill(&server).await;
                let warning = gaps.warning();
                if warning != before && !warning.is_empty() {
                    tracing::warn!("{warning}");
                }
                monitor.set_warning(About::Archive, warning);
                let pause =
                    if (1..=FIRST_ATTEMPTS).contains(&gaps.tries) && !gaps.are_filled { SOON } else { AGAIN };
                if let Ok(Err(_)) = tokio::time::timeout(pause, primary.changed()).await {
                    return; // the agent's loop has ended
                }
            }
            monitor.set_warning(About::Archive, String::new());
            if primary.changed().await.is_err() {
                return;
            }
        }
    });
}

/// What the archive of one primary lacks.
#[derive(Default)]
struct Gaps {
    seen: ArchiveSeen,
    tries: u32,
    are_filled: bool,
    /// For the operator; empty if there is nothing to do.
    warning: &'static str,
}

impl Gaps {
    fn warning(&self) -> String {
        match self.seen.damaged.first() {
            Some(copy) if !self.are_filled => format!(
                "the WAL file {} has the wrong size in the archive, so a restore would stop there. Remove it from the \
                 archive: the agent then runs archive_command for its intact copy, {}",
                copy.file_name().unwrap_or_default().display(),
                copy.display()
            ),
            _ => self.warning.to_owned(),
        }
    }

    async fn fill(&mut self, server: &Server) {
        if self.are_filled {
            if let Err(error) = server.free_stuck_archiver().await {
                tracing::debug!(%error, "the archiver is not looked at");
            }
            return;
        }
        match server.archive_histories(&mut self.seen).await {
            Ok(Histories::Archived) => (self.are_filled, self.warning) = (true, ""),
            Ok(Histories::NotSafe) => self.warning = NOT_SAFE,
            Ok(Histories::Foreign) => self.warning = FOREIGN,
            Ok(Histories::Missing) => {
                self.tries += 1;
                if self.tries >= MANY {
                    self.warning = MISSING;
                }
            }
            Err(error) => tracing::debug!(%error, "the archive is not complete yet"),
        }
    }
}

/// Starts to look at what waits for the archive, as long as PostgreSQL is primary.
pub(crate) fn watch(server: Arc<Server>, monitor: Arc<Monitor>) {
    task::auxiliary("archiver", async move {
        let (mut primary, mut seen) = (monitor.primary(), None);
        while primary.wait_for(|primary| *primary).await.is_ok() {
            match server.archiver(seen).await {
                Ok(found) => seen = found,
                Err(error) => {
                    tracing::debug!("what waits for the archive is not known: {}", with_causes(&error))
                }
            }
            monitor.set_archive(seen);
            tokio::time::sleep(LOOK).await;
        }
    });
}
