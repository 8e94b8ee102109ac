//! `ParameterStatus` messages: the gate's reports, and the settings that drivers follow.

use super::Session;
use super::handover::Stage;
use crate::frame::{message, split_string, two_strings};
use crate::mutant::{self, Mutant};
use crate::position::Position;
use crate::{Side, Tier};

const PREFIX: usize = size_of::<usize>();

/// The bodies of `ParameterStatus` messages, sorted, and one for each name. Each loan of a connection compares two of
/// these, so they lie in one buffer, each behind its length.
#[derive(Clone, Default)]
pub struct Reported(Vec<u8>);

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
        let mut settled = Reported::default();
        settled.replace(b"regent.serializable\0off\0");
        settled.replace(b"regent.settings\0\0");
        Parameters { settled, changed: Reported::default(), parts: Vec::new() }
    }
}

impl Parameters {
    pub fn settle(&mut self) {
        for body in std::mem::take(&mut self.changed).bodies() {
            self.settled.replace(body);
        }
    }
}

impl Reported {
    /// Keeps it if it describes the server's connection to a driver.
    pub fn note(&mut self, body: &[u8]) {
        if !body.starts_with(b"regent.") && !body.starts_with(b"in_hot_standby\0") {
            self.replace(body);
        }
    }

    fn bodies(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = &self.0[..];
        std::iter::from_fn(move || {
            let (length, tail) = rest.split_first_chunk::<PREFIX>()?;
            let body;
            (body, rest) = tail.split_at(usize::from_ne_bytes(*length));
            Some(body)
        })
    }

    /// The one with the same name.
    fn find(&self, body: &[u8]) -> Option<&[u8]> {
        self.bodies().find(|other| split_string(other).0 == split_string(body).0)
    }

    fn replace(&mut self, body: &[u8]) {
        let earlier = self.bodies().take_while(|other| split_string(other).0 < split_string(body).0);
        let start: usize = earlier.map(|other| PREFIX + other.len()).sum();
        let end = start + self.find(body).map_or(0, |old| PREFIX + old.len());
        self.0.splice(start..end, body.len().to_ne_bytes().iter().chain(body).copied());
    }

    /// Those that `known` lacks, or has with another value.
    fn news_to<'a>(&'a self, known: &'a Reported) -> impl Iterator<Item = &'a [u8]> {
        let mut known = known.bodies().peekable();
        self.bodies().filter(move |body| {
            while known.next_if(|other| other < body).is_some() {}
            known.next_if_eq(body).is_none()
        })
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
                (if is_idle { settled } else { changed }).replace(body);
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
        reported.bodies().for_each(|body| self.note_reported(body));
        if self.handover.stage == Stage::Done {
            self.align_parameters();
        }
    }

    /// A backend reports a value once, to whoever has it then. So the client is told before its next answer where the
    /// current connection differs from what it knows. No transaction may be open.
    pub(super) fn align_parameters(&mut self) {
        let Some(side) = self.side.filter(|_| !mutant::on(Mutant::OldParametersKept)) else { return };
        let news = self.connections[side as usize].reported.news_to(&self.parameters.settled);
        // That a standby is read-only says nothing about the session's next transaction.
        let news = news
            .filter(|body| side == Side::Primary || !body.starts_with(b"default_transaction_read_only\0"));
        for body in news.map(<[u8]>::to_vec).collect::<Vec<_>>() {
            self.correct(&body);
            self.parameters.settled.replace(&body);
        }
    }

    fn correct(&mut self, body: &[u8]) {
        if self.take_setting(body) {
            self.corrections.extend(message(b'S', &[body]));
        }
    }

    /// The client gets nothing of an answer that has ended outside a transaction, but for its reports.
    pub(super) fn keep_parameters(&mut self) {
        for body in std::mem::take(&mut self.parameters.changed).bodies() {
            self.correct(body);
            self.parameters.settled.replace(body);
        }
    }

    /// The settings of a lost transaction end with it, and no server will say so. The client is told before its next
    /// answer.
    pub(super) fn roll_back_parameters(&mut self) {
        self.parameters.parts = Vec::new();
        for changed in std::mem::take(&mut self.parameters.changed).bodies() {
            if let Some(former) = self.parameters.settled.find(changed).map(<[u8]>::to_vec) {
                self.correct(&former);
            }
        }
    }
}
