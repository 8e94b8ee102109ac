//! The group as a subscriber. The apply worker of a primary commits the transactions of a publisher elsewhere,
//! as a part of all that the primary writes. It reports to the publisher what is flushed here, and the
//! publisher never sends that again.
//!
//! The gate holds each report back until the required standbys have flushed all WAL that existed when the
//! worker made it (`client/gate/fence/subscription.c`). The position here stands for the publisher's own.

use crate::clients::promised;
use crate::clock::MS;
use crate::invariants::HostId;
use crate::invariants::loss_is_accounted::Row;
use crate::world::World;
use regent_core::message::Role;
use regent_core::mutant::{self, Mutant};

/// How often a worker reports.
const EVERY: u64 = 50 * MS;

#[derive(Clone, Debug)]
pub struct Worker {
    /// The end of the WAL when the worker began. All before that was committed by others.
    began: u64,
    /// The oldest report that is held back: the flushed position in it, and the end of the WAL at that time.
    held: Option<(u64, u64)>,
}

impl World {
    /// The apply worker of a primary reports. It ends with the lease. The next one begins with a report and
    /// without a commit.
    pub(crate) fn report_to_publisher(&mut self, who: HostId) {
        let host = &mut self.hosts[who];
        if host.postgres.role != Role::Primary || host.postgres.stops() || host.open(self.now).is_none() {
            host.postgres.worker = None;
            return;
        }
        if host.postgres.hung || !self.now.is_multiple_of(EVERY) {
            return;
        }
        let confirmed = host.confirmed();
        let (flushed, end) = (host.postgres.flushed, host.postgres.lsn);
        let worker = host.postgres.worker.get_or_insert(Worker { began: end, held: None });
        let (report, needed) = *worker.held.get_or_insert((flushed, end));
        let own = report > worker.began;
        let rule = if own { Mutant::PublisherToldAtOnce } else { Mutant::NewWorkerTellsAtOnce };
        if confirmed < needed && !mutant::on(rule) {
            return;
        }
        worker.held = None;
        let slack = promised(host, self.raft.state.groups.get(&host.me.group));
        if let (Some(branch), Some(slack)) = (host.postgres.branch_before(report), slack) {
            let told = &mut self.invariants.groups[host.group].published;
            told.add(Row { branch, end: report }, slack, self.now);
        }
    }
}
