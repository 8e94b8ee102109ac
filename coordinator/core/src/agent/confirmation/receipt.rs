//! How much of a standby's report counts as confirmed.

use crate::ids::Lsn;

/// The positions that a primary has for one stream.
#[derive(Clone, Copy, Debug)]
pub struct Receipt {
    pub sent: Lsn,
    pub flushed: Lsn,
    pub replayed: Lsn,
}

impl Receipt {
    /// How far the standby has the WAL of this primary. One that reports more than was sent to it has this WAL from
    /// elsewhere. It has diverged, and confirms nothing.
    ///
    /// The report may also be from before the promotion of this primary, and cover WAL that is void now. So only what
    /// the standby has replayed counts, until it has replayed a record of the new timeline.
    /// Rule "Earlier reports confirm no new commit" in `docs/internals/protocol.md`.
    pub fn confirmed(self, promoted_at: Option<Lsn>) -> Option<Lsn> {
        let Receipt { sent, flushed, replayed } = self;
        if flushed.max(replayed) > sent {
            return None;
        }
        match promoted_at {
            Some(promotion) if replayed <= promotion => Some(flushed.min(replayed)),
            _ => Some(flushed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_from_before_a_promotion_count_up_to_what_was_replayed() {
        // Where the primary was promoted; sent, flushed and replayed; what counts.
        let table = [
            (None, [300, 300, 100], Some(300)),
            (None, [200, 300, 100], None),
            (Some(100), [300, 300, 100], Some(100)),
            (Some(100), [300, 300, 101], Some(300)),
            // It has replayed records that the primary lacks.
            (Some(100), [200, 200, 250], None),
        ];
        for (promoted_at, positions, counts) in table {
            let [sent, flushed, replayed] = positions.map(Lsn);
            let confirmed = Receipt { sent, flushed, replayed }.confirmed(promoted_at.map(Lsn));
            assert_eq!(confirmed, counts.map(Lsn), "{promoted_at:?}, {positions:?}");
        }
    }
}
