//! One connection to one instance. It is made again when it breaks.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use thiserror::Error;
use tokio::sync::Mutex;
use tokio::time::timeout;
use tokio_postgres::error::Severity;
use tokio_postgres::{AsyncMessage, Client, Config, NoTls, SimpleQueryMessage, SimpleQueryRow};

/// The time for handshake, startup and password over the longest link, and some more.
const CONNECTING: Duration = Duration::from_millis(2000);

/// The login of the clients.
#[derive(Clone, Debug)]
pub struct Account {
    pub user: String,
    pub password: String,
    pub database: String,
}

impl Account {
    pub fn url(&self, hosts: &[SocketAddr]) -> String {
        let hosts: Vec<String> = hosts.iter().map(SocketAddr::to_string).collect();
        format!("postgresql://{}:{}@{}/{}", self.user, self.password, hosts.join(","), self.database)
    }

    pub fn login(&self, address: SocketAddr) -> Config {
        let mut config = Config::new();
        config.host(address.ip().to_string()).port(address.port());
        config.user(&self.user).password(&self.password).dbname(&self.database);
        config
    }
}

/// Why a statement gave no result, by what is known of its effect.
#[derive(Debug, Error)]
pub enum NoAnswer {
    /// The server refused it: no effect.
    #[error("{0}")]
    Refused(String),
    /// It was never sent: no effect.
    #[error("not connected: {0}")]
    NotSent(String),
    /// It was sent, and its effect is unknown.
    #[error("{0}")]
    Unknown(String),
}

pub struct Connection {
    config: Config,
    open: Mutex<Option<Open>>,
}

struct Open {
    client: Client,
    warned: Arc<AtomicBool>,
}

impl Connection {
    pub fn new(address: SocketAddr, account: &Account) -> Connection {
        Connection { config: account.login(address), open: Mutex::new(None) }
    }

    /// Connects, unless there is a connection.
    pub async fn connect(&self) -> Result<(), NoAnswer> {
        let mut open = self.open.lock().await;
        if open.as_ref().is_some_and(|open| !open.client.is_closed()) {
            return Ok(());
        }
        *open = None;
        let connected = timeout(CONNECTING, self.config.connect(NoTls)).await;
        let connected = connected.map_err(|_| NoAnswer::NotSent("no answer".into()))?;
        let (client, connection) = connected.map_err(|error| NoAnswer::NotSent(words(&error)))?;
        let warned = Arc::new(AtomicBool::new(false));
        tokio::spawn(drive(connection, warned.clone()));
        *open = Some(Open { client, warned });
        Ok(())
    }

    /// Drops the connection, which may still wait for an answer.
    pub async fn abandon(&self) {
        *self.open.lock().await = None;
    }

    /// Runs statements in one round trip. Drops the connection if an answer does not come in time.
    pub async fn ask(&self, sql: &str, patience: Duration) -> Result<Vec<SimpleQueryRow>, NoAnswer> {
        self.connect().await?;
        let mut open = self.open.lock().await;
        let Some(Open { client, warned }) = open.as_ref() else {
            return Err(NoAnswer::NotSent("given up meanwhile".into()));
        };
        warned.store(false, Ordering::SeqCst);
        let answer = match timeout(patience, client.simple_query(sql)).await {
            Ok(Ok(_)) if warned.load(Ordering::SeqCst) => {
                Err(NoAnswer::Unknown("a warning came with it".into()))
            }
            Ok(Ok(messages)) => return Ok(rows(messages)),
            Ok(Err(error)) => Err(sorted(error)),
            Err(_) => Err(NoAnswer::Unknown(format!("no answer within {patience:?}"))),
        };
        if !matches!(answer, Err(NoAnswer::Refused(_))) {
            *open = None;
        }
        answer
    }
}

pub(super) fn rows(messages: Vec<SimpleQueryMessage>) -> Vec<SimpleQueryRow> {
    let row = |message| match message {
        SimpleQueryMessage::Row(row) => Some(row),
        _ => None,
    };
    messages.into_iter().filter_map(row).collect()
}

/// An ERROR aborts the transaction. A FATAL may come after the commit, and a broken connection shows nothing.
fn sorted(error: tokio_postgres::Error) -> NoAnswer {
    match error.as_db_error() {
        Some(db) if db.parsed_severity() == Some(Severity::Error) => NoAnswer::Refused(words(&error)),
        _ => NoAnswer::Unknown(words(&error)),
    }
}

pub(super) fn words(error: &tokio_postgres::Error) -> String {
    match error.as_db_error() {
        Some(db) => format!("{} {}", db.code().code(), db.message()),
        None => error.to_string(),
    }
}

/// Notes the server's warnings. A commit with a warning (a cancelled wait for a standby) is not acknowledged.
async fn drive<S, T>(mut connection: tokio_postgres::Connection<S, T>, warned: Arc<AtomicBool>)
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
    T: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
{
    while let Some(Ok(message)) = std::future::poll_fn(|cx| connection.poll_message(cx)).await {
        if let AsyncMessage::Notice(notice) = message
            && notice.parsed_severity() == Some(Severity::Warning)
        {
            warned.store(true, Ordering::SeqCst);
        }
    }
}
