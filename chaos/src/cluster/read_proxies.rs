//! Proxies that also have a causal and an eventual port.

use std::net::SocketAddr;
use std::time::Duration;

use super::Cluster;
use super::proxy::{MoreKeys, Proxy};

pub const MAX_STALENESS: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub struct ReadProxy {
    pub proxy: Proxy,
    pub causal: SocketAddr,
    pub eventual: SocketAddr,
}

impl Cluster {
    /// Starts proxies for the first group that are each other's peers.
    pub async fn add_read_proxies(&mut self, region: usize, count: usize) -> anyhow::Result<Vec<ReadProxy>> {
        let addresses = (0..count).map(|_| self.free_address(region)).collect::<anyhow::Result<Vec<_>>>()?;
        let mut proxies = Vec::new();
        for strong in &addresses {
            let peers: Vec<_> =
                addresses.iter().filter(|other| *other != strong).map(|peer| format!("\"{peer}\"")).collect();
            let causal = self.free_address(region)?;
            let eventual = self.free_address(region)?;
            let keys = MoreKeys {
                top: format!("peers = [{}]\n", peers.join(", ")),
                group: format!(
                    "causal = \"{causal}\"\neventual = \"{eventual}\"\nmax_staleness = \"{}ms\"\n",
                    MAX_STALENESS.as_millis()
                ),
            };
            let proxy = self.start_proxy(&self.first_group(), region, *strong, keys).await?;
            proxies.push(ReadProxy { proxy, causal, eventual });
        }
        Ok(proxies)
    }
}
