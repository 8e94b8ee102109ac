//! Which group takes writes while a database moves from one to another.
//!
//! The log has the phase in both groups. [`Door`] turns it into a word of the lease file, and the gate obeys that. Rows are
//! moved by PostgreSQL, under the agent of the target's primary. `docs/internals/protocol/migration.md` has the argument.

mod door;

pub use door::Door;

use crate::ids::{Epoch, GroupName, InstanceName, Revision};
use crate::log::state::Group;
use crate::majority::quorum::is_majority;
use crate::message::Standing;
use crate::mutant::{self, Mutant};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// After this time the Raft leader calls a switch off. Proxies hold their sessions for 5 s.
pub const LONGEST_SWITCH: Duration = Duration::from_millis(3500);

/// The last migration of a group. It stays after its end.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Migration {
    /// Tells the migrations into one target apart.
    pub id: u64,
    /// `None` for a foreign server.
    pub source: Option<GroupName>,
    pub target: GroupName,
    pub phase: Phase,
    /// The revision of this group at which the phase began.
    pub since: Revision,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// The target copies the source, or follows it.
    Following,
    CuttingOver,
    CutOver,
    RollingBack,
    Finished,
    Cancelled,
    RolledBack,
    /// Only for a group that was left closed: it takes writes again.
    Released,
}

/// Whose commits a gate lets pass. The numbers are those of the lease file.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Writers {
    All = 0,
    /// All, but no change of the schema.
    RowsOnly = 1,
    /// The same, while proxies begin no further transaction.
    Last = 2,
    /// Only the migration itself.
    None = 3,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    Begin {
        source: Option<GroupName>,
    },
    /// Changes nothing. The state after it is the newest.
    Look,
    /// The same, but calls off a switch that is under way.
    Resume,
    /// Closes the side that takes writes. In all steps, `since` is that of the target.
    Fence {
        since: Revision,
    },
    /// Opens the other side.
    Decide {
        since: Revision,
        proof: Proof,
    },
    CallOff {
        since: Revision,
    },
    Finish,
    Cancel,
    Release,
}

/// What the target's agent has seen in a switch. The members of a foreign side are zero or empty.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Proof {
    /// The epoch of the primary that was closed, and whose last commits have arrived.
    pub closed: Epoch,
    /// The epoch of the primary at which they have arrived.
    pub opening: Epoch,
    /// Its standbys that have flushed them.
    pub complete: BTreeSet<InstanceName>,
}

/// Where the name of a group leads its proxies, DNS records and watchers.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Route {
    pub serving: GroupName,
    /// The group that may take over from that one.
    pub partner: Option<GroupName>,
    /// Added to the epochs of `serving`, so that those of the name never fall.
    pub shift: u64,
    /// The name's epoch when `serving` took over.
    pub first: Epoch,
    /// Rises with every change.
    pub version: u64,
}

impl Migration {
    pub fn new(id: u64, source: Option<GroupName>, target: GroupName, phase: Phase, since: Revision) -> Self {
        Migration { id, source, target, phase, since }
    }

    pub fn groups(&self) -> impl Iterator<Item = &GroupName> {
        self.source.iter().chain([&self.target])
    }

    /// The side that a switch closes, and the one that it opens.
    pub fn sides(&self) -> (Option<&GroupName>, Option<&GroupName>) {
        match self.phase {
            Phase::Following | Phase::CuttingOver => (self.source.as_ref(), Some(&self.target)),
            _ => (Some(&self.target), self.source.as_ref()),
        }
    }
}

impl Phase {
    pub const ALL: [Phase; 8] = [
        Phase::Following,
        Phase::CuttingOver,
        Phase::CutOver,
        Phase::RollingBack,
        Phase::Finished,
        Phase::Cancelled,
        Phase::RolledBack,
        Phase::Released,
    ];

    pub fn is_active(self) -> bool {
        matches!(self, Phase::Following | Phase::CutOver) || self.is_switch()
    }

    pub fn is_switch(self) -> bool {
        matches!(self, Phase::CuttingOver | Phase::RollingBack)
    }

    pub fn word(self) -> &'static str {
        match self {
            Phase::Following => "following",
            Phase::CuttingOver => "cutting over",
            Phase::CutOver => "cut over",
            Phase::RollingBack => "rolling back",
            Phase::Finished => "finished",
            Phase::Cancelled => "cancelled",
            Phase::RolledBack => "rolled back",
            Phase::Released => "released",
        }
    }

    /// For the source, and for the target.
    fn writers(self) -> [Writers; 2] {
        match self {
            Phase::Following => [Writers::RowsOnly, Writers::None],
            Phase::CuttingOver => [Writers::Last, Writers::None],
            Phase::CutOver => [Writers::None, Writers::RowsOnly],
            Phase::RollingBack => [Writers::None, Writers::Last],
            Phase::Finished => [Writers::None, Writers::All],
            Phase::Cancelled | Phase::RolledBack => [Writers::All, Writers::None],
            Phase::Released => [Writers::All, Writers::All],
        }
    }
}

impl Route {
    pub fn new(
        serving: GroupName,
        partner: Option<GroupName>,
        shift: u64,
        first: Epoch,
        version: u64,
    ) -> Route {
        Route { serving, partner, shift, first, version }
    }

    /// The name's epoch for one of `serving`.
    pub fn shown(&self, epoch: Epoch) -> Epoch {
        Epoch(epoch.0 + self.shift)
    }
}

impl Group {
    pub fn writers(&self) -> Writers {
        let Some(migration) = &self.migration else { return Writers::All };
        migration.phase.writers()[usize::from(migration.target == self.name)]
    }

    pub fn active_migration(&self) -> Option<&Migration> {
        self.migration.as_deref().filter(|migration| migration.phase.is_active())
    }

    /// Whether every primary after this epoch will know the present phase before it opens its gate.
    /// Rule "A majority knows the fence" in `docs/internals/protocol/migration.md`.
    pub fn is_phase_known<'a>(&self, epoch: Epoch, told: impl Iterator<Item = &'a Standing>) -> bool {
        let Some(migration) = &self.migration else { return false };
        let informed = told.filter(|standing| {
            (standing.revision >= migration.since || mutant::on(Mutant::FenceUnknownToWitnesses))
                && (standing.floor <= epoch || mutant::on(Mutant::FenceAfterVote))
        });
        let witnesses: Vec<_> = informed.map(|standing| standing.witness).collect();
        is_majority(&self.electorate, &witnesses)
    }
}
