//! Which sessions can share connections, and which logins PostgreSQL has admitted lately.

use super::{Owner, owner};
use crate::group::Group;
use crate::now;
use crate::standing::Standing;
use crate::upstream::{Account, Link};
use regent_proxy_core::logins::BusySessions;
use regent_proxy_core::pool::Key;
use regent_proxy_core::startup::{Greeting, LONGEST_NAME, Startup};
use regent_proxy_core::{Side, Time};
use regent_runtime::lock::Lock;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

/// After this time PostgreSQL checks a login again, for whatever the stamp does not cover.
const MEMORY: Duration = Duration::from_secs(300);
/// If another server than the stamp's has admitted it. A standby may lag, and has its own `pg_hba.conf`.
const SHORT_MEMORY: Duration = Duration::from_secs(1);
const MOST_REMEMBERED: usize = 10_000;

/// Sessions whose connections differ in nothing that a handover leaves as it is.
pub(crate) struct Class {
    id: u64,
    pub(super) owner: Owner,
    /// Of a new pool, as of the last look at the configuration.
    pub(super) size: AtomicUsize,
    /// The gate's report of the OIDs of the roles and the database, by [`Group::id`]. `None` in a union, whose regions
    /// have their own.
    oids: Option<Mutex<HashMap<u64, String>>>,
    /// That of the last login, whose password is the most likely to work.
    pub(super) account: Mutex<Arc<Account>>,
    pub(super) busy: Mutex<BusySessions>,
}

/// A login that PostgreSQL has admitted.
pub(crate) struct Admitted {
    stamp: Option<String>,
    until: Time,
    /// `None` if such sessions are not pooled.
    pub class: Option<Arc<Class>>,
    pub welcome: Vec<(u8, Vec<u8>)>,
}

/// Equal logins wait for the first one.
type Record = Arc<tokio::sync::Mutex<Option<Arc<Admitted>>>>;

#[derive(Default)]
pub(crate) struct Classes {
    by_traits: Mutex<HashMap<Vec<u8>, Weak<Class>>>,
    logins: Mutex<HashMap<Vec<u8>, Record>>,
    count: AtomicU64,
}

impl Class {
    pub(super) fn size(&self) -> usize {
        self.size.load(Ordering::Relaxed)
    }

    /// The copy of a migration can begin again, so only the group that serves sets them.
    pub(super) fn has_oids(&self, group: &Group, reported: &str) -> bool {
        let Some(oids) = self.oids.as_ref().filter(|_| group.destination().is_none()) else { return true };
        oids.locked().entry(group.id).or_insert_with(|| reported.to_owned()) == reported
    }

    pub(super) fn key(&self, side: Side) -> Key {
        self.id << 1 | side as u64
    }

    pub(super) fn is_for_writes(key: Key) -> bool {
        key & 1 == Side::Primary as u64
    }
}

impl Admitted {
    pub fn covers(&self, standing: &Standing) -> bool {
        now() < self.until && !standing.is_doubtful && self.stamp.is_some() && self.stamp == standing.stamp
    }
}

impl Classes {
    pub fn record(&self, group: &str, account: &Account, is_in_union: bool) -> Record {
        let key = [group.as_bytes(), &traits(account, is_in_union)].join(&0);
        let mut logins = self.logins.locked();
        if logins.len() >= MOST_REMEMBERED {
            logins.clear();
        }
        logins.entry(key).or_default().clone()
    }

    /// Gives the connection of a finished login to its class, if it has a place in a pool. `scope` names the group or
    /// the union.
    pub fn admit(
        &self,
        scope: &str,
        group: &Group,
        is_in_union: bool,
        account: &Arc<Account>,
        link: &mut Link,
        standing: &Standing,
    ) -> Admitted {
        let class = link.place.as_mut().map(|place| {
            let reports =
                ["regent.pool", "regent.defaults", "regent.tier"].map(|name| link.welcome.parameter(name));
            let key =
                [scope.as_bytes(), reports.join(" ").as_bytes(), &traits(account, is_in_union)].join(&0);
            let mut classes = self.by_traits.locked();
            let queue = &mut place.pool.state.locked().queue;
            let class = classes.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
                Arc::new(Class {
                    id: self.count.fetch_add(1, Ordering::Relaxed) + 1,
                    owner: owner(&account.startup),
                    size: queue.size.into(),
                    oids: (!is_in_union).then(|| Mutex::new([(group.id, reports[0].to_owned())].into())),
                    account: Mutex::new(account.clone()),
                    busy: Mutex::default(),
                })
            });
            classes.insert(key, Arc::downgrade(&class));
            queue.rekey(place.key, class.key(link.side));
            place.key = class.key(link.side);
            class
        });
        if let Some((pool, key)) = link.place.as_ref().map(|place| (place.pool.clone(), place.key)) {
            pool.state.locked().extend_streak(key, link);
        }
        let until = now() + if standing.source == link.instance.name { MEMORY } else { SHORT_MEMORY };
        Admitted { stamp: standing.stamp.clone(), until, class, welcome: link.welcome.messages.clone() }
    }

    /// Forgets old logins, and returns the classes that are in use.
    pub(super) fn sweep(&self) -> Vec<Arc<Class>> {
        self.logins.locked().retain(|_, record| {
            record.try_lock().map_or(true, |last| last.as_ref().is_some_and(|last| now() < last.until))
        });
        let mut classes = self.by_traits.locked();
        classes.retain(|_, class| class.strong_count() > 0);
        classes.values().filter_map(Weak::upgrade).collect()
    }
}

/// The name that travels in each handover. Empty if PostgreSQL would change it.
pub(crate) fn replayed_application(startup: &Startup) -> &[u8] {
    let name = startup.get("application_name");
    if name.len() <= LONGEST_NAME && name.iter().all(|byte| (b' '..=b'~').contains(byte)) {
        name
    } else {
        &[]
    }
}

fn traits(account: &Account, is_in_union: bool) -> Vec<u8> {
    let mut startup = account.startup.clone();
    if !replayed_application(&startup).is_empty() {
        startup.set("application_name", "replayed");
    }
    // Some drivers send their parameters in a random order.
    startup.sort();
    let mut traits = Greeting::Login(startup).encode();
    traits.extend([account.port as u8, account.secret.is_some().into(), is_in_union.into()]);
    traits
}
