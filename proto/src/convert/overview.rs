//! Conversion of versions and proxies. On the wire they are part of the status.

use super::field::{ConvertError, all, fitting, text};
use crate::api::{Overview, Processes, Status};
use crate::v1;
use regent_core::postgres::proxy::Proxy;
use std::collections::BTreeMap;
use std::mem::take;

impl From<Overview> for v1::Status {
    fn from(overview: Overview) -> v1::Status {
        let mut wire = v1::Status::from(overview.status.clone());
        for (to, node) in wire.nodes.iter_mut().zip(&overview.status.nodes) {
            to.version = overview.node_versions.get(&node.id).cloned().unwrap_or_default();
        }
        for (to, status) in wire.groups.iter_mut().zip(&overview.status.groups) {
            let processes = overview.processes_of(&status.group.name);
            to.proxies = processes.proxies.iter().cloned().map(Into::into).collect();
            for (to, instance) in to.instances.iter_mut().zip(&status.instances) {
                to.version = processes.agent_versions.get(&instance.name).cloned().unwrap_or_default();
            }
        }
        wire
    }
}

impl TryFrom<v1::Status> for Overview {
    type Error = ConvertError;
    fn try_from(mut wire: v1::Status) -> Result<Overview, ConvertError> {
        let of_nodes = wire.nodes.iter_mut().map(|node| take(&mut node.version)).collect();
        let mut of_groups = Vec::new();
        for group in &mut wire.groups {
            let versions = group.instances.iter_mut().map(|instance| take(&mut instance.version)).collect();
            of_groups.push((versions, all("groups.proxies", take(&mut group.proxies))?));
        }
        let status = Status::try_from(wire)?;
        let mut processes = BTreeMap::new();
        for (group, (versions, proxies)) in status.groups.iter().zip(of_groups) {
            let agent_versions =
                known(group.instances.iter().map(|instance| instance.name.clone()), versions)?;
            processes.insert(group.group.name.clone(), Processes { agent_versions, proxies });
        }
        let node_versions = known(status.nodes.iter().map(|node| node.id), of_nodes)?;
        Ok(Overview { status, node_versions, processes })
    }
}

fn known<K: Ord>(
    owners: impl Iterator<Item = K>,
    versions: Vec<String>,
) -> Result<BTreeMap<K, String>, ConvertError> {
    let pairs = owners.zip(versions).filter(|(_, version)| !version.is_empty());
    pairs.map(|(owner, version)| Ok((owner, text("version", version)?))).collect()
}

impl From<Proxy> for v1::Proxy {
    fn from(proxy: Proxy) -> v1::Proxy {
        v1::Proxy {
            name: fitting(proxy.name),
            region: fitting(proxy.region),
            address: fitting(proxy.address),
            version: fitting(proxy.version),
            sessions: proxy.sessions,
            certificate_expires_unix_ms: proxy.certificate_expires_unix_ms,
        }
    }
}

impl TryFrom<v1::Proxy> for Proxy {
    type Error = ConvertError;
    fn try_from(wire: v1::Proxy) -> Result<Proxy, ConvertError> {
        let mut proxy = Proxy::new(
            text("name", wire.name)?,
            text("region", wire.region)?,
            text("address", wire.address)?,
            text("version", wire.version)?,
        );
        proxy.sessions = wire.sessions;
        proxy.certificate_expires_unix_ms = wire.certificate_expires_unix_ms;
        Ok(proxy)
    }
}
