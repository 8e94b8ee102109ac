//! A [parked](crate::parking) request belongs to a copy of its session.

use super::{Admission, Next, Outcome, Remains, Session, Transaction};
use crate::exchange::Ending;
use crate::position::Position;
use crate::{Side, Tier};

/// The candidate reads nothing while it waits, so all of it has to fit into the sockets.
const LONGEST_PARKED: usize = 32 << 10;

impl Session {
    pub fn last_commit(&self) -> Option<Position> {
        self.reports.last_commit
    }

    /// Whether the loss of its server would at most make it send its requests again.
    pub fn can_fork(&self) -> bool {
        self.is_pooled()
            && self.transaction == Transaction::Idle
            && self.side != Some(Side::Reader)
            && self.obstacle().is_none()
            && !self.holds_connection()
            && self.output().is_empty()
            && self.doubt().is_ok()
            && self.flights.iter().all(|exchange| exchange.copy.is_some())
    }

    /// The session as it would be if nothing in flight had committed, and it had then borrowed this connection. Its
    /// `to_server` has the handover and exactly one whole exchange, which PostgreSQL skips after an error.
    pub fn fork(&self, id: u64, remains: Remains, position: Position) -> Option<Session> {
        let mut copy = self.can_fork().then(|| self.clone())?;
        copy.lose().ok()?;
        copy.recover(Outcome::Absent, None).ok()?;
        let admission = Admission { is_open: false, position: Some(position), shown: None };
        let Next::Route(demand) = copy.forward(admission).ok()? else { return None };
        if demand.tier == Tier::Eventual || demand.after.is_some() || demand.is_failed {
            return None;
        }
        copy.borrow(Side::Primary, id, remains);
        copy.admit();
        copy.forward(admission).ok()?;
        let is_whole = copy.flights.len() == 1
            && !copy.handover.is_flushed
            && copy.flights.iter().all(|exchange| exchange.is_complete() && exchange.copy.is_some());
        (is_whole && copy.to_server.len() <= LONGEST_PARKED).then_some(copy)
    }

    /// Whether a server that skips what is in flight still waits for a `Sync`.
    pub fn lacks_sync(&self) -> bool {
        self.flights.back().is_some_and(|exchange| exchange.ending != Ending::Sync)
    }
}
