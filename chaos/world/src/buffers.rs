//! The WAL that an agent reads from other standbys while the primary is late.

use crate::invariants::HostId;
use crate::postgres::Shipped;
use crate::world::{Mail, World};
use regent_core::agent::{BUFFERED_WAL, Event};
use regent_core::ids::Lsn;
use regent_core::message::{Role, ToAgent};

impl World {
    /// Does what the agent's shell does for the buffer before a step.
    pub(crate) fn buffer_wal(&mut self, who: HostId, mail: &Mail) {
        if !self.settings.buffers_wal {
            return;
        }
        let is_late =
            matches!(mail, Mail::Agent(Event::Heard(_, ToAgent::Heard { is_primary_late: true, .. })));
        if self.hosts[who].agent.buffer_base().is_none() {
            self.hosts[who].postgres.buffered.clear();
        } else if is_late {
            for source in self.hosts[who].agent.buffer_sources() {
                let answer = self.read_wal(who, self.host_index(&source.instance));
                self.hosts[who].postgres.buffered.extend(answer);
            }
        }
        let end = self.buffered_end(who);
        self.hosts[who].agent.set_buffered(Lsn(end));
    }

    /// The timeline and the end of the WAL that another standby sends.
    fn read_wal(&self, who: HostId, from: HostId) -> Option<(u32, Shipped)> {
        let own = &self.hosts[who].postgres;
        let source = self.reachable(who, from)?;
        let is_same = source.system_id == own.system_id && source.history == own.history;
        if source.role != Role::Standby || source.hung || !is_same || source.flushed <= own.flushed {
            return None;
        }
        let (here, there) = (self.hosts[who].end, self.hosts[from].end);
        let at = self.now + self.links.delay(here, there) + self.links.delay(there, here);
        Some((own.timeline(), Shipped { at, lsn: source.flushed.min(own.flushed + BUFFERED_WAL) }))
    }

    fn buffered_end(&self, who: HostId) -> u64 {
        let own = &self.hosts[who].postgres;
        let arrived =
            own.buffered.iter().filter(|(timeline, wal)| *timeline == own.timeline() && wal.at <= self.now);
        arrived.map(|(_, wal)| wal.lsn).max().unwrap_or(0)
    }

    /// The first step of a promotion.
    pub(crate) fn append_buffered(&mut self, who: HostId) {
        let end = self.buffered_end(who);
        let postgres = &mut self.hosts[who].postgres;
        if postgres.role == Role::Standby {
            postgres.lsn = postgres.lsn.max(end);
        }
    }
}
