//! One way of a link, as pure logic: a packet that comes at one time arrives at another, or is lost. There is
//! no clock and no socket. Each way has random numbers from its own seed, so events on one way change nothing
//! on another.
//!
//! The steps are in this order. A cut loses every packet. Chance loses some of them. The others wait for
//! their turn at the rate, or are lost if the queue is full. Then they take the delay and its jitter. Each
//! packet draws the same number of random numbers under all terms. So a change of one term does not change
//! the random effects of the others.
//!
//! A cut also loses packets that are on their way, like the cut of a cable. After [`Link::cut`] has returned,
//! nothing arrives.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::Serialize;

use super::terms::Terms;
use super::topology::Way;

/// The most bytes that can be on their way: 70 ms at 7 Gbit/s. This limits memory, and is not a property of a
/// network.
const MOST_UNDER_WAY: u64 = 64 << 20;

/// What happens to a packet. Times count from an arbitrary start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// It arrives once or twice.
    Arrives {
        due: Duration,
        /// 1 or 2.
        copies: u8,
    },
    /// It does not arrive.
    Lost(Loss),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// The way is cut.
    Cut,
    /// By chance, as the terms say.
    Chance,
    /// Too much waits already, or is on its way.
    Full,
}

/// Totals of one way.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Counts {
    /// Packets that arrived, including copies.
    pub arrived: u64,
    /// Their bytes.
    pub bytes: u64,
    /// Including packets that were on their way.
    pub lost_by_cut: u64,
    pub lost_by_chance: u64,
    pub lost_by_full: u64,
}

/// One way of a link.
pub struct Link {
    terms: Terms,
    cut: bool,
    /// The number of cuts. Packets from before a cut belong to an earlier life.
    life: u64,
    chance: StdRng,
    /// When the last packet has left at the rate.
    free: Duration,
    /// The latest arrival time of all packets so far.
    last: Duration,
    under_way: u64,
    counts: Counts,
}

impl Link {
    /// A link without a cut, and without packets.
    pub fn new(terms: Terms, seed: u64, way: Way) -> Link {
        let mut bytes = [0; 32];
        let places = [seed, way.from as u64, way.to as u64];
        bytes.as_chunks_mut().0.iter_mut().zip(places).for_each(|(to, place)| *to = place.to_le_bytes());
        Link {
            terms,
            cut: false,
            life: 0,
            chance: StdRng::from_seed(bytes),
            free: Duration::ZERO,
            last: Duration::ZERO,
            under_way: 0,
            counts: Counts::default(),
        }
    }

    /// Decides what happens to a packet that comes now.
    pub fn offer(&mut self, now: Duration, bytes: u64) -> Fate {
        let [lost, twice, jitter] = std::array::from_fn(|_| self.chance.random::<f64>());
        if self.cut {
            return self.lose(Loss::Cut);
        }
        if lost < self.terms.loss.as_fraction() {
            return self.lose(Loss::Chance);
        }
        let begins = self.free.max(now);
        let waiting = self.terms.rate.bytes_in(begins - now);
        let copies = 1 + u8::from(twice < self.terms.duplicate.as_fraction());
        let under_way = self.under_way + bytes * u64::from(copies);
        if waiting + bytes > self.terms.queue.bytes() || under_way > MOST_UNDER_WAY {
            return self.lose(Loss::Full);
        }
        self.free = begins + self.terms.rate.time_of(bytes);
        self.under_way = under_way;
        let mut due = self.free + self.terms.delay.0 + self.terms.jitter.0.mul_f64(jitter);
        if !self.terms.reorder.0 {
            due = due.max(self.last);
        }
        self.last = self.last.max(due);
        Fate::Arrives { due, copies }
    }

    /// A packet from the link's life `life` is due. Returns whether it arrives.
    pub fn arrives(&mut self, life: u64, bytes: u64) -> bool {
        self.under_way -= bytes;
        if life != self.life {
            self.lose(Loss::Cut);
            return false;
        }
        self.counts.arrived += 1;
        self.counts.bytes += bytes;
        true
    }

    /// From now on nothing passes. Packets on their way are lost.
    pub fn cut(&mut self) {
        self.cut = true;
        self.life += 1;
    }

    /// Packets pass again. None waits for a packet that was lost.
    pub fn heal(&mut self) {
        if std::mem::take(&mut self.cut) {
            (self.free, self.last) = (Duration::ZERO, Duration::ZERO);
        }
    }

    /// Applies from the next packet on.
    pub fn set(&mut self, terms: Terms) {
        self.terms = terms;
    }

    pub fn terms(&self) -> Terms {
        self.terms
    }

    pub fn is_cut(&self) -> bool {
        self.cut
    }

    /// Must be kept with each packet on its way, for [`Link::arrives`].
    pub fn life(&self) -> u64 {
        self.life
    }

    pub fn counts(&self) -> Counts {
        self.counts
    }

    fn lose(&mut self, loss: Loss) -> Fate {
        *match loss {
            Loss::Cut => &mut self.counts.lost_by_cut,
            Loss::Chance => &mut self.counts.lost_by_chance,
            Loss::Full => &mut self.counts.lost_by_full,
        } += 1;
        Fate::Lost(loss)
    }
}
