//! Lists and ends sessions for `regent sessions`. The orders come from the nodes, which check the caller's rights.

use crate::http::ProxySite;
use crate::now;
use crate::sessions::Record;
use regent_client::Client;
use regent_proto::api::{ClientSession, ProxyOrder, ProxySessions};
use regent_proxy_core::session::Activity;
use regent_runtime::lock::Lock;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

/// After a stream has ended, and after a node has opened none: it is down, or of an older release.
const SHORT_PAUSE: Duration = Duration::from_millis(100);
const LONG_PAUSE: Duration = Duration::from_secs(2);

/// Stays attached to every node for as long as the handles live.
pub(crate) fn follow(site: &Arc<ProxySite>) -> Vec<AbortOnDropHandle<()>> {
    let nodes = site.shared.settings().nodes.clone();
    let tasks =
        nodes.into_iter().map(|node| site.shared.spawn("orders of a node", attend(site.clone(), node)));
    tasks.map(AbortOnDropHandle::new).collect()
}

async fn attend(site: Arc<ProxySite>, node: Client) {
    loop {
        let hello = site.answer_with(Vec::new());
        let was_attached = Box::pin(node.attach_proxy(&hello, |order| site.obey(&order))).await;
        sleep(if was_attached { SHORT_PAUSE } else { LONG_PAUSE }).await;
    }
}

impl ProxySite {
    /// `None` for a node of another cluster.
    pub fn obey(&self, order: &ProxyOrder) -> Option<ProxySessions> {
        if self.shared.settings().config.cluster.as_ref().is_some_and(|own| *own != order.cluster) {
            return None;
        }
        let mut sessions = Vec::new();
        for (id, record) in self.shared.listed.all() {
            let session = describe(id, &record);
            if order.filter.matches(&session) {
                if order.ends {
                    record.ended.cancel();
                }
                sessions.push(session);
            }
        }
        Some(self.answer_with(sessions))
    }

    fn answer_with(&self, sessions: Vec<ClientSession>) -> ProxySessions {
        let config = &self.shared.settings().config;
        ProxySessions {
            name: config.name.clone(),
            region: config.region.to_string(),
            groups: self.all_groups().iter().map(|group| group.name.to_string()).collect(),
            sessions,
            is_silent: false,
        }
    }
}

fn describe(id: u64, record: &Record) -> ClientSession {
    let state = record.state.locked().clone();
    let backend = record.target.backend.locked().clone();
    let name = match state.activity {
        Activity::Idle => "idle",
        Activity::Waiting => "waiting",
        Activity::Active => "active",
        Activity::IdleInTransaction => "idle in transaction",
        Activity::IdleInFailedTransaction => "idle in transaction (aborted)",
    };
    let wait = if record.is_queued.load(Relaxed) { "pool" } else { "server" };
    ClientSession {
        id: format!("{id:012x}"),
        group: state.group.to_string(),
        role: record.role.clone(),
        database: record.database.clone(),
        application: record.application.clone(),
        address: record.address.to_string(),
        age_ms: (now() - record.began).as_millis() as u64,
        state: name.to_owned(),
        state_ms: (now() - state.since).as_millis() as u64,
        wait: (state.activity == Activity::Waiting).then(|| wait.to_owned()),
        pin: state.pin,
        server: backend.as_ref().map(|(instance, _)| instance.name.to_string()),
        pid: backend.map(|(_, key)| (u64::from_be_bytes(key) >> 32) as u32),
    }
}
