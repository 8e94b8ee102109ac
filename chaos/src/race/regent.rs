//! Regent itself: the cluster of the demo, on the same network.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context;
use tokio::runtime::Handle;
use tokio::task::block_in_place;

use super::contestant::{Contestant, START, State};
use super::fault::{Fault, HOME};
use super::site::MAX_CONNECTIONS;
use crate::cluster::admin::{Admin, View};
use crate::cluster::emulated_network::EmulatedNetwork;
use crate::cluster::superuser::as_superuser;
use crate::cluster::ways::Ways;
use crate::cluster::{Cluster, Options};
use crate::demo::setup;
use crate::wait;
use regent_core::log::command::Terms;
use regent_core::log::replication::Mode;

pub struct Regent {
    cluster: Cluster,
}

impl Regent {
    /// Starts it like the demo does.
    pub async fn start(network: &Arc<EmulatedNetwork>, mode: Mode) -> anyhow::Result<Regent> {
        let max_connections = Some(MAX_CONNECTIONS);
        let cluster = Cluster::start(Options { max_connections, ..Options::over_network(network) })?;
        let admin = Admin::of(&cluster)?;
        wait::until("creating the group", START, async || admin.create_group(None).await).await?;
        if mode != Terms::default().mode {
            setup::set_mode(&cluster, mode).await?;
        }
        Ok(Regent { cluster })
    }

    fn view(&self) -> anyhow::Result<View> {
        let admin = Admin::of(&self.cluster)?;
        block_on(admin.view())
    }
}

/// Contestants have blocking calls, so this waits for an async one.
fn block_on<T>(call: impl Future<Output = T>) -> T {
    block_in_place(|| Handle::current().block_on(call))
}

impl Contestant for Regent {
    fn state(&mut self) -> anyhow::Result<State> {
        self.cluster.check_alive()?;
        let view = self.view()?;
        let missing =
            (!view.is_whole()).then(|| format!("{} of {} standbys stream", view.streaming, view.standbys));
        Ok(State { primary: view.primary, leader: view.leader, missing })
    }

    fn arrange(&mut self, fault: Fault, state: &State) -> anyhow::Result<()> {
        let admin = Admin::of(&self.cluster)?;
        if state.primary != Some(HOME) {
            block_on(self.cluster.switchover(HOME))?;
        }
        if state.leader != Some(fault.leader()) {
            block_on(admin.transfer_leader(fault.leader()))?;
        }
        Ok(())
    }

    fn inject(&mut self, fault: Fault) -> anyhow::Result<()> {
        match fault {
            Fault::Cut => self.cluster.cut(&Ways::Around(HOME)),
            Fault::Switchover => {
                let heir = self.view()?.heir.context("a whole group has an heir")?;
                block_on(self.cluster.switchover(heir))
            }
            _ => self.cluster.inject(fault.kind(), HOME).map(drop),
        }
    }

    fn undo(&mut self, fault: Fault) -> anyhow::Result<()> {
        match fault {
            Fault::Cut => self.cluster.heal(&Ways::Around(HOME)),
            _ => self.cluster.undo(fault.kind(), HOME),
        }
    }

    fn postgres(&self) -> Vec<SocketAddr> {
        (0..self.cluster.instances()).map(|region| self.cluster.postgres(region)).collect()
    }

    fn as_superuser(&self, region: usize, sql: &str) -> anyhow::Result<String> {
        as_superuser(&self.cluster, region, sql)
    }

    fn keep_files(&mut self) -> PathBuf {
        self.cluster.keep_files();
        self.cluster.run_dir().path().to_owned()
    }
}
