//! Takes connections in HTTP/1, with and without TLS on one port. A visitor needs no certificate to connect: health
//! checks have none. `crate::http` decides what it may read.

use super::accept::{GREETING, HANDSHAKE, InProgress, in_time};
use super::log;
use super::tls::Tls;
use super::trust::identity_of;
use crate::http::{Access, Answer, Site, Visitor, respond};
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The time between two attempts to get a port.
const RETRY: Duration = Duration::from_secs(1);
/// The pause after a connection could not be accepted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// How long open connections may take when the server ends. A check that has connected is answered by then.
const LAST_ANSWERS: Duration = Duration::from_millis(250);
/// The most bytes of the head of a request.
const LONGEST_REQUEST: usize = 16 << 10;

type Boxed<T> = Pin<Box<dyn Future<Output = T> + Send>>;
type Responder =
    Arc<dyn Fn(Arc<Visitor>, Request<Incoming>) -> Boxed<Result<Answer, Infallible>> + Send + Sync>;

/// A port for HTTP. It can be passed to another process, and no connection is refused meanwhile.
pub struct HttpPort(std::net::TcpListener);

impl HttpPort {
    /// Waits until the address can be used. The log says once why it cannot: another program may still run there.
    pub async fn open(address: SocketAddr) -> HttpPort {
        let mut has_warned = false;
        loop {
            match TcpListener::bind(address).await.and_then(TcpListener::into_std) {
                Ok(listener) => return HttpPort(listener),
                Err(error) if !has_warned => tracing::warn!(
                    "HTTP cannot listen on {address}: {error}. This process tries again every second, and all else \
                     works. Stop what uses the port (`ss -ltnp` shows it), or set http_listen to another one"
                ),
                Err(_) => {}
            }
            has_warned = true;
            tokio::time::sleep(RETRY).await;
        }
    }

    /// # Errors
    /// The descriptor is no socket with an address.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    /// Answers requests until `end`. With more than `most` connections, one is cut off for each new one: visitors that
    /// send nothing must not keep health checks out.
    pub async fn answer<S: Site>(&self, site: Arc<S>, access: Access, most: usize, end: CancellationToken) {
        let tls = access.tls.clone();
        let shared = Arc::new((site, access));
        let responder: Responder = Arc::new(move |visitor, request| {
            let shared = shared.clone();
            let (head, body) = request.into_parts();
            Box::pin(async move { Ok(respond(&*shared.0, &shared.1, &visitor, head, body).await) })
        });
        self.accept(responder, tls, most, end).await;
    }

    async fn accept(&self, responder: Responder, tls: Option<Tls>, most: usize, end: CancellationToken) {
        let listener = match self.0.try_clone().and_then(TcpListener::from_std) {
            Ok(listener) => listener,
            Err(error) => {
                return tracing::error!("HTTP is not served: {error}. Allow this process more open files");
            }
        };
        let (tasks, mut connections) =
            (TaskTracker::new(), InProgress::new("connections over HTTP are open"));
        while let Some(accepted) = end.run_until_cancelled(listener.accept()).await {
            match accepted {
                Ok((stream, _)) => {
                    let task = tasks.spawn(boxed_visit(stream, responder.clone(), tls.clone()));
                    connections.add(task.abort_handle(), most);
                    // The connection that was cut off returns its descriptor only when its task runs.
                    tokio::task::yield_now().await;
                }
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    log::rarely(format!("no connection over HTTP can be accepted: {error}"));
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
        drop(listener);
        tasks.close();
        let _ = tokio::time::timeout(LAST_ANSWERS, tasks.wait()).await; // idle connections never end by themselves
    }
}

impl AsFd for HttpPort {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl From<OwnedFd> for HttpPort {
    fn from(descriptor: OwnedFd) -> HttpPort {
        HttpPort(descriptor.into())
    }
}

/// Neither generic nor `async`, so the HTTP server is compiled once for all programs.
fn boxed_visit(stream: TcpStream, responder: Responder, tls: Option<Tls>) -> Boxed<io::Result<()>> {
    Box::pin(visit(stream, responder, tls))
}

/// Errors are not logged: load balancers and port scans leave at any moment, and a refused certificate has its own line.
async fn visit(stream: TcpStream, responder: Responder, tls: Option<Tls>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let address = stream.peer_addr()?.ip();
    let mut first = [0];
    in_time(stream.peek(&mut first)).await?;
    match tls {
        Some(tls) if first[0] == GREETING => visit_encrypted(stream, &tls, responder).await,
        _ => converse(stream, Visitor::Plain(address), responder).await,
    }
}

async fn visit_encrypted(stream: TcpStream, tls: &Tls, responder: Responder) -> io::Result<()> {
    tls.keep_looking();
    let credentials = tls.credentials();
    let stream = Box::pin(in_time(TlsAcceptor::from(credentials.http.clone()).accept(stream))).await?;
    let Some(chain) = stream.get_ref().1.peer_certificates().map(<[_]>::to_vec) else {
        return converse(stream, Visitor::Encrypted(None), responder).await;
    };
    let identity = identity_of(&chain).map_err(|refusal| io::Error::other(refusal.to_string()))?;
    let registration = tls.register(&credentials, chain, None, &identity);
    let visitor = Visitor::Encrypted(Some(Arc::new(identity)));
    registration.end.run_until_cancelled(converse(stream, visitor, responder)).await.unwrap_or(Ok(()))
}

async fn converse(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    visitor: Visitor,
    responder: Responder,
) -> io::Result<()> {
    let visitor = Arc::new(visitor);
    let service = service_fn(move |request| responder(visitor.clone(), request));
    let mut builder = http1::Builder::new();
    // Some checks close their sending half after the request.
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(HANDSHAKE)
        .max_buf_size(LONGEST_REQUEST)
        .half_close(true);
    Box::pin(builder.serve_connection(TokioIo::new(stream), service)).await.map_err(io::Error::other)
}
