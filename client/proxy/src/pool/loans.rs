//! How a session gets a pooled connection.

use super::{Class, Place, Pool, UNKNOWN, owner};
use crate::control::Instance;
use crate::group::Group;
use crate::now;
use crate::router::Router;
use crate::upstream::{Account, Link};
use crate::wire::Failure;
use regent_proto::transport::warn_rarely;
use regent_proxy_core::Side;
use regent_proxy_core::notice::Notice;
use regent_proxy_core::pool::{Key, Need};
use regent_runtime::lock::Lock;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

/// How long sessions make do with the connections that they have, after the server has refused another.
const RESPITE: Duration = Duration::from_secs(1);
/// After this time, a session that waits for a new connection also accepts one that another has returned.
const SLOW_LOGIN: Duration = Duration::from_secs(1);
const LOGIN_PATIENCE: Duration = Duration::from_secs(30);

impl Router {
    /// At the end of a login. The session's password is the newest of its class now.
    pub fn join(&mut self, class: &Arc<Class>) {
        self.pool_size = None;
        self.class = Some(class.clone());
        self.return_unused();
        let mut latest = class.account.locked();
        self.account = Arc::new(latest.with(self.account.startup.clone(), self.account.secret.clone()));
        *latest = self.account.clone();
    }

    /// Behind a gate that cannot pool, the connection has no place, and is the session's own.
    pub async fn borrow(
        &mut self,
        class: &Arc<Class>,
        instance: Arc<Instance>,
        side: Side,
    ) -> Result<Link, Failure> {
        let pool = instance.pools.of(&class.owner, class.size);
        let key = class.key(side);
        let is_in_use = || pool.0.locked().queue.places().contains_key(&key);
        let second = self.began.as_secs();
        if side == Side::Primary && self.busy_second.replace(second) != Some(second) {
            class.busy.locked().add(now());
        }
        let mut ticket = self.ticket.take().filter(|_| side == Side::Primary);
        loop {
            self.is_queued = true;
            let is_full = pool.0.locked().respites.get(&key).is_some_and(|until| now() < *until);
            let (place, link) = if let Some(ticket) = ticket.take() {
                let round_trip = self.group.topology().server(&instance.name).map(|server| server.round_trip);
                let waits_for_standbys = self.group.waits_for_standbys.load(Relaxed);
                self.group.line.queue_at(&instance, round_trip.unwrap_or_default(), waits_for_standbys);
                let Some(taken) = Box::pin(ticket.redeem(&pool)).await else { continue };
                taken
            } else if is_full && is_in_use() {
                let Ok(taken) = Box::pin(timeout(RESPITE, pool.take(key, Need::Existing))).await else {
                    continue;
                };
                taken
            } else {
                pool.take(key, Need::Any).await
            };
            self.is_queued = false;
            if let Some(mut link) = link
                && is_usable(&self.group, &mut link)
            {
                link.place = Some(place);
                return Ok(link);
            }
            let opening = self.open_pooled(class.clone(), instance.clone(), side, place);
            let opened = tokio::select! {
                biased;
                opened = opening => opened.map_err(io::Error::other)?,
                link = Box::pin(overtake_login(&self.group, &pool, key)) => Ok(link),
            };
            match opened {
                // Class 57 is a server that starts or stops.
                Err(Failure::Refused(error)) if is_in_use() && !error.code.starts_with("57") => {
                    warn_rarely(format!(
                        "instance {} refuses a further pooled connection: {error}",
                        instance.name
                    ));
                    pool.0.locked().respites.insert(key, now() + RESPITE);
                }
                opened => return opened,
            }
        }
    }

    /// While its primary is in question, a busy session keeps its turn for the next one.
    pub fn line_up(&mut self, is_busy: bool, is_ready: bool) {
        let Some(class) = &self.class else { return };
        if is_ready && self.links[Side::Primary as usize].is_some() {
            self.ticket = None;
        } else if is_busy && !self.ticket.as_ref().is_some_and(|ticket| is_ready || ticket.is_open()) {
            self.ticket = Some(self.group.line.join(class.clone(), self.began));
        }
    }

    /// The login outlives a session that gives up. In a long queue, the first waiter has too little time left for it.
    fn open_pooled(
        &self,
        class: Arc<Class>,
        instance: Arc<Instance>,
        side: Side,
        place: Place,
    ) -> oneshot::Receiver<Result<Link, Failure>> {
        let (sender, opened) = oneshot::channel();
        let group = self.group.clone();
        let account = self.account.clone();
        let began = now();
        tokio::spawn(self.group.shared.end.clone().run_until_cancelled_owned(async move {
            let opening = Box::pin(class.open(&group, instance.clone(), &account, side, place));
            let opened = tokio::select! {
                opened = timeout(LOGIN_PATIENCE, opening) => opened.unwrap_or_else(|elapsed| Err(elapsed.into())),
                () = group.until(|topology| !topology.is_current(&instance.name, began)) => return,
            };
            if let Err(Ok(link)) = sender.send(opened) {
                link.release(Default::default());
            }
        }));
        opened
    }

    /// Waits for room for a login that the server has to check. `None` without pooling.
    pub async fn place_for_login(&mut self, instance: &Instance) -> Option<Place> {
        let pool = instance.pools.of(&owner(&self.account.startup), self.pool_size?);
        self.is_queued = true;
        let (place, _) = pool.take(UNKNOWN, Need::New).await;
        self.is_queued = false;
        Some(place)
    }

    /// Returns the pooled connections that the session has not used.
    pub fn return_unused(&mut self) {
        for slot in &mut self.links {
            if let Some(place) = slot.as_mut().and_then(|link| link.place.as_mut())
                && let Some(remains) = place.remains.take()
                && let is_clean = !place.is_dirty
                && let Some(link) = slot.take()
                && is_clean
            {
                link.release(remains);
            }
        }
    }

    pub fn pool_timeout(&self) -> Notice {
        let startup = &self.account.startup;
        let [role, database] = [startup.user(), startup.database()].map(String::from_utf8_lossy);
        let hold = humantime::format_duration(self.hold());
        let error = Notice::error(
            "57P03",
            format!("no pooled connection of role \"{role}\" to database \"{database}\" was free for {hold}"),
            "Nothing was committed. Try again. Long transactions and pinned sessions keep their connections; end \
             them, or raise the proxy's pool_size.",
        );
        warn_rarely(format!("{error}: look for long transactions and pinned sessions, or raise pool_size"));
        error
    }
}

fn is_usable(group: &Group, link: &mut Link) -> bool {
    group.topology().is_current(&link.instance.name, link.opened) && !link.wire.has_ended()
}

/// A busy server can take seconds for a burst of logins, while the first of those connections are idle again.
async fn overtake_login(group: &Group, pool: &Arc<Pool>, key: Key) -> Link {
    sleep(SLOW_LOGIN).await;
    loop {
        if let (place, Some(mut link)) = pool.take(key, Need::Existing).await
            && is_usable(group, &mut link)
        {
            link.place = Some(place);
            return link;
        }
    }
}

impl Class {
    pub(super) async fn open(
        &self,
        group: &Group,
        instance: Arc<Instance>,
        own: &Account,
        side: Side,
        mut place: Place,
    ) -> Result<Link, Failure> {
        // The place may be that of a connection which has turned out to be closed.
        place.remains = Some(Default::default());
        let latest = self.account.locked().clone();
        let account = latest.with(own.startup.clone(), latest.secret.clone());
        let opened = Link::open(group, instance, &account, side, None, Some(place)).await;
        latest.expects_scram.store(account.expects_scram.load(Relaxed), Relaxed);
        let link = opened?;
        if link.place.is_some()
            && self.oids.as_ref().is_some_and(|oids| oids != link.welcome.parameter("regent.pool"))
        {
            link.close();
            return Err(Notice::cannot_move(
                "Its role or database was replaced, or its default role was revoked.",
            )
            .into());
        }
        Ok(link)
    }
}
