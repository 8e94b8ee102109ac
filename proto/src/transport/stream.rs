//! A connection with or without TLS, and the peer at its other end.

use super::cause::causes;
use super::identity::{Identity, Process};
use super::log;
use super::plain::PlainConnection;
use super::tls::{Registration, Tls};
use rustls::{AlertDescription, CertificateError};
use std::any::Any;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Sleep, sleep};
use tokio_rustls::TlsStream;
use tokio_util::sync::WaitForCancellationFutureOwned;
use tonic::Status;
use tonic::transport::server::Connected;

/// The first bytes of every client in HTTP/2.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// How long a caller may take to send them. Clients do so as soon as they are connected, even without a call.
const PREFACE_LIMIT: Duration = Duration::from_secs(3);

pub struct Connection {
    stream: Stream,
    caller: Caller,
    /// Until the peer has sent [`PREFACE`]. None if this process has called.
    missing: Option<Missing>,
    /// Only with TLS.
    revoked: Option<Revoked>,
    /// See [`Connection::hold`].
    held: Option<Box<dyn Any + Send>>,
}

enum Stream {
    Plain {
        stream: TcpStream,
        /// Whether the peer has sent anything. True from the start if the peer has called.
        answered: bool,
        /// The bytes of [`PREFACE`] that were sent before HTTP/2 sends them.
        ahead: usize,
    },
    Tls(Box<TlsStream<TcpStream>>),
}

/// The part of [`PREFACE`] that a caller has not sent yet. HTTP/2 itself would wait for it for ever.
struct Missing {
    bytes: usize,
    /// Made when the connection is served: a timer must not outlive its runtime, and another one may have accepted it.
    limit: Option<Pin<Box<Sleep>>>,
}

struct Revoked {
    registration: Registration,
    wait: Pin<Box<WaitForCancellationFutureOwned>>,
}

/// The peer of a connection. A service finds it in the extensions of a request.
#[derive(Debug, Clone)]
pub struct Caller {
    pub address: Option<SocketAddr>,
    /// The name in the peer's certificate. None without TLS.
    pub identity: Option<Arc<Identity>>,
    /// The TLS side of this process. None if it has none.
    tls: Option<Tls>,
    /// Only for a peer that uses no TLS, although this process does.
    plain: Option<Arc<PlainConnection>>,
}

/// A peer that speaks for another process, or may do so.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Impostor {
    #[error("{caller} must not speak for {claimed}")]
    Other { caller: String, claimed: String },
    #[error(
        "{claimed} has used TLS before, and is no longer accepted without it. If it had to go back to an older \
         release, remove its line from the file tls-peers of this process"
    )]
    WithoutTls { claimed: String },
}

impl From<Impostor> for Status {
    fn from(impostor: Impostor) -> Status {
        Status::permission_denied(impostor.to_string())
    }
}

/// A node does not accept this process as a caller. The text says what the node does, without naming it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the node {0}")]
pub struct NotAccepted(pub &'static str);

impl NotAccepted {
    /// The refusal behind the error of a connection, if it is one.
    pub fn find(error: &(dyn std::error::Error + 'static)) -> Option<NotAccepted> {
        causes(error).find_map(|cause| {
            let inner = cause.downcast_ref::<io::Error>()?.get_ref()?;
            inner.downcast_ref::<NotAccepted>().copied()
        })
    }
}

impl Caller {
    /// Whether the caller may speak for this process.
    pub fn expect(&self, claimed: &Process) -> Result<(), Impostor> {
        match &self.identity {
            Some(identity) if identity.holder.process().as_ref() == Some(claimed) => Ok(()),
            Some(identity) => {
                Err(Impostor::Other { caller: identity.to_string(), claimed: claimed.to_string() })
            }
            None if self.tls.as_ref().is_some_and(|tls| tls.remembers(claimed)) => {
                Err(Impostor::WithoutTls { claimed: claimed.to_string() })
            }
            None => {
                if let Some(plain) = self.plain.as_ref().filter(|plain| plain.process.get().is_none()) {
                    // Another call on the connection may have been quicker.
                    let _ = plain.process.set(claimed.clone());
                }
                Ok(())
            }
        }
    }
}

impl Missing {
    fn all() -> Missing {
        Missing { bytes: PREFACE.len(), limit: None }
    }

    /// Whether the caller is late. If not, it wakes the reader when the time is up.
    fn is_late(&mut self, cx: &mut Context<'_>) -> bool {
        let limit = self.limit.get_or_insert_with(|| Box::pin(sleep(PREFACE_LIMIT)));
        limit.as_mut().poll(cx).is_ready()
    }
}

impl Connection {
    /// A connection that this process has opened.
    pub(super) fn dialed(stream: TcpStream) -> Connection {
        let caller = Caller { address: stream.peer_addr().ok(), identity: None, tls: None, plain: None };
        let stream = Stream::Plain { stream, answered: false, ahead: 0 };
        Connection { stream, caller, missing: None, revoked: None, held: None }
    }

    /// A connection that another process has opened.
    pub(super) fn accepted(stream: TcpStream, tls: Option<Tls>) -> Connection {
        let address = stream.peer_addr().ok();
        let plain = tls.as_ref().zip(address).map(|(tls, address)| tls.note_plain(address.ip()));
        let caller = Caller { address, identity: None, tls, plain };
        let stream = Stream::Plain { stream, answered: true, ahead: 0 };
        Connection { stream, caller, missing: Some(Missing::all()), revoked: None, held: None }
    }

    pub(super) fn encrypted(
        stream: TlsStream<TcpStream>,
        tls: Tls,
        identity: Identity,
        registration: Registration,
    ) -> Connection {
        let address = stream.get_ref().0.peer_addr().ok();
        let wait = Box::pin(registration.end.clone().cancelled_owned());
        let missing = matches!(stream, TlsStream::Server(_)).then(Missing::all);
        Connection {
            stream: Stream::Tls(Box::new(stream)),
            caller: Caller { address, identity: Some(Arc::new(identity)), tls: Some(tls), plain: None },
            missing,
            revoked: Some(Revoked { registration, wait }),
            held: None,
        }
    }

    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    /// Drops `place` when the connection ends.
    pub fn hold(&mut self, place: impl Send + 'static) {
        self.held = Some(Box::new(place));
    }

    /// Waits until the peer has sent something, and leaves it for the next reader. In HTTP/2 both sides begin with
    /// their settings, and a node sends them only to a caller that it accepts. Without TLS, the caller has to say
    /// first that it speaks HTTP/2.
    pub(super) async fn hear(&mut self) -> io::Result<()> {
        let (heard, otherwise) = match &mut self.stream {
            Stream::Plain { stream, ahead, .. } => {
                stream.write_all(PREFACE).await.map_err(|_| silent())?;
                *ahead = PREFACE.len();
                (stream.peek(&mut [0]).await.map_err(|_| silent()), silent())
            }
            Stream::Tls(stream) => (stream.fill_buf().await.map(<[u8]>::len).map_err(describe), closed()),
        };
        if heard? == 0 { Err(otherwise) } else { Ok(()) }
    }

    /// The error for a caller that has not begun with HTTP/2 in time. The log has it too.
    fn late(&self) -> io::Error {
        let address = self.caller.address.map_or_else(|| "?".to_owned(), |at| at.ip().to_string());
        let (what, limit) = ("the caller has not begun with HTTP/2", PREFACE_LIMIT.as_secs());
        log::rarely(format!("a connection from {address} is closed: {what} within {limit} s"));
        io::Error::new(io::ErrorKind::TimedOut, what)
    }

    fn is_revoked(&self) -> bool {
        self.revoked.as_ref().is_some_and(|revoked| revoked.registration.end.is_cancelled())
    }
}

impl Connected for Connection {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        self.caller.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // A connection always waits for the next message, so this wakes it when the certificate is revoked.
        if self.revoked.as_mut().is_some_and(|revoked| revoked.wait.as_mut().poll(cx).is_ready()) {
            return Poll::Ready(Err(ended()));
        }
        let before = buffer.filled().len();
        let read = match &mut self.stream {
            Stream::Tls(stream) => Pin::new(stream).poll_read(cx, buffer).map_err(describe),
            Stream::Plain { stream, answered, .. } => {
                let read = Pin::new(stream).poll_read(cx, buffer);
                *answered |= buffer.filled().len() > before;
                read.map(|read| if *answered { read } else { Err(silent()) })
            }
        };
        let Some(missing) = &mut self.missing else { return read };
        missing.bytes = missing.bytes.saturating_sub(buffer.filled().len() - before);
        if missing.bytes == 0 {
            self.missing = None;
        } else if read.is_pending() && missing.is_late(cx) {
            return Poll::Ready(Err(self.late()));
        }
        read
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if self.is_revoked() {
            return Poll::Ready(Err(ended()));
        }
        match &mut self.stream {
            Stream::Plain { ahead, .. } if *ahead > 0 => {
                let sent = bytes.len().min(*ahead);
                *ahead -= sent;
                Poll::Ready(Ok(sent))
            }
            Stream::Plain { stream, answered, .. } => {
                let written = Pin::new(stream).poll_write(cx, bytes);
                written.map_err(|error| if *answered { error } else { silent() })
            }
            Stream::Tls(stream) => Pin::new(stream).poll_write(cx, bytes).map_err(describe),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.stream {
            Stream::Plain { stream, .. } => Pin::new(stream).poll_flush(cx),
            Stream::Tls(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.stream {
            Stream::Plain { stream, .. } => Pin::new(stream).poll_shutdown(cx),
            Stream::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}

fn ended() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "the certificate of the peer has been revoked")
}

fn closed() -> io::Error {
    let what = "the node has closed the connection at once: its log says why";
    io::Error::new(io::ErrorKind::ConnectionAborted, what)
}

fn silent() -> io::Error {
    let what = "the connection was closed before any answer: the node may accept only TLS, which needs a \
                certificate here";
    io::Error::new(io::ErrorKind::ConnectionAborted, what)
}

/// The error of TLS in this one, if it is one.
pub(super) fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

/// Says in words what the peer or the library says in a code.
pub(super) fn describe(error: io::Error) -> io::Error {
    let kind = error.kind();
    let words = match tls_error(&error) {
        Some(rustls::Error::AlertReceived(alert)) => match refusal(*alert) {
            Some(refusal) => return io::Error::new(kind, refusal),
            None => "the node has refused the connection: its log says why",
        },
        Some(rustls::Error::InvalidMessage(_)) => {
            "it does not speak TLS: give it tls_ca, tls_cert and tls_key, or set tls to `optional` here meanwhile"
        }
        Some(rustls::Error::NoCertificatesPresented) => "it has no certificate: give it tls_cert and tls_key",
        Some(rustls::Error::InvalidCertificate(problem)) => match problem {
            CertificateError::UnknownIssuer => {
                "its certificate is not from an authority that is trusted here: compare the ca.pem of both"
            }
            CertificateError::Revoked => "its certificate is revoked",
            CertificateError::Expired => "its certificate has expired, or is not valid yet",
            CertificateError::Other(inner) => return io::Error::new(kind, inner.0.to_string()),
            _ => return error,
        },
        // The library would name its own documentation.
        None if kind == io::ErrorKind::UnexpectedEof => {
            "the connection was closed: the other side has stopped, or no longer accepts this certificate"
        }
        _ => return error,
    };
    io::Error::new(kind, words)
}

/// What a node says with an alert about the certificate of this process.
fn refusal(alert: AlertDescription) -> Option<NotAccepted> {
    let what = match alert {
        // A certificate that is not valid yet has the same alert.
        AlertDescription::CertificateExpired => {
            "refuses this certificate, because it has expired, or is not valid yet: renew it with `regent pki renew`, \
             or correct the clocks"
        }
        AlertDescription::CertificateRevoked => {
            "refuses this certificate, because it is revoked: ask for another one"
        }
        AlertDescription::UnknownCA => {
            "refuses this certificate, because it is from an unknown authority: compare the ca.pem of both"
        }
        AlertDescription::CertificateUnknown | AlertDescription::BadCertificate => {
            "refuses this certificate: its log says why"
        }
        _ => return None,
    };
    Some(NotAccepted(what))
}
