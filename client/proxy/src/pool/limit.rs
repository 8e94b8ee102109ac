//! The limit on all pooled connections to one server.

use super::{Parked, Pool};
use crate::control::Instance;
use crate::group::Group;
use crate::now;
use regent_proxy_core::Time;
use regent_proxy_core::pool::{Idle, TURN, must_yield};
use regent_runtime::lock::Lock;
use std::cmp::Reverse;
use std::collections::VecDeque;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::{sleep, timeout};

const INTERVAL: Duration = Duration::from_secs(1);
/// The places that clients can have, less a tenth.
pub(super) const CAPACITY: &str = "SELECT pg_catalog.current_setting('max_connections')::int * 9 / 10 \
    - pg_catalog.current_setting('superuser_reserved_connections')::int \
    - coalesce(pg_catalog.current_setting('reserved_connections', true)::int, 0)";
/// After [`CAPACITY`], it leaves those that are free.
pub(super) const LESS_SESSIONS: &str =
    "- pg_catalog.count(*) FROM pg_catalog.pg_stat_get_activity(NULL) WHERE datid IS NOT NULL";

#[derive(Default)]
pub(crate) struct Limit {
    /// Zero until it is known.
    most: AtomicUsize,
    used: AtomicUsize,
    freed: Notify,
    claims: Mutex<VecDeque<Claim>>,
}

/// A session waits for a connection of another pool, to close it.
struct Claim {
    tally: Weak<()>,
    since: Time,
    session: oneshot::Sender<Parked>,
}

/// Counts against the limit, until it is dropped.
pub(crate) struct Slot {
    limit: Arc<Limit>,
    /// Its pool has one reference, and each slot of that pool another.
    tally: Arc<()>,
}

impl Slot {
    /// After the limit was lowered.
    pub(super) fn is_over_limit(&self) -> bool {
        self.limit.most().is_some_and(|most| self.limit.used.load(Relaxed) > most)
    }

    pub(super) fn is_claimed(&self) -> bool {
        self.limit.is_reached() && self.limit.claims.locked().iter().any(|claim| !claim.session.is_closed())
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.limit.used.fetch_sub(1, Relaxed);
        self.limit.freed.notify_one();
    }
}

fn slots(tally: &Weak<()>) -> usize {
    tally.strong_count().saturating_sub(1)
}

impl Limit {
    pub fn most(&self) -> Option<usize> {
        Some(self.most.load(Relaxed)).filter(|most| *most > 0)
    }

    pub fn is_reached(&self) -> bool {
        self.most().is_some_and(|most| self.used.load(Relaxed) >= most)
    }

    pub(super) fn take(self: &Arc<Self>, pool: &Pool) -> Option<Slot> {
        let most = self.most().unwrap_or(usize::MAX);
        self.used.try_update(Relaxed, Relaxed, |used| (used < most).then_some(used + 1)).ok()?;
        Some(Slot { limit: self.clone(), tally: pool.tally.clone() })
    }

    /// Gives a returned connection to the first session that has a better right to its slot, or else back.
    pub(super) fn offer(mut parked: Parked) -> Option<Parked> {
        let Some(slot) = parked.0.slot.as_ref().filter(|slot| slot.limit.is_reached()) else {
            return Some(parked);
        };
        let limit = slot.limit.clone();
        let holder = Arc::downgrade(&slot.tally);
        let mut claims = limit.claims.locked();
        while let Some(index) = claims
            .iter()
            .position(|claim| must_yield(slots(&holder), slots(&claim.tally), now() - claim.since))
        {
            parked = claims.remove(index)?.session.send(parked).err()?;
        }
        Some(parked)
    }

    /// Follows `max_connections`, and leaves room for other proxies and for direct connections.
    pub async fn follow(group: &Group, instance: &Instance) {
        let limit = &instance.limit;
        let mut observed = instance.observed.subscribe();
        loop {
            if limit.most().is_some() {
                sleep(INTERVAL).await;
            } else {
                let _ = observed.changed().await;
            }
            let settings = group.shared.settings();
            if !settings.config.has_pools() {
                continue;
            }
            let reply = instance.query(format!("{CAPACITY}; {CAPACITY} {LESS_SESSIONS}")).await;
            let Some(rows) = reply.map(|reply| reply.rows) else { continue };
            let [capacity, room] =
                [0, 1].map(|index| rows.get(index).and_then(|row| row.parse::<isize>().ok()));
            let fitting = capacity.map_or(usize::MAX, |capacity| capacity.max(1).unsigned_abs());
            let most = settings.config.pool_server_limit.unwrap_or(fitting);
            limit.most.store(most, Relaxed);
            for _ in most..limit.used.load(Relaxed) {
                instance.pools.make_room();
            }
            for _ in room.unwrap_or(0)..0 {
                instance.pools.close_one(|idle| now() > idle.since + INTERVAL);
            }
        }
    }
}

impl Instance {
    /// Waits until the pool may open another connection.
    pub(super) async fn slot(&self, pool: &Pool) -> Slot {
        let since = now();
        let tally = Arc::downgrade(&pool.tally);
        let mut claim = None;
        loop {
            if let Some(slot) = self.limit.take(pool) {
                return slot;
            }
            let mut parked = self.evict_for(&tally, since);
            if parked.is_none() {
                let claimed = claim.get_or_insert_with(|| self.claim(&tally, since));
                tokio::select! {
                    given = claimed => (parked, claim) = (given.ok(), None),
                    _ = timeout(TURN, self.limit.freed.notified()) => {}
                }
            }
            if let Some(mut parked) = parked
                && let Some(mut slot) = parked.0.slot.take()
            {
                slot.tally = pool.tally.clone();
                Box::pin(parked.0.retire()).await;
                return slot;
            }
        }
    }

    fn claim(&self, tally: &Weak<()>, since: Time) -> oneshot::Receiver<Parked> {
        let (session, claimed) = oneshot::channel();
        let mut claims = self.limit.claims.locked();
        claims.retain(|claim| !claim.session.is_closed());
        claims.push_back(Claim { tally: tally.clone(), since, session });
        claimed
    }

    /// An idle connection of the largest pool that can spare one.
    fn evict_for(&self, tally: &Weak<()>, since: Time) -> Option<Parked> {
        let mut pools = self.pools.all();
        pools.sort_by_cached_key(|pool| Reverse(Arc::strong_count(&pool.tally)));
        pools.iter().find_map(|pool| {
            let is_due = must_yield(slots(&Arc::downgrade(&pool.tally)), slots(tally), now() - since);
            pool.state.locked().queue.evict(|idle: &mut Idle<Parked>| is_due || now() > idle.since + TURN)
        })
    }
}
