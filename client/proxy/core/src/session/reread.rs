//! A committed statement whose one row was lost goes to the next primary, whose gate reads that row instead of running
//! it (`reread.c`).
//!
//! The transaction stays [`Transaction::Committed`] until the answer is complete. In that state the statement is sent
//! at most once, only behind its receipt, and every failure is RG002.

use super::{Gate, Session, Transaction};
use crate::exchange::Exchange;
use crate::mutant::{self, Mutant};
use crate::statements::Step;

impl Session {
    /// Whether the client has yet to learn of a commit on a lost server.
    pub(super) fn has_committed(&self) -> bool {
        matches!(self.transaction, Transaction::Committed { .. })
    }

    /// Whether the next exchange that does anything needs the primary only for its result.
    pub fn wants_reread(&self) -> bool {
        self.transaction == (Transaction::Committed { is_in_block: false }) && self.row_receipt.is_some()
    }

    /// An older gate would take the receipt for a comment, and run the statement again.
    pub(super) fn can_reread(&self) -> bool {
        self.wants_reread() && (self.gate == Gate::ChecksDescriptions || mutant::on(Mutant::OldGateRereads))
    }

    pub(super) fn send_row_receipt(&mut self, exchange: &mut Exchange) {
        let text = format!("--regent.reread {}\0\0\0", self.row_receipt.take().unwrap_or_default());
        exchange.prepare(b"", text.as_bytes(), Step::Hidden, &mut self.to_server);
        exchange.displace(b"", &mut self.to_server);
    }
}
