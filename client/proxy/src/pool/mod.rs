//! The pools of one server, one for each role and database.

mod classes;
mod endings;
mod limit;
mod line;
mod loans;
mod spares;

pub(crate) use classes::{Admitted, Class, Classes, replayed_application};
pub(crate) use endings::Endings;
pub(crate) use limit::{Limit, Slot};
pub(crate) use line::{Line, Ticket};
pub(crate) use spares::{keep, small_pools};

use crate::now;
use crate::upstream::Link;
use regent_proxy_core::Time;
use regent_proxy_core::notice::Notice;
use regent_proxy_core::passwords::{Credential, Streak};
use regent_proxy_core::pool::{self, Client, Grant, Idle, Key, Need, TURN, Waiter};
use regent_proxy_core::session::Remains;
use regent_proxy_core::startup::Startup;
use regent_runtime::lock::Lock;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;
use tokio::sync::oneshot;

/// The key of a connection whose login has not finished.
const UNKNOWN: Key = 0;
/// Up to twice this. The caches of a backend only grow.
const LIFETIME: Duration = Duration::from_secs(3600);

/// Role and database.
type Owner = [Vec<u8>; 2];
type Parked = Box<(Link, Remains)>;
type Answer = oneshot::Sender<(Place, Grant<Parked>)>;

#[derive(Default)]
pub(crate) struct Pools(Mutex<BTreeMap<Owner, Arc<Pool>>>);

pub(crate) struct Pool {
    state: Mutex<State>,
    /// See [`Slot`].
    tally: Arc<()>,
}

struct State {
    queue: pool::Pool<Parked, Answer>,
    /// Until when no connection with a key is opened, because the server has refused one.
    respites: BTreeMap<Key, Time>,
    streaks: BTreeMap<Key, Weak<Streak>>,
    /// It has got spares since a line last queued at it.
    is_cold: bool,
    waits: u64,
    waited: Duration,
}

/// Counts against the size of its pool, until it is dropped.
pub(crate) struct Place {
    pool: Arc<Pool>,
    key: Key,
    since: Time,
    /// What the last session has left, until the next one takes it. Only with this can the connection return.
    pub remains: Option<Remains>,
    /// The connection is in a transaction of the proxy's.
    pub is_dirty: bool,
    /// `None` until the server has room for the connection.
    slot: Option<Slot>,
    returned: Option<Parked>,
}

#[derive(Serialize)]
pub(crate) struct PoolStatus {
    pub role: String,
    pub database: String,
    pub size: usize,
    pub active: usize,
    pub idle: usize,
    pub waiting: usize,
    pub longest_wait_ms: u64,
    pub waits: u64,
    pub waited_ms: u64,
}

fn owner(startup: &Startup) -> Owner {
    [startup.user().to_vec(), startup.database().to_vec()]
}

impl Pools {
    fn of(&self, owner: &Owner, size: usize) -> Arc<Pool> {
        let mut pools = self.0.locked();
        pools.get(owner).cloned().unwrap_or_else(|| {
            let state = State {
                queue: pool::Pool::new(size),
                respites: BTreeMap::new(),
                streaks: BTreeMap::new(),
                is_cold: false,
                waits: 0,
                waited: Duration::ZERO,
            };
            pools
                .entry(owner.clone())
                .or_insert(Arc::new(Pool { state: Mutex::new(state), tally: Arc::default() }))
                .clone()
        })
    }

    fn all(&self) -> Vec<Arc<Pool>> {
        self.0.locked().values().cloned().collect()
    }

    /// Closes one idle connection that matches. Returns whether there was one.
    fn close_one(&self, mut matches: impl FnMut(&mut Idle<Parked>) -> bool) -> bool {
        let parked = self.all().iter().find_map(|pool| pool.state.locked().queue.evict(&mut matches));
        parked.map(|parked| parked.0.close()).is_some()
    }

    /// Takes an idle connection that counts against the limit for which a login was refused, and cannot serve instead.
    pub fn in_the_way(&self, refusal: &Notice, startup: &Startup, place: Option<&Place>) -> Option<Link> {
        let limited = ["too many connections for role", "too many connections for database"]
            .iter()
            .position(|text| refusal.message.starts_with(text));
        let own = owner(startup);
        let key = place.map(|place| place.key);
        let pools = self.0.locked().clone();
        let mut rivals =
            pools.iter().filter(|(other, _)| limited.is_none_or(|part| other[part] == own[part]));
        let parked = rivals.find_map(|(_, pool)| {
            pool.state.locked().queue.evict(|idle| Some(idle.key) != key || idle.owner.is_some())
        });
        parked.map(|parked| parked.0)
    }

    /// Returns whether a connection was closed.
    pub fn make_room(&self) -> bool {
        self.close_one(|_| true)
    }

    /// An idle connection refers to its instance, so neither would ever be dropped.
    pub fn close(&self) {
        while self.make_room() {}
        self.0.locked().clear();
    }

    /// Follows a new size, and removes what is of no more use.
    fn tidy(
        &self,
        size: impl Fn(&[u8]) -> Option<usize>,
        mut is_stale: impl FnMut(&mut Idle<Parked>) -> bool,
    ) {
        let pools = self.0.locked().clone();
        for ([role, _], pool) in pools {
            let mut state = pool.state.locked();
            state.respites.retain(|_, until| now() < *until);
            state.streaks.retain(|_, streak| streak.strong_count() > 0);
            let queue = &mut state.queue;
            queue.size = size(&role).unwrap_or(queue.size);
            queue.forget_waiters(Answer::is_closed);
            while let is_over = queue.open() > queue.size
                && let Some(parked) = queue.evict(|idle| is_over || is_stale(idle))
            {
                parked.0.close();
            }
            pool.serve(state);
        }
        self.0.locked().retain(|_, pool| Arc::strong_count(pool) > 1 || pool.state.locked().queue.open() > 0);
    }

    pub fn status(&self) -> Vec<PoolStatus> {
        let pools = self.0.locked();
        let all = pools.iter().map(|([role, database], pool)| {
            let State { queue, waits, waited, .. } = &*pool.state.locked();
            PoolStatus {
                role: String::from_utf8_lossy(role).into_owned(),
                database: String::from_utf8_lossy(database).into_owned(),
                size: queue.size,
                active: queue.open() - queue.idle(),
                idle: queue.idle(),
                waiting: queue.waiters().len(),
                longest_wait_ms: queue
                    .waiters()
                    .front()
                    .map_or(0, |first| (now() - first.since).as_millis() as u64),
                waits: *waits,
                waited_ms: waited.as_millis() as u64,
            }
        });
        all.collect()
    }
}

impl State {
    /// Adds a new connection to the streak of its class.
    fn extend_streak(&mut self, key: Key, link: &mut Link) {
        let present = self.streaks.get(&key).and_then(Weak::upgrade).filter(|streak| !streak.is_broken());
        let streak = present.unwrap_or_else(|| Arc::new(Streak::new(link.password, link.established)));
        self.streaks.insert(key, Arc::downgrade(&streak));
        link.streak = Some(streak);
    }
}

impl Pool {
    /// Whether a session may use connections that have logged in with another password than its own.
    fn covers(self: &Arc<Self>, key: Key, credential: Credential) -> bool {
        let mut state = self.state.locked();
        while state.queue.evict(|idle| idle.connection.0.has_ended()).is_some() {}
        let is_covered =
            state.streaks.get(&key).and_then(Weak::upgrade).is_some_and(|streak| streak.covers(credential));
        self.serve(state);
        is_covered
    }

    fn place(self: &Arc<Self>, key: Key, since: Time) -> Place {
        Place {
            pool: self.clone(),
            key,
            since,
            remains: Some(Remains::default()),
            is_dirty: false,
            slot: None,
            returned: None,
        }
    }

    /// Waits for a place. Without a connection, the caller opens one.
    async fn take(self: &Arc<Self>, key: Key, need: Need, client: Option<Client>) -> (Place, Option<Link>) {
        let (place, grant) = loop {
            let answer = {
                let queue = &mut self.state.locked().queue;
                if let Some(grant) = queue.take(key, need, client) {
                    break (self.place(key, now()), grant);
                }
                let (session, answer) = oneshot::channel();
                queue.wait(Waiter { key, need, client, since: now(), session });
                answer
            };
            if let Ok(granted) = answer.await {
                break granted;
            }
        };
        place.accept(grant).await
    }

    fn serve<'a>(self: &'a Arc<Self>, mut state: MutexGuard<'a, State>) {
        while let Some((waiter, grant)) = state.queue.serve(Answer::is_closed) {
            let now = now();
            state.waits += 1;
            state.waited += now - waiter.since;
            // A place that nobody receives is dropped, which takes the lock.
            drop(state);
            drop(waiter.session.send((self.place(waiter.key, now), grant)));
            state = self.state.locked();
        }
    }
}

impl Place {
    async fn accept(mut self, grant: Grant<Parked>) -> (Place, Option<Link>) {
        match grant {
            Grant::Use(mut parked) => {
                self.slot = parked.0.slot.take();
                self.remains = Some(parked.1);
                return (self, Some(parked.0));
            }
            Grant::Open(Some(mut replaced)) => {
                self.slot = replaced.0.slot.take();
                Box::pin(replaced.0.retire()).await;
            }
            Grant::Open(None) => {}
        }
        (self, None)
    }

    /// Whether the session has had its turn, and others wait.
    pub fn is_wanted(&self) -> bool {
        now() > self.since + TURN
            && (self.slot.as_ref().is_some_and(Slot::is_claimed)
                || !self.pool.state.locked().queue.waiters().is_empty())
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.slot = None;
        self.returned = self.returned.take().and_then(Limit::offer);
        let mut state = self.pool.state.locked();
        let is_over = state.queue.open() > state.queue.size;
        if let Some(parked) =
            self.returned.take_if(|parked| is_over || parked.0.slot.as_ref().is_some_and(Slot::is_over_limit))
        {
            parked.0.close();
        }
        let owner = self.returned.as_ref().and_then(|parked| parked.1.owner());
        state.queue.put(self.key, self.returned.take(), owner, now());
        self.pool.serve(state);
    }
}

impl Link {
    /// Returns it to its pool.
    pub fn release(mut self, remains: Remains) {
        self.welcome.messages = Vec::new();
        // Connections that were opened together do not end together.
        if now() > self.opened + LIFETIME + Duration::from_secs(self.id % LIFETIME.as_secs()) {
            return self.close();
        }
        match self.place.take() {
            Some(mut place) => {
                self.slot = place.slot.take();
                place.returned = Some(Box::new((self, remains)));
            }
            None => self.close(),
        }
    }
}
