//! Several nodes in one region. All but the first are [services](super::services).

use std::fs;
use std::net::SocketAddr;

use regent_core::ids::{NodeId, RegionName};
use regent_pki::Names;
use regent_proto::transport::Holder;

use super::services::Service;
use super::{Cluster, config};

#[derive(Clone)]
pub(super) struct Node {
    pub region: usize,
    /// As seen from each region.
    pub addresses: Vec<SocketAddr>,
}

impl Cluster {
    /// In the order of their ids.
    pub(super) fn all_nodes(&self) -> Vec<Node> {
        let first = (0..self.regions()).map(|region| Node {
            region,
            addresses: self.regions.iter().map(|from| from.seen_nodes[region]).collect(),
        });
        first.chain(self.further_nodes.iter().cloned()).collect()
    }

    pub fn node_ids(&self, region: usize) -> Vec<u64> {
        (1..).zip(self.all_nodes()).filter(|(_, node)| node.region == region).map(|(id, _)| id).collect()
    }

    pub(super) fn place_further_nodes(&mut self, regions: &[usize]) -> anyhow::Result<()> {
        for &region in regions {
            let address = self.free_address(region)?;
            let links = (0..self.regions()).map(|from| self.link(from, region, address));
            let addresses = links.collect::<anyhow::Result<_>>()?;
            self.further_nodes.push(Node { region, addresses });
        }
        Ok(())
    }

    pub(super) fn start_further_nodes(&mut self) -> anyhow::Result<()> {
        for (index, Node { region, addresses }) in (self.regions()..).zip(self.further_nodes.clone()) {
            let id = NodeId(index as u64 + 1);
            let holder = Holder::Node { region: RegionName::new(self.node_regions[region])?, id };
            let names = Names { hosts: vec![addresses[region].ip().to_string()], common_name: None };
            let tls = config::keys_of(self.certificates.issue_another(holder, &names)?);
            let name = format!("node-{}", id.0);
            let file = self.run.region(region).join(format!("{name}.toml"));
            fs::write(&file, self.node_config(index, &name, &tls))?;
            let program = self.run.program_of(region, "regentd");
            let args = vec!["--config".to_owned(), file.display().to_string()];
            self.add_service(Service { region, name, program, args, variables: Vec::new() })?;
        }
        Ok(())
    }
}
