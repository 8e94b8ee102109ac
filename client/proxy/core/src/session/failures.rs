//! Requests that the proxy fails, where PostgreSQL would not have.
//!
//! Clients do not check `BEGIN` or `SET`, and send what depends on them without waiting. So a failed `BEGIN` leaves a
//! failed transaction, and a failed request takes those along that have arrived behind it.

use super::requests::Mode;
use super::{Session, Transaction};
use crate::exchange::Exchange;
use crate::frame::{Frame, split_string, two_strings};
use crate::mutant::{self, Mutant};
use crate::notice::Notice;
use crate::sql::{self, Kind};
use crate::statements::{Step, key};

/// With this many bytes behind a failed request, the client may be in the middle of writing more.
const LONG_PIPELINE: usize = 4 << 10;

/// Requests that the client has sent before it could know of an error.
#[derive(Clone)]
pub(super) struct Followers {
    pub error: Notice,
    is_long: bool,
    has_failed_setting: bool,
}

impl Session {
    /// Answers the next exchange with an error, without sending it anywhere, and likewise those behind it. So
    /// `from_client` must have all that has arrived.
    pub fn reject(&mut self, error: &Notice) -> Result<(), Notice> {
        let may_set = self.preview()?.0.may_set;
        self.refuse(error)?;
        self.fail_followers(error, may_set);
        Ok(())
    }

    /// The same for the next exchange alone.
    pub(super) fn refuse(&mut self, error: &Notice) -> Result<(), Notice> {
        let (exchange, length) = self.preview()?;
        self.discard(length);
        let lost = self.has_committed().then(Notice::result_lost);
        self.fail(&exchange, lost.as_ref().unwrap_or(error));
        Ok(())
    }

    pub(super) fn fail_followers(&mut self, error: &Notice, has_failed_setting: bool) {
        if !mutant::on(Mutant::FollowersRun) {
            let is_long = self.from_client.len() >= LONG_PIPELINE;
            self.followers = Some(Box::new(Followers { error: error.clone(), is_long, has_failed_setting }));
            self.forget_followers();
        }
    }

    /// What arrives after a pause may be the client's reaction to the error.
    pub(super) fn forget_followers(&mut self) {
        if self.from_client.is_empty() && self.input.rest == 0 && self.input.mode != Mode::Skipping {
            self.followers = None;
        }
    }

    /// Whether the next exchange will fail because an earlier one has.
    pub fn has_followers(&self) -> bool {
        self.followers.is_some()
    }

    /// A pause in a long pipeline does not show where it ends. An error is fatal.
    pub(super) fn check_followers(&self) -> Result<(), Notice> {
        match &self.followers {
            Some(followers) if followers.is_long && followers.has_failed_setting => {
                let message = "terminating connection because a SET has failed in a long pipeline";
                let hint = "Nothing behind it has run. Reconnect, and set up the session again.";
                Err(Notice::error("57P01", message, hint).with_detail(&followers.error.message).fatal())
            }
            _ => Ok(()),
        }
    }

    pub(super) fn fail(&mut self, exchange: &Exchange, error: &Notice) {
        self.transaction = self.after_failure(exchange, error);
        if let Some(followers) = &mut self.followers {
            followers.has_failed_setting |= exchange.may_set;
        }
        // `Close` cannot fail in PostgreSQL, so drivers may use the name again.
        for step in &exchange.steps {
            if let Step::Close(name) = step {
                self.statements.apply(Step::Close(name.clone()), None);
            }
        }
        if exchange.destroys_unnamed() {
            self.statements.apply(Step::Close(Vec::new()), None);
        }
        self.warn();
        if !exchange.has_failed {
            self.say(error);
        }
        if exchange.is_complete() {
            self.say_ready();
        } else {
            self.input.mode = Mode::Skipping;
        }
    }

    pub(super) fn after_failure(&self, exchange: &Exchange, error: &Notice) -> Transaction {
        let mut is_in_block = self.transaction.is_in_block();
        exchange.commits(&mut is_in_block);
        match self.transaction {
            _ if !is_in_block && !exchange.prepares_begin => Transaction::Idle,
            Transaction::Idle if mutant::on(Mutant::FailedBeginForgotten) => Transaction::Idle,
            // Clients roll back after 40001, but not after other errors of a `BEGIN`.
            Transaction::Idle if error.code != "40001" => Transaction::Unbegun,
            Transaction::Unbegun => Transaction::Unbegun,
            _ => Transaction::Abandoned,
        }
    }

    /// Discards the next message of an exchange that has failed before all of it had arrived.
    pub(super) fn skip(&mut self) -> Result<(), Notice> {
        let Some(frame) = Frame::of_client(&self.from_client)? else { return Ok(()) };
        let kind = match frame.tag {
            b'P' => Some(sql::classify(two_strings(frame.body()).1)),
            b'B' => self.statements.get(key(two_strings(frame.body()).1), None).map(|(known, _)| known.kind),
            b'Q' => Some(sql::script(split_string(frame.body()).0)),
            _ => None,
        };
        if self.transaction == Transaction::Idle
            && matches!(kind, Some(Kind::Begin { .. } | Kind::Script { may_begin: true }))
        {
            self.transaction = Transaction::Unbegun;
        }
        let is_last = frame.tag == b'S';
        self.discard(frame.bytes.len() + frame.rest);
        if is_last {
            self.input.mode = Mode::Normal;
            self.say_ready();
        }
        Ok(())
    }

    /// Whether the gate can fail the last exchange in flight ahead of its `BEGIN` or `SET`. The server would run what is
    /// pipelined behind it, so that has to wait for the answer.
    pub(super) fn may_fail_followers(&self) -> bool {
        let Some(last) = self.flights.back() else { return false };
        if !(last.begins_late || last.may_set && self.may_lack_shown()) {
            return false;
        }
        let mut earlier = self.flights.iter().rev().skip(1).flat_map(|exchange| exchange.kinds.iter().rev());
        let is_in_block = earlier.find_map(|kind| match kind {
            Kind::Begin { .. } => Some(true),
            Kind::Commit | Kind::Rollback | Kind::Script { .. } | Kind::TwoPhase => Some(false),
            _ => None,
        });
        !is_in_block.unwrap_or(self.transaction.is_in_block())
    }

    /// At the `ReadyForQuery` of an idle server. Returns the transaction as the client has to see it.
    pub(super) fn after_gate_error(&mut self) -> Transaction {
        let error = self.flights.front_mut().and_then(|exchange| exchange.gate_error.take());
        let (Some(error), 1, Transaction::Idle) = (error, self.flights.len(), self.transaction) else {
            return Transaction::Idle;
        };
        let exchange = &self.flights[0];
        let may_set = exchange.may_set;
        let transaction =
            if exchange.begins_late { self.after_failure(exchange, &error) } else { Transaction::Idle };
        if may_set {
            self.fail_followers(&error, true);
        }
        transaction
    }
}
