//! `ParameterStatus` messages: the gate's reports, and the settings that drivers follow.

use super::Session;
use super::handover::Stage;
use crate::frame::{message, split_string, two_strings};
use crate::mutant::{self, Mutant};
use crate::position::Position;
use crate::{Side, Tier};

/// The bodies of `ParameterStatus` messages, sorted, and one for each name.
#[derive(Clone, Default)]
pub struct Reported(Vec<Vec<u8>>);

/// The values that a rollback restores.
#[derive(Clone)]
pub(super) struct Parameters {
    /// As of the last time that no transaction was open.
    settled: Reported,
    changed: Reported,
    /// The beginning of a `regent.settings` that is too long for one message.
    parts: Vec<u8>,
}

impl Default for Parameters {
    fn default() -> Parameters {
        Parameters {
            settled: Reported(vec![b"regent.serializable\0off\0".to_vec(), b"regent.settings\0\0".to_vec()]),
            changed: Reported::default(),
            parts: Vec::new(),
        }
    }
}

impl Parameters {
    pub fn settle(&mut self) {
        for body in self.changed.0.drain(..) {
            self.settled.replace(body);
        }
    }
}

impl Reported {
    /// Keeps it if it describes the server's connection to a driver.
    pub fn note(&mut self, body: &[u8]) {
        if !body.starts_with(b"regent.") && !body.starts_with(b"in_hot_standby\0") {
            self.replace(body.to_vec());
        }
    }

    fn find(&self, body: &[u8]) -> Result<usize, usize> {
        let name = split_string(body).0;
        self.0.binary_search_by(|other| split_string(other).0.cmp(name))
    }

    fn replace(&mut self, body: Vec<u8>) {
        match self.find(&body) {
            Ok(index) => self.0[index] = body,
            Err(index) => self.0.insert(index, body),
        }
    }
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
            b"regent.held" => self.handover.take_hold(value),
            b"regent.lastval" => value.clone_into(&mut self.handover.last_value),
            b"regent.bound" => value.clone_into(&mut self.reports.pins),
            b"regent.settings_part" => self.parameters.parts.extend(value.bytes()),
            b"regent.settings" if !self.parameters.parts.is_empty() => {
                let parts = std::mem::take(&mut self.parameters.parts);
                self.take_parameter(&[name, b"\0", &parts, value.as_bytes(), b"\0"].concat());
            }
            // Clients choose a host by `in_hot_standby`, so it describes the port and not the server.
            b"in_hot_standby" | b"regent.server" | b"regent.checks" | b"regent.defaults" | b"regent.pool" => {
            }
            _ => {
                self.note_reported(body);
                let is_idle = self.is_idle();
                let Parameters { settled, changed, .. } = &mut self.parameters;
                (if is_idle { settled } else { changed }).replace(body.to_vec());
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

    pub(super) fn note_reported(&mut self, body: &[u8]) {
        if let Some(side) = self.side {
            self.connections[side as usize].reported.note(body);
        }
    }

    /// After [`Session::attach`], with what the connection has reported to the proxy alone.
    pub fn take_reported(&mut self, reported: Reported) {
        reported.0.iter().for_each(|body| self.note_reported(body));
        if self.handover.stage == Stage::Done {
            self.align_parameters();
        }
    }

    /// A backend reports a value once, to whoever has it then. So the client is told before its next answer where the
    /// current connection differs from what it knows. No transaction may be open.
    pub(super) fn align_parameters(&mut self) {
        let Some(side) = self.side.filter(|_| !mutant::on(Mutant::OldParametersKept)) else { return };
        let mut news = Vec::new();
        for body in &self.connections[side as usize].reported.0 {
            // That a standby is read-only says nothing about the session's next transaction.
            let is_of_standby = side == Side::Reader && body.starts_with(b"default_transaction_read_only\0");
            if !is_of_standby && self.parameters.settled.0.binary_search(body).is_err() {
                news.push(body.clone());
            }
        }
        for body in news {
            self.correct(&body);
            self.parameters.settled.replace(body);
        }
    }

    fn correct(&mut self, body: &[u8]) {
        if self.take_setting(body) {
            self.corrections.extend(message(b'S', &[body]));
        }
    }

    /// The client gets nothing of an answer that has ended outside a transaction, but for its reports.
    pub(super) fn keep_parameters(&mut self) {
        for body in std::mem::take(&mut self.parameters.changed.0) {
            self.correct(&body);
            self.parameters.settled.replace(body);
        }
    }

    /// The settings of a lost transaction end with it, and no server will say so. The client is told before its next
    /// answer.
    pub(super) fn roll_back_parameters(&mut self) {
        self.parameters.parts = Vec::new();
        for changed in std::mem::take(&mut self.parameters.changed.0) {
            if let Ok(index) = self.parameters.settled.find(&changed) {
                self.correct(&self.parameters.settled.0[index].clone());
            }
        }
    }
}
