//! While the primary is late, a standby that may be promoted reads the WAL that only other standbys have into memory.
//! Its promotion appends that WAL to its own.
//! Rule "An heir buffers what its standbys have" in `docs/internals/protocol/availability.md`.

use super::interface::Upstream;
use super::{Agent, STANDBYS_WITH_SPARES};
use crate::ids::{InstanceName, Lsn};
use crate::log::tags::{is_edge, never_promoted};
use crate::message::Role;
use crate::mutant::{self, Mutant};

/// The most WAL that is buffered from one standby, in bytes.
pub const BUFFERED_WAL: u64 = 1 << 20;

/// The end of a standby's flushed WAL, which a buffer continues.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BufferBase {
    pub system_id: u64,
    pub timeline: u32,
    pub flushed: Lsn,
    /// The size of a WAL file, in bytes.
    pub segment: Option<u64>,
}

impl Agent {
    /// The standbys to stay connected to, because a login takes longer than the silence of a primary.
    pub fn buffer_sources(&self) -> Vec<Upstream> {
        let (Some(group), Some(primary)) = (self.group(), self.decisions.primary()) else {
            return Vec::new();
        };
        let me = self.decisions.me();
        let others =
            group.instances.keys().filter(|name| !group.succession.contains(name) && !is_edge(group, name));
        let standbys: Vec<&InstanceName> = group
            .succession
            .iter()
            .chain(others)
            .filter(|name| **name != primary.instance && Some(*name) != group.primary.as_ref())
            .take(STANDBYS_WITH_SPARES)
            .collect();
        if self.postgres.seen().role != Role::Standby || never_promoted(group, me) || !standbys.contains(&me)
        {
            return Vec::new();
        }
        standbys
            .into_iter()
            .filter(|name| *name != me)
            .filter_map(|name| self.decisions.locate(name))
            .collect()
    }

    /// What a buffer may continue. With `None` the caller must drop its buffer: once another instance was chosen to
    /// end this timeline, the rest of it may be commits that the group has discarded.
    pub fn buffer_base(&self) -> Option<BufferBase> {
        let seen = self.postgres.seen();
        let timeline = seen.position.timeline;
        let has_ended =
            self.decisions.primary().is_some() && self.timeline().is_some_and(|newest| newest > timeline);
        if seen.role != Role::Standby || has_ended || mutant::on(Mutant::HeirBuffersNothing) {
            return None;
        }
        let system_id = seen.system_id?;
        Some(BufferBase { system_id, timeline, flushed: seen.position.flushed, segment: seen.wal_segment })
    }

    /// Sets the end of the buffered WAL, or 0 for none. An heir does not fetch what its promotion will append.
    pub fn set_buffered(&mut self, end: Lsn) {
        self.gathering.set_buffered(end);
    }
}
