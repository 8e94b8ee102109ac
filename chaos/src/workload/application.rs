//! An ordinary application: it has one address, and does not know where the primary is. After an error it rolls
//! back and writes its next row. After a dropped connection it reconnects.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context;
use regent_proto::lock::Lock;
use serde::Serialize;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep, timeout};
use tokio_postgres::error::Severity;
use tokio_postgres::{Error, SimpleQueryRow};
use tokio_util::sync::CancellationToken;

use super::connection::words;
use super::session::{TIMELINE, outcome};
use super::{Account, PACE, PlainSession};
use crate::clock::{ms_between, now_ns};
use crate::cluster::topology::region_of;
use crate::history::{History, Outcome};
use crate::wait::Wait;

/// The proxy's SQLSTATE for a statement that committed, but whose result was lost.
pub const RESULT_LOST: &str = "RG002";
/// Rows have a primary key, so a statement that takes effect twice gets this SQLSTATE.
pub const DUPLICATE: &str = "23505";
/// The limit for a session that hangs.
const HANGING: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Style {
    /// A connection pool that starts a single statement every 35 ms. Some of its sessions are always idle.
    Pool,
    /// Single statements back to back: one is nearly always in flight.
    Statements,
    /// `BEGIN`, `INSERT` and `COMMIT` back to back, each with its own round trip.
    Transactions,
}

impl Style {
    /// The number of sessions, and the shortest time between two writes of one.
    fn shape(self) -> (u32, Duration) {
        match self {
            Style::Pool => (12, Duration::from_millis(12 * 35)),
            Style::Statements | Style::Transactions => (2, PACE),
        }
    }
}

/// Everything but plain successes.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Incidents {
    pub dropped_connections: usize,
    pub unknown_outcomes: usize,
    /// By SQLSTATE.
    pub errors: BTreeMap<String, usize>,
    /// Rows that were reported as committed with [`RESULT_LOST`].
    pub committed_without_result: BTreeSet<u64>,
}

impl Incidents {
    pub fn add(&mut self, other: &Incidents) {
        self.dropped_connections += other.dropped_connections;
        self.unknown_outcomes += other.unknown_outcomes;
        self.committed_without_result.extend(&other.committed_without_result);
        for (code, count) in &other.errors {
            *self.errors.entry(code.clone()).or_default() += count;
        }
    }

    /// Whether all sessions survived, and each error told the outcome of its transaction.
    pub fn are_harmless(&self) -> bool {
        self.dropped_connections == 0
            && self.unknown_outcomes == 0
            && self.errors.keys().all(|code| code == "40001" || code == RESULT_LOST)
    }

    /// Like `2 x 40001, 1 x RG002`.
    pub fn error_list(&self) -> String {
        let counts: Vec<_> = self.errors.iter().map(|(code, count)| format!("{count} x {code}")).collect();
        if counts.is_empty() { "none".to_owned() } else { counts.join(", ") }
    }
}

/// What an application has seen.
#[derive(Clone, Debug, Default)]
pub struct Observations {
    pub incidents: Incidents,
    /// For each session, its acknowledged writes.
    pub sessions: Vec<Vec<Acknowledged>>,
}

#[derive(Clone, Debug)]
pub struct Acknowledged {
    pub id: u64,
    pub sent_ns: u64,
    pub answered_ns: u64,
}

impl Observations {
    /// The longest time without an acknowledgement to any session, among those that end in `window`.
    pub fn gap_ms(&self, window: &Range<u64>) -> f64 {
        longest_gap(self.sessions.iter().flatten(), window)
    }

    /// The same for the session that waited longest.
    pub fn session_gap_ms(&self, window: &Range<u64>) -> f64 {
        self.sessions.iter().map(|writes| longest_gap(writes.iter(), window)).fold(0.0, f64::max)
    }

    /// Every row that was reported as committed.
    pub fn committed(&self) -> BTreeSet<u64> {
        let acknowledged = self.sessions.iter().flatten().map(|write| write.id);
        acknowledged.chain(self.incidents.committed_without_result.iter().copied()).collect()
    }

    fn all_wrote_since(&self, since_ns: u64) -> bool {
        self.sessions.iter().all(|writes| writes.last().is_some_and(|write| write.sent_ns > since_ns))
    }
}

fn longest_gap<'a>(writes: impl Iterator<Item = &'a Acknowledged>, window: &Range<u64>) -> f64 {
    let mut times: Vec<u64> = writes.map(|write| write.answered_ns).collect();
    times.sort_unstable();
    let gaps = times.windows(2).filter(|pair| window.contains(&pair[1]));
    gaps.map(|pair| ms_between(pair[0], pair[1])).fold(0.0, f64::max)
}

/// Where an application runs, and the address that it connects to.
#[derive(Clone)]
pub struct Endpoint {
    pub region: &'static str,
    pub address: SocketAddr,
    pub runtime: Handle,
}

/// Dropping it ends its sessions.
pub struct Application {
    pub(super) observations: Arc<Mutex<Observations>>,
    pub(super) stop: CancellationToken,
    pub(super) tasks: JoinSet<()>,
}

impl Application {
    pub(super) fn with_sessions(count: usize) -> Application {
        let observations = Observations { sessions: vec![Vec::new(); count], ..Observations::default() };
        let observations = Arc::new(Mutex::new(observations));
        Application { observations, stop: CancellationToken::new(), tasks: JoinSet::new() }
    }

    pub fn start(endpoint: &Endpoint, style: Style, account: &Account, history: &History) -> Application {
        let (count, period) = style.shape();
        let mut application = Application::with_sessions(count as usize);
        for number in 0..count {
            let writer = Writer {
                number: number as usize,
                endpoint: endpoint.clone(),
                style,
                account: account.clone(),
                history: history.clone(),
                observations: application.observations.clone(),
            };
            let start = Instant::now() + period * number / count;
            application
                .tasks
                .spawn_on(writer.run(start, period, application.stop.clone()), &endpoint.runtime);
        }
        application
    }

    /// Waits until every session has committed a row that it sent after `since_ns`.
    pub async fn until_all_write(&self, since_ns: u64) -> anyhow::Result<()> {
        Wait::up_to(HANGING)
            .until_true("every session writes", async || {
                Ok(self.observations.locked().all_wrote_since(since_ns))
            })
            .await
            .with_context(|| format!("errors so far: {}", self.observations.locked().incidents.error_list()))
    }

    /// Starts no further write.
    pub fn wind_down(&self) {
        self.stop.cancel();
    }

    /// Waits for the writes in flight, so that stopping causes no unknown outcome.
    pub async fn finish(self) -> anyhow::Result<Observations> {
        self.wind_down();
        timeout(HANGING, self.tasks.join_all()).await.context("a write was never answered")?;
        Ok(self.observations.locked().clone())
    }
}

struct Writer {
    number: usize,
    endpoint: Endpoint,
    style: Style,
    account: Account,
    history: History,
    observations: Arc<Mutex<Observations>>,
}

struct Failure {
    error: Error,
    /// Whether the statement that failed could have committed.
    was_committing: bool,
}

impl Writer {
    async fn run(self, start: Instant, period: Duration, stop: CancellationToken) {
        let mut pace = interval_at(start, period);
        pace.set_missed_tick_behavior(MissedTickBehavior::Skip);
        while let Some(session) = stop.run_until_cancelled(self.connect()).await {
            while stop.run_until_cancelled(pace.tick()).await.is_some() {
                if session.client.is_closed() || !self.write(&session).await {
                    self.observations.locked().incidents.dropped_connections += 1;
                    break;
                }
            }
        }
    }

    async fn connect(&self) -> PlainSession {
        loop {
            match PlainSession::open(self.endpoint.address, &self.account).await {
                Ok(session) => return session,
                Err(error) => self.count(&error),
            }
            sleep(PACE).await;
        }
    }

    /// Returns whether the session is still usable.
    async fn write(&self, session: &PlainSession) -> bool {
        let name = format!("application-{}-{}", self.endpoint.region, self.number);
        let sent_ns = now_ns();
        // Only the answer tells which instance took the row.
        let id = self.history.invoke(&name, self.endpoint.region, 0);
        match self.send(session, &insert(id, self.endpoint.region)).await {
            Ok(rows) => {
                if let Some(instance) = rows.first().and_then(|row| region_of(row.get(3)?).ok()) {
                    self.history.set_instance(id, instance);
                }
                self.history.complete(&name, id, outcome(Ok(rows)));
                let write = Acknowledged { id, sent_ns, answered_ns: now_ns() };
                self.observations.locked().sessions[self.number].push(write);
                true
            }
            Err(failure) => {
                self.history.complete(&name, id, self.record(id, &failure));
                !is_fatal(&failure.error) && (failure.was_committing || session.run("ROLLBACK").await.is_ok())
            }
        }
    }

    async fn send(&self, session: &PlainSession, insert: &str) -> Result<Vec<SimpleQueryRow>, Failure> {
        if self.style != Style::Transactions {
            return session.run(insert).await.map_err(|error| Failure { error, was_committing: true });
        }
        session.run("BEGIN").await.map_err(|error| Failure { error, was_committing: false })?;
        let rows = session.run(insert).await.map_err(|error| Failure { error, was_committing: false })?;
        session.run("COMMIT").await.map_err(|error| Failure { error, was_committing: true })?;
        Ok(rows)
    }

    fn record(&self, id: u64, Failure { error, was_committing }: &Failure) -> Outcome {
        self.count(error);
        let mut observations = self.observations.locked();
        if error.code().is_some_and(|code| code.code() == RESULT_LOST) {
            observations.incidents.committed_without_result.insert(id);
            // The history cannot trace a row without its receipt.
            Outcome::Unknown(words(error))
        } else if *was_committing && is_fatal(error) {
            observations.incidents.unknown_outcomes += 1;
            Outcome::Unknown(words(error))
        } else {
            Outcome::Failed(words(error))
        }
    }

    fn count(&self, error: &Error) {
        if let Some(code) = error.code() {
            *self.observations.locked().incidents.errors.entry(code.code().to_owned()).or_default() += 1;
        }
    }
}

pub(super) fn is_fatal(error: &Error) -> bool {
    error.as_db_error().is_none_or(|error| error.parsed_severity() != Some(Severity::Error))
}

pub(super) fn insert(id: u64, client: &str) -> String {
    format!(
        "INSERT INTO regent_writes(id, client, instance, timeline) \
         VALUES ({id}, '{client}', split_part(current_setting('cluster_name'), ':', 1), {TIMELINE}) \
         RETURNING timeline, pg_current_wal_insert_lsn() - '0/0', pg_current_xact_id(), instance"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session(times_ms: &[u64]) -> Vec<Acknowledged> {
        times_ms.iter().map(|ms| Acknowledged { id: *ms, sent_ns: 0, answered_ns: ms * 1_000_000 }).collect()
    }

    #[test]
    fn a_quick_session_does_not_hide_a_slow_one() {
        let sessions = vec![session(&[10, 600, 620, 9000]), session(&[20, 900])];
        let observations = Observations { sessions, ..Observations::default() };
        let window = 30_000_000..1_000_000_000;
        assert_eq!((observations.gap_ms(&window), observations.session_gap_ms(&window)), (580.0, 880.0));
    }
}
