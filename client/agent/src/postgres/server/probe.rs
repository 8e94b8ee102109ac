//! Probes whether the server answers, and whether it still commits. The core decides what silence means.
//!
//! Each probe asks an open session for an answer and makes a new connection, because sessions and the
//! postmaster can hang independently. Neither needs the disk. One test commit at a time runs beside that,
//! over the open session: on a busy disk it may take longer than many probes. It flushes WAL, whatever
//! `synchronous_commit` is set to, but waits for no standby.
//!
//! After a successful commit the new connection replaces the open session. The old session then writes a
//! small temporary file. A full disk refuses that at once, but refuses a commit only when WAL needs its next
//! segment.
//!
//! A statement that fails counts against the server only if clients' commits would fail alike (`login`).
//!
//! These connections have no time limit. Waiting for a connection that hangs leaves one hung backend.
//! Giving up and trying again would leave one more each time.

use std::path::PathBuf;
use std::time::Duration;

use nix::sys::statvfs::statvfs;
use regent_core::agent::{Answer, Filed, Probe};
use regent_core::postgres::processes::is_partly_stopped;
use regent_core::time::Time;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Error};

use super::error::PostgresError;
use super::files::off_thread;
use super::{Server, Settings, login, process, session};
use regent_gate::boottime_ns;

/// An empty query: it needs no disk, no lock and no time.
const ANSWER: &str = "";
/// It gives up a wait for a lock on the catalogue, which would look like a wait for the disk.
///
/// A real commit would make an idle server archive a WAL file in each `archive_timeout`. Therefore the gate flushes a
/// record without that effect, unless it is too old for this.
const COMMIT: &str = "begin read write;
set local synchronous_commit = 'local'; set local statement_timeout = 0; set local lock_timeout = '500ms';
select case when current_setting('regent.test_commit', true) is null
  then pg_logical_emit_message(true, 'regent', '')::text else set_config('regent.test_commit', 'on', true) end;
commit";
/// Its rows do not fit into `work_mem`, so PostgreSQL writes a temporary file.
const FILE: &str = "begin read only;
set local work_mem = '64kB'; set local temp_tablespaces = ''; set local temp_file_limit = -1; set local log_temp_files = -1;
set local statement_timeout = 0; set local lock_timeout = '500ms';
select count(*) from generate_series(1, 4000);
commit";
/// How long a probe waits for the temporary file, and for a new connection before it tries another database.
const WAITS: Duration = Duration::from_millis(250);
/// A disk with fewer free bytes than this is full.
const FULL: u64 = 1 << 20;
/// Waits that are longer than this are logged.
const LONG: Duration = Duration::from_millis(500);

/// State that one probe leaves to the next.
#[derive(Debug, Default)]
pub struct ProbeSessions {
    open: Option<Session>,
    /// The newest connection, which will replace the open session.
    next: Option<Session>,
    /// A connection that is being made since an earlier probe.
    connecting: Option<JoinHandle<Connected>>,
    /// The test commit that runs over the open session, and when it began.
    committing: Option<(Time, JoinHandle<Committed>)>,
    /// The temporary file that is being written, and when that began. It has no time limit: a second write
    /// would also hang in the kernel.
    filing: Option<(Time, JoinHandle<Filed>)>,
}

/// The result of a commit, and its session. `None` if the session was ended from outside, which says nothing
/// about the server.
type Committed = Option<(Session, Result<(), Error>)>;

/// The result of a login.
#[derive(Debug)]
enum Connected {
    Session(Session),
    /// Clients have taken every connection.
    Full(Answer),
    Refused(Answer),
}

#[derive(Debug)]
struct Session {
    client: Client,
    driver: JoinHandle<()>,
}

impl Drop for Session {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

impl Session {
    /// Returns `None` if the session was ended from outside: that says nothing about the server.
    async fn unless_ended(&self, what: &str, statements: &str) -> Option<Result<(), Error>> {
        let done = timed(what, self.client.batch_execute(statements)).await;
        (!done.as_ref().is_err_and(session::has_ended)).then_some(done)
    }
}

impl Server {
    /// Keeps a connection open for probes, on a standby too. Otherwise clients could take every connection
    /// right after a promotion, and a working server would look dead. Drops earlier test commits and files,
    /// which say nothing about that time.
    pub async fn keep_session(&self, kept: &mut ProbeSessions) {
        (kept.filing, kept.committing, kept.connecting) = (None, None, None);
        if kept.open.as_ref().is_none_or(|session| session.client.is_closed()) {
            let login = login::attempt(&self.settings).await;
            kept.open = login.ok().map(|(client, driver)| Session { client, driver });
        }
    }

    /// Begins a test commit over the open session, unless one is running. Asks a new connection and an
    /// older session for an answer, and waits until the server answers.
    pub async fn answers(&self, kept: &mut ProbeSessions) -> Answer {
        // A session that is busy with a commit cannot be asked, and may wait for the disk. The newest one stands in for it.
        let (open, newest) = (kept.open.take(), kept.next.take());
        let idle = if kept.committing.is_some() { newest } else { open };
        // The older session is asked last. Otherwise all processes could stop between its answer and the new connection,
        // and that connection would hide them from then on.
        let connected = self.connects(&mut kept.connecting).await;
        let answered = async {
            let session = idle?;
            session.unless_ended("an answer", ANSWER).await?.ok().map(|()| session)
        };
        let mut session = tokio::select! {
            session = answered => session,
            // The sessions of the test commit and of the file may be stopped as well. The new connection replaces all.
            () = self.until_partly_stopped(), if matches!(connected, Connected::Session(_)) => {
                (kept.committing, kept.filing) = (None, None);
                None
            }
        };
        if kept.committing.is_some() {
            kept.next = session.take();
        }
        let can_commit = session.is_some() || kept.committing.is_some();
        let answer = match connected {
            // A limit for idle sessions may end each one before the next probe.
            Connected::Session(new) if !can_commit => {
                session = Some(new);
                Answer::Answered
            }
            Connected::Session(new) => {
                kept.next = Some(new);
                Answer::Answered
            }
            // That says nothing about the server, as long as the agent has a connection for its test commits.
            Connected::Full(_) if can_commit => Answer::Answered,
            Connected::Full(answer) | Connected::Refused(answer) => answer,
        };
        if let Some(session) = session {
            let commit = async {
                let done = session.unless_ended("a commit", COMMIT).await?;
                Some((session, done))
            };
            kept.committing = Some((Time(boottime_ns()), tokio::spawn(commit)));
        }
        answer
    }

    /// The result of the running test commit, and when it began. `None` if it has not ended at `until`.
    pub async fn committed(&self, kept: &mut ProbeSessions, until: Instant) -> Option<(Time, Probe)> {
        let Some((began, commit)) = &mut kept.committing else {
            kept.open = kept.next.take();
            return None;
        };
        let ended = timeout_at(until, commit).await.ok()?;
        let began = *began;
        kept.committing = None;
        let next = kept.next.take();
        // The commit has no reason to panic, and is never aborted.
        let Some((session, done)) = ended.ok().flatten() else {
            kept.open = next;
            return None;
        };
        let probe = match (done, next) {
            (Ok(()), Some(next)) => {
                kept.open = Some(next);
                let file = write_file(session, self.data_dir().join("base"));
                Probe::Committed(kept.filed(file, Instant::now() + WAITS).await)
            }
            (Ok(()), None) => {
                kept.open = Some(session);
                Probe::Committed(Filed::Untried)
            }
            // A refused commit leaves the session as it was. It may be the only one that can be had.
            (Err(error), next) if is_barred(&error) => {
                kept.open = next.or(Some(session));
                Probe::Barred
            }
            // After another error a session would need a rollback first, so it is not used again.
            (Err(error), next) => {
                kept.open = next;
                let why = session::words(&error);
                if login::is_sign_of_life(&error) { Probe::Denied(why) } else { Probe::Failed(why) }
            }
        };
        Some((began, probe))
    }

    /// A session that a debugger holds says nothing about a server whose own processes go on.
    async fn until_partly_stopped(&self) {
        loop {
            tokio::time::sleep(WAITS).await;
            let data_dir = self.data_dir().to_owned();
            if is_partly_stopped(
                &off_thread(move || Ok(process::states(&data_dir))).await.unwrap_or_default(),
            ) {
                return;
            }
        }
    }

    /// Makes a new connection, or goes on with the one that is being made. It counts as refused if only new sessions
    /// of the agent's database wait. `DROP DATABASE`, `CREATE DATABASE` and `VACUUM FULL` of the catalogue take locks
    /// that every new session needs, and then wait for other sessions to end. Applications have databases of their own.
    async fn connects(&self, connecting: &mut Option<JoinHandle<Connected>>) -> Connected {
        let login = connecting.get_or_insert_with(|| tokio::spawn(log_in(self.settings().clone())));
        let elsewhere = async {
            tokio::time::sleep(WAITS).await;
            login::answers_elsewhere(&self.settings).await
        };
        let begun = Instant::now();
        let ended = tokio::select! {
            ended = login => ended,
            true = elsewhere => return Connected::Refused(Answer::LockedOut(login::waits_for_lock(&self.settings))),
        };
        log_wait("a new connection", begun);
        *connecting = None;
        if ended.as_ref().is_err_and(|failed| failed.is_cancelled()) {
            // The runtime is shutting down, and drops this task next.
            return std::future::pending().await;
        }
        ended.unwrap_or_else(|failed| std::panic::resume_unwind(failed.into_panic()))
    }
}

async fn log_in(settings: Settings) -> Connected {
    let refusal = match login::attempt(&settings).await {
        Ok((client, driver)) => return Connected::Session(Session { client, driver }),
        Err(refusal) => refusal,
    };
    let answer = match refusal.explain(&settings).await {
        PostgresError::LockedOut { what, .. } => Answer::LockedOut(what),
        error => Answer::Failed(error.to_string()),
    };
    if refusal.is_full() { Connected::Full(answer) } else { Connected::Refused(answer) }
}

impl ProbeSessions {
    /// Begins to write a file, unless one is being written, and waits for it until `until`.
    async fn filed(&mut self, write: impl Future<Output = Filed> + Send + 'static, until: Instant) -> Filed {
        let begin = || (Time(boottime_ns()), tokio::spawn(write));
        let (begun, writing) = self.filing.get_or_insert_with(begin);
        let Ok(ended) = timeout_at(until, writing).await else { return Filed::Since(*begun) };
        self.filing = None;
        // The write has no reason to panic, and is never aborted.
        ended.unwrap_or(Filed::Untried)
    }
}

fn is_barred(error: &Error) -> bool {
    error.code() == Some(&SqlState::READ_ONLY_SQL_TRANSACTION)
}

/// Logs what a long wait was for. If the primary steps down because of it, its server is stopped, and the
/// cause could not be found later. Waits for a closed gate are not logged: every commit has them.
async fn timed<T>(what: &str, done: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let begun = Instant::now();
    let done = done.await;
    if !done.as_ref().is_err_and(is_barred) {
        log_wait(what, begun);
    }
    done
}

fn log_wait(what: &str, begun: Instant) {
    let took = begun.elapsed();
    if took > LONG {
        tracing::warn!("a write probe waited {} ms for {what}", took.as_millis());
    }
}

/// Writes a temporary file over that connection, on the disk of `directory`. Only a full disk makes a failure count:
/// commits fail next.
async fn write_file(session: Session, directory: PathBuf) -> Filed {
    let error = match session.unless_ended("a temporary file", FILE).await {
        Some(Ok(())) => return Filed::Written,
        Some(Err(error)) => error,
        None => return Filed::Untried,
    };
    // PostgreSQL has no code of its own for a file that cannot even be created.
    if error.code() == Some(&SqlState::DISK_FULL) || is_full(directory).await {
        return Filed::Refused(session::words(&error));
    }
    Filed::Denied(session::words(&error))
}

async fn is_full(directory: PathBuf) -> bool {
    let Ok(Ok(disk)) = off_thread(move || Ok(statvfs(&directory))).await else { return false };
    // Some file systems do not count their files.
    let lacks_files = disk.files() > 0 && disk.files_available() == 0;
    lacks_files || disk.blocks_available().saturating_mul(disk.fragment_size()) < FULL
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::{pending, ready};

    #[tokio::test]
    async fn while_a_file_hangs_no_other_is_begun() {
        let mut kept = ProbeSessions::default();
        let first = kept.filed(pending(), Instant::now()).await;
        assert!(matches!(first, Filed::Since(_)), "{first:?}");
        assert_eq!(kept.filed(ready(Filed::Written), Instant::now()).await, first);
    }
}
