//! How agents see whether a primary serves its clients. The agent asks the primary for an answer, and keeps
//! one test commit at a time under way. It also reads what the gate reports of clients' commits.
//!
//! A test commit takes as long as any commit. It waits while PostgreSQL hangs or its disk is stuck, and a
//! closed gate refuses it. A server that serves its clients may still refuse the agent's login or its test commit.

use crate::clock::MS;
use crate::invariants::HostId;
use crate::world::World;
use regent_core::agent::{Answer, Event, PROBE_TIMEOUT, Probe};
use regent_core::message::Role;

/// How often a probe begins, unless the one before it takes longer.
const EVERY: u64 = 500 * MS;
/// How often the gate's report is read.
const TOLD: u64 = 100 * MS;
/// How often a probe under way is looked at: together with PostgreSQL.
const LOOK: u64 = 50 * MS;

impl World {
    /// Begins, continues or ends the probe of a primary.
    pub(crate) fn probe(&mut self, who: HostId) {
        let now = self.now;
        let host = &mut self.hosts[who];
        if host.postgres.role != Role::Primary || !host.process.up {
            host.probing = None;
            return;
        }
        if !now.is_multiple_of(LOOK) {
            return;
        }
        if now.is_multiple_of(TOLD) {
            let host = &mut self.hosts[who];
            let (flushed, waiting) =
                (host.clock.read(host.postgres.flushed_commit), host.postgres.committing > 0);
            self.mail_host(who, Event::Commits { flushed, waiting });
        }
        let host = &mut self.hosts[who];
        if now.is_multiple_of(EVERY) && !host.postgres.hung && !host.postgres.stops() {
            let answer = if host.postgres.locks_out {
                Answer::LockedOut("password missing".to_owned())
            } else {
                Answer::Answered
            };
            let answered = Event::Answered { began: host.clock.read(now), answer };
            self.mail_host(who, answered);
        }
        let host = &mut self.hosts[who];
        if let Some(began) = host.probing.filter(|began| now > *began + host.postgres.commit_takes) {
            let open = host.open(now).is_some();
            let probe = match (host.postgres.hung || host.postgres.stops(), open, host.postgres.disk_stuck) {
                (true, ..) => return,
                _ if host.postgres.denies_tests => Probe::Denied("permission denied".to_owned()),
                (_, true, true) => return,
                (_, false, _) => Probe::Barred,
                _ => Probe::Committed(host.postgres.files.clone()),
            };
            host.probing = None;
            let began = host.clock.read(began);
            self.mail_host(who, Event::Probed { began, probe });
        }
        let host = &mut self.hosts[who];
        if host.probing.is_none() && now >= host.probe_due && !host.postgres.locks_out {
            (host.probing, host.probe_due) = (Some(now), now + EVERY);
        }
    }

    /// Judges whether a primary commits nothing although it could. It could if its gate is open, its agent
    /// works, and another instance can take over.
    pub(crate) fn judge_pulse(&mut self, who: HostId) {
        let host = &self.hosts[who];
        let (is_hung, is_stalled) =
            (host.postgres.hung, host.postgres.disk_stuck && host.postgres.committing > 0);
        let works = host.process.up && !host.process.frozen && !host.process.disk_stuck;
        let heirs = host.agent.group().is_some_and(|group| !group.succession.is_empty());
        let open = host.postgres.role == Role::Primary && host.open(self.now).is_some();
        let allowed = u64::try_from(PROBE_TIMEOUT.as_nanos()).expect("a short time");
        let (judged, found) = self.invariants.of(host.group);
        let could_commit = works && heirs && open;
        judged.hung.looked_at(who, is_hung && could_commit, allowed, found);
        // A server that answers gets twice the time: its disk may continue.
        judged.hung.looked_at(who, is_stalled && could_commit, 2 * allowed, found);
    }
}
