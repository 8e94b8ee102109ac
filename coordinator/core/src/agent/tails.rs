//! Lost WAL, which only this instance has. It is kept before a rewind removes it, known durably, and told to
//! the nodes again and again until the Raft log has it.

use super::durable::Durable;
use crate::ids::Lsn;
use crate::log::tail::Tail;

/// The number of reports from one repetition to the next: these take a second, and a few seconds at rest.
const TELL_EVERY: u64 = 20;

#[derive(Clone, Hash, Debug)]
pub(super) struct LostWal {
    /// See [`Durable::tails`].
    tails: Vec<Tail>,
}

impl LostWal {
    pub fn new(durable: &Durable) -> LostWal {
        LostWal { tails: durable.tails.clone() }
    }

    pub fn save(&self, durable: &mut Durable) {
        durable.tails.clone_from(&self.tails);
    }

    /// Lost WAL was found, and is kept. Returns whether it was new.
    pub fn keep(&mut self, tail: &Tail) -> bool {
        let new = !self.tails.iter().any(|known| known.is(tail));
        if new {
            self.tails.push(tail.clone());
        }
        new
    }

    /// The Raft log has it, so that it need not be told again. Returns whether that was news.
    pub fn recorded(&mut self, timeline: u32, from: Lsn) -> bool {
        let before = self.tails.len();
        self.tails.retain(|tail| (tail.timeline, tail.from) != (timeline, from));
        self.tails.len() < before
    }

    /// What is to be told together with the report of that number.
    pub fn to_tell(&self, number: u64) -> &[Tail] {
        if number.is_multiple_of(TELL_EVERY) { &self.tails } else { &[] }
    }
}
