//! How the agent logs in at its own server, and what a refusal means.
//!
//! Whatever the server answers is a sign of life, and concerns only the agent. The exception is what it tells every
//! client.

use std::io;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::thread;

use nix::errno::Errno;
use nix::sys::socket::{AddressFamily, SockFlag, SockType, UnixAddr, connect as connect_socket, socket};
use nix::unistd::Uid;
use std::os::fd::AsRawFd;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinHandle;
use tokio_postgres::error::{DbError, SqlState};
use tokio_postgres::{Client, Config, Connection, Error, NoTls};

use super::error::PostgresError;
use super::files::off_thread;
use super::session::{sql, words};
use super::settings::{RunAs, Settings};
use super::{hba, lockfile};
use crate::postgres::columns::Columns;

type Driven = (Client, JoinHandle<()>);

/// A login that has failed.
#[derive(Debug)]
pub(crate) struct Refusal {
    error: Error,
    /// Why the socket cannot be used. The error is then the answer over TCP.
    socket: Option<io::ErrorKind>,
}

/// Connects to the server. The error is [`PostgresError::LockedOut`] if the server may serve its clients.
pub(crate) async fn connect(settings: &Settings) -> Result<Driven, PostgresError> {
    match attempt(settings).await {
        Ok(driven) => Ok(driven),
        Err(refusal) => Err(refusal.explain(settings).await),
    }
}

/// Like [`connect`], but returns the server's own error.
pub(crate) async fn dial(settings: &Settings) -> Result<Driven, Error> {
    attempt(settings).await.map_err(|refusal| refusal.error)
}

/// Like [`connect`], but leaves the failure to the caller.
pub(crate) async fn attempt(settings: &Settings) -> Result<Driven, Refusal> {
    let mut config = login(settings);
    // pgAudit would log each of the agent's frequent statements, and cannot tell it from other superusers.
    config.options(format!("{} -c pgaudit.log=none", config.get_options().unwrap_or_default()));
    Box::pin(reach(settings, config)).await
}

/// Like [`dial`], for a change that belongs in an audit log.
pub(crate) async fn dial_audited(settings: &Settings) -> Result<Driven, Error> {
    Box::pin(reach(settings, login(settings))).await.map_err(|refusal| refusal.error)
}

/// Without its socket, which programs that clean `/tmp` remove, the server is asked over TCP. It may refuse the login
/// there, but it answers.
async fn reach(settings: &Settings, mut config: Config) -> Result<Driven, Refusal> {
    let error = match over_socket(settings, &config).await {
        Ok(driven) => return Ok(driven),
        Err(error) => error,
    };
    let socket = broken(&error).filter(|source| is_unreachable(source)).map(io::Error::kind);
    if socket.is_some() {
        let data_dir = settings.data_dir.clone();
        if let Ok(Some(address)) = off_thread(move || Ok(lockfile::address(&data_dir))).await {
            match driven(config.host(address).connect(NoTls).await) {
                Ok(driven) => return Ok(driven),
                Err(error) if broken(&error).is_none() => return Err(Refusal { error, socket }),
                Err(_) => {}
            }
        }
    }
    Err(Refusal { error, socket: None })
}

/// Whether the system has refused a connection. One that broke had reached the server.
fn is_unreachable(error: &io::Error) -> bool {
    let has_broken = matches!(error.kind(), io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe);
    error.raw_os_error().is_some() && !has_broken
}

/// `local all postgres peer` lets in only the user of PostgreSQL. An agent that runs as root logs in as that user, and
/// as root where it has a line of its own.
async fn over_socket(settings: &Settings, config: &Config) -> Result<Driven, Error> {
    let refused = match settings.run_as.filter(|_| Uid::effective().is_root()) {
        Some(owner) => match socket_of(owner, &socket_path(settings)) {
            Ok(stream) => match driven(config.connect_raw(stream, NoTls).await) {
                Err(error) if is_sign_of_life(&error) => Some(error),
                done => return done,
            },
            Err(_) => None, // the other attempt says why
        },
        None => None,
    };
    let done = driven(config.clone().host_path(&settings.socket_dir).connect(NoTls).await);
    done.map_err(|error| refused.unwrap_or(error))
}

/// Connects with the credentials of another user. They belong to a thread of its own, because those of a process
/// cannot be changed for a moment.
fn socket_of(owner: RunAs, path: &Path) -> io::Result<tokio::net::UnixStream> {
    let path = path.to_owned();
    let connected = thread::spawn(move || {
        // SAFETY: the system call has no pointers. It changes this thread alone, which ends here.
        Errno::result(unsafe { libc::syscall(libc::SYS_setresuid, -1, owner.uid, -1) })?;
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let stream = socket(AddressFamily::Unix, SockType::Stream, flags, None)?;
        connect_socket(stream.as_raw_fd(), &UnixAddr::new(&path)?)?;
        Ok::<UnixStream, Errno>(stream.into())
    });
    let stream = connected.join().map_err(|_| io::Error::other("the thread of a connection has ended"))??;
    tokio::net::UnixStream::from_std(stream)
}

fn socket_path(settings: &Settings) -> PathBuf {
    settings.socket_dir.join(format!(".s.PGSQL.{}", settings.port))
}

/// Whether new sessions of other databases get an answer. One that the database does not exist is enough.
pub(crate) async fn answers_elsewhere(settings: &Settings) -> bool {
    answers_in(settings, "regent-agent").await
}

async fn answers_in(settings: &Settings, database: &str) -> bool {
    let mut config = login(settings);
    config.dbname(database);
    Box::pin(reach(settings, config)).await.map_or_else(|refusal| is_sign_of_life(&refusal.error), |_| true)
}

/// Whether the agent's role has libraries of its own to load. One that is missing fails its logins in all databases.
async fn has_own_libraries(settings: &Settings) -> bool {
    const QUESTION: &str =
        "select exists(select from pg_db_role_setting s join pg_roles r on r.oid = s.setrole
      where r.rolname = session_user and s.setconfig::text ~ '_preload_libraries=')";
    let mut config = login(settings);
    let options = config.get_options().unwrap_or_default();
    let options = format!("{options} -c session_preload_libraries= -c local_preload_libraries=");
    config.options(options);
    let Ok((client, _)) = Box::pin(reach(settings, config)).await else { return false };
    client.query_one(QUESTION, &[]).await.is_ok_and(|row| row.column(0))
}

/// Why a server that answers elsewhere lets the agent wait.
pub(crate) fn waits_for_lock(settings: &Settings) -> String {
    format!(
        "new sessions of database {} wait, probably for a lock: end the transaction that holds it (see pg_locks)",
        settings.database
    )
}

fn login(settings: &Settings) -> Config {
    let mut config = Config::new();
    config
        .port(settings.port)
        .user(&settings.superuser)
        .dbname(&settings.database)
        .application_name("regent-agent")
        // The agent sends twenty statements a second, which would flood the log. Its reads must not need a
        // lease: it has to see that the server is a primary before it opens the gate. The defaults that
        // operators set for applications must not concern it either: a standby refuses all reads that are
        // serializable, a checkpoint may take longer than any query of an application, and another role
        // lacks privileges.
        .options(
            "-c log_statement=none -c log_min_duration_statement=-1 -c log_duration=off -c jit=off \
             -c regent.gate_reads=off -c statement_timeout=0 -c role=none \
             -c default_transaction_isolation=read\\ committed",
        );
    config
}

fn driven<S>(
    connected: Result<(Client, Connection<S, tokio_postgres::tls::NoTlsStream>), Error>,
) -> Result<Driven, Error>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let (client, connection) = connected?;
    let driver = tokio::spawn(async move {
        // The next query on the connection reports how it ended.
        let _ = connection.await;
    });
    Ok((client, driver))
}

impl Refusal {
    /// Whether clients have taken all connections.
    pub(crate) fn is_full(&self) -> bool {
        self.error.code() == Some(&SqlState::TOO_MANY_CONNECTIONS)
    }

    /// [`PostgresError::LockedOut`] with the remedy, unless the server refuses every client.
    pub(crate) async fn explain(&self, settings: &Settings) -> PostgresError {
        // The damage may be in the agent's database or role only.
        let is_own = is_sign_of_life(&self.error)
            || (self.error.code().is_some_and(is_damage)
                && (answers_in(settings, "template1").await || has_own_libraries(settings).await));
        if !is_own {
            return sql(settings, words(&self.error));
        }
        PostgresError::LockedOut { socket: settings.socket_dir.clone(), what: self.describe(settings).await }
    }

    async fn describe(&self, settings: &Settings) -> String {
        const AUTHORIZATION: &str = "28";
        if let Some(kind) = self.socket {
            let state = if kind == io::ErrorKind::NotFound {
                "is gone".to_owned()
            } else {
                format!("fails ({kind})")
            };
            return format!(
                "its socket {} {state}. A restart makes it again: run `pg_ctl stop -m fast -D {}`, and the agent \
                 starts PostgreSQL",
                socket_path(settings).display(),
                settings.data_dir.display()
            );
        }
        let Settings { superuser, database, .. } = settings;
        // A role that is missing or may not log in has the same code as a wrong line.
        let is_role = self.error.as_db_error().and_then(DbError::routine) == Some("InitializeSessionUserId");
        let remedy = match self.error.code() {
            Some(&SqlState::TOO_MANY_CONNECTIONS) => "End some sessions".to_owned(),
            Some(&SqlState::INVALID_CATALOG_NAME) => format!("Create the database {database}"),
            Some(code) if is_role || !code.code().starts_with(AUTHORIZATION) => {
                format!("Check the role {superuser}, the database {database}, and their settings")
            }
            _ => {
                let settings = settings.clone();
                let line = off_thread(move || Ok(hba::describe_line(&settings))).await.ok().flatten();
                format!(
                    "Let {superuser} in over the socket without a password: correct {}, and reload PostgreSQL",
                    line.as_deref().unwrap_or("pg_hba.conf")
                )
            }
        };
        format!("{}. {remedy}", words(&self.error))
    }
}

/// Whether a server that fails a login or a statement in this way may serve every client.
pub(crate) fn is_sign_of_life(error: &Error) -> bool {
    match error.code() {
        Some(code) => !is_damage(code) && !is_down(code),
        // The driver has no answer to a question of the server, such as that for a password.
        None => broken(error).is_none() && !error.is_closed(),
    }
}

/// Whether the server lacks memory, disk space, files or transaction ids, or has met an error of its own.
fn is_damage(code: &SqlState) -> bool {
    const RESOURCES: &str = "53";
    const SYSTEM: &str = "58";
    const INTERNAL: &str = "XX";
    // These limits are settings. They are reached while other sessions work.
    let is_limit = [SqlState::TOO_MANY_CONNECTIONS, SqlState::CONFIGURATION_LIMIT_EXCEEDED].contains(code);
    let is_in_class = [RESOURCES, SYSTEM, INTERNAL].iter().any(|class| code.code().starts_with(class));
    (is_in_class && !is_limit) || *code == SqlState::PROGRAM_LIMIT_EXCEEDED
}

/// Whether the server starts, stops or has crashed.
fn is_down(code: &SqlState) -> bool {
    [SqlState::CANNOT_CONNECT_NOW, SqlState::ADMIN_SHUTDOWN, SqlState::CRASH_SHUTDOWN].contains(code)
}

/// Why there is no connection to any server.
fn broken(error: &Error) -> Option<&io::Error> {
    std::error::Error::source(error)?.downcast_ref()
}
