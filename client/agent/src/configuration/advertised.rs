//! The address at which clients and other instances reach this PostgreSQL, where the configuration leaves it
//! open: with `listen_address = "*"`, for example.

use crate::Config;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use regent_core::process::address::address;
use regent_proto::transport::Host;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

/// How long the names of the nodes may take. Without them the agent gets no lease either.
const PATIENCE: Duration = Duration::from_millis(500);

/// Completes the configuration by this machine's own address on the way to the nodes. Returns whether the
/// address is known then.
pub(crate) async fn complete(config: &mut Config) -> bool {
    if config.postgres.advertise.is_some() || config.postgres.reachable().is_some() {
        return true;
    }
    let own = config.nodes.iter().map(|node| own_address(&node.address)).collect::<FuturesUnordered<_>>();
    // A machine may know its own node by a name of the loopback network, which is of no use to others.
    let found = own.filter_map(|own| async move { own.filter(|own| !own.is_loopback()) });
    let mut found = std::pin::pin!(found);
    let Ok(Some(own)) = tokio::time::timeout(PATIENCE, found.next()).await else { return false };
    config.postgres.advertise = address(&format!("{own}:{}", config.postgres.port)).ok();
    config.postgres.advertise.is_some()
}

/// The source address of packets to a node. None is sent: connecting a UDP socket only looks up the route.
async fn own_address(node: &str) -> Option<IpAddr> {
    let (host, port) = Host::with_port(node)?;
    let mut node = host.address().await.ok()?;
    node.set_port(port);
    let any: SocketAddr = if node.is_ipv4() { ([0_u8; 4], 0).into() } else { ([0_u16; 8], 0).into() };
    let socket = UdpSocket::bind(any).ok()?;
    socket.connect(node).ok()?;
    socket.local_addr().ok().map(|own| own.ip())
}
