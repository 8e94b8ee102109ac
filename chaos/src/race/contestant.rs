//! The contestants: their names, their settings, and the calls that they support.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::ValueEnum;
use regent_core::log::replication::Mode;
use serde::{Deserialize, Serialize};

use super::auto_failover::AutoFailover;
use super::fault::Fault;
use super::installed::Peers;
use super::patroni::Patroni;
use super::regent::Regent;
use crate::cluster::emulated_network::EmulatedNetwork;
use crate::wait::Wait;

/// The time to start a server over the longest link, on a busy machine.
pub const START: Duration = Duration::from_secs(120);

/// Errors mean that the condition does not hold yet.
pub async fn until(what: &str, mut is_so: impl FnMut() -> anyhow::Result<bool>) -> anyhow::Result<()> {
    let attempt = async || {
        anyhow::ensure!(is_so()?, "not within {START:?}");
        Ok(())
    };
    Wait::up_to(START).every_ms(250).until(&format!("waiting for {what}"), attempt).await
}

/// How fast a contestant is set to react.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Speed {
    /// With its default settings.
    Default,
    /// With the lowest values that it accepts, or that make sense over these distances.
    Fastest,
}

/// A contestant with its settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    Patroni,
    PatroniFastest,
    PgAutoFailover,
    PgAutoFailoverFastest,
    Regent,
    /// With its defaults and `synchronous_mode`.
    PatroniSynchronous,
    /// In mode `sync 1`.
    RegentSync,
}

impl Kind {
    pub fn words(self) -> &'static str {
        match self {
            Kind::Patroni => "Patroni, defaults",
            Kind::PatroniFastest => "Patroni, fastest",
            Kind::PgAutoFailover => "pg_auto_failover, defaults",
            Kind::PgAutoFailoverFastest => "pg_auto_failover, fastest",
            Kind::Regent => "Regent",
            Kind::PatroniSynchronous => "Patroni, `synchronous_mode`",
            Kind::RegentSync => "Regent, `sync 1`",
        }
    }

    /// `deploy/get-peers` installs the others.
    pub fn is_regent(self) -> bool {
        matches!(self, Kind::Regent | Kind::RegentSync)
    }

    /// Starts the contestant on this network, until its state can be read. A coordinator that cannot be moved
    /// starts where `fault` needs it.
    pub async fn start(
        self,
        network: &Arc<EmulatedNetwork>,
        peers: Option<&Peers>,
        fault: Fault,
    ) -> anyhow::Result<Box<dyn Contestant>> {
        let peers = || peers.cloned().ok_or(super::installed::NotInstalled);
        Ok(match self {
            Kind::Patroni => Box::new(Patroni::start(network, peers()?, Speed::Default, false).await?),
            Kind::PatroniFastest => Box::new(Patroni::start(network, peers()?, Speed::Fastest, false).await?),
            Kind::PatroniSynchronous => {
                Box::new(Patroni::start(network, peers()?, Speed::Default, true).await?)
            }
            Kind::PgAutoFailover => {
                Box::new(AutoFailover::start(network, peers()?, Speed::Default, fault).await?)
            }
            Kind::PgAutoFailoverFastest => {
                Box::new(AutoFailover::start(network, peers()?, Speed::Fastest, fault).await?)
            }
            Kind::Regent => Box::new(Regent::start(network, Mode::Async).await?),
            Kind::RegentSync => Box::new(Regent::start(network, Mode::Sync { count: 1 }).await?),
        })
    }
}

/// The state of a contestant at one moment.
#[derive(Clone, Debug, Default)]
pub struct State {
    /// Region of the primary. `None` if there is not exactly one.
    pub primary: Option<usize>,
    /// Region of the coordinator's leader.
    pub leader: Option<usize>,
    /// What is missing; `None` if all is well.
    pub missing: Option<String>,
}

impl State {
    /// Whether all is well, and primary and leader are where this fault needs them.
    pub fn is_ready(&self, fault: Fault, leader_moves: bool) -> bool {
        let led = !leader_moves || self.leader == Some(fault.leader());
        self.missing.is_none() && self.primary == Some(super::fault::HOME) && led
    }
}

/// Three PostgreSQL servers, one in each region, and the software that keeps one of them writable. All calls
/// return within seconds, and the caller waits for their effects. Dropping it ends everything that it
/// started.
pub trait Contestant {
    fn state(&mut self) -> anyhow::Result<State>;

    /// Whether it runs as this fault needs it. Otherwise it must be started again.
    fn fits(&self, _fault: Fault) -> bool {
        true
    }

    /// Whether the coordinator's leader can be moved.
    fn leader_moves(&self) -> bool {
        true
    }

    /// Moves the primary to where this fault needs it, and the coordinator's leader, too, if it can be moved.
    /// `state` shows where they are.
    fn arrange(&mut self, fault: Fault, state: &State) -> anyhow::Result<()>;

    /// Makes the fault in the home region.
    fn inject(&mut self, fault: Fault) -> anyhow::Result<()>;

    /// Ends the fault: stopped processes continue, and killed ones start like after a reboot.
    fn undo(&mut self, fault: Fault) -> anyhow::Result<()>;

    /// The address of each PostgreSQL, in the order of the regions. It is the same for all regions.
    fn postgres(&self) -> Vec<SocketAddr>;

    fn as_superuser(&self, region: usize, sql: &str) -> anyhow::Result<String>;

    /// Keeps the files of the run, and returns their directory.
    fn keep_files(&mut self) -> PathBuf;
}
