//! The true answer to an exchange that has committed on a lost server.
//!
//! Either the server has sent it ahead of the commit, or the next primary has found a receipt in the WAL.
//! `docs/internals/proxy.md` has the argument.

use super::{Session, Transaction};
use crate::exchange::{Ending, Exchange};
use crate::frame::{Frame, message};
use crate::mutant::{self, Mutant};
use crate::notice::Notice;
use crate::sql::Kind;
use crate::statements::Step;

/// What the server has yet to send before `ReadyForQuery`, according to its gate.
#[derive(Clone, Default)]
enum Rest {
    #[default]
    Unknown,
    Tag(String),
    Nothing,
}

/// Consecutive statements with the same command tag.
#[derive(Clone)]
struct Run {
    tag: String,
    length: u16,
}

/// What is known of an answer that the client may get only if the exchange has committed.
#[derive(Clone, Default)]
pub(crate) struct Evidence {
    /// The messages that were held back when the server was lost.
    held: Vec<u8>,
    rest: Rest,
    /// The command tags from the WAL, if they are the whole answer.
    receipt: Vec<Run>,
    /// From the WAL, if the answer has one row: its place and its hash.
    row_receipt: Option<String>,
    /// `lastval()` after the commit; empty if it is not known.
    last_value: String,
}

impl Evidence {
    /// The value of `regent.answer`, like `17,INSERT 0 1`.
    pub(super) fn take_report(&mut self, value: &str) {
        let Some((last_value, tag)) = value.split_once(',') else { return };
        last_value.clone_into(&mut self.last_value);
        self.rest = if tag.is_empty() { Rest::Unknown } else { Rest::Tag(tag.to_owned()) };
    }

    fn tags(&self) -> impl Iterator<Item = &str> {
        self.receipt.iter().flat_map(|run| std::iter::repeat_n(run.tag.as_str(), run.length.into()))
    }

    /// A `CommandComplete` has arrived.
    pub(super) fn take_tag(&mut self) {
        if matches!(self.rest, Rest::Tag(_)) {
            self.rest = Rest::Nothing;
        }
    }
}

impl Run {
    /// Like `U3` or `I1x20`.
    fn parse(text: &str) -> Option<Run> {
        let (tag, length) = text.split_once('x').unwrap_or((text, "1"));
        let (initial, count) = tag.split_at_checked(1)?;
        let command =
            ["INSERT 0", "UPDATE", "DELETE", "MERGE"].into_iter().find(|name| name.starts_with(initial))?;
        Some(Run { tag: format!("{command} {}", count.parse::<u64>().ok()?), length: length.parse().ok()? })
    }
}

fn frames(mut messages: &[u8]) -> impl Iterator<Item = Frame<'_>> {
    std::iter::from_fn(move || {
        let frame = Frame::of_client(messages).ok()??;
        messages = &messages[frame.bytes.len()..];
        Some(frame)
    })
}

impl Exchange {
    fn has_whole_answer(&self) -> bool {
        let is_whole = match (self.ending, &self.evidence.rest) {
            (Ending::Sync, Rest::Tag(_)) => self.unanswered == 1,
            (Ending::Sync, _) => self.unanswered == 0,
            (Ending::Query, Rest::Tag(_) | Rest::Nothing) => self.kinds.len() == 1,
            _ => false,
        };
        is_whole && self.completed == self.steps.len() || mutant::on(Mutant::PartialAnswerUsed)
    }

    /// A receipt has no parameter types, which a `Describe` asks for and a named statement must keep.
    fn has_sufficient_receipt(&self) -> bool {
        let Some(copy) = &self.copy else { return false };
        let lacks_types = frames(copy).any(|frame| frame.tag == b'D' && frame.body().starts_with(b"S"))
            || self.steps.iter().any(|step| {
                matches!(step, Step::Parse(name, new) if !name.is_empty() && new.description.get().is_none())
            });
        let executions = frames(copy).filter(|frame| matches!(frame.tag, b'E' | b'Q')).count();
        executions > 0
            && self.evidence.tags().count() == executions
            && self.is_complete()
            && self.kinds.iter().all(|kind| matches!(kind, Kind::Query | Kind::Write))
            && (!lacks_types || mutant::on(Mutant::TypesInvented))
    }
}

impl Session {
    /// Between [`Session::lose`] and [`Session::recover`]: one for each exchange in flight, like `I1,17;;I1x20-U3,37`.
    pub fn take_receipts(&mut self, receipts: &str) {
        for (exchange, receipt) in self.flights.iter_mut().zip(receipts.split(';')) {
            let Some((result, last_value)) = receipt.split_once(',') else { continue };
            last_value.clone_into(&mut exchange.evidence.last_value);
            if result.starts_with('R') {
                exchange.evidence.row_receipt = Some(result.to_owned());
            } else if let Some(runs) = result.split('-').map(Run::parse).collect() {
                exchange.evidence.receipt = runs;
            }
        }
    }

    /// Before the sole survivor returns to `from_client` without an answer.
    pub(super) fn keep_row_receipt(&mut self) {
        self.row_receipt = None;
        if let Some(exchange) = self.flights.iter().find(|exchange| !exchange.is_trivial())
            && matches!(exchange.kinds[..], [Kind::Query | Kind::Write])
        {
            self.row_receipt.clone_from(&exchange.evidence.row_receipt);
            self.handover.last_value.clone_from(&exchange.evidence.last_value);
        }
    }

    pub(super) fn set_held_aside(&mut self) {
        let start = self.output().len();
        if let Some(exchange) = self.flights.front_mut() {
            exchange.evidence.held = self.to_client[start..].to_vec();
        }
        self.drop_held();
    }

    /// The first exchange that does anything has committed as a whole. Returns whether it could be answered.
    pub(super) fn answer_sole_survivor(&mut self) -> Result<bool, Notice> {
        let count = self
            .flights
            .iter()
            .take_while(|exchange| exchange.is_trivial() && exchange.copy.is_some())
            .count();
        if count > 0 && !self.flights.get(count).is_some_and(Exchange::has_sufficient_receipt) {
            return Ok(false);
        }
        for _ in 0..count {
            self.answer_from_copy()?;
        }
        self.answer_survivor()
    }

    /// The same for the very first exchange.
    pub(super) fn answer_survivor(&mut self) -> Result<bool, Notice> {
        let Some(exchange) = self.flights.front() else { return Ok(false) };
        self.handover.last_value.clone_from(&exchange.evidence.last_value);
        if exchange.has_whole_answer() {
            self.answer_from_held();
        } else if exchange.has_sufficient_receipt() {
            self.answer_from_copy()?;
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    fn answer_from_held(&mut self) {
        let Some(exchange) = self.flights.pop_front() else { return };
        self.to_client.push(&exchange.evidence.held);
        // The held messages may report a setting that has ended with the transaction.
        self.warn();
        if let Rest::Tag(tag) = &exchange.evidence.rest {
            self.to_client.push(&message(b'C', &[tag.as_bytes(), b"\0"]));
        }
        self.transaction = Transaction::Idle;
        self.conclude(exchange);
    }

    fn answer_from_copy(&mut self) -> Result<(), Notice> {
        let Some(exchange) = self.flights.pop_front() else { return Ok(()) };
        self.acknowledge(exchange.copy.as_deref().unwrap_or_default(), exchange.evidence.tags())?;
        self.conclude(exchange);
        Ok(())
    }
}
