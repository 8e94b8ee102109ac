//! Who gets the next connection of one role and database on one server.

use crate::Time;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// A waiter that can use a returned connection passes others who came at most this much earlier. It is also how long
/// a full pipeline keeps its connection while others wait.
pub const TURN: Duration = Duration::from_millis(100);

/// The longest time between the first loans of two spares at a distance, and of all.
const LONGEST_STEP: Duration = Duration::from_millis(16);
const LONGEST_RAMP: Duration = Duration::from_millis(500);
/// Within this round trip, connections return so soon that a few serve the whole line.
pub(crate) const NEAR: Duration = Duration::from_millis(30);

/// When a pool of spares lends its second connection, its third and so on, given when the waiting transactions began,
/// oldest first. A distant proxy is as fast as they came, so it keeps none waiting longer than the oldest. A near one
/// is slower: its sessions have time to spare. If commits wait for standbys, a distant one is faster, because they
/// slow down as soon as the first standby is back.
pub fn ramp(starts: &[Time], round_trip: Duration, waits_for_standbys: bool) -> Vec<Duration> {
    let percent = match (round_trip < NEAR, waits_for_standbys) {
        (true, _) => 300,
        (false, false) => 100,
        (false, true) => 33,
    };
    let steps = starts.windows(2).map(|pair| (pair[1] - pair[0]).min(LONGEST_STEP) * percent / 100);
    let delays = steps.scan(Duration::ZERO, |delay, step| {
        *delay += step;
        Some(*delay)
    });
    delays.take_while(|delay| *delay <= LONGEST_RAMP).collect()
}

/// A session that has waited this long for room on a full server gets it from any pool.
const LONGEST_CLAIM: Duration = Duration::from_secs(1);

/// Whether a pool with `holder` connections to a full server gives one up for a pool with `claimant`. Each such change
/// costs a login, so it only evens out the pools.
pub fn must_yield(holder: usize, claimant: usize, waited: Duration) -> bool {
    claimant == 0 || holder > claimant + 1 || waited > LONGEST_CLAIM
}

/// Tells sessions apart, as their handovers do.
pub type Client = u64;

/// Connections with the same key can serve the same sessions.
pub type Key = u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    Any,
    /// A login is under way already.
    Existing,
    /// The server refuses further logins. One in place of another client's private connection is not a further one.
    NoFurther,
    /// The server has to check this login.
    New,
}

/// A place in the pool, until [`Pool::put`].
#[derive(Debug, PartialEq, Eq)]
pub enum Grant<C> {
    Use(C),
    /// Open a connection, after closing this one.
    Open(Option<C>),
}

pub struct Waiter<W> {
    pub key: Key,
    pub need: Need,
    pub client: Option<Client>,
    pub since: Time,
    pub session: W,
}

pub struct Idle<C> {
    pub key: Key,
    /// The only session that may use it.
    pub owner: Option<Client>,
    pub since: Time,
    pub connection: C,
}

impl<C> Idle<C> {
    fn serves(&self, key: Key, client: Option<Client>) -> bool {
        self.key == key && (self.owner.is_none() || self.owner == client)
    }
}

pub struct Pool<C, W> {
    pub size: usize,
    /// During a [`ramp`]. Call [`Pool::serve`] after raising it.
    pub most_lent: Option<usize>,
    /// Idle, lent, or being opened.
    places: BTreeMap<Key, usize>,
    /// The last one is used first, so that those which the load does not need expire.
    idle: VecDeque<Idle<C>>,
    waiters: VecDeque<Waiter<W>>,
}

impl<C, W> Pool<C, W> {
    pub fn new(size: usize) -> Self {
        Pool {
            size,
            most_lent: None,
            places: BTreeMap::new(),
            idle: VecDeque::new(),
            waiters: VecDeque::new(),
        }
    }

    pub fn places(&self) -> &BTreeMap<Key, usize> {
        &self.places
    }

    pub fn open(&self) -> usize {
        self.places.values().sum()
    }

    pub fn idle(&self) -> usize {
        self.idle.len()
    }

    fn can_lend(&self) -> bool {
        self.most_lent.is_none_or(|most| self.open() - self.idle() < most)
    }

    pub fn waiters(&self) -> &VecDeque<Waiter<W>> {
        &self.waiters
    }

    /// `None` if the session has to [wait](Pool::wait).
    pub fn take(&mut self, key: Key, need: Need, client: Option<Client>) -> Option<Grant<C>> {
        if !self.can_lend() {
            return None;
        }
        let own = self.idle.iter().rposition(|idle| idle.owner.is_some() && idle.serves(key, client));
        if need != Need::New
            && let Some(index) = own.or_else(|| self.idle.iter().rposition(|idle| idle.serves(key, client)))
        {
            return self.idle.remove(index).map(|idle| Grant::Use(idle.connection));
        }
        let replaced = match need {
            Need::Existing => return None,
            Need::NoFurther => Some(self.evict(|idle| idle.key == key)?),
            _ if self.open() < self.size => None,
            _ => Some(self.evict(|_| true)?),
        };
        *self.places.entry(key).or_default() += 1;
        Some(Grant::Open(replaced))
    }

    /// For a parked request. An eighth of the pool stays free for the candidate's readers.
    pub fn take_spare(&mut self, key: Key) -> Option<Grant<C>> {
        let has_room = self.open() - self.idle() < self.size * 7 / 8;
        has_room.then(|| self.take(key, Need::Existing, None))?
    }

    pub fn wait(&mut self, waiter: Waiter<W>) {
        self.waiters.push_back(waiter);
    }

    /// Gives a place back. Call [`Pool::serve`] next.
    pub fn put(&mut self, key: Key, connection: Option<C>, owner: Option<Client>, now: Time) {
        match connection {
            Some(connection) => self.idle.push_back(Idle { key, owner, since: now, connection }),
            None => self.vacate(key),
        }
    }

    /// A login has shown which key its connection has.
    pub fn rekey(&mut self, from: Key, to: Key) {
        self.vacate(from);
        *self.places.entry(to).or_default() += 1;
    }

    /// The next waiter that can go on.
    pub fn serve(&mut self, is_gone: impl Fn(&W) -> bool) -> Option<(Waiter<W>, Grant<C>)> {
        while self.can_lend() && (!self.idle.is_empty() || self.open() < self.size) {
            let opener = self.waiters.iter().position(|waiter| matches!(waiter.need, Need::Any | Need::New));
            let latest = opener.map_or(Time::MAX, |index| self.waiters[index].since + TURN);
            let user = self.waiters.iter().take_while(|waiter| waiter.since <= latest).position(|waiter| {
                waiter.need != Need::New
                    && self.idle.iter().any(|idle| {
                        idle.serves(waiter.key, waiter.client)
                            || waiter.need == Need::NoFurther && idle.key == waiter.key
                    })
            });
            let waiter = self.waiters.remove(user.or(opener)?)?;
            if !is_gone(&waiter.session) {
                return self.take(waiter.key, waiter.need, waiter.client).map(|grant| (waiter, grant));
            }
        }
        None
    }

    pub fn forget_waiters(&mut self, is_gone: impl Fn(&W) -> bool) {
        self.waiters.retain(|waiter| !is_gone(&waiter.session));
    }

    /// Removes the oldest of the idle connections that match.
    pub fn evict(&mut self, matches: impl FnMut(&mut Idle<C>) -> bool) -> Option<C> {
        let index = self.idle.iter_mut().position(matches)?;
        let idle = self.idle.remove(index)?;
        self.vacate(idle.key);
        Some(idle.connection)
    }

    fn vacate(&mut self, key: Key) {
        if let Some(count @ 2..) = self.places.remove(&key) {
            self.places.insert(key, count - 1);
        }
    }
}
