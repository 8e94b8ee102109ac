//! A session borrows a pooled connection, and gives it back. `docs/internals/pooling.md` has the argument.

use super::requests::Mode;
use super::{Connection, Event, Gate, Reported, Session, Transaction};
use crate::Side;
use crate::frame::{Frame, field, message, two_strings};
use crate::mutant::{self, Mutant};
use crate::notice::Notice;
use crate::pool::Client;
use crate::statements::Prepared;
use std::sync::{Arc, Weak};

/// All that is left of a handover where nothing differs. It starts no transaction, and its answer proves as much.
const CLOSE_UNNAMED: &[u8] = b"C\0\0\0\x06S\0";

/// What a pooled connection keeps between two sessions.
#[derive(Clone, Default)]
pub struct Remains {
    /// The `ReadyForQuery` messages that sessions have received on it.
    answers: u64,
    statements: Prepared,
    reported: Reported,
    /// With [`Hold::Private`].
    owner: Option<(Client, Weak<()>)>,
    tenancy: Tenancy,
}

/// Who has had a connection last, and what the gate has said of it.
#[derive(Clone, Default)]
struct Tenancy {
    /// `None` if the next two are not certain.
    client: Option<Client>,
    application: String,
    settings: String,
    /// It has nothing else of that client.
    is_plain: bool,
    /// So the gate may not know its client's number, and understands `=` in place of it.
    has_been_plain: bool,
}

impl Remains {
    /// The only client that may use the connection.
    pub fn owner(&self) -> Option<Client> {
        self.owner.as_ref().map(|(client, _)| *client)
    }

    /// The connection has answered the proxy alone, so a report of the gate may have been missed.
    pub fn forget_reports(&mut self) {
        self.tenancy.is_plain = false;
    }

    /// Whether that client will not come back to it.
    pub fn is_orphaned(&self) -> bool {
        self.owner.as_ref().is_some_and(|(_, life)| life.strong_count() == 0)
    }
}

/// The gate's report `regent.held`.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Hold {
    #[default]
    Free,
    /// The connection may have state that no other client must see, and that its client can do without.
    Private,
    /// It has state that the next handover could not undo or bring back.
    Kept,
}

impl Hold {
    fn parse(value: &str) -> Hold {
        match value.split(' ').next() {
            Some("off") => Hold::Free,
            Some("private") => Hold::Private,
            _ => Hold::Kept,
        }
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Stage {
    #[default]
    Done,
    /// It goes ahead of the next exchange.
    Due,
    Sent,
    /// The backend has ended before it read anything of the client.
    Failed,
    /// The proxy has sent a `Sync` of its own, to give the connection back.
    Closing,
}

#[derive(Clone, Default)]
pub(super) struct Handover {
    pub stage: Stage,
    /// The proxy has asked for its answer with a `Flush`.
    pub is_flushed: bool,
    /// The gate keeps `currval()` while this stays the same. It changes with the connection, so no old value returns.
    client: Client,
    /// Replaced together with `client`.
    life: Arc<()>,
    last_connection: u64,
    /// The assignment of `application_name`. `None` if the session is not pooled.
    application: Option<String>,
    pub last_value: String,
    pub hold: Hold,
    /// Of the current connection, before this loan.
    former: Tenancy,
}

impl Handover {
    /// Notes the gate's report `regent.held`.
    pub fn take_hold(&mut self, value: &str) {
        self.hold = Hold::parse(value);
        self.former.is_plain = value == "off plain";
        self.former.has_been_plain |= self.former.is_plain;
    }

    fn application(&self) -> &str {
        self.application.as_deref().unwrap_or_default()
    }

    /// Whether a handover would change nothing that the gate cannot change by itself.
    fn is_needless(&self, settings: &str) -> bool {
        let former = &self.former;
        former.client.is_some()
            && (former.is_plain || mutant::on(Mutant::SequenceStatePassedOn))
            && self.last_value.is_empty()
            && former.application == self.application()
            && (former.settings == settings || mutant::on(Mutant::OtherSettingsPassedOn))
    }

    /// At the end of a loan.
    fn leave(&mut self, settings: &str) -> Tenancy {
        let mut tenancy = std::mem::take(&mut self.former);
        tenancy.client = (std::mem::take(&mut self.stage) == Stage::Done).then_some(self.client);
        self.application().clone_into(&mut tenancy.application);
        settings.clone_into(&mut tenancy.settings);
        tenancy
    }
}

impl Session {
    /// `client` is a random number, and `application` the name that no server has from a startup packet.
    pub fn use_pools(&mut self, client: u64, application: &[u8]) {
        let encoded: String =
            application
                .iter()
                .map(|&byte| {
                    if byte.is_ascii_alphanumeric() {
                        char::from(byte).into()
                    } else {
                        format!("%{byte:02X}")
                    }
                })
                .collect();
        self.handover.client = client;
        self.handover.application =
            Some(if encoded.is_empty() { encoded } else { format!("name={encoded}") });
    }

    pub fn client(&self) -> Client {
        self.handover.client
    }

    pub(super) fn is_pooled(&self) -> bool {
        self.handover.application.is_some()
    }

    /// [`Session::attach`] for a connection that other sessions may have used.
    pub fn borrow(&mut self, side: Side, id: u64, remains: Remains) {
        self.attach(side, id, Gate::ChecksDescriptions);
        self.connections[side as usize].answers =
            if mutant::on(Mutant::CountStartsAgain) { 0 } else { remains.answers };
        self.connections[side as usize].reported = remains.reported;
        self.handover.hold = if remains.owner.is_some() { Hold::Private } else { Hold::Free };
        self.statements.inherit(side, remains.statements);
        if side == Side::Primary && std::mem::replace(&mut self.handover.last_connection, id) != id {
            self.handover.client = self.handover.client.wrapping_add(1);
            self.handover.life = Arc::default();
        }
        self.handover.former = remains.tenancy;
        self.handover.stage = Stage::Due;
    }

    /// The message that makes the next pooled connection this session's. If it is pinned, that is the current one.
    pub fn handover(&self) -> Vec<u8> {
        let Handover { former, client, stage, .. } = &self.handover;
        let is_back = match stage {
            Stage::Sent => former.client == Some(*client),
            _ => self.side.is_some() && self.pins().is_some(),
        };
        if is_back && former.has_been_plain {
            return self.handover_to(b"=");
        }
        let digits: [u8; 16] = std::array::from_fn(|digit| b'a' + (client >> (4 * digit) & 15) as u8);
        self.handover_to(&digits)
    }

    fn handover_to(&self, client: &[u8]) -> Vec<u8> {
        let [last_value, application, settings] =
            [&self.handover.last_value, self.handover.application(), &self.reports.settings]
                .map(str::as_bytes);
        let start = b"\0--regent.handover ";
        message(b'P', &[start, client, b" ", last_value, b" ", application, b" ", settings, b"\0\0\0"])
    }

    /// Whether the session needs its pooled connection between transactions.
    pub fn holds_connection(&self) -> bool {
        self.is_pooled()
            && (self.pins().is_some() && !mutant::on(Mutant::PinnedConnectionReturned)
                || self.handover.hold == Hold::Kept
                || !self.statements.has_all_texts())
    }

    /// Whether it may give its connection back once its pipeline has drained.
    pub fn could_yield(&self) -> bool {
        !self.transaction.is_in_block() && !self.holds_connection()
    }

    /// Whether nothing in flight has run.
    pub fn has_failed_handover(&self) -> bool {
        self.handover.stage == Stage::Failed
    }

    /// Leaves the current connection, if another session can have it.
    pub fn give_back(&mut self) -> Option<Remains> {
        let is_quiet = self.flights.is_empty()
            && matches!(self.transaction, Transaction::Idle | Transaction::Unbegun | Transaction::Abandoned)
            && self.input.mode != Mode::Admitted
            && self.handover.stage != Stage::Closing
            && self.input.rest + self.server_rest + self.to_server.len() + self.from_server.len() == 0;
        if !is_quiet || self.holds_connection() {
            return None;
        }
        let side = self.side.take()?;
        let Connection { answers, reported, .. } = std::mem::take(&mut self.connections[side as usize]);
        let tenancy = self.handover.leave(&self.reports.settings);
        let Handover { hold, client, life, .. } = &self.handover;
        let owner = (*hold == Hold::Private).then(|| (*client, Arc::downgrade(life)));
        Some(Remains { answers, statements: self.statements.bequeath(side), reported, owner, tenancy })
    }

    /// Whether the client has only prepared statements, has all the answers, and has not sent `Sync`. asyncpg stays idle
    /// like that.
    pub fn is_idle_without_sync(&self) -> bool {
        self.flights.len() == 1
            && self
                .flights
                .iter()
                .all(|exchange| exchange.is_paused() && !exchange.has_run() && exchange.steps.is_empty())
            && self.transaction == Transaction::Idle
            && self.input.rest + self.server_rest + self.from_client.len() == 0
            && !self.holds_connection()
    }

    /// Ends that exchange on the server. What the client sends next begins another.
    pub fn close_exchange(&mut self) {
        self.flights.clear();
        self.to_server.push(&message(b'S', &[]));
        self.handover.stage = Stage::Closing;
    }

    /// Returns whether the message answers that `Sync`. Nothing has run that an error could undo.
    pub(super) fn take_closing(&mut self, frame: Frame<'_>) -> bool {
        if let (b'Z', Some(side)) = (frame.tag, self.side) {
            self.connections[side as usize].answers += 1;
            self.parameters.settle();
            self.handover.stage = Stage::Done;
        }
        frame.tag == b'Z' || frame.tag == b'E' && field(frame.body(), b'V') == b"ERROR"
    }

    /// Before an exchange. Returns whether the handover's unnamed statement has to be closed.
    pub(super) fn send_handover(&mut self) -> bool {
        if self.handover.stage != Stage::Due {
            return false;
        }
        self.handover.stage = Stage::Sent;
        self.handover.is_flushed = false;
        if self.handover.is_needless(&self.reports.settings) {
            self.to_server.push(CLOSE_UNNAMED);
            return false;
        }
        self.to_server.push(&self.handover());
        !self.from_client.starts_with(b"Q")
    }

    /// For a message that the proxy cannot keep, and so could not send again if the gate refused the handover. Returns
    /// whether it has to wait for the gate's answer.
    pub(super) fn await_handover(&mut self) -> bool {
        let is_open = self.handover.stage == Stage::Sent;
        if is_open && !std::mem::replace(&mut self.handover.is_flushed, true) {
            self.to_server.push(&message(b'H', &[]));
        }
        is_open
    }

    /// A message up to the handover's `ParseComplete` or `CloseComplete`. Its reports undo those of the former client.
    pub(super) fn take_handover(&mut self, frame: Frame<'_>) -> Option<Event> {
        match frame.tag {
            b'1' | b'3' => {
                self.handover.stage = Stage::Done;
                self.align_parameters();
                self.to_client.push(&std::mem::take(&mut self.corrections));
            }
            // The gate reports a position only once.
            b'S' if matches!(two_strings(frame.body()).0, b"regent.seen" | b"regent.learned") => {
                self.take_parameter(frame.body());
            }
            b'S' => self.note_reported(frame.body()),
            b'E' => {
                self.handover.stage = Stage::Failed;
                let error = Notice::decode(frame.body());
                // A timeout, a termination, a recovery conflict or a lack of memory.
                if ["25P", "40", "53", "55P", "57"].iter().any(|class| error.code.starts_with(class)) {
                    return Some(Event::Unstarted);
                }
                let message = "terminating connection because a pooled connection has refused its settings";
                let hint = "Reconnect, and set up the session again.";
                self.end(&Notice::error("57P01", message, hint).with_detail(error.message).fatal());
                return Some(Event::Ended);
            }
            _ => {}
        }
        None
    }

    /// Whether the next exchange only prepares a plain `BEGIN`. pgbench does that synchronously, while its other
    /// sessions hold every connection.
    pub(super) fn prepares_begin(&self) -> bool {
        let Ok(Some(frame @ Frame { tag: b'P', .. })) = Frame::of_client(&self.from_client) else {
            return false;
        };
        let (name, text) = two_strings(frame.body());
        self.is_pooled()
            && self.side.is_none()
            && text.strip_suffix(b";").unwrap_or(text).eq_ignore_ascii_case(b"begin")
            && frame.body().len() == name.len() + text.len() + 4
            && self.from_client[frame.bytes.len()..] == *b"S\0\0\0\x04"
            && self.statements.count() == 0
    }
}
