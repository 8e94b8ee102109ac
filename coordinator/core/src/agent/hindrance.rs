//! What keeps an instance from its work, one variant for each kind, with what is known of it.
//!
//! Reports carry each as a [`Trouble`]. Any of them costs the instance its place in the succession. A message that
//! shall cost nothing belongs in [`Observation::warnings`].

use super::decisions::Decisions;
use super::interface::Observation;
use crate::fitness::Trouble;
use crate::ids::{InstanceName, WAL_SEGMENT};
use crate::message::Role;
use crate::mutant::{self, Mutant};
use crate::status::ProblemKind;
use std::fmt;
use std::time::Duration;

/// The free disk space, in bytes, that a standby needs for a promotion beside that for two WAL files. A
/// promotion begins with a new one, and a primary without room for the next would not last. The agent writes
/// as well.
const PROMOTION_ROOM: u64 = 32 << 20;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) enum Hindrance {
    /// The data directory holds another database than the group's.
    OtherDatabase {
        /// The system identifier of the group's database.
        expected: u64,
        got: u64,
    },
    /// The directory cannot be rewound, and `on_rewind_failure` is `halt`.
    Halted {
        /// The error of the last attempt. `None` if the directory was half rewound before.
        why: Option<String>,
    },
    /// The shell cannot use the data directory or the agent's record, or gets no answer from PostgreSQL:
    /// [`Observation::trouble`].
    Observed {
        why: String,
    },
    TaskFailed {
        why: String,
    },
    /// In `quorum`, the heir does not know yet whether others have commits that it lacks.
    PositionsMissing {
        /// How many positions it still needs.
        needed: usize,
        /// The standbys that have not reported theirs.
        silent: Vec<InstanceName>,
    },
    /// In `quorum`, the heir fetches commits that it lacks.
    Behind {
        fetches_from: InstanceName,
    },
    /// The disk has no room for a promotion. Both fields are in bytes.
    DiskFull {
        left: u64,
        needed: u64,
    },
    /// The primary stepped down because its PostgreSQL hangs, and PostgreSQL has not stopped yet.
    Hung {
        patience: Duration,
    },
    /// PostgreSQL refuses the agent's login, or a statement that it needs. `why` has the remedy, if one is known.
    LockedOut {
        why: String,
    },
    /// PostgreSQL breaks the agent's connection, or refuses it for another reason.
    Unanswered {
        why: String,
    },
    ProbeFailed {
        why: String,
    },
}

impl fmt::Display for Hindrance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Hindrance::OtherDatabase { expected, got } => write!(
                f,
                "the data directory holds another database: expected system identifier {expected}, got \
                 {got}; it is left untouched: point data_dir elsewhere, or move it aside"
            ),
            // A long error is cut off at its end, so the advice comes first.
            Hindrance::Halted { why } => write!(
                f,
                "halted, as on_rewind_failure says: to have the database copied and the present directory \
                 moved aside, start the agent with on_rewind_failure = \"clone\". The directory cannot be \
                 rewound: {}",
                why.as_deref().unwrap_or("an earlier rewind did not finish")
            ),
            Hindrance::Observed { why } | Hindrance::TaskFailed { why } => f.write_str(why),
            Hindrance::PositionsMissing { needed, silent } => {
                let names: Vec<&str> = silent.iter().map(InstanceName::as_str).collect();
                let which = if names.len() == *needed {
                    names.join(" and ")
                } else {
                    format!("{needed} of {}", names.join(", "))
                };
                write!(f, "it waits for the positions of {which}, which may have commits that it lacks")
            }
            Hindrance::Behind { fetches_from } => {
                write!(f, "it fetches the WAL that it lacks from {fetches_from}")
            }
            Hindrance::DiskFull { left, needed } => {
                write!(f, "its disk has {} MiB left, a promotion needs {}", left >> 20, needed >> 20)
            }
            Hindrance::Hung { patience } => write!(
                f,
                "PostgreSQL did not serve its clients for {} ms, and is being stopped",
                patience.as_millis()
            ),
            Hindrance::LockedOut { why } => {
                write!(f, "PostgreSQL refuses the agent's login or a statement: {why}")
            }
            Hindrance::Unanswered { why } => write!(f, "PostgreSQL does not answer: {why}"),
            Hindrance::ProbeFailed { why } => write!(f, "a write probe failed: {why}"),
        }
    }
}

impl Hindrance {
    fn kind(&self) -> ProblemKind {
        match self {
            Hindrance::OtherDatabase { .. } => ProblemKind::OtherDatabase,
            Hindrance::Halted { .. } => ProblemKind::Halted,
            Hindrance::Observed { .. } => ProblemKind::Obstructed,
            Hindrance::TaskFailed { .. } => ProblemKind::TaskFailed,
            Hindrance::PositionsMissing { .. } => ProblemKind::PositionsMissing,
            Hindrance::Behind { .. } => ProblemKind::HeirBehind,
            Hindrance::DiskFull { .. } => ProblemKind::DiskFull,
            Hindrance::Hung { .. } => ProblemKind::PostgresHung,
            Hindrance::LockedOut { .. } => ProblemKind::AgentLockedOut,
            Hindrance::Unanswered { .. } => ProblemKind::PostgresUnanswered,
            Hindrance::ProbeFailed { .. } => ProblemKind::ProbeFailed,
        }
    }
}

impl From<&Hindrance> for Trouble {
    fn from(hindrance: &Hindrance) -> Trouble {
        Trouble::new(hindrance.kind(), hindrance.to_string())
    }
}

/// Whether the disk of a standby has no room for a promotion, which begins with a new WAL file. Disks of one
/// size with the same database on them fill at the same time. Then a primary that still commits must not be
/// replaced by a standby that cannot commit. Outside of `async`, only standbys that confirm commits are
/// heirs, and their disks take WAL.
pub(super) fn disk_full(seen: &Observation, decisions: &Decisions) -> Option<Hindrance> {
    let left = seen.room?;
    let group = decisions.group().filter(|group| !group.terms.mode.succession_needs_offer())?;
    // WAL files come and go, and the succession must not change with each. So a member may have less room
    // than a newcomer.
    let member = group.succession.contains(decisions.me());
    let room = 2 * seen.wal_segment.unwrap_or(WAL_SEGMENT) + PROMOTION_ROOM;
    let needed = if member { room } else { room * 2 };
    let full = seen.role == Role::Standby && left < needed && !mutant::on(Mutant::FullHeirNamed);
    full.then_some(Hindrance::DiskFull { left, needed })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of earlier releases judge by the text alone, so none may be empty.
    #[test]
    fn every_hindrance_has_a_text_that_reads_as_a_sentence() {
        let why = || "no space left".to_owned();
        let name = |name: &str| InstanceName::new(name).unwrap();
        for (hindrance, end) in [
            (Hindrance::OtherDatabase { expected: 1, got: 2 }, "point data_dir elsewhere, or move it aside"),
            (Hindrance::Halted { why: Some(why()) }, "The directory cannot be rewound: no space left"),
            (Hindrance::Halted { why: None }, "cannot be rewound: an earlier rewind did not finish"),
            (Hindrance::Observed { why: why() }, "no space left"),
            (Hindrance::TaskFailed { why: why() }, "no space left"),
            (
                Hindrance::PositionsMissing { needed: 1, silent: vec![name("c"), name("d")] },
                "it waits for the positions of 1 of c, d, which may have commits that it lacks",
            ),
            (
                Hindrance::PositionsMissing { needed: 1, silent: vec![name("c")] },
                "it waits for the positions of c, which may have commits that it lacks",
            ),
            (Hindrance::Behind { fetches_from: name("c") }, "it fetches the WAL that it lacks from c"),
            (
                Hindrance::DiskFull { left: 40 << 20, needed: 64 << 20 },
                "its disk has 40 MiB left, a promotion needs 64",
            ),
            (
                Hindrance::Hung { patience: Duration::from_millis(1750) },
                "PostgreSQL did not serve its clients for 1750 ms, and is being stopped",
            ),
            (Hindrance::LockedOut { why: why() }, "refuses the agent's login or a statement: no space left"),
            (Hindrance::Unanswered { why: why() }, "PostgreSQL does not answer: no space left"),
            (Hindrance::ProbeFailed { why: why() }, "a write probe failed: no space left"),
        ] {
            let trouble = Trouble::from(&hindrance);
            assert!(trouble.detail.ends_with(end), "{trouble}");
            assert_ne!(trouble.kind, ProblemKind::Other);
        }
    }
}
