//! `ParameterStatus` messages: the gate's reports, and the settings that drivers follow.

use super::Session;
use crate::frame::{message, split_string, two_strings};
use crate::mutant::{self, Mutant};
use crate::position::Position;
use crate::{Side, Tier};

/// The bodies of the messages about values that a rollback restores.
pub(super) struct Parameters {
    /// As of the last time that no transaction was open.
    settled: Vec<Vec<u8>>,
    changed: Vec<Vec<u8>>,
}

impl Default for Parameters {
    fn default() -> Parameters {
        Parameters {
            settled: vec![b"regent.settings\0\0".to_vec(), b"regent.serializable\0off\0".to_vec()],
            changed: Vec::new(),
        }
    }
}

impl Parameters {
    pub fn settle(&mut self) {
        for body in self.changed.drain(..) {
            replace(&mut self.settled, body);
        }
    }
}

fn is_same_name(one: &[u8], other: &[u8]) -> bool {
    split_string(one).0 == split_string(other).0
}

fn replace(bodies: &mut Vec<Vec<u8>>, body: Vec<u8>) {
    bodies.retain(|old| !is_same_name(old, &body));
    bodies.push(body);
}

impl Session {
    /// Notes the body of a `ParameterStatus`. Returns whether the client gets it.
    pub fn take_parameter(&mut self, body: &[u8]) -> bool {
        let (name, value) = two_strings(body);
        let value = str::from_utf8(value).unwrap_or_default();
        match name {
            b"regent.commit" => {
                self.reports.last_commit = Position::parse(value).max(self.reports.last_commit);
                self.position = self.position.max(self.reports.last_commit);
                if let Some(exchange) = self.flights.front_mut() {
                    exchange.has_reported_commit = !mutant::on(Mutant::PartialCommitRepeated);
                }
                return self.shows_commits;
            }
            b"regent.answer" => {
                if let Some(exchange) = self.flights.front_mut() {
                    exchange.evidence.take_report(value);
                }
            }
            b"regent.seen" | b"regent.learned" if self.side == Some(Side::Reader) => {
                self.shown = self.shown.max(Position::parse(value));
            }
            b"regent.seen" => self.position = self.position.max(Position::parse(value)),
            b"regent.learned" => self.learned = self.learned.max(Position::parse(value)),
            b"regent.held" => self.handover.is_held = value == "on",
            b"regent.lastval" => value.clone_into(&mut self.handover.last_value),
            b"regent.bound" => value.clone_into(&mut self.reports.pins),
            // Clients choose a host by `in_hot_standby`, so it describes the port and not the server.
            b"in_hot_standby" | b"regent.server" | b"regent.checks" | b"regent.defaults" | b"regent.pool" => {
            }
            _ => {
                let is_idle = self.is_idle();
                let Parameters { settled, changed } = &mut self.parameters;
                replace(if is_idle { settled } else { changed }, body.to_vec());
                return self.take_setting(body);
            }
        }
        false
    }

    fn take_setting(&mut self, body: &[u8]) -> bool {
        let (name, value) = two_strings(body);
        let value = str::from_utf8(value).unwrap_or_default();
        match name {
            b"regent.after" => self.reports.after = Position::parse(value),
            b"regent.settings" => value.clone_into(&mut self.reports.settings),
            b"regent.tier" => {
                self.reports.tier =
                    Tier::ALL.into_iter().find(|tier| tier.name() == value).unwrap_or(Tier::Strong);
            }
            b"regent.serializable" => self.reports.is_serializable = value == "on",
            b"default_transaction_read_only" => self.reports.is_read_only = value == "on",
            _ => {}
        }
        !name.starts_with(b"regent.")
    }

    /// The settings of a lost transaction end with it, and no server will say so. The client is told before its next
    /// answer.
    pub(super) fn roll_back_parameters(&mut self) {
        for changed in std::mem::take(&mut self.parameters.changed) {
            if let Some(old) = self.parameters.settled.iter().find(|old| is_same_name(old, &changed)).cloned()
                && self.take_setting(&old)
            {
                self.corrections.extend(message(b'S', &[&old]));
            }
        }
    }
}
