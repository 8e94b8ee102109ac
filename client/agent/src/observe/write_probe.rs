//! Checks whether the primary serves its clients, and sends the results to the core, which decides what they
//! mean.
//!
//! A check that hangs is waited for. What the gate tells of clients' commits comes beside that, and needs no
//! connection.

use crate::postgres::{ProbeSessions, Server};
use crate::{Config, now};
use regent_core::agent::Event;
use regent_gate::CommitsFile;
use regent_runtime::task;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

/// How many checks begin within the probe timeout.
const PROBES: u32 = 4;
/// How often the gate's page about clients' commits is read.
const COMMITS: Duration = Duration::from_millis(100);

/// Starts the checks, as long as PostgreSQL is primary.
pub(crate) fn start(
    server: Arc<Server>,
    mut primary: watch::Receiver<bool>,
    config: watch::Receiver<Arc<Config>>,
    events: mpsc::Sender<Event>,
) {
    task::essential("write probe", async move {
        let mut kept = ProbeSessions::default();
        // Ends with `monitor`, which knows whether PostgreSQL is primary, or with the agent's loop.
        loop {
            let every = config.borrow().postgres.probe_timeout() / PROBES;
            if !*primary.borrow_and_update() {
                tokio::select! {
                    () = async { server.keep_session(&mut kept).await; tokio::time::sleep(every).await } => {}
                    changed = primary.changed() => if changed.is_err() { return },
                }
                continue;
            }
            let next = Instant::now() + every;
            let began = now();
            let answer = server.answers(&mut kept).await;
            if events.send(Event::Answered { began, answer }).await.is_err() {
                return;
            }
            if let Some((began, probe)) = server.committed(&mut kept, next).await
                && events.send(Event::Probed { began, probe }).await.is_err()
            {
                return;
            }
            tokio::time::sleep_until(next).await;
        }
    });
}

/// Starts to pass on what the gate tells of clients' commits, as long as PostgreSQL is primary. `lease_file`
/// is the path beside which the gate's page is.
pub(crate) fn watch_commits(
    server: Arc<Server>,
    mut commits: CommitsFile,
    lease_file: PathBuf,
    mut primary: watch::Receiver<bool>,
    events: mpsc::Sender<Event>,
) {
    let owner = server.settings().run_as.map(|run_as| (run_as.uid, run_as.gid));
    task::essential("commit progress", async move {
        let mut read_for = server.postmaster_pid();
        while primary.wait_for(|primary| *primary).await.is_ok() {
            let postmaster = server.postmaster_pid();
            // A postmaster maps the file that is there at its start. It may be another than before.
            if postmaster != read_for
                && let Ok(present) = CommitsFile::open(&lease_file, owner)
            {
                (commits, read_for) = (present, postmaster);
            }
            if let Some(told) = postmaster.and_then(|pid| commits.read(pid)) {
                let event = Event::Commits { flushed: told.flushed, waiting: told.waiting };
                if events.send(event).await.is_err() {
                    return;
                }
            }
            tokio::time::sleep(COMMITS).await;
        }
    });
}
