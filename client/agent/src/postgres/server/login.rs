//! How the agent logs in at its own server, and what a refusal means.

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
use tokio_postgres::error::{Severity, SqlState};
use tokio_postgres::{Client, Connection, Error, NoTls};

use super::error::PostgresError;
use super::lockfile;
use super::session::{failed, words};
use super::settings::{RunAs, Settings};

type Driven = (Client, JoinHandle<()>);

/// Connects over the socket.
pub(crate) async fn connect(settings: &Settings) -> Result<Driven, PostgresError> {
    dial(settings).await.map_err(|error| failed(settings, &error))
}

/// Like [`connect`], but returns the server's own error. Without its socket, which programs that clean `/tmp` remove,
/// the server is asked over TCP: it may refuse the login there, but it answers.
pub(crate) async fn dial(settings: &Settings) -> Result<Driven, Error> {
    match over_socket(settings).await {
        Err(error) if broken(&error).is_some_and(|source| source.kind() == io::ErrorKind::NotFound) => {
            let Some(address) = lockfile::address(&settings.data_dir) else { return Err(error) };
            driven(login(settings).host(address).connect(NoTls).await)
        }
        done => done,
    }
}

/// `local all postgres peer` lets in only the user of PostgreSQL. An agent that runs as root logs in as that user, and
/// as root where it has a line of its own.
async fn over_socket(settings: &Settings) -> Result<Driven, Error> {
    let refused = match settings.run_as.filter(|_| Uid::effective().is_root()) {
        Some(owner) => match socket_of(owner, &socket_path(settings)) {
            Ok(stream) => match driven(login(settings).connect_raw(stream, NoTls).await) {
                Err(error) if locks_out(&error) => Some(error),
                done => return done,
            },
            Err(_) => None, // the other attempt says why
        },
        None => None,
    };
    let done = driven(login(settings).host_path(&settings.socket_dir).connect(NoTls).await);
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
    let settings = Settings { database: "regent-agent".to_owned(), ..settings.clone() };
    dial(&settings).await.map_or_else(|error| locks_out(&error), |_| true)
}

fn login(settings: &Settings) -> tokio_postgres::Config {
    let mut config = tokio_postgres::Config::new();
    config
        .port(settings.port)
        .user(&settings.superuser)
        .dbname(&settings.database)
        .application_name("regent-agent")
        // The agent sends twenty statements a second, which would flood the log. Its reads must not need a
        // lease: it has to see that the server is a primary before it opens the gate. The defaults that
        // operators set for applications must not concern it either: a standby refuses all reads that are
        // serializable, and a checkpoint may take longer than any query of an application.
        .options(
            "-c log_statement=none -c log_min_duration_statement=-1 -c log_duration=off -c jit=off \
             -c regent.gate_reads=off -c statement_timeout=0 \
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

/// Why the server does not let the agent in.
pub(crate) fn refusal(settings: &Settings, error: &Error) -> String {
    let socket = socket_path(settings);
    if socket.exists() {
        return words(error);
    }
    format!("its socket {} is gone, and a new start of PostgreSQL makes it again", socket.display())
}

/// Whether the server refuses only this login or statement, so that it may serve every client. Whatever it answers to
/// a login says that, except for what it tells everybody.
pub(crate) fn locks_out(error: &Error) -> bool {
    let Some(said) = error.as_db_error() else {
        // The driver has no answer to a question of the server, such as that for a password.
        return broken(error).is_none() && !error.is_closed();
    };
    // A statement can fail with any code, and its session goes on.
    let is_login = said.parsed_severity() == Some(Severity::Fatal);
    if is_login { !tells_everybody(said.code()) } else { STATEMENT_REFUSED.contains(said.code()) }
}

const STATEMENT_REFUSED: [SqlState; 2] =
    [SqlState::INSUFFICIENT_PRIVILEGE, SqlState::INVALID_AUTHORIZATION_SPECIFICATION];

/// Whether a server refuses every login with this code: it starts, stops, has crashed, or lacks memory or files.
fn tells_everybody(code: &SqlState) -> bool {
    const RESOURCES: &str = "53";
    const SYSTEM: &str = "58";
    const INTERNAL: &str = "XX";
    // A superuser gets connections that others do not get, so only clients are without one.
    let is_lacking = code.code().starts_with(RESOURCES) && *code != SqlState::TOO_MANY_CONNECTIONS;
    let is_broken = [SYSTEM, INTERNAL].iter().any(|class| code.code().starts_with(class));
    let is_down =
        [SqlState::CANNOT_CONNECT_NOW, SqlState::ADMIN_SHUTDOWN, SqlState::CRASH_SHUTDOWN].contains(code);
    is_lacking || is_broken || is_down
}

/// Why there is no connection to any server.
fn broken(error: &Error) -> Option<&io::Error> {
    std::error::Error::source(error)?.downcast_ref()
}
