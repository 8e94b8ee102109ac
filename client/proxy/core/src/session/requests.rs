//! From the client to the server.

use super::handover::Stage;
use super::{Gate, Session, Transaction};
use crate::exchange::{Context, Ending, Exchange};
use crate::frame::{Frame, LONGEST_KEPT, two_strings};
use crate::notice::Notice;
use crate::position::Position;
use crate::sql::Kind;
use crate::statements::{Step, key};
use crate::{Side, Tier};

/// The most pipelined exchanges in flight. Further ones wait in the client's socket.
const MOST_FLIGHTS: usize = 4096;
/// The name of the statement that tells the gate the shown position. The client may still need its unnamed one.
const SHOWN: &[u8] = b"regent.shown";

/// The state of the primary when messages are forwarded.
#[derive(Clone, Copy, Debug, Default)]
pub struct Admission {
    /// Whether new transactions may start there.
    pub is_open: bool,
    pub position: Option<Position>,
    /// For a causal session: the region's shown position, as of some time after these messages arrived.
    pub shown: Option<Position>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Call again when either end has sent more.
    Wait,
    /// Find a server, then call [`Session::attach`] and [`Session::admit`], or else [`Session::reject`].
    Route(Demand),
    Terminate,
}

/// What the next transaction needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Demand {
    /// [`Tier::Strong`] for whatever needs the primary.
    pub tier: Tier,
    pub after: Option<Position>,
    /// Identifies the text of a causal read, in case standbys refuse it.
    pub hash: u64,
    /// The server must first be put into a failed transaction, which the client is about to roll back.
    pub is_failed: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Mode {
    #[default]
    Normal,
    /// The next exchange has been routed.
    Admitted,
    /// The proxy has failed an exchange, and discards messages up to its `Sync`.
    Skipping,
}

#[derive(Clone, Default)]
pub(super) struct Input {
    pub mode: Mode,
    /// Bytes that remain of the client's current message.
    pub rest: usize,
    pub is_rest_discarded: bool,
    /// Bytes that were forwarded so far.
    offset: u64,
}

impl Session {
    /// Moves messages from `from_client` to `to_server`. An error is fatal.
    pub fn forward(&mut self, admission: Admission) -> Result<Next, Notice> {
        loop {
            if self.flights.back().is_some_and(|exchange| exchange.awaits_description)
                || self.handover.stage == Stage::Closing
            {
                return Ok(Next::Wait);
            }
            self.stream_rest();
            self.forget_followers();
            let Some(frame) = Frame::of_client(&self.from_client)? else { return Ok(Next::Wait) };
            let tag = frame.tag;
            let length = frame.bytes.len() + frame.rest;
            let is_continued = self.flights.back().is_some_and(|exchange| !exchange.is_complete());
            match tag {
                b'X' => return Ok(Next::Terminate),
                _ if self.input.mode == Mode::Skipping => self.skip()?,
                b'd' | b'c' | b'f' if self.await_handover() => return Ok(Next::Wait),
                b'd' | b'c' | b'f' => self.pass_copy_data(tag, length),
                _ if is_continued => {
                    if self.in_flight() + length > LONGEST_KEPT && self.await_handover()
                        || !self.send(admission)?
                    {
                        return Ok(Next::Wait);
                    }
                }
                b'H' => self.discard(length),
                _ => {
                    if let Some(next) = self.start_exchange(admission)? {
                        return Ok(next);
                    }
                }
            }
        }
    }

    /// Lets the next exchange go to the current connection.
    pub fn admit(&mut self) {
        self.input.mode = Mode::Admitted;
        if matches!(self.transaction, Transaction::Lost | Transaction::Abandoned | Transaction::Unbegun) {
            self.transaction = Transaction::Failed;
        }
        self.warn();
    }

    /// `None` if it has made progress.
    fn start_exchange(&mut self, admission: Admission) -> Result<Option<Next>, Notice> {
        let is_admitted = std::mem::take(&mut self.input.mode) == Mode::Admitted;
        self.check_followers()?;
        if let Some(error) = self.owed_error.take() {
            return self.refuse(&error).map(|()| None);
        }
        if self.flights.is_empty() && !is_admitted {
            match self.transaction {
                Transaction::Open | Transaction::Failed => {}
                Transaction::Idle if self.has_followers() => return self.answer_without_server(),
                Transaction::Idle if self.prepares_begin() => {
                    let (exchange, length) = self.preview()?;
                    return self.imitate(exchange, length, "").map(|()| None);
                }
                Transaction::Idle => return Ok(Some(self.demand()?.map_or(Next::Wait, Next::Route))),
                _ => return self.answer_without_server(),
            }
        } else if !is_admitted && (self.has_committed() || !self.can_pipeline(admission)) {
            return Ok(Some(Next::Wait));
        }
        if self.has_committed() && !self.can_reread() {
            return self.refuse(&Notice::result_lost()).map(|()| None);
        }
        let mut exchange = Exchange::new(self.input.offset, admission.position);
        if self.send_handover() {
            exchange.displace(b"", &mut self.to_server);
        }
        for name in self.side.map(|side| self.statements.take_stale(side)).unwrap_or_default() {
            exchange.close_stale(&name, &mut self.to_server);
        }
        if self.has_committed() {
            self.send_row_receipt(&mut exchange);
        }
        self.flights.push_back(exchange);
        Ok(None)
    }

    /// A pipelined exchange may start a transaction. On a standby each one is routed by itself, since the one before
    /// it may change the tier or be sent on to the primary.
    fn can_pipeline(&self, admission: Admission) -> bool {
        // The server may need this `Sync` to finish a `COPY`.
        let ends_copy = self.flights.back().is_some_and(|exchange| exchange.copy_end == Some(Ending::Sync));
        ends_copy
            || self.side == Some(Side::Primary)
                && admission.is_open
                && self.flights.len() < MOST_FLIGHTS
                && !self.may_fail_followers()
    }

    /// Whether the last exchange may start a causal transaction on a primary whose gate can wait (`hidden.c`).
    pub(super) fn may_lack_shown(&self) -> bool {
        self.reports.tier == Tier::Causal
            && self.side == Some(Side::Primary)
            && self.gate == Gate::ChecksDescriptions
            && (self.flights.len() > 1 || self.transaction == Transaction::Idle)
    }

    /// The bytes of the client that no `ReadyForQuery` has answered.
    fn in_flight(&self) -> usize {
        self.flights.front().map_or(0, |first| (self.input.offset - first.offset) as usize)
    }

    /// Returns whether the next message could be sent.
    fn send(&mut self, admission: Admission) -> Result<bool, Notice> {
        let may_lack_shown = self.may_lack_shown();
        let (Some(frame), Some(mut exchange)) =
            (Frame::of_client(&self.from_client)?, self.flights.pop_back())
        else {
            return Ok(false);
        };
        let mut context = Context {
            statements: &self.statements,
            earlier: &self.flights,
            side: self.side,
            checks_descriptions: self.gate == Gate::ChecksDescriptions,
            to_server: &mut self.to_server,
            trailer: Vec::new(),
        };
        if exchange.must_wait(frame, &context) {
            self.flights.push_back(exchange);
            return Ok(false);
        }
        // It may have paused for hours, and the gate reads only so much WAL.
        if exchange.is_paused() && !exchange.has_run() {
            exchange.since = admission.position.or(exchange.since);
            if may_lack_shown && !matches!(frame.tag, b'H' | b'S') {
                let shown = admission.shown.map(|shown| shown.to_string()).unwrap_or_default();
                let text = format!("--regent.shown {shown}\0\0\0");
                exchange.prepare(SHOWN, text.as_bytes(), Step::Hidden, context.to_server);
                exchange.displace(SHOWN, context.to_server);
            }
        }
        exchange.add(frame, &mut context);
        let trailer = context.trailer;
        if let (b'B', Some(side)) = (frame.tag, self.side) {
            self.statements.note_use(key(two_strings(frame.body()).1), side);
        }
        self.input.rest = frame.bytes.len() + frame.rest;
        self.input.is_rest_discarded = false;
        self.input.offset += self.input.rest as u64;
        let in_flight = self.input.offset - self.flights.front().unwrap_or(&exchange).offset;
        match &mut exchange.copy {
            Some(copy) if in_flight <= LONGEST_KEPT as u64 => copy.extend_from_slice(frame.bytes),
            copy => *copy = None,
        }
        self.flights.push_back(exchange);
        if !trailer.is_empty() {
            self.stream_rest();
            self.to_server.push(&trailer);
        }
        Ok(true)
    }

    pub(super) fn stream_rest(&mut self) {
        let count = self.input.rest.min(self.from_client.len());
        if !self.input.is_rest_discarded {
            self.to_server.push(&self.from_client[..count]);
        }
        self.from_client.consume(count);
        self.input.rest -= count;
    }

    pub(super) fn discard(&mut self, length: usize) {
        self.input.rest = length;
        self.input.is_rest_discarded = true;
        self.stream_rest();
    }

    fn pass_copy_data(&mut self, tag: u8, length: usize) {
        // PostgreSQL too ignores data that arrives after a `COPY` has failed.
        let Some(exchange) = self.flights.back_mut() else { return self.discard(length) };
        exchange.copy = None;
        match (tag, exchange.ending) {
            (b'd', _) => {}
            (_, Ending::Copying) => exchange.ending = Ending::Open,
            (_, ending) => exchange.copy_end = Some(ending),
        }
        self.input.rest = length;
        self.input.is_rest_discarded = false;
    }

    /// The next exchange as far as it has arrived, and its length. Nothing is consumed.
    pub(super) fn preview(&mut self) -> Result<(Exchange, usize), Notice> {
        let mut exchange = Exchange::default();
        let mut context = Context {
            statements: &self.statements,
            earlier: &self.flights,
            side: None,
            checks_descriptions: false,
            to_server: &mut self.to_server,
            trailer: Vec::new(),
        };
        let mut length = 0;
        while !exchange.is_complete()
            && let Some(frame) = Frame::of_client(self.from_client.get(length..).unwrap_or_default())?
        {
            exchange.add(frame, &mut context);
            length += frame.bytes.len() + frame.rest;
        }
        Ok((exchange, length))
    }

    /// Whether the client will send more of this exchange before it expects an answer.
    pub(super) fn expects_more(&self, preview: &Exchange) -> bool {
        !preview.is_complete() && !preview.has_flush && self.from_client.len() < LONGEST_KEPT
    }

    /// `None` if more of the exchange has to arrive first.
    fn demand(&mut self) -> Result<Option<Demand>, Notice> {
        let primary = Demand { tier: Tier::Strong, after: None, hash: 0, is_failed: false };
        let tier = self.reports.tier;
        if tier == Tier::Strong
            || self.side == Some(Side::Primary) && (self.pins().is_some() || self.holds_connection())
        {
            return Ok(Some(primary));
        }
        let (exchange, length) = self.preview()?;
        if self.expects_more(&exchange) {
            return Ok(None);
        }
        if tier == Tier::Causal && (length > LONGEST_KEPT || !self.is_read(&exchange)) {
            return Ok(Some(primary));
        }
        // A session must be able to replace an impossible position.
        let is_setting = exchange.kinds.iter().all(|kind| matches!(kind, Kind::Setting | Kind::Deallocate));
        let after = if is_setting { None } else { self.reports.after };
        Ok(Some(Demand { tier, after, hash: exchange.hash, is_failed: false }))
    }

    /// Whether a standby either answers this, or refuses it while it can still go to the primary.
    fn is_read(&self, exchange: &Exchange) -> bool {
        let is_read = match exchange.kinds[..] {
            [Kind::Begin { is_read_only }, ref rest @ ..] => {
                let rest = rest.strip_suffix(&[Kind::Commit]).unwrap_or(rest);
                is_read_only.unwrap_or(self.reports.is_read_only)
                    && rest.iter().all(|kind| matches!(kind, Kind::Query | Kind::Setting))
            }
            [] | [Kind::Query | Kind::Setting | Kind::Deallocate | Kind::Commit | Kind::Rollback] => true,
            _ => false,
        };
        is_read && exchange.is_complete() && !exchange.lacks_text && !self.reports.is_serializable
    }
}
