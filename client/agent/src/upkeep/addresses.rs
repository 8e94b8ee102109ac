//! Knows the addresses of the other instances before a failover needs them, and follows a name that moves.

use crate::Config;
use crate::observe::monitor::Monitor;
use crate::postgres::Server;
use futures::future::join_all;
use regent_core::ids::InstanceName;
use regent_core::log::state::Group;
use regent_proto::transport::Host;
use regent_runtime::task;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

/// The time between two looks at the addresses that the WAL receiver has.
const LOOK: Duration = Duration::from_secs(1);
/// The time between two tests of a name with several addresses.
const TEST: Duration = Duration::from_secs(10);
/// How long such a test may take.
const PATIENCE: Duration = Duration::from_secs(2);

/// The registered address of each instance.
type Registered = BTreeMap<InstanceName, String>;

/// Works until it is dropped.
pub(crate) struct AddressKeeper {
    registered: watch::Sender<Registered>,
    _tasks: [AbortOnDropHandle<()>; 2],
}

impl AddressKeeper {
    pub fn start(
        server: Arc<Server>,
        monitor: Arc<Monitor>,
        configs: watch::Receiver<Arc<Config>>,
    ) -> AddressKeeper {
        let (registered, changes) = watch::channel(Registered::new());
        let tasks = [
            task::auxiliary("instance addresses", know_instances(changes, configs)),
            task::auxiliary("upstream address", follow_moves(server, monitor)),
        ];
        AddressKeeper { registered, _tasks: tasks.map(AbortOnDropHandle::new) }
    }

    pub fn set_group(&self, group: Option<&Group>) {
        let Some(group) = group else { return };
        let addresses = group.instances.iter().map(|(name, instance)| (name, &instance.address));
        let is_known = addresses.eq(self.registered.borrow().iter());
        if !is_known {
            let present =
                group.instances.iter().map(|(name, instance)| (name.clone(), instance.address.clone()));
            self.registered.send_replace(present.collect());
        }
    }
}

async fn know_instances(
    mut registered: watch::Receiver<Registered>,
    mut configs: watch::Receiver<Arc<Config>>,
) {
    loop {
        let config = configs.borrow_and_update().clone();
        let mut servers = Vec::new();
        for (name, address) in registered.borrow_and_update().iter() {
            if *name != config.instance {
                servers.extend(Host::with_port(config.routes.get(name.as_str()).unwrap_or(address)));
            }
        }
        tokio::select! {
            Ok(()) = registered.changed() => {}
            Ok(()) = configs.changed() => {}
            _ = async { tokio::join!(join_all(servers.iter().map(order_addresses)), sleep(TEST)) } => {}
        }
    }
}

/// Puts an address that accepts connections first. libpq tries one after the other, each for seconds.
async fn order_addresses((host, port): &(Host, u16)) {
    let test = async {
        if host.address().await.is_ok() && host.known().len() > 1 {
            // Without a connection, the order stays as it is.
            let _ = host.connect(*port, PATIENCE).await;
        }
    };
    let _ = timeout(PATIENCE, test).await;
}

async fn follow_moves(server: Arc<Server>, monitor: Arc<Monitor>) {
    loop {
        sleep(LOOK).await;
        let Some(followed) = monitor.upstream() else { continue };
        if server.has_outdated_addresses(&followed.at).await
            && monitor.upstream().is_some_and(|present| present.at == followed.at)
        {
            tracing::info!("PostgreSQL gets the present addresses of {}", followed.at.host);
            // Only the core may change the upstream, between its other tasks. It now has the standby follow again.
            monitor.set_upstream(None);
        }
    }
}
