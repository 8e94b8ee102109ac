//! The faults of a race. They are the same for all contestants, and always hit the primary's region.

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use crate::cluster::faults::Kind;

/// The region of the primary when a trial begins.
pub const HOME: usize = 0;
/// The region of the coordinator's leader, if it must not be at home.
pub const ELSEWHERE: usize = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    /// The region is cut off and all its processes are killed, with the coordinator's leader.
    Region,
    /// The region is cut off and all its processes are killed; the coordinator's leader is in another region.
    RegionAlone,
    /// All processes of the region are stopped for a minute, and then continue.
    Frozen,
    /// The agent beside PostgreSQL is killed; PostgreSQL runs on.
    Agent,
    /// The region is cut off; its processes run on, and a session there continues to write.
    Cut,
    /// All processes of PostgreSQL are stopped; everything else runs on.
    Hung,
    /// A planned switchover.
    Switchover,
}

impl Fault {
    pub fn words(self) -> &'static str {
        match self {
            Fault::Region => "region killed, the coordinator's leader in it",
            Fault::RegionAlone => "region killed, the coordinator's leader elsewhere",
            Fault::Frozen => "region frozen for 60 s, then resumed",
            Fault::Agent => "agent killed",
            Fault::Cut => "region cut off, an open session in it writing",
            Fault::Hung => "PostgreSQL hung",
            Fault::Switchover => "planned switchover",
        }
    }

    pub fn kind(self) -> Kind {
        match self {
            Fault::Region | Fault::RegionAlone => Kind::KillRegion,
            Fault::Frozen => Kind::FreezeRegion,
            Fault::Agent => Kind::KillAgent,
            Fault::Cut => Kind::Cut,
            Fault::Hung => Kind::FreezePostgres,
            Fault::Switchover => Kind::Switchover,
        }
    }

    /// The region in which the coordinator's leader must be, if it can be moved.
    pub fn leader(self) -> usize {
        if self == Fault::RegionAlone { ELSEWHERE } else { HOME }
    }

    /// Whether every process in the region is killed.
    pub fn kills_region(self) -> bool {
        self.kind() == Kind::KillRegion
    }

    /// Whether writes may continue at the same primary.
    pub fn may_change_nothing(self) -> bool {
        self == Fault::Agent
    }
}
