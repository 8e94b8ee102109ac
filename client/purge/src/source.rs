//! The groups whose commits are purged. A union needs a stream from every member: a region can refill the cache with
//! the old page until it has applied a write, and applying is a commit of its own.

use crate::decide::Time;
use crate::decide::view::View;
use crate::{Progress, Shared, session};
use regent_client::GroupName;
use regent_daemon::{Task, spawn};
use regent_runtime::lock::Lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;

/// Proxies let transactions finish in a removed region for 10 s.
const FAREWELL: Duration = Duration::from_secs(12);

pub(crate) struct Source {
    pub group: GroupName,
    pub view: watch::Sender<View>,
    pub progress: Mutex<Progress>,
}

struct Stream {
    source: Arc<Source>,
    /// When it was last a member.
    listed: Time,
    _session: Task,
}

#[derive(Default)]
pub(crate) struct Sources {
    /// The union's id and revision.
    version: (u64, u64),
    streams: BTreeMap<GroupName, Stream>,
}

impl Shared {
    /// Takes what a node says about a group.
    pub fn observe(&self, group: &GroupName, view: View) {
        if let Some(stream) = self.sources.locked().streams.get(group) {
            stream.source.view.send_modify(|known| known.update(view));
        }
    }

    /// Takes what a node says about the members, unless that node is behind.
    pub fn observe_members(self: &Arc<Self>, members: &[GroupName], version: (u64, u64), now: Time) {
        let farewell = FAREWELL + self.config().settle();
        let mut sources = self.sources.locked();
        if version < sources.version {
            return;
        }
        sources.version = version;
        for group in members {
            sources.streams.entry(group.clone()).or_insert_with(|| self.stream(group)).listed = now;
        }
        sources.streams.retain(|_, stream| {
            let is_gone = now > stream.listed + farewell;
            if is_gone {
                // Its pages may show writes that it never sent, or lack those that it never got.
                self.purge(&stream.source.progress.locked().everything);
            }
            !is_gone
        });
    }

    fn stream(self: &Arc<Self>, group: &GroupName) -> Stream {
        let source = Arc::new(Source {
            group: group.clone(),
            view: watch::Sender::default(),
            progress: Mutex::default(),
        });
        Stream {
            _session: spawn("session", session::follow(self.clone(), source.clone())),
            source,
            listed: Time::ZERO,
        }
    }

    pub(crate) fn sources(&self) -> Vec<Arc<Source>> {
        self.sources.locked().streams.values().map(|stream| stream.source.clone()).collect()
    }
}
