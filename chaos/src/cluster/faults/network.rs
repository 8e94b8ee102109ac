//! Cuts links between regions, heals them, and makes them worse.

use std::net::{IpAddr, SocketAddr};

use anyhow::bail;

use crate::cluster::Cluster;
use crate::cluster::ways::Ways;
use crate::shim::Names;
use crate::wan::terms::Change;

impl Cluster {
    /// Returns when no packet passes these ways any more. Relays can only cut off a whole region, and hold
    /// data that is on its way. With network namespaces, such data is lost.
    pub fn cut(&self, ways: &Ways) -> anyhow::Result<()> {
        self.network.cut(ways)
    }

    /// Undoes every cut of these ways, also cuts by other faults.
    pub fn heal(&self, ways: &Ways) -> anyhow::Result<()> {
        self.network.heal(ways)
    }

    /// Changes the terms of later packets: delay, jitter, loss, rate and so on. Relays cannot do this.
    pub fn change(&self, ways: &Ways, change: Change) -> anyhow::Result<()> {
        self.network.change(ways, change)
    }

    /// Resets every connection between a region and the others. Relays cannot do this.
    pub fn reset_connections(&self, region: usize) -> anyhow::Result<()> {
        self.network.reset(region)
    }

    /// Leaves every lookup of a name in a region without an answer. Open connections stay. The cluster
    /// must have been started under the shim, with network namespaces.
    pub fn silence_names(&self, region: usize) -> anyhow::Result<()> {
        self.shim(region)?.mislead(Names::Silent)
    }

    /// Makes every name lead to the region's own host, for processes in this region.
    pub fn mislead_names(&self, region: usize) -> anyhow::Result<()> {
        let IpAddr::V4(there) = self.node(region).ip() else { bail!("an address of IPv4 is wanted") };
        self.shim(region)?.mislead(Names::To(there))
    }

    /// Makes names lead to the right hosts again.
    pub fn correct_names(&self, region: usize) -> anyhow::Result<()> {
        self.shim(region)?.mislead(Names::Right)
    }

    /// Cuts a region's agent and node off from all other nodes. PostgreSQL's links stay. Only relays can do
    /// this: with network namespaces, a link does not know the sender.
    pub fn cut_nodes(&self, region: usize) -> anyhow::Result<()> {
        let relays = self.network.relays("cutting nodes off and not Postgres")?;
        self.links_of_nodes(region).for_each(|link| relays.cut_link(link));
        Ok(())
    }

    /// Undoes this cut. Data that was on its way arrives now.
    pub fn heal_nodes(&self, region: usize) -> anyhow::Result<()> {
        let relays = self.network.relays("cutting nodes off and not Postgres")?;
        self.links_of_nodes(region).for_each(|link| relays.heal_link(link));
        Ok(())
    }

    /// The links between the region and the others that lead to nodes. PostgreSQL's links are not among them.
    fn links_of_nodes(&self, region: usize) -> impl Iterator<Item = SocketAddr> {
        let ends = move |from: usize, to: usize| from != to && (from == region || to == region);
        self.regions.iter().enumerate().flat_map(move |(from, one)| {
            let seen = one.seen_nodes.iter().enumerate();
            seen.filter_map(move |(to, link)| ends(from, to).then_some(*link))
        })
    }
}
