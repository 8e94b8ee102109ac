//! What the status page shows, as JSON. The picture of the cluster is made once a second for all viewers, and not
//! without one. The details of a group are made when a viewer asks.

use crate::clock;
use crate::node::{Handle, Stopping};
use crate::rpc::status::{STATUS_PART, overview};
use bytes::Bytes;
use regent_core::ids::GroupName;
use regent_proto::api::History;
use regent_proto::http::{Answer, StatusCode, document, text};
use regent_runtime::task;
use regent_status::picture::{GroupPicture, Picture};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio_stream::wrappers::WatchStream;
use tokio_stream::{Stream, StreamExt};
use tokio_util::sync::CancellationToken;

const INTERVAL: Duration = Duration::from_secs(1);

pub struct Pictures {
    /// `None` while there is no viewer.
    last: watch::Sender<Option<Bytes>>,
    viewer: Arc<Notify>,
}

impl Pictures {
    pub fn start(node: Handle, end: CancellationToken) -> Pictures {
        let (last, viewer) = (watch::Sender::new(None), Arc::new(Notify::new()));
        task::auxiliary(
            "status page",
            end.run_until_cancelled_owned(draw_for_viewers(node, last.clone(), viewer.clone())),
        );
        Pictures { last, viewer }
    }

    /// A slow viewer gets the newest picture, and misses those in between.
    pub fn follow(&self) -> impl Stream<Item = Bytes> + Send + use<> {
        let pictures = WatchStream::new(self.last.subscribe());
        self.viewer.notify_one();
        pictures.filter_map(|picture| picture)
    }
}

async fn draw_for_viewers(
    node: Handle,
    last: watch::Sender<Option<Bytes>>,
    viewer: Arc<Notify>,
) -> Result<(), Stopping> {
    loop {
        if last.receiver_count() == 0 {
            last.send_replace(None);
            viewer.notified().await;
            continue;
        }
        let next = tokio::time::Instant::now() + INTERVAL;
        last.send_replace(serde_json::to_vec(&draw(&node).await?).ok().map(Bytes::from));
        tokio::time::sleep_until(next).await;
    }
}

/// The main loop answers for some groups at a time. In between it renews leases.
async fn draw(node: &Handle) -> Result<Picture, Stopping> {
    let (mut whole, names, is_cut_off) = node
        .ask(|knowledge, now| {
            let state = knowledge.state();
            let is_cut_off = !knowledge.neighbours(&state, now).has_majority();
            (overview(knowledge, &[], now), state.groups.keys().cloned().collect::<Vec<_>>(), is_cut_off)
        })
        .await?;
    for part in names.chunks(STATUS_PART).map(<[GroupName]>::to_vec) {
        whole.append(node.ask(move |knowledge, now| overview(knowledge, &part, now)).await?);
    }
    Ok(Picture::of(&whole, is_cut_off, clock::unix_ms()))
}

pub async fn group(node: &Handle, name: GroupName) -> Answer {
    let seen = node.ask(move |knowledge, now| {
        let explanations = knowledge.chronicle.explanations(&name).iter().cloned().map(Into::into).collect();
        let mut overview = overview(knowledge, std::slice::from_ref(&name), now);
        let group = overview.status.groups.pop().zip(overview.processes.remove(&name));
        (knowledge.me, group.ok_or_else(|| knowledge.unknown(&name)), explanations)
    });
    match seen.await {
        Ok((me, Ok((group, processes)), explanations)) => {
            let history = History { changes: group.group.history.clone(), node: Some(me), explanations };
            let json =
                serde_json::to_vec(&GroupPicture::of(&group, &processes, &history)).unwrap_or_default();
            document(StatusCode::OK, "application/json", json)
        }
        Ok((_, Err(unknown), _)) => text(StatusCode::NOT_FOUND, &unknown.to_string()),
        Err(stopping) => text(StatusCode::SERVICE_UNAVAILABLE, &stopping.to_string()),
    }
}
