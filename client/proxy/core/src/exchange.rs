//! An exchange is the client's messages up to one `ReadyForQuery`: a `Query`, or extended-protocol messages and their
//! `Sync`. It is the unit that is routed, sent again or failed.

use crate::Side;
use crate::buffer::Buffer;
use crate::frame::{Frame, message, split_string, two_strings};
use crate::mutant::{self, Mutant};
use crate::position::Position;
use crate::sql::{self, Kind};
use crate::statements::{self, Statement, Statements, Step, key};
use std::collections::VecDeque;

/// With more changes of kind than this, an exchange counts as a script.
const MOST_KINDS: usize = 16;
/// The worst that a statement or portal of unknown text can be.
const UNKNOWN: Statement = Statement { kind: Kind::Script { may_begin: false }, text: None };

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Ending {
    /// The client has more to send.
    #[default]
    Open,
    /// The same, and the server ignores everything up to the next `Sync`.
    Skipping,
    /// The same, and the server ignores `Sync` until the `COPY` data ends.
    Copying,
    Sync,
    Query,
}

/// What an exchange may commit, from least to most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Commits {
    Nothing,
    /// All of it or none, as its last action.
    AtEnd,
    InParts,
}

#[derive(Default)]
pub(crate) struct Exchange {
    /// The client's messages, while they can be sent again: they fit, and the client has no part of the answer.
    pub copy: Option<Vec<u8>>,
    pub ending: Ending,
    /// The statements that it executes. A long run of ordinary statements is shortened to two.
    pub kinds: Vec<Kind>,
    pub steps: VecDeque<Step>,
    /// How many of `steps` the server has completed.
    pub completed: usize,
    /// Extended-protocol messages without a reply so far.
    pub unanswered: usize,
    /// How many bytes the session had sent before this exchange.
    pub offset: u64,
    /// A position of the primary from before this was sent.
    pub since: Option<Position>,
    /// Of the text of the last statement; only in a preview.
    pub hash: u64,
    pub has_flush: bool,
    /// Whether it refers to any statement but `COMMIT` and `ROLLBACK`.
    pub needs_server: bool,
    /// Whether it refers to a statement whose text was not kept.
    pub lacks_text: bool,
    /// How it had ended when the client finished its `COPY` data.
    pub copy_end: Option<Ending>,
    pub has_reported_commit: bool,
    /// Whether the client has been sent an error for it.
    pub has_failed: bool,
    /// The last portal that was bound.
    portal: Option<(Vec<u8>, Statement)>,
}

/// What an exchange needs of its session.
pub(crate) struct Context<'a> {
    pub statements: &'a Statements,
    pub earlier: &'a VecDeque<Exchange>,
    /// `None` in a preview, which sends nothing.
    pub side: Option<Side>,
    pub to_server: &'a mut Buffer,
}

impl Exchange {
    pub fn new(offset: u64, since: Option<Position>) -> Exchange {
        Exchange { copy: Some(Vec::new()), offset, since, ..Exchange::default() }
    }

    pub fn is_complete(&self) -> bool {
        matches!(self.ending, Ending::Sync | Ending::Query)
    }

    /// Whether it only closes statements, as drivers do in the background without looking at errors.
    pub fn is_trivial(&self) -> bool {
        self.kinds.is_empty() && !self.needs_server
    }

    /// Notes a message. Whatever the server needs before it goes to `context.to_server`.
    pub fn add(&mut self, frame: Frame<'_>, context: &mut Context<'_>) {
        let body = frame.body();
        match (frame.tag, self.ending) {
            (b'S', Ending::Copying) => {}
            (b'S', _) => self.ending = Ending::Sync,
            (_, Ending::Skipping) => {}
            (b'H', _) => self.has_flush = true,
            (b'Q', _) => {
                let text = split_string(body).0;
                let kind = if frame.rest > 0 { sql::script(text) } else { sql::classify_query(text) };
                if context.side.is_none() {
                    self.hash = statements::hash(text);
                }
                self.execute(kind, text, context);
                self.ending = Ending::Query;
            }
            (b'F', _) => {
                self.execute(Kind::Write, &[], context);
                self.ending = Ending::Query;
            }
            _ => self.add_extended(frame, context),
        }
    }

    fn add_extended(&mut self, frame: Frame<'_>, context: &mut Context<'_>) {
        self.unanswered += 1;
        match (frame.tag, frame.body()) {
            (b'P', body) => {
                let (name, text) = split_string(body);
                let statement = if frame.rest == 0 {
                    Statement {
                        kind: sql::classify(split_string(text).0),
                        text: context.statements.texts.keep(text),
                    }
                } else {
                    UNKNOWN
                };
                self.refer_to(&statement);
                self.steps.push_back(Step::Parse(key(name).to_vec(), statement));
            }
            (b'B', body) => {
                let (portal, name) = two_strings(body);
                self.portal = Some((portal.to_vec(), self.provide(key(name), context)));
            }
            (b'D', [b'S', name @ ..]) => drop(self.provide(key(split_string(name).0), context)),
            (b'D', _) => self.needs_server |= self.portal.is_none(),
            (b'C', [b'S', name @ ..]) => {
                self.steps.push_back(Step::Close(key(split_string(name).0).to_vec()))
            }
            (b'C', _) => self.steps.push_back(Step::ClosePortal),
            (_, body) => {
                let portal = self.portal.as_ref().filter(|(name, _)| name == split_string(body).0);
                let statement = portal.map_or(UNKNOWN, |(_, statement)| statement.clone());
                let text = statement.text.as_ref().map_or(&[][..], |text| &text.bytes);
                self.execute(statement.kind, text, context);
            }
        }
    }

    fn refer_to(&mut self, statement: &Statement) {
        self.needs_server |= !matches!(statement.kind, Kind::Commit | Kind::Rollback);
        self.lacks_text |= statement.text.is_none();
        self.hash = statement.text.as_ref().map_or(0, |text| text.hash);
    }

    /// The statement that the name will have when the server gets this far, and whether the server lacks it.
    fn look_up(&self, name: &[u8], context: &Context<'_>) -> Option<(Statement, bool)> {
        let stored = context.statements.get(name, context.side);
        let own = self.steps.iter().rev().map(|step| (step, true));
        let earlier = context.earlier.iter().rev().flat_map(|exchange| exchange.steps.iter().rev());
        for (step, is_own) in own.chain(earlier.map(|step| (step, false))) {
            // This exchange runs even if a step of an earlier one fails.
            match step {
                Step::Parse(key, new) if key == name => {
                    let is_certain = is_own || stored.is_none_or(|(old, _)| old.kind == new.kind);
                    return is_certain.then(|| (new.clone(), false));
                }
                Step::Close(key) | Step::Deallocate(key) if key == name => return None,
                Step::Restore(key) if key == name && is_own => {
                    return stored.map(|(old, _)| (old.clone(), false));
                }
                _ => {}
            }
        }
        stored.map(|(statement, is_missing)| (statement.clone(), is_missing))
    }

    /// Prepares the statement again if the server lacks it.
    fn provide(&mut self, name: &[u8], context: &mut Context<'_>) -> Statement {
        let (statement, is_missing) = self.look_up(name, context).unwrap_or((UNKNOWN, false));
        if is_missing && let Some(text) = &statement.text {
            self.prepare(name, &text.bytes, Step::Restore(name.to_vec()), context.to_server);
        }
        self.refer_to(&statement);
        statement
    }

    fn prepare(&mut self, name: &[u8], text: &[u8], step: Step, to_server: &mut Buffer) {
        self.close(name, to_server);
        to_server.push(&message(b'P', &[name, b"\0", text]));
        self.steps.push_back(step);
    }

    pub fn close(&mut self, name: &[u8], to_server: &mut Buffer) {
        to_server.push(&message(b'C', &[b"S", name, b"\0"]));
        self.steps.push_back(Step::Hidden);
    }

    fn execute(&mut self, kind: Kind, text: &[u8], context: &mut Context<'_>) {
        self.needs_server |= !matches!(kind, Kind::Commit | Kind::Rollback);
        if kind == Kind::Deallocate
            && let Some(name) = sql::deallocated(split_string(text).0)
        {
            let name = key(&name);
            if self.look_up(name, context).is_some_and(|(_, is_missing)| is_missing) {
                // An empty query cannot fail. After a failure the server would skip the client's `Query`.
                self.prepare(name, b"\0\0\0", Step::Hidden, context.to_server);
            }
            self.steps.push_back(Step::Deallocate(name.to_vec()));
        }
        match (&self.kinds[..], kind) {
            ([.., Kind::Query | Kind::Write, Kind::Query | Kind::Write], Kind::Query | Kind::Write) => {}
            (kinds, _) if kinds.len() < MOST_KINDS => self.kinds.push(kind),
            _ => self.kinds = vec![Kind::Script { may_begin: true }, kind],
        }
    }

    /// What this may commit. `is_in_block` changes to what holds afterwards; where that is uncertain, to `true`.
    pub fn commits(&self, is_in_block: &mut bool) -> Commits {
        let mut commits = Commits::Nothing;
        let mut has_implicit_transaction = false;
        for kind in &self.kinds {
            if commits == Commits::AtEnd {
                commits = Commits::InParts;
            }
            match *kind {
                Kind::Begin { .. } => *is_in_block = true,
                Kind::Rollback => *is_in_block = false,
                Kind::Commit if mutant::on(Mutant::CommitPresumedAborted) => {}
                Kind::Commit => {
                    commits = commits.max(Commits::AtEnd);
                    *is_in_block = false;
                }
                Kind::Script { may_begin } => {
                    commits = Commits::InParts;
                    *is_in_block |= may_begin;
                }
                Kind::TwoPhase => {
                    commits = Commits::InParts;
                    *is_in_block = false;
                }
                _ if *is_in_block => {}
                Kind::Procedure => commits = Commits::InParts,
                _ => has_implicit_transaction = true,
            }
        }
        // Planning can run functions, so a `Bind` without `Execute` counts too.
        has_implicit_transaction |= self.kinds.is_empty() && self.portal.is_some() && !*is_in_block;
        if has_implicit_transaction { commits.max(Commits::AtEnd) } else { commits }
    }
}
