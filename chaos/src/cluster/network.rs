//! The base of a cluster: the distances between its regions, their addresses, and how a process starts in
//! one.
//!
//! - **Relays** need no privilege. All processes listen on loopback, and reach other regions through relays
//!   that delay data.
//! - An **[emulated network](EmulatedNetwork)** needs root. Each region is a network namespace with its own
//!   address, and its processes cannot tell that the network between them is emulated. Faults affect every
//!   packet that the kernel sends, also those that open connections.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, bail};
use rand::RngExt;

use super::emulated_network::EmulatedNetwork;
use super::run_dir::User;
use super::topology::{REGIONS, RoundTrips, address, instance};
use super::ways::Ways;
use crate::wan::NETWORKS;
use crate::wan::relays::{LinkSpec, Relays};

/// Ports are below the kernel's range for outgoing connections. So a killed server finds its port free when
/// it restarts.
const PORTS: std::ops::Range<u16> = 15_000..31_000;

pub(super) enum Network {
    Relays(Box<Relays>, RoundTrips),
    Emulated(Arc<EmulatedNetwork>),
}

impl Network {
    pub fn round_trips(&self) -> RoundTrips {
        match self {
            Network::Relays(_, round_trips) => *round_trips,
            Network::Emulated(network) => network.round_trips(),
        }
    }

    pub fn is_emulated(&self) -> bool {
        matches!(self, Network::Emulated(_))
    }

    /// An address in a region on which no server listens.
    pub fn free_address(&self, region: usize, taken: &mut BTreeSet<u16>) -> anyhow::Result<SocketAddr> {
        match self {
            Network::Relays(..) => free_port(address(region), taken),
            Network::Emulated(network) => {
                let here = network.address(region).into();
                network.region(region).inside(|| free_port(here, taken))?
            }
        }
    }

    /// An address for each region's node. In network namespaces all nodes have the same port, like nodes on
    /// separate hosts.
    pub fn node_addresses(&self, taken: &mut BTreeSet<u16>) -> anyhow::Result<Vec<SocketAddr>> {
        let regions = 0..self.round_trips().regions();
        match self {
            Network::Relays(..) => regions.map(|region| self.free_address(region, taken)).collect(),
            Network::Emulated(network) => {
                let port = self.free_address(0, taken)?.port();
                Ok(regions.map(|region| (network.address(region), port).into()).collect())
            }
        }
    }

    /// The address at which processes in `from` reach a server in `to`.
    pub fn link(&self, from: usize, to: usize, target: SocketAddr) -> anyhow::Result<SocketAddr> {
        match self {
            Network::Relays(relays, round_trips) if from != to && round_trips.longest_ms() > 0 => {
                let (listen, round_trip) = (address(from), round_trips.between(from, to));
                let spec = LinkSpec {
                    from: REGIONS[from].into(),
                    to: REGIONS[to].into(),
                    listen,
                    target,
                    round_trip,
                };
                let link = relays.link(spec);
                link.with_context(|| format!("cannot open a link to {} from {listen}", instance(to)))
            }
            Network::Relays(..) | Network::Emulated(_) => Ok(target),
        }
    }

    /// The networks from which PostgreSQL accepts connections.
    pub fn networks(&self) -> &'static str {
        match self {
            Network::Relays(..) => "127.0.0.0/8",
            Network::Emulated(_) => NETWORKS,
        }
    }

    /// A program that will run in a region, as `user`.
    pub fn command(&self, region: usize, program: &Path, user: Option<&User>) -> anyhow::Result<Command> {
        Ok(match self {
            Network::Relays(..) => super::processes::command(program, user),
            Network::Emulated(network) => {
                network.region(region).daemon(program, user.map(|user| (user.uid, user.gid)))?
            }
        })
    }

    /// Heals a region after all its processes were killed. Data from before the cut is not delivered.
    pub fn restore(&self, region: usize) -> anyhow::Result<()> {
        match self {
            Network::Relays(relays, _) => relays.restore(REGIONS[region]),
            Network::Emulated(network) => network.heal(&Ways::Around(region))?,
        }
        Ok(())
    }

    /// The relays, for faults that only relays can make.
    pub fn relays(&self, fault: &str) -> anyhow::Result<&Relays> {
        match self {
            Network::Relays(relays, _) => Ok(relays),
            Network::Emulated(_) => {
                bail!("{fault}: needs a cluster over relays; this one is on an emulated network")
            }
        }
    }
}

pub(crate) fn free_port(here: IpAddr, taken: &mut BTreeSet<u16>) -> anyhow::Result<SocketAddr> {
    let mut random = rand::rng();
    for _ in 0..1000 {
        let port = random.random_range(PORTS);
        let candidate = SocketAddr::new(here, port);
        if taken.insert(port) && TcpListener::bind(candidate).is_ok() {
            return Ok(candidate);
        }
    }
    bail!("no free port on {here}")
}
