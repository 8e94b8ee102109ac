//! Lost WAL: the end of a log that only one instance has after a change of primary. The agent of that
//! instance keeps it aside. The history records it with the change of primary, for operators. Only one
//! decision depends on it: no instance is rewound before its lost WAL is kept and known durably (`agent`).

use crate::ids::{Epoch, InstanceName, Lsn};
use serde::{Deserialize, Serialize};

/// How many pieces of lost WAL the history keeps for one change of primary. A group has far fewer instances.
pub const TAILS_KEPT: usize = 64;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Tail {
    pub instance: InstanceName,
    /// The epoch of the primary that its instance returned to. The history records it with that change of
    /// primary.
    pub epoch: Epoch,
    /// The timeline on which it ends.
    pub timeline: u32,
    /// Where it departs from the history of the group.
    pub from: Lsn,
    /// The end of its last complete record.
    pub to: Lsn,
    /// How many transactions were committed in it.
    pub commits: u64,
    /// The directory that contains it, on the machine of its instance.
    pub kept: String,
    /// When the agent found it, by its wall clock; for display only.
    pub found_unix_ms: u64,
}

impl Tail {
    /// Whether both are the same piece. An instance departs from a timeline at one position only once.
    pub fn is(&self, other: &Tail) -> bool {
        (&self.instance, self.timeline, self.from) == (&other.instance, other.timeline, other.from)
    }

    pub fn bytes(&self) -> u64 {
        self.to.0.saturating_sub(self.from.0)
    }
}
