//! What the agent remembers of its data directory and of the stream of a standby.

use crate::agent::interface::Upstream;
use crate::ids::{Epoch, InstanceName, Lsn};
use crate::time::Time;

/// What has to happen before PostgreSQL can start as a standby.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) enum Directory {
    #[default]
    Usable,
    /// The standby could not follow.
    NeedsRewind,
    /// Too many rewinds have failed in a row.
    NeedsClone,
}

impl Directory {
    pub fn note_divergence(&mut self) {
        if *self == Directory::Usable {
            *self = Directory::NeedsRewind;
        }
    }

    /// One that could not be rewound is not trusted for a glimpse of a stream.
    pub fn note_stream(&mut self) {
        if *self == Directory::NeedsRewind {
            *self = Directory::Usable;
        }
    }
}

/// The stream from the upstream that a standby should follow.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) enum Stream {
    /// It is no standby, follows another instance, or still replays what it has.
    #[default]
    Absent,
    /// It asks for more and gets nothing. If it replays more, it gets WAL from elsewhere.
    Waiting {
        since: Time,
        replayed: Lsn,
    },
    Receiving {
        since: Time,
    },
}

impl Stream {
    /// The wait so far says nothing about the standby.
    pub fn forget_wait(&mut self) {
        if let Stream::Waiting { .. } = self {
            *self = Stream::Absent;
        }
    }
}

/// What has happened since PostgreSQL last ran. All of it ends with the next start.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct Downtime {
    /// It was stopped for a switchover or restart.
    pub is_planned: bool,
    /// The instance that has said that it has everything that is here.
    pub handed_to: Option<InstanceName>,
    /// The last search for lost WAL: the primary it compared with, and the epoch since which that is primary.
    pub searched: Option<(Upstream, Epoch)>,
    /// It was rewound or copied, and has to start as a standby, whatever it was before.
    pub is_rewound: bool,
}
