//! The processes that play the agents, one for each region.

use std::path::PathBuf;
use std::process::Child;
use std::time::Duration;

use anyhow::bail;
use regent_core::ids::RegionName;

use super::leases::Leases;
use crate::bench::idle::used;
use crate::cluster::Cluster;
use crate::cluster::topology::REGIONS;
use crate::played_agents::{Args, group, instance, record};

/// The processes end with their regions, or with the cluster.
pub struct Players {
    processes: Vec<Child>,
    records: Vec<PathBuf>,
}

impl Players {
    /// `share` agents of a region use the same streams.
    pub fn start(cluster: &Cluster, groups: u32, share: usize) -> anyhow::Result<Players> {
        let mut players = Players { processes: Vec::new(), records: Vec::new() };
        let authority = cluster.uses_tls().then(|| certify(cluster, groups)).transpose()?;
        for (region, name) in cluster.names().iter().enumerate() {
            let mut nodes = cluster.nodes_seen_from(region);
            nodes.rotate_right(region); // by id, and not the own one first
            let args = Args {
                region: RegionName::new(*name)?,
                groups,
                nodes: nodes.iter().map(ToString::to_string).collect(),
                record: cluster.run_dir().lease_dir(region).join("leases"),
                share,
                authority: authority.clone(),
            };
            players.processes.push(cluster.start_harness(region, &args.words(), "agents.log")?);
            players.records.push(args.record);
        }
        Ok(players)
    }

    pub fn leases(&self) -> anyhow::Result<Leases> {
        let events: anyhow::Result<Vec<_>> = self.records.iter().map(|path| record::read(path)).collect();
        Ok(Leases::of(&events?))
    }

    /// The processor time of each region's agents so far.
    pub fn used(&self) -> anyhow::Result<Vec<Duration>> {
        self.processes.iter().map(|player| Ok(used(player.id())?.cpu)).collect()
    }

    /// Fails if a node or a player has ended in a region that is not lost.
    pub fn check_alive(&mut self, cluster: &mut Cluster) -> anyhow::Result<()> {
        cluster.check_alive()?;
        for region in cluster.living() {
            if let Some(status) = self.processes[region].try_wait()? {
                bail!("the played agents of {} ended: {status}; see agents.log", REGIONS[region]);
            }
        }
        Ok(())
    }
}

/// Makes a certificate for each agent. Returns the directory of the authority.
fn certify(cluster: &Cluster, groups: u32) -> anyhow::Result<PathBuf> {
    for region in cluster.names() {
        for number in 0..groups {
            let (group, instance) = (group(number)?, instance(region)?);
            cluster.certificates().issue_agent(RegionName::new(*region)?, group, instance)?;
        }
    }
    Ok(cluster.certificates().directory())
}
