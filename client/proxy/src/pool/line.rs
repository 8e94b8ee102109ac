//! The order in which pooled sessions get connections after an outage: the oldest transaction first.
//!
//! The oldest are those in flight at the lost server, and they ask last, because they need their outcome first. So each
//! session joins a line, and the first to find a primary queues there for all. Until then nobody holds a place that
//! the candidate's readers could use.

use super::{Class, Parked, Place, Pool};
use crate::control::Instance;
use crate::group::Group;
use crate::now;
use crate::upstream::Link;
use regent_proxy_core::pool::{Grant, Need, Waiter, ramp};
use regent_proxy_core::{Side, Time};
use regent_runtime::lock::Lock;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};

/// How long a place is kept for a session whose outcome is pending. Reads could use it meanwhile.
const LONGEST_UNUSED: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Line(Mutex<Vec<Entry>>);

struct Entry {
    began: Time,
    class: Arc<Class>,
    session: oneshot::Sender<Reservation>,
}

/// A session is in the line until it drops this.
pub(crate) struct Ticket(oneshot::Receiver<Reservation>);

struct Reservation {
    pool: Arc<Pool>,
    granted: oneshot::Receiver<(Place, Grant<Parked>)>,
}

impl Line {
    pub fn join(&self, class: Arc<Class>, began: Time) -> Ticket {
        let (session, ticket) = oneshot::channel();
        let mut entries = self.0.locked();
        if entries.len() == entries.capacity() {
            entries.retain(|entry| !entry.session.is_closed());
        }
        entries.push(Entry { began, class, session });
        Ticket(ticket)
    }

    /// When this returns, every ticket has its reservation.
    pub(super) fn queue_at(&self, primary: &Instance, round_trip: Duration, waits_for_standbys: bool) {
        let mut entries = self.0.locked();
        entries.retain(|entry| !entry.session.is_closed());
        entries.sort_by_key(|entry| entry.began);
        let mut pools = BTreeMap::new();
        for Entry { class, began, .. } in entries.iter() {
            pools.entry(&class.owner).or_insert((class.size(), Vec::new())).1.push(*began);
        }
        for (owner, (size, starts)) in pools {
            primary.pools.of(owner, size).ramp_up(ramp(&starts, round_trip, waits_for_standbys));
        }
        for Entry { class, session, .. } in entries.drain(..) {
            let pool = primary.pools.of(&class.owner, class.size());
            let (answer, granted) = oneshot::channel();
            let key = class.key(Side::Primary);
            let mut state = pool.state.locked();
            state.queue.wait(Waiter { key, need: Need::Any, client: None, since: now(), session: answer });
            pool.serve(state);
            drop(session.send(Reservation { pool, granted }));
        }
    }
}

impl Pool {
    /// A backend's first statement after a promotion rebuilds its caches. If all spares did that at once, the oldest
    /// transaction would finish with the youngest. Near the primary, the first few connections serve the whole line.
    fn ramp_up(self: Arc<Self>, delays: Vec<Duration>) {
        let mut state = self.state.locked();
        if !std::mem::take(&mut state.is_cold) {
            return;
        }
        let lent = state.queue.open() - state.queue.idle();
        state.queue.most_lent = Some(lent + 1);
        drop(state);
        let start = Instant::now();
        tokio::spawn(async move {
            for (delay, most) in delays.into_iter().zip(lent + 2..) {
                sleep_until(start + delay).await;
                self.limit_loans(Some(most));
            }
            self.limit_loans(None);
        });
    }

    fn limit_loans(self: &Arc<Self>, most: Option<usize>) {
        let mut state = self.state.locked();
        state.queue.most_lent = most;
        self.serve(state);
    }
}

impl Ticket {
    /// Whether it is tied to no server yet.
    pub fn is_open(&self) -> bool {
        self.0.is_empty()
    }

    /// Runs while the session waits for its outcome.
    pub async fn expire(ticket: &mut Option<Ticket>, group: &Group) -> Infallible {
        group.until(|topology| topology.ready().is_some()).await;
        tokio::time::sleep(LONGEST_UNUSED).await;
        *ticket = None;
        std::future::pending().await
    }

    /// Like [`Pool::take`]. `None` if the reservation is for another pool.
    pub(super) async fn redeem(mut self, pool: &Arc<Pool>) -> Option<(Place, Option<Link>)> {
        let mut reservation =
            self.0.try_recv().ok().filter(|reservation| Arc::ptr_eq(&reservation.pool, pool))?;
        let (place, grant) = (&mut reservation.granted).await.ok()?;
        Some(place.accept(grant).await)
    }
}

impl Drop for Reservation {
    /// An unused connection stays in its pool.
    fn drop(&mut self) {
        self.granted.close();
        match self.granted.try_recv() {
            Ok((mut place, Grant::Use(parked))) => drop(place.returned.replace(parked)),
            Ok((_, Grant::Open(Some(replaced)))) => replaced.0.close(),
            _ => {}
        }
    }
}
