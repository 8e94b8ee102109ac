//! A real HAProxy in one region, with the configuration of `deploy/monitoring/`. Only the addresses are others.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Child;

use anyhow::{Context, ensure};

use super::{Cluster, Process, processes};

const EXAMPLE: &str = include_str!("../../../deploy/monitoring/haproxy.cfg");

/// Dropping it ends the process.
pub struct HaProxy {
    /// Leads to the primary.
    pub writes: SocketAddr,
    /// Leads to the standbys.
    pub reads: SocketAddr,
    pub pid: u32,
    log: PathBuf,
    process: Option<Child>,
}

impl HaProxy {
    /// The cluster needs three regions.
    pub fn start(cluster: &Cluster, region: usize) -> anyhow::Result<HaProxy> {
        let (writes, reads) = (cluster.free_address(region)?, cluster.free_address(region)?);
        let mut addresses = vec![
            ("127.0.0.1:5432".to_owned(), writes.to_string()),
            ("127.0.0.1:5433".to_owned(), reads.to_string()),
            ("127.0.0.1:5431".to_owned(), cluster.free_address(region)?.to_string()),
        ];
        for (to, postgres) in cluster.postgres_seen_from(region).into_iter().enumerate() {
            let agent = cluster.link(region, to, cluster.http(to, Process::Agent))?;
            addresses.push((
                format!("192.0.2.{}5:5432 check port 8008", to + 1),
                format!("{postgres} check addr {} port {}", agent.ip(), agent.port()),
            ));
            addresses.push((format!("192.0.2.{}5:5432", to + 1), postgres.to_string()));
        }
        let mut config = EXAMPLE.to_owned();
        for (example, real) in addresses {
            ensure!(config.contains(&example), "deploy/monitoring/haproxy.cfg has no {example}");
            config = config.replace(&example, &real);
        }
        let dir = cluster.run_dir().region(region);
        std::fs::write(dir.join("haproxy.cfg"), config)?;
        let log = dir.join("haproxy.log");
        let mut command = cluster.network.command(region, Path::new("haproxy"), None)?;
        command.args(["-db", "-f", "haproxy.cfg"]);
        let process = processes::spawn_command(command, &dir, processes::append(&log)?, None)
            .context("HAProxy is needed: install the package haproxy")?;
        Ok(HaProxy { writes, reads, pid: process.id(), log, process: Some(process) })
    }

    /// Has a line for each server that went up or down.
    pub fn log(&self) -> anyhow::Result<String> {
        Ok(std::fs::read_to_string(&self.log)?)
    }
}

impl Drop for HaProxy {
    fn drop(&mut self) {
        processes::end(&mut self.process);
    }
}
