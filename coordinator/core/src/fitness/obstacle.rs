//! Why an instance cannot take over.

use super::doubt::Doubt;
use super::trouble::{Trouble, in_words};
use crate::ids::{Epoch, GroupName, InstanceName, RegionName};
use crate::log::state::Rejected;
use crate::message::Role;
use crate::postgres::setup::TooLow;
use std::fmt;

/// Why an instance may not be chosen. The table in `fitness/mod.rs` says for which purpose it counts. The text is a
/// clause that can follow the name of the instance and a colon.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Obstacle {
    IsPrimary,
    /// It is being removed from its group. It stays an heir until another standby has taken its place in the
    /// succession, but no switchover goes to it.
    Leaving,
    /// An operator has it stopped. Until another standby has taken its place, it stays an heir as well.
    StaysStopped {
        group: GroupName,
        instance: InstanceName,
    },
    /// Its group is paused. It stays an heir, and could take over otherwise.
    GroupPaused(GroupName),
    NeverPromoted,
    Silent,
    /// Its agent reports this.
    Troubled(Vec<Trouble>),
    /// In a vote: its agent says that it could not take over at once.
    NotReady,
    /// In a vote: its agent will not act on the epochs up to this one.
    Declined {
        up_to: Epoch,
    },
    /// Its PostgreSQL does not run as a standby.
    NoStandby(Role),
    /// Its PostgreSQL accepts no connection yet, and its agent reports this progress.
    Recovering(String),
    OtherDatabase,
    GateNotArmed,
    IgnoresDurability,
    /// Its replay has stopped for good, because these parameters are too low.
    Stuck(Vec<TooLow>),
    /// It receives through this standby, and the mode needs its confirmations.
    ConfirmsNothing {
        through: InstanceName,
    },
    /// It receives through this standby, which has not turned to the present primary.
    UpstreamNotTurned {
        through: InstanceName,
        /// The epoch of the present primary.
        epoch: Epoch,
    },
    NotTurned {
        /// The epoch of the present primary.
        epoch: Epoch,
    },
    NoStream {
        /// It has all WAL that the primary has reported.
        has_all_wal: bool,
    },
    OldTimeline {
        ours: u32,
        /// The timeline of the primary.
        theirs: u32,
    },
    Behind {
        bytes: u64,
        allowed: u64,
    },
    Drained(RegionName),
    /// The mode needs confirmations, and the primary has chosen other standbys for them.
    NotChosen,
    /// In a switchover: the leader has not put it into the succession yet.
    NotInSuccession,
    /// In a switchover: the primary could not see whether it has everything.
    Unseen {
        through: InstanceName,
    },
    /// In a switchover: replaying all this would be a part of the pause.
    ReplaysLong {
        bytes: u64,
        allowed: u64,
    },
    /// It can take over, but something would not work then.
    Doubtful(Doubt),
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Obstacle::IsPrimary => f.write_str("it is the primary"),
            Obstacle::Leaving => f.write_str("it is being removed"),
            Obstacle::StaysStopped { group, instance } => {
                write!(f, "it stays stopped until `regent instance start {group} {instance}`")
            }
            Obstacle::GroupPaused(group) => fmt::Display::fmt(&Rejected::Paused(group.clone()), f),
            Obstacle::NeverPromoted => f.write_str("it is tagged no_promote"),
            Obstacle::Silent => f.write_str("it does not report"),
            Obstacle::Troubled(troubles) => f.write_str(&in_words(troubles)),
            Obstacle::NotReady => f.write_str("it is not ready to take over"),
            Obstacle::Declined { up_to } => write!(f, "it has declined all epochs up to {up_to}"),
            Obstacle::NoStandby(role) => write!(f, "its PostgreSQL is {role}"),
            Obstacle::Recovering(progress) => write!(f, "it is {progress}"),
            Obstacle::OtherDatabase => f.write_str("it holds another database"),
            Obstacle::GateNotArmed => f.write_str("its gate is not armed"),
            Obstacle::IgnoresDurability => f.write_str(
                "its agent or gate would ignore regent.durability: upgrade both, and restart its PostgreSQL",
            ),
            Obstacle::Stuck(too_low) => {
                let all: Vec<String> = too_low.iter().map(ToString::to_string).collect();
                write!(
                    f,
                    "its replay has stopped until it is restarted with higher parameters: {}",
                    all.join("; ")
                )
            }
            Obstacle::ConfirmsNothing { through } => {
                write!(f, "it receives from {through}, so the primary does not see it confirm commits")
            }
            Obstacle::UpstreamNotTurned { through, epoch } => {
                write!(
                    f,
                    "it receives from {through}, which has not followed the primary of epoch {epoch} yet"
                )
            }
            Obstacle::NotTurned { epoch } => {
                write!(f, "it has not followed the primary of epoch {epoch} yet")
            }
            Obstacle::NoStream { .. } => f.write_str("it does not stream"),
            Obstacle::OldTimeline { ours, theirs } => {
                write!(f, "it is still on timeline {ours}, and the primary on {theirs}")
            }
            Obstacle::Behind { bytes, allowed } => {
                write!(f, "it is {bytes} bytes behind, and at most {allowed} are allowed")
            }
            Obstacle::Drained(region) => {
                write!(f, "it is in region {region}, which is drained; `regent undrain {region}` ends that")
            }
            Obstacle::NotChosen => f.write_str("it does not confirm commits"),
            Obstacle::NotInSuccession => {
                f.write_str("it is not a failover candidate yet; try again in a moment")
            }
            Obstacle::Unseen { through } => {
                write!(f, "it receives from {through}, so the primary could not see whether it has all WAL")
            }
            Obstacle::ReplaysLong { bytes, allowed } => {
                write!(f, "it has {bytes} bytes to replay, and at most {allowed} are allowed")
            }
            Obstacle::Doubtful(doubt) => fmt::Display::fmt(doubt, f),
        }
    }
}
