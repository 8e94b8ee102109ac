//! Many sessions that each insert a row after a random pause, and repeat it after an error. Every second session uses
//! `RETURNING` and the extended protocol.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use regent_proto::lock::Lock;
use tokio::time::sleep;
use tokio_postgres::types::Type;
use tokio_postgres::{Error, SimpleQueryMessage};
use tokio_util::sync::CancellationToken;

use super::application::{
    Acknowledged, Application, DUPLICATE, Endpoint, Observations, RESULT_LOST, is_fatal,
};
use super::{Account, PlainSession};
use crate::clock::now_ns;

/// The token is random, so a result from another execution of the same statement differs from the stored row.
pub const CREATE_TABLE: &str =
    "CREATE TABLE orders(id bigint PRIMARY KEY, token text DEFAULT gen_random_uuid())";
const RETRY: Duration = Duration::from_millis(50);

/// Shared by the applications that write one table.
#[derive(Default)]
pub struct Ledger {
    next_id: AtomicU64,
    /// What `RETURNING` gave for each row.
    pub tokens: Mutex<BTreeMap<u64, String>>,
}

impl Application {
    /// `pause` is the average for one session.
    pub fn start_irregular(
        endpoint: &Endpoint,
        sessions: u32,
        pause: Duration,
        account: &Account,
        ledger: &Arc<Ledger>,
    ) -> Application {
        let mut application = Application::with_sessions(sessions as usize);
        for number in 0..sessions {
            let writer = Writer {
                number: number as usize,
                has_returning: number % 2 == 1,
                address: endpoint.address,
                account: account.clone(),
                ledger: ledger.clone(),
                observations: application.observations.clone(),
            };
            let work = writer.run(pause * number / sessions, pause, application.stop.clone());
            application.tasks.spawn_on(work, &endpoint.runtime);
        }
        application
    }
}

struct Writer {
    number: usize,
    has_returning: bool,
    address: SocketAddr,
    account: Account,
    ledger: Arc<Ledger>,
    observations: Arc<Mutex<Observations>>,
}

impl Writer {
    async fn run(self, delay: Duration, average_pause: Duration, stop: CancellationToken) {
        sleep(delay).await;
        let mut session = self.connect().await;
        while !stop.is_cancelled() {
            let sent_ns = now_ns();
            let id = self.commit_row(&mut session).await;
            let write = Acknowledged { id, sent_ns, answered_ns: now_ns() };
            self.observations.locked().sessions[self.number].push(write);
            let pause = average_pause.mul_f64(2.0 * rand::random::<f64>());
            stop.run_until_cancelled(sleep(pause)).await;
        }
    }

    async fn connect(&self) -> PlainSession {
        loop {
            match Box::pin(PlainSession::open(self.address, &self.account)).await {
                Ok(session) => return session,
                Err(error) => self.count(sqlstate(&error)),
            }
            sleep(RETRY).await;
        }
    }

    /// Every attempt has the same id. So an error for a statement that has committed shows as a duplicate.
    async fn commit_row(&self, session: &mut PlainSession) -> u64 {
        let id = self.ledger.next_id.fetch_add(1, Ordering::Relaxed);
        while let Err(error) = self.insert(session, id).await {
            self.count(sqlstate(&error));
            if [RESULT_LOST, DUPLICATE].contains(&sqlstate(&error)) {
                break;
            }
            sleep(RETRY).await;
            if is_fatal(&error) {
                self.observations.locked().incidents.dropped_connections += 1;
                *session = self.connect().await;
            }
        }
        id
    }

    async fn insert(&self, session: &PlainSession, id: u64) -> Result<(), Error> {
        let is_one_row = if self.has_returning {
            let sql = "INSERT INTO orders(id) VALUES ($1) RETURNING token";
            let rows = session.client.query_typed(sql, &[(&(id as i64), Type::INT8)]).await?;
            for row in &rows {
                self.ledger.tokens.locked().insert(id, row.try_get(0)?);
            }
            rows.len() == 1
        } else {
            let answer =
                session.client.simple_query(&format!("INSERT INTO orders(id) VALUES ({id})")).await?;
            matches!(answer[..], [SimpleQueryMessage::CommandComplete(1)])
        };
        if !is_one_row {
            self.count("wrong row count");
        }
        Ok(())
    }

    fn count(&self, error: &str) {
        *self.observations.locked().incidents.errors.entry(error.to_owned()).or_default() += 1;
    }
}

fn sqlstate(error: &Error) -> &str {
    error.code().map_or("no SQLSTATE", |code| code.code())
}
