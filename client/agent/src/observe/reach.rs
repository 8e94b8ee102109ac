//! Tells the operator which standbys and nodes the primary does not reach. No other part notices a wrong address:
//! the group goes on, until such a standby is the primary itself, or one more node is lost.

use crate::Config;
use crate::observe::monitor::{About, Monitor};
use futures::future::join_all;
use regent_core::ids::{InstanceName, NodeId};
use regent_proto::api::{GroupStatus, InstanceStatus};
use regent_proto::transport::Host;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// The time between two looks when all is well.
const INTERVAL: Duration = Duration::from_secs(10);
/// After this many looks at the nodes, each two seconds after the last, a node has not only just started.
const LASTING: u32 = 5;
/// How long a server may take to accept a connection.
const PATIENCE: Duration = Duration::from_secs(2);

pub(crate) struct ReachWatcher {
    configs: watch::Receiver<Arc<Config>>,
    monitor: Arc<Monitor>,
    next: Instant,
    /// The standbys that were not reached the last time. A single failure says little.
    missed: BTreeSet<InstanceName>,
    /// For how many looks in a row each node has run without promising the lease.
    idle: BTreeMap<NodeId, u32>,
}

impl ReachWatcher {
    pub fn new(configs: watch::Receiver<Arc<Config>>, monitor: Arc<Monitor>) -> ReachWatcher {
        ReachWatcher {
            configs,
            monitor,
            next: Instant::now(),
            missed: BTreeSet::new(),
            idle: BTreeMap::new(),
        }
    }

    /// Looks at the nodes that govern the group. `running` are those that the others reach.
    pub fn count_promises(&mut self, group: &GroupStatus, running: &BTreeSet<NodeId>) {
        let primary = *self.monitor.primary().borrow();
        let idle = |node: &&NodeId| primary && running.contains(node) && !group.promised_by.contains(node);
        let idle = group.group.electorate.iter().filter(idle);
        self.idle = idle.map(|node| (*node, self.idle.get(node).map_or(1, |looks| looks + 1))).collect();
        let lasting = self.idle.iter().filter(|(_, looks)| **looks >= LASTING).map(|(node, _)| {
            let others = group.group.electorate.iter().filter(|other| *other != node);
            let (name, others) = (&group.group.name, others.map(NodeId::to_string).collect::<Vec<_>>().join(","));
            format!(
                "node {node} runs and does not promise the lease of this primary, so the loss of another node \
                 can stop writes: correct the address of node {node} in the configuration of this agent, or the \
                 network between them. If the node has lost its disk, run `regent electorate {name} {others}` and \
                 `regent node remove {node}`, and add a node with a new id"
            )
        });
        self.monitor.set_warning(About::Nodes, lasting.collect::<Vec<_>>().join("; "));
    }

    /// Looks at these standbys, which all report.
    pub async fn look(&mut self, standbys: &[&InstanceStatus]) {
        let primary = *self.monitor.primary().borrow();
        if primary && Instant::now() < self.next {
            return;
        }
        let routes = self.configs.borrow().routes.clone();
        let tries = standbys.iter().filter(|_| primary).map(|standby| {
            let address = routes.get(standby.name.as_str()).unwrap_or(&standby.address).clone();
            async move { Some((standby.name.clone(), obstacle(&address).await?)) }
        });
        let missed: Vec<(InstanceName, String)> = join_all(tries).await.into_iter().flatten().collect();
        let again = missed.iter().filter(|(name, _)| self.missed.contains(name));
        let warnings = again.map(|(name, why)| {
            format!(
                "it does not reach {name} ({why}), so it could not follow {name} as a primary: correct \
                 postgres.advertise or listen_address of {name}, or the firewall"
            )
        });
        self.monitor.set_warning(About::Reach, warnings.collect::<Vec<_>>().join("; "));
        self.missed = missed.into_iter().map(|(name, _)| name).collect();
        if self.missed.is_empty() {
            self.next = Instant::now() + INTERVAL;
        }
    }
}

/// Why no connection can be made to this address, if that is so.
async fn obstacle(address: &str) -> Option<String> {
    let Some((host, port)) = Host::with_port(address) else {
        return Some(format!("{address}: expected host:port"));
    };
    match timeout(PATIENCE, host.connect(port, PATIENCE)).await {
        Ok(Ok(_)) => None,
        Ok(Err(error)) => Some(format!("{address}: {error}")),
        Err(_) => Some(format!("{address}: no answer within {} s", PATIENCE.as_secs())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::{TcpListener, TcpSocket};

    #[tokio::test]
    async fn an_address_without_a_server_is_named() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        assert_eq!(obstacle(&address).await, None);
        // A closed listener may live on in a child that another test is starting.
        let silent = TcpSocket::new_v4().unwrap();
        silent.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = silent.local_addr().unwrap().to_string();
        assert!(obstacle(&address).await.is_some_and(|why| why.starts_with(&address)));
    }
}
