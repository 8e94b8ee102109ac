//! The client `proxied` of a scenario: two peer proxies in one region, a third proxy in the next region, and their
//! readers and writers. A proxy shares the faults of its region.

use std::fs;
use std::path::Path;
use std::time::Duration;

use super::testbed::Testbed;
use crate::cluster::Cluster;
use crate::cluster::read_proxies::{MAX_STALENESS, ReadProxy};
use crate::record::{End, Ids, Proxied};
use crate::workload::versions::Versions;

/// Leaves the CPUs to the servers and the links.
const PAUSE: Duration = Duration::from_millis(40);

pub struct ProxiedClients {
    proxies: Vec<ReadProxy>,
    versions: Versions,
}

impl ProxiedClients {
    /// The seed chooses the regions.
    pub async fn start(testbed: &mut Testbed, seed: u64) -> anyhow::Result<ProxiedClients> {
        let Testbed { cluster, account, .. } = testbed;
        let mut versions = Versions::create(cluster, account).await?;
        let mut proxies = Vec::new();
        let first = seed as usize % cluster.regions();
        for (region, count) in [(first, 2), ((first + 1) % cluster.regions(), 1)] {
            let peers = cluster.add_read_proxies(region, count).await?;
            versions.add_clients(cluster, &peers, count * count, PAUSE);
            proxies.extend(peers);
        }
        versions.until_served().await?;
        Ok(ProxiedClients { proxies, versions })
    }

    /// Records what the clients saw, and removes the proxies. Their logs go into `dir`.
    pub async fn finish(mut self, cluster: &mut Cluster, end: &mut End, dir: &Path) -> anyhow::Result<()> {
        if end.trouble.is_none() {
            end.trouble = self.versions.until_served().await.err().map(|error| format!("{error:#}"));
        }
        let present = self.versions.finish(cluster).await.unwrap_or_else(|error| {
            end.trouble.get_or_insert(format!("cannot read the final versions: {error:#}"));
            Default::default()
        });
        end.proxied = Some(Proxied {
            max_staleness_ms: MAX_STALENESS.as_millis().try_into()?,
            operations: self.versions.operations_since(0),
            present: Ids(present),
        });
        for (ReadProxy { proxy, .. }, number) in self.proxies.iter().zip(1..) {
            cluster.remove_service(proxy.service);
            let region = dir.join(cluster.names()[proxy.region]);
            fs::create_dir_all(&region)?;
            fs::write(region.join(format!("proxy-{number}.log")), cluster.service_log(proxy.service)?)?;
        }
        Ok(())
    }
}
