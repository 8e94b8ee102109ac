//! An HTTP/1.1 client for one URL. It keeps its connection, and follows no redirect, which could leak a token.

use crate::{Stream, Task};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::{Request, Response, Uri};
use hyper_util::rt::TokioIo;
use regent_proto::transport::root_cause;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use serde::Deserialize;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

const LONGEST_BODY: usize = 1 << 20;

/// It is displayed without its query, which may hold a secret.
#[derive(Clone, PartialEq, Eq, Hash, Deserialize)]
#[serde(try_from = "String")]
pub struct Url(Uri);

impl TryFrom<String> for Url {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Url, Self::Error> {
        match text.trim().parse().map(Url) {
            Ok(url) if url.is_valid() => Ok(url),
            _ => Err("expected a URL like \"https://host:port/path\", without a user or password"),
        }
    }
}

impl Url {
    fn is_valid(&self) -> bool {
        matches!(self.0.scheme_str(), Some("http" | "https"))
            && !self.host().is_empty()
            && !self.authority().contains('@')
            && (self.0.port_u16().is_some() || self.0.host() == Some(self.authority()))
    }

    fn authority(&self) -> &str {
        self.0.authority().map_or("", |authority| authority.as_str())
    }

    fn host(&self) -> &str {
        self.0.host().unwrap_or_default().trim_matches(['[', ']'])
    }

    fn is_https(&self) -> bool {
        self.0.scheme_str() == Some("https")
    }

    /// The host, unless it is a name.
    pub fn ip(&self) -> Option<IpAddr> {
        self.host().parse().ok()
    }

    /// Whether requests are encrypted, or stay on this machine.
    pub fn is_confidential(&self) -> bool {
        self.is_https() || self.host() == "localhost" || self.ip().is_some_and(|ip| ip.is_loopback())
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}{}", self.0.scheme_str().unwrap_or_default(), self.authority(), self.0.path())
    }
}

/// The system's certificate authorities, and optionally the cluster's.
#[derive(Clone)]
pub struct Trust(TlsConnector);

impl Trust {
    pub fn load(authority: Option<&Path>) -> Result<Trust, String> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        if let Some(file) = authority {
            roots.add_parsable_certificates(crate::tls::certificates(file)?);
        }
        let config =
            ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
                .with_safe_default_protocol_versions()
                .map_err(|error| error.to_string())?
                .with_root_certificates(roots)
                .with_no_client_auth();
        Ok(Trust(Arc::new(config).into()))
    }
}

struct Connection {
    sender: SendRequest<Full<Bytes>>,
    _driver: Task,
}

pub struct HttpClient {
    url: Url,
    /// Where to connect. The URL's host is the one in the request and in the certificate.
    host: String,
    trust: Trust,
    patience: Duration,
    connection: Option<Connection>,
}

impl HttpClient {
    /// `patience` applies to each of the TCP handshake, the TLS handshake and the request.
    pub fn new(url: Url, trust: Trust, patience: Duration) -> HttpClient {
        HttpClient { host: url.host().to_owned(), url, trust, patience, connection: None }
    }

    /// Connects to this address instead of resolving the URL's host.
    pub fn at(self, address: IpAddr) -> HttpClient {
        HttpClient { host: address.to_string(), ..self }
    }

    pub fn disconnect(&mut self) {
        self.connection = None;
    }

    /// The request may arrive twice. No error quotes it.
    pub async fn send(
        &mut self,
        method: &str,
        headers: &[(&str, String)],
        body: String,
    ) -> Result<Response<Bytes>, String> {
        let query = self.url.0.query().map(|query| format!("?{query}")).unwrap_or_default();
        let request = self.request(method, &format!("{}{query}", self.url.0.path()), headers, body)?;
        Box::pin(self.deliver(request)).await.map_err(|error| root_cause(&error))
    }

    /// Requests another path of the same server. A broken connection is an error, and is not retried.
    pub async fn send_once(&mut self, method: &str, path: &str) -> io::Result<Response<Bytes>> {
        let request = self.request(method, path, &[], String::new()).map_err(io::Error::other)?;
        let connection = match self.connection.take() {
            Some(connection) => connection,
            None => Box::pin(self.connect()).await?,
        };
        timeout(self.patience, Box::pin(self.exchange(connection, request))).await?
    }

    fn request(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, String)],
        body: String,
    ) -> Result<Request<Full<Bytes>>, String> {
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", self.url.authority())
            .header("user-agent", format!("regent/{}", regent_runtime::version::RELEASE));
        for (name, value) in headers {
            request = request.header(*name, value);
        }
        request.body(Full::from(body)).map_err(|error| error.to_string())
    }

    async fn deliver(&mut self, request: Request<Full<Bytes>>) -> io::Result<Response<Bytes>> {
        // The server may have closed an idle connection.
        if let Some(connection) = self.connection.take()
            && let Ok(response) = timeout(self.patience, self.exchange(connection, request.clone())).await?
        {
            return Ok(response);
        }
        let connection = self.connect().await?;
        timeout(self.patience, self.exchange(connection, request)).await?
    }

    async fn exchange(
        &mut self,
        mut connection: Connection,
        request: Request<Full<Bytes>>,
    ) -> io::Result<Response<Bytes>> {
        connection.sender.ready().await.map_err(io::Error::other)?;
        let (head, body) =
            connection.sender.send_request(request).await.map_err(io::Error::other)?.into_parts();
        let body = Limited::new(body, LONGEST_BODY).collect().await.map_err(io::Error::other)?;
        self.connection = Some(connection);
        Ok(Response::from_parts(head, body.to_bytes()))
    }

    async fn connect(&self) -> io::Result<Connection> {
        let port = self.url.0.port_u16().unwrap_or(if self.url.is_https() { 443 } else { 80 });
        let tcp = timeout(self.patience, TcpStream::connect((self.host.as_str(), port))).await??;
        tcp.set_nodelay(true)?;
        let stream: Box<dyn Stream> = if self.url.is_https() {
            let name = ServerName::try_from(self.url.host().to_owned()).map_err(io::Error::other)?;
            Box::new(timeout(self.patience, self.trust.0.connect(name, tcp)).await??)
        } else {
            Box::new(tcp)
        };
        let (sender, driver) = handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        Ok(Connection { sender, _driver: Task::new(tokio::spawn(async { drop(driver.await) })) })
    }
}
