//! The server's replies to the messages about prepared statements. The client sees only those to its own.

use super::Session;
use crate::description::Description;
use crate::frame::message;
use crate::mutant::{self, Mutant};
use crate::statements::Step;

/// PostgreSQL's own error. Drivers look at its routine name, and then prepare the statement again.
pub(super) fn changed_result_type() -> Vec<u8> {
    message(
        b'E',
        &[b"SERROR\0VERROR\0C0A000\0Mcached plan must not change result type\0RRevalidateCachedQuery\0\0"],
    )
}

impl Session {
    /// Returns whether the reply is to a message of the client.
    pub(super) fn complete_step(&mut self) -> bool {
        let Some(exchange) = self.flights.front_mut() else { return true };
        let Some(step) = exchange.steps.get(exchange.completed) else { return true };
        exchange.completed += 1;
        !matches!(step, Step::Restore(_) | Step::Displace(_) | Step::Hidden)
    }

    /// Likewise, for a `ParameterDescription`.
    pub(super) fn take_parameter_types(&mut self, body: &[u8]) -> bool {
        let Some(exchange) = self.flights.front_mut() else { return true };
        if !matches!(exchange.steps.get(exchange.completed), Some(Step::Describe(..))) {
            return self.complete_step();
        }
        exchange.parameter_types = Some(body.to_vec());
        false
    }

    /// Likewise, for a `RowDescription` or `NoData`.
    pub(super) fn take_columns(&mut self, body: &[u8]) -> bool {
        let Some(exchange) = self.flights.front_mut() else { return true };
        let (Some(parameters), Some(Step::Describe(name, statement))) =
            (exchange.parameter_types.take(), exchange.steps.get(exchange.completed))
        else {
            return true;
        };
        let description = Description::new(parameters, body);
        let hash = description.hash(statement.oid_limit);
        let is_same = statement.description.get_or_init(|| description).hash(statement.oid_limit) == hash;
        let name = name.clone();
        exchange.completed += 1;
        // The awaited description is the last one that was requested.
        exchange.awaits_description = exchange.awaits_description
            && exchange.steps.range(exchange.completed..).any(|step| matches!(step, Step::Describe(..)));
        if !is_same && !mutant::on(Mutant::DescriptionIgnored) {
            // The client's message has waited. Without its statement it fails, and so does the transaction.
            exchange.steps.truncate(exchange.completed);
            exchange.displace(&name, &mut self.to_server);
            exchange.has_changed_type = true;
        }
        false
    }

    pub(super) fn complete_command(&mut self, tag: &[u8]) {
        let Some(exchange) = self.flights.front_mut() else { return };
        exchange.evidence.take_tag();
        match (tag, exchange.steps.get(exchange.completed)) {
            (b"DEALLOCATE", Some(Step::Deallocate(_)))
            | (b"DEALLOCATE ALL" | b"DISCARD ALL", Some(Step::DeallocateAll)) => {}
            (b"DEALLOCATE ALL" | b"DISCARD ALL", _) => {
                exchange.steps.insert(exchange.completed, Step::DeallocateAll)
            }
            (b"DEALLOCATE", _) => {
                if let Some(side) = self.side.filter(|_| self.is_pooled()) {
                    self.statements.distrust(side);
                }
                return;
            }
            _ => return,
        }
        exchange.completed += 1;
    }
}
