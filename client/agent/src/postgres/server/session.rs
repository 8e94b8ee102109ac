//! The one connection to the local server.

use std::collections::BTreeMap;
use std::future::Future;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;

use regent_proto::lock::Lock;
use tokio::task::JoinHandle;
use tokio_postgres::error::Severity;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Error, Row, Statement};

use super::error::PostgresError;
use super::login::{self, connect};
use super::progress::Baseline;
use super::promotion::prioritize;
use super::settings::Settings;
use super::{Server, observe};
use crate::postgres::columns::Columns;
use crate::postgres::encoding::os_string;

/// A connection with prepared statements for frequent queries.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) client: Client,
    pub(crate) observation: Statement,
    pub(crate) recovery: Statement,
    /// Whether the gate has `regent.progress`. That of release 1.0.0 does not.
    pub(super) shows_progress: bool,
    pub(super) baseline: std::sync::Mutex<Option<Baseline>>,
    prepared: std::sync::Mutex<BTreeMap<&'static str, Statement>>,
    pub(crate) system_id: u64,
    /// The size of a WAL file, in bytes.
    pub(crate) wal_segment: u64,
    /// The last result of `observe::SETTINGS`, and the time of the reload before it.
    pub(crate) settings: std::sync::Mutex<Option<(f64, observe::Checked)>>,
    driver: JoinHandle<()>,
}

impl Session {
    /// Runs a recurring query, which is planned only once: for the system views, that is most of the cost.
    pub(crate) async fn rows(
        &self,
        query: &'static str,
        values: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<Row>, Error> {
        self.client.query(&self.prepare(query).await?, values).await
    }

    /// The same for a query with exactly one row.
    pub(crate) async fn row(
        &self,
        query: &'static str,
        values: &[&(dyn ToSql + Sync)],
    ) -> Result<Row, Error> {
        self.client.query_one(&self.prepare(query).await?, values).await
    }

    async fn prepare(&self, query: &'static str) -> Result<Statement, Error> {
        if let Some(statement) = self.prepared.locked().get(query) {
            return Ok(statement.clone());
        }
        let statement = self.client.prepare(query).await?;
        self.prepared.locked().insert(query, statement.clone());
        Ok(statement)
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

/// A login that outlasts its time limit is waited for again. A new one each time would leave one more backend behind a
/// lock, until clients get no connection.
pub(crate) type Opening = tokio::sync::Mutex<Option<JoinHandle<Result<Session, PostgresError>>>>;

impl Server {
    /// Returns the connection, and opens it if there is none.
    pub(crate) async fn session(&self) -> Result<Arc<Session>, PostgresError> {
        let mut kept = self.session.lock().await;
        if let Some(session) = kept.as_ref().filter(|session| !session.client.is_closed()) {
            return Ok(session.clone());
        }
        let opened = Arc::new(self.open_in_time().await?);
        *kept = Some(opened.clone());
        Ok(opened)
    }

    /// A login that waits while other databases answer counts as refused: the server may serve its clients.
    async fn open_in_time(&self) -> Result<Session, PostgresError> {
        let mut opening = self.opening.lock().await;
        // Its result may be one of an earlier server.
        opening.take_if(|login| login.is_finished());
        let login = opening.get_or_insert_with(|| {
            let settings = self.settings().clone();
            tokio::spawn(async move { open(&settings).await })
        });
        let mut answers_elsewhere = false;
        let ask_elsewhere = async {
            tokio::time::sleep(self.settings.sql_timeout / 2).await;
            answers_elsewhere = login::answers_elsewhere(&self.settings).await;
            std::future::pending().await
        };
        let ended = self.in_time(async {
            tokio::select! {
                ended = login => Ok(ended),
                never = ask_elsewhere => never,
            }
        });
        match ended.await {
            Ok(Ok(opened)) => opened,
            Ok(Err(failed)) if failed.is_panic() => std::panic::resume_unwind(failed.into_panic()),
            Ok(Err(cancelled)) => Err(sql(&self.settings, cancelled.to_string())),
            Err(_) if answers_elsewhere => {
                Err(locked_out(&self.settings, login::waits_for_lock(&self.settings)))
            }
            Err(silent) => Err(silent),
        }
    }

    /// Runs a query on the connection. If it fails or takes too long, the connection is closed.
    pub(crate) async fn query<T, F>(&self, ask: impl FnOnce(Arc<Session>) -> F) -> Result<T, PostgresError>
    where
        F: Future<Output = Result<T, tokio_postgres::Error>>,
    {
        let session = self.session().await?;
        let answer =
            self.in_time(async { ask(session.clone()).await.map_err(|e| failed(&self.settings, &e)) });
        let answer = answer.await;
        if answer.is_err() {
            let mut kept = self.session.lock().await;
            if kept.as_ref().is_some_and(|kept| Arc::ptr_eq(kept, &session)) {
                *kept = None;
            }
        }
        answer
    }

    async fn in_time<T>(
        &self,
        work: impl Future<Output = Result<T, PostgresError>>,
    ) -> Result<T, PostgresError> {
        let limit = self.settings.sql_timeout;
        tokio::time::timeout(limit, work).await.unwrap_or_else(|_| {
            Err(sql(&self.settings, format!("no answer within {} ms", limit.as_millis())))
        })
    }
}

async fn open(settings: &Settings) -> Result<Session, PostgresError> {
    let (client, driver) = connect(settings).await?;
    let failed = |error: tokio_postgres::Error| failed(settings, &error);
    let row = client
        .query_one(
            "select system_identifier, current_setting('data_directory'),
               pg_size_bytes(current_setting('wal_segment_size')),
               current_setting('regent.progress', true) is not null,
               set_config('plan_cache_mode', 'force_generic_plan', false), pg_backend_pid() from pg_control_system()",
            &[],
        )
        .await
        .map_err(failed)?;
    same_directory(settings, &row.column::<String>(1))?;
    // The gate opens only after this backend has answered, just when all waiting sessions want the CPU.
    prioritize(row.column(5), &settings.data_dir);
    let observation = client.prepare_typed(observe::STATEMENT, &[] as &[Type]).await.map_err(failed)?;
    let recovery = client.prepare("select pg_is_in_recovery()").await.map_err(failed)?;
    let (system_id, wal_segment) = (row.column::<i64>(0) as u64, row.column::<i64>(2) as u64);
    Ok(Session {
        client,
        observation,
        recovery,
        shows_progress: row.column(3),
        baseline: Default::default(),
        prepared: Default::default(),
        system_id,
        wal_segment,
        settings: Default::default(),
        driver,
    })
}

/// Another server may be using the same socket directory and port.
fn same_directory(settings: &Settings, answered: &str) -> Result<(), PostgresError> {
    let id = |path: &std::path::Path| std::fs::metadata(path).map(|found| (found.dev(), found.ino())).ok();
    let expected = &settings.data_dir;
    if id(expected) == id(os_string(answered).as_ref()) {
        return Ok(());
    }
    let expected = expected.display();
    Err(sql(settings, format!("expected the server of {expected}, but that of {answered} answers there")))
}

pub(crate) fn sql(settings: &Settings, what: String) -> PostgresError {
    PostgresError::Sql { socket: settings.socket_dir.clone(), what }
}

fn locked_out(settings: &Settings, what: String) -> PostgresError {
    PostgresError::LockedOut { socket: settings.socket_dir.clone(), what }
}

/// The error for a statement that has failed. The agent is locked out if the server may serve its clients, unless the
/// next attempt will work.
pub(crate) fn failed(settings: &Settings, error: &tokio_postgres::Error) -> PostgresError {
    if login::is_sign_of_life(error) && !is_interruption(error) {
        return locked_out(settings, words(error));
    }
    sql(settings, words(error))
}

/// Whether a person, a time limit or a conflict has ended a statement or its session.
fn is_interruption(error: &tokio_postgres::Error) -> bool {
    const ROLLBACK: &str = "40";
    const INTERVENTION: &str = "57";
    error
        .code()
        .is_some_and(|code| [ROLLBACK, INTERVENTION].iter().any(|class| code.code().starts_with(class)))
}

/// Whether a session is over after this error.
pub(crate) fn has_ended(error: &tokio_postgres::Error) -> bool {
    error.as_db_error().is_none_or(|answer| answer.parsed_severity() != Some(Severity::Error))
}

/// The server's own message, if there is one: the driver's `Display` leaves it out.
pub(crate) fn words(error: &tokio_postgres::Error) -> String {
    match (error.as_db_error(), std::error::Error::source(error)) {
        (Some(said), _) => format!("{} ({})", said.message(), said.code().code()),
        (None, Some(source)) => format!("{error}: {source}"),
        (None, None) => error.to_string(),
    }
}
