//! The HTTP ports of nodes and agents, and requests to them without TLS.

use std::net::SocketAddr;
use std::sync::LazyLock;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use regent_daemon::http::{HttpClient, Trust, Url};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::{Cluster, Process};

const PATIENCE: Duration = Duration::from_secs(90);

impl Cluster {
    /// The HTTP address of a region's node or agent, as the harness reaches it.
    pub fn http(&self, region: usize, which: Process) -> SocketAddr {
        self.regions[region].http[which as usize]
    }

    /// The address of a node's status page, with the token as its password.
    pub fn status_page(&self, region: usize) -> String {
        format!("https://reader:{}@{}/", self.certificates.token(), self.http(region, Process::Node))
    }
}

pub fn client(address: SocketAddr, path: &str, patience: Duration) -> anyhow::Result<HttpClient> {
    static TRUST: LazyLock<Result<Trust, String>> = LazyLock::new(|| Trust::load(None));
    let url = Url::try_from(format!("http://{address}{path}")).map_err(|error| anyhow!("{path}: {error}"))?;
    Ok(HttpClient::new(url, TRUST.clone().map_err(anyhow::Error::msg)?, patience))
}

/// The status and the body of the answer. The connection is new, so the request is not retried.
pub async fn ask(address: SocketAddr, method: &str, path: &str) -> anyhow::Result<(u16, String)> {
    let response = client(address, path, PATIENCE)?.send(method, &[], String::new()).await;
    let response = response.map_err(|error| anyhow!("{method} {path} at {address}: {error}"))?;
    Ok((response.status().as_u16(), String::from_utf8_lossy(response.body()).into_owned()))
}

/// Sends a request in HTTP/1.0, like a bare check of HAProxy, and expects the status 200. Returns the rest of the
/// answer, which may be longer than [`ask`] accepts, or endless.
pub async fn stream(address: SocketAddr, method: &str, path: &str) -> anyhow::Result<BufReader<TcpStream>> {
    let stream = TcpStream::connect(address).await.with_context(|| format!("cannot connect to {address}"))?;
    let mut stream = BufReader::new(stream);
    stream.write_all(format!("{method} {path} HTTP/1.0\r\n\r\n").as_bytes()).await?;
    let mut status = String::new();
    stream.read_line(&mut status).await?;
    ensure!(status.contains(" 200 "), "{address} has answered {method} {path} with {status:?}");
    Ok(stream)
}
