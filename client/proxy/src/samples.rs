//! Tells the name servers how far the proxy's clients are from its region.

use crate::Shared;
use crate::config::Config;
use ipnet::IpNet;
use nix::libc;
use regent_daemon::http::{HttpClient, Trust, Url};
use regent_daemon::read_token;
use regent_proto::transport::warn_rarely;
use regent_runtime::lock::Lock;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::Notify;

const INTERVAL: Duration = Duration::from_secs(10);
const PATIENCE: Duration = Duration::from_secs(2);
/// They fit into one request.
const MOST_NETWORKS: usize = 10_000;

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SamplesConfig {
    urls: Vec<Url>,
    token_file: PathBuf,
}

#[derive(Clone)]
pub(crate) struct NameServers {
    urls: Vec<Url>,
    token: String,
    trust: Trust,
}

impl NameServers {
    pub fn load(config: &Config) -> Result<Option<NameServers>, String> {
        let Some(SamplesConfig { urls, token_file }) = config.latency_samples.clone() else {
            return Ok(None);
        };
        if let Some(url) = urls.iter().find(|url| !url.is_confidential()) {
            return Err(format!("{url} would get the token unencrypted. Use https"));
        }
        let trust = Trust::load(config.tls_ca.as_deref())?;
        Ok(Some(NameServers { urls, token: read_token(&token_file)?, trust }))
    }

    /// Lost samples are not sent again: new ones follow.
    async fn post(&self, url: &Url, body: String) {
        let mut client = HttpClient::new(url.clone(), self.trust.clone(), PATIENCE);
        let why =
            match client.send("POST", &[("authorization", format!("Bearer {}", self.token))], body).await {
                Ok(response) if response.status().is_success() => return,
                Ok(response) => {
                    format!("HTTP {}. Check the token, and that it knows this region", response.status())
                }
                Err(why) => why,
            };
        warn_rarely(format!("cannot send latency samples to {url}: {why}"));
    }
}

#[derive(Default)]
pub(crate) struct Samples {
    /// The shortest handshake of each network since the last request, in microseconds.
    shortest: Mutex<BTreeMap<IpNet, u32>>,
    has_any: Notify,
}

pub(crate) fn measure(shared: &Shared, stream: &TcpStream, client: IpAddr) {
    let settings = shared.settings();
    if settings.name_servers.is_none() || !settings.config.admits(client) {
        return;
    }
    let Some(micros) = round_trip_us(stream) else { return };
    let network = IpNet::new_assert(client, if client.is_ipv4() { 24 } else { 48 }).trunc();
    let mut shortest = shared.samples.shortest.locked();
    if shortest.len() < MOST_NETWORKS {
        shortest.entry(network).and_modify(|known| *known = micros.min(*known)).or_insert(micros);
        shared.samples.has_any.notify_one();
    }
}

pub(crate) async fn send(shared: Arc<Shared>) {
    loop {
        shared.samples.has_any.notified().await;
        let samples = std::mem::take(&mut *shared.samples.shortest.locked());
        let settings = shared.settings();
        let region = &settings.config.region;
        let lines: Vec<_> =
            samples.iter().map(|(network, micros)| format!("{network} {region} {micros}us\n")).collect();
        if let Some(servers) = &settings.name_servers {
            futures::future::join_all(servers.urls.iter().map(|url| servers.post(url, lines.concat()))).await;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

fn round_trip_us(stream: &TcpStream) -> Option<u32> {
    // SAFETY: the struct has only integers.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let mut length = size_of_val(&info) as libc::socklen_t;
    // SAFETY: the descriptor is open, and the kernel writes at most `length` bytes.
    let result = unsafe {
        libc::getsockopt(
            stream.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_INFO,
            (&raw mut info).cast(),
            &mut length,
        )
    };
    (result == 0 && info.tcpi_rtt > 0).then_some(info.tcpi_rtt)
}
