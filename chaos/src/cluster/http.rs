//! The HTTP ports of nodes and agents, and requests to them without TLS.

use std::net::SocketAddr;

use anyhow::Context;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{Cluster, Process};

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

/// Sends a request in HTTP/1.0, like a bare check of HAProxy. The connection has the answer.
pub async fn request(address: SocketAddr, method: &str, path: &str) -> anyhow::Result<TcpStream> {
    let mut stream =
        TcpStream::connect(address).await.with_context(|| format!("cannot connect to {address}"))?;
    stream.write_all(format!("{method} {path} HTTP/1.0\r\n\r\n").as_bytes()).await?;
    Ok(stream)
}

/// The status and the body of the answer.
pub async fn ask(address: SocketAddr, method: &str, path: &str) -> anyhow::Result<(u16, String)> {
    let mut answer = String::new();
    request(address, method, path).await?.read_to_string(&mut answer).await?;
    let status = answer.split(' ').nth(1).and_then(|status| status.parse().ok());
    let body = answer.split_once("\r\n\r\n").map(|(_, body)| body.to_owned());
    status.zip(body).with_context(|| format!("{address} has answered {method} {path} with {answer:?}"))
}
