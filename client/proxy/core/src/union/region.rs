//! One region of a union: whether it is lost, and which writes of the others it has.

use crate::Time;
use crate::topology::{Name, Phase, SUSPECT, Topology};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// What a region with a live standby gets for its own failover, which loses and reorders less than a move.
const FAILOVER_TIME: Duration = Duration::from_secs(2);
/// A region is behind if it lacked a token of this age when it was asked.
const MOST_LAG: Duration = Duration::from_millis(800);
/// The same if it has not been asked for this long.
const LONGEST_UNCHECKED: Duration = Duration::from_millis(2500);
/// About three seconds under load.
const MOST_TOKENS: usize = 64;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    /// Whether it is the region of the proxy.
    pub is_local: bool,
    pub is_drained: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Health {
    Ready {
        round_trip: Duration,
    },
    /// A failover candidate answers.
    FailingOver,
    /// Some instance answers, but none that could take over.
    Closed,
    #[default]
    Silent,
}

impl Topology {
    pub fn health(&self, now: Time) -> Health {
        match self.phase() {
            Phase::Ready(name) => Health::Ready {
                round_trip: self.server(name).map_or(Duration::ZERO, |server| server.round_trip),
            },
            Phase::Waiting { candidate: Some(name) } if self.answers(name, now) => Health::FailingOver,
            _ if self.servers.keys().any(|name| self.answers(name, now)) => Health::Closed,
            _ => Health::Silent,
        }
    }
}

/// A result of `regent.token()`. It covers every commit that was acknowledged before it was asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    text: String,
    asked: Time,
}

impl Token {
    /// `None` unless the text is safe inside an SQL literal.
    pub fn new(text: String, asked: Time) -> Option<Token> {
        let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte));
        (is_plain && !text.is_empty()).then_some(Token { text, asked })
    }

    pub fn text(&self) -> &str {
        &self.text
    }
}

#[derive(Default)]
pub(super) struct Region {
    pub is_set_up: bool,
    pub is_lost: bool,
    pub last_lost: Time,
    pub round_trip: Duration,
    /// When it was last a member.
    pub listed: Time,
    /// When it was last asked for the tokens of others.
    pub searched: Time,
    pub gives_tokens: bool,
    health: Health,
    /// Counted from the proxy's first look, so that a pause of the proxy itself loses no region.
    unready_since: Option<Time>,
    /// Newest first.
    tokens: VecDeque<Token>,
    /// The time of the newest token of each other region that it has.
    arrived: BTreeMap<Name, Time>,
}

impl Region {
    pub fn new(now: Time) -> Region {
        Region { listed: now, last_lost: now, ..Region::default() }
    }

    pub fn is_usable(&self) -> bool {
        self.is_set_up && matches!(self.health, Health::Ready { .. })
    }

    /// A region that still answers tells its sessions by itself what became of their commits.
    pub fn is_gone(&self) -> bool {
        self.is_lost && self.health == Health::Silent
    }

    pub fn observe(&mut self, health: Health, timeout: Duration, now: Time) {
        self.health = health;
        let patience = match health {
            Health::Ready { round_trip } => {
                self.round_trip = round_trip;
                self.unready_since = None;
                self.is_lost = false;
                return;
            }
            Health::FailingOver => timeout + FAILOVER_TIME,
            Health::Closed => timeout * 2,
            Health::Silent => timeout.saturating_sub(SUSPECT),
        };
        self.is_lost |= now >= *self.unready_since.get_or_insert(now) + patience;
        if self.is_lost {
            self.last_lost = now;
        }
    }

    pub fn last_token(&self) -> Option<Time> {
        self.tokens.front().map(|token| token.asked)
    }

    pub fn add_token(&mut self, token: Option<Token>) {
        self.gives_tokens = token.is_some();
        if let Some(token) = token {
            self.tokens.push_front(token);
            self.tokens.truncate(MOST_TOKENS);
        }
    }

    pub fn forget_tokens(&mut self) {
        self.tokens.clear();
    }

    fn tokens_after(&self, time: Option<Time>) -> impl Iterator<Item = &Token> {
        self.tokens.iter().take_while(move |token| Some(token.asked) > time)
    }

    /// The newest token, and ever fewer of the older ones.
    pub fn sample_tokens(&self, after: Option<Time>) -> impl Iterator<Item = &Token> {
        let numbered = self.tokens_after(after).zip(1_usize..);
        numbered.filter(|(_, number)| number.is_power_of_two()).map(|(token, _)| token)
    }

    pub fn arrived(&self, source: &str) -> Option<Time> {
        self.arrived.get(source).copied()
    }

    pub fn note_arrival(&mut self, source: &Name, token: &Token) {
        let newest = self.arrived.entry(source.clone()).or_default();
        *newest = token.asked.max(*newest);
    }

    /// Whether the writes of `origin`, whose name is `source`, get here promptly.
    pub fn keeps_up(&self, source: &str, origin: &Region) -> bool {
        origin.tokens_after(self.arrived(source)).last().is_none_or(|oldest| {
            self.searched < oldest.asked + MOST_LAG
                && origin.last_token() < Some(oldest.asked + LONGEST_UNCHECKED)
        })
    }
}
