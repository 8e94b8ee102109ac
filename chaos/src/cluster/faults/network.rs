//! Cuts links between regions, heals them, and makes them worse.

use std::net::{IpAddr, SocketAddr};
use std::process::Command;

use anyhow::{Context, bail, ensure};

use crate::cluster::Cluster;
use crate::cluster::network::Network;
use crate::cluster::topology::REGIONS;
use crate::cluster::ways::Ways;
use crate::shim::Names;
use crate::wan::terms::Change;

const NOT_OVER_RELAYS: &str = "needs a cluster on an emulated network; this one uses relays";

fn whole_region(ways: &Ways) -> anyhow::Result<&'static str> {
    match ways {
        Ways::Around(region) => Ok(REGIONS[*region]),
        _ => bail!("cutting {ways:?}: {NOT_OVER_RELAYS}, which cut off a region and nothing smaller"),
    }
}

impl Cluster {
    /// Returns when no packet passes these ways any more. Relays can only cut off a whole region, and hold
    /// data that is on its way. With network namespaces, such data is lost.
    pub fn cut(&self, ways: &Ways) -> anyhow::Result<()> {
        match &self.network {
            Network::Relays(relays, _) => relays.cut(whole_region(ways)?),
            Network::Emulated(network) => network.cut(ways)?,
        }
        Ok(())
    }

    /// Undoes every cut of these ways, also cuts by other faults.
    pub fn heal(&self, ways: &Ways) -> anyhow::Result<()> {
        match &self.network {
            Network::Relays(relays, _) => relays.heal(whole_region(ways)?),
            Network::Emulated(network) => network.heal(ways)?,
        }
        Ok(())
    }

    /// Heals the links of a region, and resets their connections: data that was on its way is lost.
    pub fn restore_links(&self, region: usize) -> anyhow::Result<()> {
        self.network.restore(region)
    }

    /// Changes the terms of later packets: delay, jitter, loss, rate and so on. Relays cannot do this.
    pub fn change(&self, ways: &Ways, change: Change) -> anyhow::Result<()> {
        let Network::Emulated(network) = &self.network else {
            bail!("{change:?} of {ways:?}: {NOT_OVER_RELAYS}, which keep the delay that they began with");
        };
        Ok(network.change(ways, change)?)
    }

    /// Resets every connection between a region and the others at both ends, as far as the resets arrive.
    pub fn reset_connections(&self, region: usize) -> anyhow::Result<()> {
        let Network::Emulated(network) = &self.network else {
            let fault = format!("resetting the connections of {}", REGIONS[region]);
            bail!("{fault}: {NOT_OVER_RELAYS}, which have connections of their own between");
        };
        for peer in (0..self.regions()).filter(|peer| *peer != region) {
            let mut command = Command::new("ss");
            command.args(["-K", "-H", "-t", "-a", "dst", &network.address(peer).to_string()]);
            let output = network.region(region).inside(|| command.output())?;
            let output = output.context("cannot run ss, to reset connections")?;
            ensure!(output.status.success(), "ss -K: {}", String::from_utf8_lossy(&output.stderr).trim());
        }
        Ok(())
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

    /// Cuts the one link that listens on this address. Only relays can do this.
    pub fn cut_link(&self, link: SocketAddr) -> anyhow::Result<()> {
        self.network.relays("cutting one link").map(|relays| relays.cut_link(link))
    }

    pub fn heal_link(&self, link: SocketAddr) -> anyhow::Result<()> {
        self.network.relays("healing one link").map(|relays| relays.heal_link(link))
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
