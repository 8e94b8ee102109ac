//! Opens connections to nodes.

use super::cause::root_cause;
use super::host::Host;
use super::identity::Process;
use super::stream::{Connection, Impostor, NotAccepted, describe, tls_error};
use super::tls::{BETWEEN_NODES, Tls};
use super::trust::identity_of;
use super::{TlsMode, log};
use hyper_util::rt::TokioIo;
use regent_core::ids::NodeId;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{IpAddr, ServerName};
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_rustls::{TlsConnector, TlsStream};
use tokio_stream::wrappers::ReceiverStream;
use tonic::codegen::http::Uri;
use tonic::transport::{Channel, Endpoint, Error};
use tower::service_fn;

/// Opens the connections of a process. Clones share its certificate.
#[derive(Debug, Clone, Default)]
pub struct Dialer {
    tls: Option<Tls>,
}

/// A node that can be connected to.
#[derive(Debug, Clone)]
pub struct Target {
    dialer: Dialer,
    endpoint: Endpoint,
    host: Host,
    limits: Limits,
    /// Any node, if none is named.
    node: Option<NodeId>,
    /// Whether a connection waits until the node has accepted it.
    accepted: bool,
}

#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// For the attempt to connect, with the handshake.
    pub connect: Duration,
    /// The time between two pings.
    pub ping: Duration,
    /// How long the answer to a ping may take.
    pub silence: Duration,
}

type Opening = Pin<Box<dyn Future<Output = io::Result<TokioIo<Connection>>> + Send>>;

/// The port of an address without one.
const HTTP: u16 = 80;
/// The pause after a node could not be called with a new certificate.
const AGAIN: Duration = Duration::from_secs(5);
/// How long a node may be silent while it carries out a change. A busy machine stands still for a second or two.
const LONGEST_STALL: Duration = Duration::from_secs(5);

impl Dialer {
    /// Opens connections with TLS, if there is a certificate.
    pub fn new(tls: Option<Tls>) -> Dialer {
        Dialer { tls }
    }

    pub fn tls(&self) -> Option<&Tls> {
        self.tls.as_ref()
    }

    /// The most round trips until a connection is open.
    pub fn round_trips(&self) -> u32 {
        match self.tls.as_ref().map(Tls::mode) {
            None => 1,
            Some(TlsMode::Required) => 2,
            // A node that does not use TLS yet refuses the greeting. Then it is called again without TLS.
            Some(TlsMode::Optional) => 3,
        }
    }

    /// Prepares a connection to the node at `host:port`, and to no other than `node`. This never waits.
    ///
    /// While TLS is optional, only the id tells whether the node has used it before, and must do so again.
    ///
    /// # Errors
    /// The address has no valid form.
    pub fn to(&self, address: &str, limits: Limits, node: Option<NodeId>) -> Result<Target, Error> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?
            .http2_keep_alive_interval(limits.ping)
            .keep_alive_timeout(limits.silence)
            .keep_alive_while_idle(true);
        let host = Host::new(endpoint.uri().host().unwrap_or_default());
        Ok(Target { dialer: self.clone(), endpoint, host, limits, node, accepted: false })
    }

    async fn dial(&self, target: &Target) -> io::Result<Connection> {
        let (stream, node) = (target.open_tcp().await?, target.node);
        let Some(tls) = &self.tls else { return Ok(Connection::dialed(stream)) };
        match encrypt(tls, stream, node).await {
            Err(error) if tls.mode() == TlsMode::Optional && speaks_no_tls(&error) => {
                match node.map(Process::Node).filter(|node| tls.remembers(node)) {
                    Some(node) => Err(io::Error::other(Impostor::WithoutTls { claimed: node.to_string() })),
                    None => Ok(Connection::dialed(target.open_tcp().await?)),
                }
            }
            done => done.map_err(describe),
        }
    }
}

/// Whether `host:port` has a valid form.
pub fn is_address(address: &str) -> bool {
    Endpoint::from_shared(format!("http://{address}")).is_ok()
}

impl Target {
    /// The same node, for requests that must not be repeated. A connection then exists only when the node has
    /// accepted it, which takes one more round trip.
    ///
    /// A node judges the certificate of a caller after the caller's side of the handshake. A request that was sent
    /// at once would be lost with the connection, and the caller could not tell whether it was carried out.
    pub fn that_accepts(mut self) -> Target {
        self.accepted = true;
        self
    }

    /// The same node, for a new connection that carries one change.
    ///
    /// After a failure on an older connection, it is unknown whether the change was carried out. The same holds if the
    /// caller gives up a silent node, so this connection is more patient.
    pub fn for_change(mut self) -> Target {
        self.limits.connect = self.limits.connect.saturating_mul(2);
        self.limits.silence = self.limits.silence.max(LONGEST_STALL);
        self.endpoint = self.endpoint.keep_alive_timeout(self.limits.silence);
        self.that_accepts()
    }

    /// Begins to look up the name of the node, so that a later connection needs no name server. This never waits.
    pub fn prepare(&self) {
        self.host.prepare();
    }

    /// Opens a connection, and sends nothing on it.
    pub async fn open(&self) -> io::Result<Connection> {
        // Beyond a limit of the endpoint, a call would fail with an error that does not say that it was never sent.
        let opened = timeout(self.limits.connect, self.open_without_limit()).await;
        match opened {
            Ok(opened) => opened,
            Err(_) if self.host.known().is_empty() => {
                Err(io::Error::other(format!("no name server has answered for {} yet", self.host)))
            }
            Err(_) => Err(io::ErrorKind::TimedOut.into()),
        }
    }

    async fn open_tcp(&self) -> io::Result<TcpStream> {
        // On the heap: it is large, and a connection has it up to three times.
        Box::pin(self.host.connect(self.endpoint.uri().port_u16().unwrap_or(HTTP), self.limits.silence)).await
    }

    async fn open_without_limit(&self) -> io::Result<Connection> {
        let mut connection = self.dialer.dial(self).await?;
        if self.accepted
            && let Err(error) = connection.hear().await
        {
            // A node that stops also closes a connection before any answer, but does not greet the next one.
            let needs_tls = self.dialer.tls.is_none() && greets_in_tls(self).await.unwrap_or(false);
            let refusal = NotAccepted("may accept only TLS, which needs a certificate here");
            return Err(if needs_tls { io::Error::other(refusal) } else { error });
        }
        Ok(connection)
    }

    /// Connects now.
    ///
    /// # Errors
    /// No such node answers there.
    pub fn connect(&self) -> Pin<Box<dyn Future<Output = Result<Channel, Error>> + Send + '_>> {
        // On the heap: it is large, and inside every call of a client. As `dyn`, it is compiled only here.
        Box::pin(self.endpoint.connect_with_connector(service_fn(self.opener())))
    }

    pub fn connect_lazily(&self) -> Channel {
        self.endpoint.connect_with_connector_lazy(service_fn(self.opener()))
    }

    /// Connections that replace the present one, each after the certificate of this process has changed. Only changes
    /// after this call count. Without a certificate, there are none.
    ///
    /// A connection rests on the certificate with which it was opened. When that is revoked, all nodes close their
    /// connections with this process at nearly the same time.
    pub fn renewals(&self) -> ReceiverStream<Channel> {
        let (opened, renewals) = mpsc::channel(1);
        if let Some(tls) = self.dialer.tls.clone() {
            let (target, changes) = (self.clone(), tls.changes());
            tokio::spawn(async move {
                tokio::select! {
                    () = opened.closed() => {}
                    () = target.renew(&tls, changes, &opened) => {}
                }
            });
        }
        ReceiverStream::new(renewals)
    }

    async fn renew(&self, tls: &Tls, mut changes: watch::Receiver<()>, opened: &mpsc::Sender<Channel>) {
        while changes.changed().await.is_ok() {
            let mut is_told = false;
            while let Err(error) = self.replace(tls, opened).await {
                if !std::mem::replace(&mut is_told, true) {
                    let address =
                        self.endpoint.uri().authority().map(ToString::to_string).unwrap_or_default();
                    log::rarely(format!(
                        "no connection to {address} with the new certificate of this process yet: {}. If one with \
                         the former certificate is open, it stays in use",
                        root_cause(&error)
                    ));
                }
                tokio::time::sleep(AGAIN).await;
            }
        }
    }

    /// Opens a connection as soon as the node accepts the present certificate.
    async fn replace(&self, tls: &Tls, opened: &mpsc::Sender<Channel>) -> Result<(), Error> {
        let _turn = tls.turn().await;
        // Only the first connection has to wait for that. A channel that always did would need one more round trip
        // whenever it connects again.
        drop(self.clone().that_accepts().connect().await?);
        let channel = self.connect().await?;
        // Sending fails only when the present connection is no longer needed.
        let _ = opened.send(channel).await;
        tokio::time::sleep(BETWEEN_NODES).await;
        Ok(())
    }

    fn opener(&self) -> impl Fn(Uri) -> Opening + Clone + Send + 'static {
        let target = self.clone();
        move |_| -> Opening {
            let target = target.clone();
            Box::pin(async move { target.open().await.map(TokioIo::new) })
        }
    }
}

async fn encrypt(tls: &Tls, stream: TcpStream, node: Option<NodeId>) -> io::Result<Connection> {
    tls.keep_looking();
    let credentials = tls.credentials();
    // The name decides nothing: the identity in the certificate does.
    let name = ServerName::IpAddress(IpAddr::from(stream.peer_addr()?.ip()));
    let stream = TlsConnector::from(credentials.client.clone()).connect(name, stream).await?;
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
    let identity = identity_of(&chain).map_err(|refusal| io::Error::other(refusal.to_string()))?;
    match (identity.node(), node) {
        (None, _) => {
            return Err(io::Error::other(format!("expected a node at this address, got {identity}")));
        }
        (Some(got), Some(expected)) if got != expected => {
            let what = "correct the address in the configuration, or in the DNS";
            return Err(io::Error::other(format!(
                "expected node {expected} at this address, got {got}: {what}"
            )));
        }
        _ => {}
    }
    let registration = tls.register(&credentials, chain, identity.node(), &identity);
    Ok(Connection::encrypted(TlsStream::Client(stream), tls.clone(), identity, registration))
}

/// Whether the node answers a greeting in TLS. This process trusts no authority, so the handshake ends with the
/// certificate of the node.
async fn greets_in_tls(target: &Target) -> io::Result<bool> {
    let stream = target.open_tcp().await?;
    let name = ServerName::IpAddress(IpAddr::from(stream.peer_addr()?.ip()));
    let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_protocol_versions(&[&TLS13])
        .map_err(io::Error::other)?
        .with_root_certificates(RootCertStore::empty())
        .with_no_client_auth();
    let greeted = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
    Ok(greeted.is_err_and(|error| matches!(tls_error(&error), Some(rustls::Error::InvalidCertificate(_)))))
}

/// An older release answers a greeting in TLS with one in HTTP.
fn speaks_no_tls(error: &io::Error) -> bool {
    matches!(tls_error(error), Some(rustls::Error::InvalidMessage(_)))
}
