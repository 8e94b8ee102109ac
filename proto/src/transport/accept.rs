//! Takes the connections that other processes open.

use super::TlsMode;
use super::log;
use super::stream::{Connection, describe, tls_error};
use super::tls::Tls;
use super::trust::identity_of;
use regent_runtime::task;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::AbortHandle;
use tokio_rustls::{TlsAcceptor, TlsStream};
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};

/// How long a caller may take for its greeting, and then for the rest of its handshake. This is several of the longest
/// round trips.
pub(super) const HANDSHAKE: Duration = Duration::from_secs(3);
/// The handshakes that are computed at the same time. When thousands of callers come back at once, the others wait for
/// their turn. If all shared the processor, each would take longer than it may, and none would ever end.
const TURNS: usize = 64;
/// How long a handshake may keep others waiting. An honest caller is done by then, or its distance is to blame. The
/// handshake then goes on beside those that have a turn, so callers that are slow on purpose keep no others out.
const TURN: Duration = Duration::from_millis(500);
/// The first byte of a greeting in TLS. One in HTTP begins with `P`.
pub(super) const GREETING: u8 = 0x16;

pub struct Handshakes {
    /// The runtime that carries them out. They need much processor time.
    pub on: Handle,
    /// The most at a time. For a further one, another ends.
    pub most: usize,
}

/// A limited number of tasks, each for one caller.
pub(super) struct InProgress {
    tasks: Vec<AbortHandle>,
    /// For the log, after their number.
    what: &'static str,
}

impl InProgress {
    pub fn new(what: &'static str) -> InProgress {
        InProgress { tasks: Vec::new(), what }
    }

    pub fn add(&mut self, task: AbortHandle, most: usize) {
        if self.tasks.len() >= most {
            self.tasks.retain(|task| !task.is_finished());
        }
        if self.tasks.len() >= most && !self.tasks.is_empty() {
            // Not the oldest: when thousands of callers come back at once, those from distant regions would never get
            // through.
            self.tasks.swap_remove(rand::random_range(..self.tasks.len())).abort();
            log::rarely(format!("more than {most} {}: some of them are cut off", self.what));
        }
        self.tasks.push(task);
    }
}

/// Takes the connections of a listener. With a certificate, callers have to use TLS and to show theirs.
///
/// Handshakes run beside each other, so a slow caller delays no other. The listener is dropped soon after the
/// stream that this returns.
pub fn accept(
    listener: impl Stream<Item = io::Result<TcpStream>> + Send + 'static,
    tls: Option<Tls>,
    handshakes: Handshakes,
) -> impl Stream<Item = io::Result<Connection>> + Send + 'static {
    let (ready, connections) = mpsc::channel(64);
    task::essential("accept", async move {
        let mut listener = std::pin::pin!(listener);
        let (mut in_progress, turns) =
            (InProgress::new("callers are in a handshake"), Arc::new(Semaphore::new(TURNS)));
        loop {
            let stream = tokio::select! {
                stream = listener.next() => stream,
                () = ready.closed() => break,
            };
            let stream = match stream {
                Some(Ok(stream)) => stream,
                Some(Err(_)) => continue,
                None => break,
            };
            let Some(tls) = tls.clone() else {
                drop(ready.send(Ok(Connection::accepted(stream, None))).await);
                continue;
            };
            let (ready, turns) = (ready.clone(), turns.clone());
            let handshake = handshakes.on.spawn(async move {
                let address = stream.peer_addr().map_or_else(|_| "?".to_owned(), |at| at.ip().to_string());
                match greet(&tls, stream, &turns).await {
                    Ok(connection) => drop(ready.send(Ok(connection)).await),
                    // Load balancers and port scans look whether the port is open, and leave.
                    Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {}
                    Err(error) => log::rarely(format!("no connection from {address}: {error}")),
                }
            });
            in_progress.add(handshake.abort_handle(), handshakes.most);
        }
    });
    ReceiverStream::new(connections)
}

async fn greet(tls: &Tls, stream: TcpStream, turns: &Semaphore) -> io::Result<Connection> {
    tls.keep_looking();
    let mut first = [0];
    if in_time(stream.peek(&mut first)).await? == 0 {
        return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the caller said nothing"));
    }
    if first[0] != GREETING {
        return match tls.mode() {
            TlsMode::Optional => Ok(Connection::accepted(stream, Some(tls.clone()))),
            TlsMode::Required => Err(io::Error::other(
                "the caller does not use TLS: give it tls_ca, tls_cert and tls_key. For a cluster that moves over \
                 to TLS, set tls = \"optional\" here meanwhile",
            )),
        };
    }
    let turn = turns.acquire().await.map_err(io::Error::other)?;
    let credentials = tls.credentials();
    let mut handshake = pin!(in_time(TlsAcceptor::from(credentials.server.clone()).accept(stream)));
    let within_turn = tokio::time::timeout(TURN, &mut handshake).await;
    drop(turn);
    let stream = match within_turn {
        Ok(done) => done.map_err(describe_caller)?,
        Err(_) => handshake.await.map_err(describe_caller)?,
    };
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
    let identity = identity_of(&chain).map_err(|refusal| io::Error::other(refusal.to_string()))?;
    let registration = tls.register(&credentials, chain, None, &identity);
    Ok(Connection::encrypted(TlsStream::Server(stream), tls.clone(), identity, registration))
}

/// As [`describe`]. But an alert of a caller is about the certificate of this node.
fn describe_caller(error: io::Error) -> io::Error {
    match tls_error(&error) {
        Some(rustls::Error::AlertReceived(_)) => io::Error::new(
            error.kind(),
            "the caller has ended the handshake, perhaps because it has no certificate or does not trust that of this \
             node; its own message has the reason",
        ),
        _ => describe(error),
    }
}

pub(super) async fn in_time<T>(step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, "the handshake took too long");
    tokio::time::timeout(HANDSHAKE, step).await.map_err(late)?
}
