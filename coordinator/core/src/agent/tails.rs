//! Lost WAL, which only this instance has. It is kept before a rewind removes it, known durably, and told to
//! the nodes again and again until the Raft log has it. A forced failover discards the end of that log, so
//! each new generation is told again.

use super::durable::Durable;
use crate::ids::Lsn;
use crate::log::tail::Tail;

/// The number of reports from one repetition to the next: these take a second, and a few seconds at rest.
const TELL_EVERY: u64 = 20;
/// How many pieces are remembered after the log has them.
const REMEMBERED: usize = 8;
/// How often a new generation is told of those. No answer ends that, because it may come from the discarded log.
const REMINDERS: u32 = 60;

#[derive(Clone, Hash, Debug)]
pub(super) struct LostWal {
    /// See [`Durable::tails`].
    tails: Vec<Tail>,
    /// See [`Durable::recorded_tails`].
    recorded: Vec<Tail>,
    /// The newest generation of the log that this run has seen, and how often it is still to be reminded.
    generation: u64,
    reminders: u32,
}

impl LostWal {
    pub fn new(durable: &Durable) -> LostWal {
        LostWal {
            tails: durable.tails.clone(),
            recorded: durable.recorded_tails.clone(),
            generation: 0,
            reminders: 0,
        }
    }

    pub fn save(&self, durable: &mut Durable) {
        durable.tails.clone_from(&self.tails);
        durable.recorded_tails.clone_from(&self.recorded);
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
        let Some(place) = self.tails.iter().position(|tail| (tail.timeline, tail.from) == (timeline, from))
        else {
            return false;
        };
        self.recorded.insert(0, self.tails.remove(place));
        self.recorded.truncate(REMEMBERED);
        true
    }

    /// What is to be told together with the report of that number, to a log of that generation.
    pub fn next_to_tell(&mut self, number: u64, generation: u64) -> Vec<Tail> {
        if !number.is_multiple_of(TELL_EVERY) {
            return Vec::new();
        }
        if generation > self.generation {
            (self.generation, self.reminders) = (generation, REMINDERS);
        }
        let again = if self.reminders > 0 { &self.recorded[..] } else { &[] };
        self.reminders = self.reminders.saturating_sub(1);
        [again, &self.tails].concat()
    }
}
