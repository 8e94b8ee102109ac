//! The faults that a trial can make, and their expected effects.

use std::time::Duration;

use clap::ValueEnum;
use serde::Serialize;

use crate::clock::now_ns;
use crate::cluster::admin::{Admin, View};
use crate::cluster::faults::Kind;
use crate::cluster::{Cluster, Loss};
use crate::wait;

/// The region of the primary when a trial begins.
pub const HOME: usize = 0;

/// A fault. Unless it says otherwise, it concerns the region with both the primary and the Raft leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    /// The region is lost: its links are cut, and all its processes are killed.
    Region,
    /// The same with the Raft leader in another region.
    RegionAlone,
    /// The region is lost while a report on the heir holds up its replay.
    Report,
    /// The same with the Raft leader in another region.
    ReportAlone,
    /// The heir's region is lost, with the Raft leader. In `sync` and `bounded`, its standby confirms the
    /// commits.
    Heir,
    /// The same with the Raft leader in another region.
    HeirAlone,
    /// All processes in the heir's region are stopped, with the Raft leader. The links stay.
    HeirFrozen,
    /// The same with the Raft leader in another region.
    HeirFrozenAlone,
    /// The primary's PostgreSQL is killed, with its postmaster and all backends.
    Postgres,
    /// The primary's agent is killed; PostgreSQL runs on.
    Agent,
    /// The Raft leader is killed.
    Leader,
    /// A planned switchover.
    Switchover,
}

impl Fault {
    pub fn words(self) -> &'static str {
        match self {
            Fault::Region => "region lost, with primary and Raft leader",
            Fault::RegionAlone => "region lost, the Raft leader elsewhere",
            Fault::Report => "region lost, a report on the heir",
            Fault::ReportAlone => "region lost, a report on the heir, leader elsewhere",
            Fault::Heir => "region of heir and Raft leader lost",
            Fault::HeirAlone => "region of heir lost, the Raft leader elsewhere",
            Fault::HeirFrozen => "region of heir and Raft leader frozen",
            Fault::HeirFrozenAlone => "region of heir frozen, the Raft leader elsewhere",
            Fault::Postgres => "PostgreSQL killed",
            Fault::Agent => "agent killed",
            Fault::Leader => "Raft leader killed",
            Fault::Switchover => "switchover",
        }
    }

    /// Whether another instance must be primary after the fault.
    pub fn moves_primary(self) -> bool {
        self != Fault::Leader && !self.concerns_heir()
    }

    /// Whether the heir's region fails, and not the primary's.
    fn concerns_heir(self) -> bool {
        matches!(self, Fault::Heir | Fault::HeirAlone | Fault::HeirFrozen | Fault::HeirFrozenAlone)
    }

    /// Whether a report holds up the replay of the heir at the fault.
    pub fn needs_report(self) -> bool {
        matches!(self, Fault::Report | Fault::ReportAlone)
    }

    pub fn kind(self) -> Kind {
        match self {
            Fault::Region | Fault::RegionAlone | Fault::Report | Fault::ReportAlone => Kind::KillRegion,
            Fault::Heir | Fault::HeirAlone => Kind::KillRegion,
            Fault::HeirFrozen | Fault::HeirFrozenAlone => Kind::FreezeRegion,
            Fault::Postgres => Kind::KillPostgres,
            Fault::Agent => Kind::KillAgent,
            Fault::Leader => Kind::KillNode,
            Fault::Switchover => Kind::Switchover,
        }
    }

    /// The region of the Raft leader at the fault.
    pub fn leader(self, heir: usize) -> usize {
        let is_with_heir =
            matches!(self, Fault::RegionAlone | Fault::ReportAlone | Fault::Heir | Fault::HeirFrozen);
        if is_with_heir { heir } else { HOME }
    }

    pub fn region(self, heir: usize) -> usize {
        if self.concerns_heir() { heir } else { HOME }
    }

    /// The longest acceptable write gap.
    pub fn limit(self) -> Duration {
        Duration::from_millis(match self {
            Fault::Postgres | Fault::Switchover => 400,
            // The normal time of one commit over the links to the clients, and some more for a busy machine.
            Fault::Leader => 200,
            // A region or an agent falls silent, and the others have to notice that.
            _ => 1000,
        })
    }

    pub async fn inject(self, cluster: &mut Cluster, heir: usize) -> anyhow::Result<Loss> {
        if self != Fault::Switchover {
            return cluster.inject(self.kind(), self.region(heir));
        }
        let at_ns = now_ns();
        cluster.switchover(heir).await?;
        Ok(Loss { at_ns, processes: 0 })
    }
}

/// Moves primary and Raft leader to the same region.
pub async fn bring_home(cluster: &Cluster, home: usize, limit: Duration) -> anyhow::Result<View> {
    arrange(cluster, home, home, limit).await
}

/// Moves primary and Raft leader to these regions. Returns when both are there at the same moment and nothing is
/// missing. On a busy machine, another node may lead again before the last standby streams.
pub async fn arrange(
    cluster: &Cluster,
    primary: usize,
    leader: usize,
    limit: Duration,
) -> anyhow::Result<View> {
    let admin = Admin::of(cluster)?;
    let at_home = async || {
        let view = admin.view().await?;
        if view.primary != Some(primary) {
            cluster.switchover(primary).await?;
        }
        if view.leader != Some(leader) {
            admin.transfer_leader(leader).await?;
        }
        let view = admin.view().await?;
        let home = view.primary == Some(primary) && view.leader == Some(leader);
        anyhow::ensure!(home && view.is_whole(), "not there yet: {view:?}");
        Ok(view)
    };
    wait::until("moving primary and Raft leader", limit, at_home).await
}
