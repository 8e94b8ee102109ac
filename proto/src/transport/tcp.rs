//! Opens a TCP connection to whichever address of a host accepts it first.

use super::cause::root_cause;
use super::host::Host;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::Name;
use hyper_util::rt::TokioIo;
use std::convert::Infallible;
use std::future::ready;
use std::io;
use std::iter::once;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::codegen::http::Uri;
use tower::{ServiceExt, service_fn};

/// How long the first address is tried alone. It is far below every time limit of a connection, so an address that
/// drops packets cannot use one up.
const HEAD_START: Duration = Duration::from_millis(20);
/// Bytes that are not acknowledged for at least this long mean a dead connection.
const UNACKNOWLEDGED: Duration = Duration::from_secs(1);

impl Host {
    /// Connects to this port. An address that a lookup finds meanwhile is tried too. The caller limits the time.
    ///
    /// The connection ends when its bytes are not acknowledged for `silence`.
    ///
    /// # Errors
    /// The host has no address, or all have refused.
    pub async fn connect(&self, port: u16, silence: Duration) -> io::Result<TcpStream> {
        let first = self.address().await?;
        if !self.is_name() {
            return open(first, port, silence).await.map(|(_, stream)| stream);
        }
        let (mut attempts, mut tried) = (JoinSet::new(), vec![first]);
        attempts.spawn(open(first, port, silence));
        let mut ended = timeout(HEAD_START, attempts.join_next()).await.unwrap_or(None);
        loop {
            let failure = match ended {
                Some(Ok(Ok((address, stream)))) => {
                    self.prefer(address);
                    return Ok(stream);
                }
                Some(Ok(Err(error))) => Some(error),
                Some(Err(error)) => Some(io::Error::other(error)),
                None => None,
            };
            for address in self.known() {
                if !tried.contains(&address) {
                    tried.push(address);
                    attempts.spawn(open(address, port, silence));
                }
            }
            if let Some(error) = failure
                && attempts.is_empty()
            {
                return Err(error);
            }
            ended = tokio::select! {
                ended = attempts.join_next() => ended,
                () = self.until_other_than(&tried) => None,
            };
        }
    }
}

async fn open(address: SocketAddr, port: u16, silence: Duration) -> io::Result<(SocketAddr, TcpStream)> {
    let resolver = service_fn(move |_: Name| ready(Ok::<_, Infallible>(once(address))));
    let mut tcp = HttpConnector::new_with_resolver(resolver);
    tcp.set_nodelay(true);
    tcp.set_keepalive(Some(UNACKNOWLEDGED));
    // TCP itself would wait much longer.
    tcp.set_tcp_user_timeout(Some(silence.max(UNACKNOWLEDGED)));
    let uri = Uri::try_from(format!("http://host:{port}")).map_err(io::Error::other)?;
    let opened = tcp.oneshot(uri).await.map_err(|error| io::Error::other(root_cause(&error)))?;
    let stream: TcpStream = TokioIo::into_inner(opened);
    regent_runtime::tcp::avoid_bbr(&stream);
    regent_runtime::tcp::retransmit_early(&stream);
    Ok((address, stream))
}
