//! Conversion of versions and proxies. On the wire they are part of the status.

use super::field::{ConvertError, all, estimate, fitting, micros, nested, text};
use crate::api::{Overview, Processes, Status};
use crate::v1;
use regent_core::postgres::archive::ArchivedWal;
use regent_core::postgres::backup::{Backup, Backups};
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
            to.last_archived = processes.last_archived.clone().map(Into::into);
            to.backups = processes.backups.clone().map(Into::into);
            to.promotion_io_us = micros(processes.promotion_io);
            to.union_database.clone_from(&processes.union_database);
            for (to, instance) in to.instances.iter_mut().zip(&status.instances) {
                to.version = processes.agent_versions.get(&instance.name).cloned().unwrap_or_default();
                to.postgres_version =
                    processes.postgres_versions.get(&instance.name).cloned().unwrap_or_default();
            }
        }
        wire.routes = overview.routes.into_iter().map(super::migration::wire_route).collect();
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
            let of_postgres =
                group.instances.iter_mut().map(|instance| take(&mut instance.postgres_version)).collect();
            let rest = Processes {
                proxies: all("groups.proxies", take(&mut group.proxies))?,
                last_archived: nested("groups.last_archived", group.last_archived.take())?,
                backups: nested("groups.backups", group.backups.take())?,
                promotion_io: estimate(group.promotion_io_us),
                union_database: group
                    .union_database
                    .take()
                    .map(|name| text("groups.union_database", name))
                    .transpose()?,
                ..Processes::default()
            };
            of_groups.push((versions, of_postgres, rest));
        }
        let routes =
            take(&mut wire.routes).into_iter().map(super::migration::route).collect::<Result<_, _>>()?;
        let status = Status::try_from(wire)?;
        let mut processes = BTreeMap::new();
        for (group, (versions, of_postgres, rest)) in status.groups.iter().zip(of_groups) {
            let names = group.instances.iter().map(|instance| instance.name.clone());
            let agent_versions = known(names.clone(), versions)?;
            let postgres_versions = known(names, of_postgres)?;
            processes
                .insert(group.group.name.clone(), Processes { agent_versions, postgres_versions, ..rest });
        }
        let node_versions = known(status.nodes.iter().map(|node| node.id), of_nodes)?;
        Ok(Overview { status, node_versions, processes, routes })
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
            has_small_pool: proxy.has_small_pool,
            lacks_peer: proxy.lacks_peer,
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
        proxy.has_small_pool = wire.has_small_pool;
        proxy.lacks_peer = wire.lacks_peer;
        Ok(proxy)
    }
}

impl From<ArchivedWal> for v1::ArchivedWal {
    fn from(wal: ArchivedWal) -> v1::ArchivedWal {
        v1::ArchivedWal { file: fitting(wal.file), at_unix_ms: wal.at_unix_ms }
    }
}

impl TryFrom<v1::ArchivedWal> for ArchivedWal {
    type Error = ConvertError;
    fn try_from(wire: v1::ArchivedWal) -> Result<ArchivedWal, ConvertError> {
        Ok(ArchivedWal::new(text("file", wire.file)?, wire.at_unix_ms))
    }
}

impl From<Backups> for v1::Backups {
    fn from(backups: Backups) -> v1::Backups {
        v1::Backups {
            last: backups.last.map(Into::into),
            oldest: backups.oldest.map(Into::into),
            running: backups.is_running,
            takes_requests: backups.takes_requests,
        }
    }
}

impl TryFrom<v1::Backups> for Backups {
    type Error = ConvertError;
    fn try_from(wire: v1::Backups) -> Result<Backups, ConvertError> {
        let mut backups =
            Backups::new(nested("last", wire.last)?, nested("oldest", wire.oldest)?, wire.running);
        backups.takes_requests = wire.takes_requests;
        Ok(backups)
    }
}

impl From<Backup> for v1::Backup {
    fn from(backup: Backup) -> v1::Backup {
        v1::Backup {
            label: fitting(backup.label),
            finished_unix_ms: backup.finished_unix_ms,
            bytes: backup.bytes,
        }
    }
}

impl TryFrom<v1::Backup> for Backup {
    type Error = ConvertError;
    fn try_from(wire: v1::Backup) -> Result<Backup, ConvertError> {
        Ok(Backup::new(text("label", wire.label)?, wire.finished_unix_ms, wire.bytes))
    }
}
