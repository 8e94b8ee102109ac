//! The list of sessions, for administrators and for the metric of pins.

use crate::Shared;
use crate::cancel::{Cancel, Target};
use crate::group::Group;
use crate::now;
use crate::router::Router;
use regent_client::GroupName;
use regent_proxy_core::Time;
use regent_proxy_core::session::{Activity, Session};
use regent_runtime::lock::Lock;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use tokio_util::sync::CancellationToken;

/// Their series exist from the start.
const USUAL_PINS: [&str; 6] = ["cursor", "listen", "lock", "prepare", "state", "temp"];

#[derive(Default)]
pub(crate) struct Sessions(Mutex<BTreeMap<u64, Arc<Record>>>);

pub(crate) struct Record {
    pub role: String,
    pub database: String,
    pub application: String,
    pub address: SocketAddr,
    pub began: Time,
    pub is_queued: Arc<AtomicBool>,
    pub target: Arc<Target>,
    pub state: Mutex<State>,
    /// An administrator has ended it.
    pub ended: CancellationToken,
}

#[derive(Clone)]
pub(crate) struct State {
    pub group: GroupName,
    pub activity: Activity,
    /// Of the activity.
    pub since: Time,
    pub pin: Option<String>,
}

/// A session is in the list until this is dropped.
pub(crate) struct Listing {
    id: u64,
    pub record: Arc<Record>,
    shared: Arc<Shared>,
}

impl Sessions {
    pub fn all(&self) -> Vec<(u64, Arc<Record>)> {
        self.0.locked().iter().map(|(id, record)| (*id, record.clone())).collect()
    }

    pub fn pinned(&self, group: &GroupName) -> usize {
        let pinned = self.all().into_iter().filter(|(_, record)| {
            let state = record.state.locked();
            state.group == *group && state.pin.is_some()
        });
        pinned.count()
    }

    /// The number of sessions by group and pin.
    pub fn pins(&self, groups: &[Arc<Group>]) -> BTreeMap<[String; 2], f64> {
        let keys = groups
            .iter()
            .flat_map(|group| USUAL_PINS.map(|pin| [group.name.as_str(), pin].map(String::from)));
        let mut counts: BTreeMap<_, _> = keys.map(|key| (key, 0.0)).collect();
        for (_, record) in self.all() {
            let state = record.state.locked();
            for pin in state.pin.iter().flat_map(|pins| pins.split(',')) {
                *counts.entry([state.group.as_str(), pin].map(String::from)).or_default() += 1.0;
            }
        }
        counts
    }
}

impl Listing {
    pub fn new(router: &Router, cancel: &Cancel, address: SocketAddr) -> Listing {
        let startup = &router.account.startup;
        let [role, database, application] =
            [startup.user(), startup.database(), startup.name("application_name")]
                .map(|name| String::from_utf8_lossy(name).into_owned());
        let state =
            State { group: router.group.name.clone(), activity: Activity::Idle, since: now(), pin: None };
        let record = Arc::new(Record {
            role,
            database,
            application,
            address,
            began: now(),
            is_queued: router.is_queued.clone(),
            target: cancel.target.clone(),
            state: Mutex::new(state),
            ended: CancellationToken::new(),
        });
        let shared = router.group.shared.clone();
        // Random, so that it names one session among those of all proxies.
        let id = loop {
            let id = rand::random::<u64>() >> 16;
            if let Entry::Vacant(entry) = shared.listed.0.locked().entry(id) {
                entry.insert(record.clone());
                break id;
            }
        };
        Listing { id, record, shared }
    }

    pub fn update(&self, activity: Activity, session: &Session) {
        let mut state = self.record.state.locked();
        if state.activity != activity {
            state.activity = activity;
            state.since = now();
        }
        if state.pin.as_deref() != session.pin_reason() {
            state.pin = session.pin_reason().map(String::from);
        }
    }
}

impl Drop for Listing {
    fn drop(&mut self) {
        self.shared.listed.0.locked().remove(&self.id);
    }
}
