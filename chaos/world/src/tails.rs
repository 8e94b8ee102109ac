//! Lost WAL. An agent looks for it before a rewind, and the world judges after the rewind whether it was
//! kept.

use crate::invariants::{HostId, Theorem};
use crate::postgres::Postgres;
use crate::world::{NodeIndex, World};
use regent_core::agent::Event;
use regent_core::ids::{Epoch, GroupName, Lsn};
use regent_core::log::tail::Tail;
use regent_core::message::ToAgent;

/// A range of WAL that another server does not have: the timeline that it ends on, its start, its end.
pub type Part = (u32, u64, u64);

impl Postgres {
    /// The WAL that this server has and `other` does not have. An unfinished copy has only WAL of its source.
    pub fn beyond(&self, other: &Postgres) -> Option<Part> {
        if self.lacks.is_some() {
            return None;
        }
        let common = self.history.iter().zip(&other.history).take_while(|(own, its)| own == its).count();
        let starts = [self.history.get(common), other.history.get(common)];
        let fork = starts.into_iter().flatten().map(|branch| branch.start).min()?;
        (self.lsn > fork).then_some((self.timeline(), fork, self.lsn))
    }
}

impl World {
    /// An agent has looked for WAL that only its PostgreSQL has.
    pub(crate) fn keep(&mut self, who: HostId, epoch: Epoch, source: Option<&Postgres>) {
        let host = &self.hosts[who];
        let Some((timeline, from, to)) = source.and_then(|source| host.postgres.beyond(source)) else {
            return;
        };
        let instance = host.me.instance.clone();
        let (from, to, kept) = (Lsn(from), Lsn(to), format!("lost/{timeline}"));
        let commits = (to.0 - from.0) / 1_000;
        let tail = Tail { instance, epoch, timeline, from, to, commits, kept, found_unix_ms: 0 };
        self.mail_host(who, Event::Kept(tail));
    }

    /// A rewind or a clone has replaced the old data. The WAL that only this data had must have been kept
    /// before, and durably noted.
    pub(crate) fn judge_replaced(&mut self, who: HostId, gone: Option<Part>) {
        let Some((timeline, from, to)) = gone else { return };
        let host = &self.hosts[who];
        let kept = host.kept.contains(&(timeline, to));
        self.invariants.found.demand(Theorem::LossIsAccounted, kept, |names| {
            format!("{} lost its timeline {timeline} from {from} to {to}, and no agent kept it", names[who])
        });
    }

    /// A node learns of lost WAL. The leader records it in the log, and the agent is told once it is
    /// recorded.
    pub(crate) fn tail_told(&mut self, at: NodeIndex, group: GroupName, tail: Tail) {
        let now = self.local(at);
        let peer = &mut self.nodes[at];
        if !peer.state.groups.get(&group).is_some_and(|known| known.knows_tail(&tail)) {
            return peer.view.tail(&group, tail, now);
        }
        let who = self.host_index(&tail.instance);
        self.tell_agent(at, who, ToAgent::TailRecorded { group, timeline: tail.timeline, from: tail.from });
    }
}
