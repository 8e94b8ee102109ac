//! What the status page shows, as JSON. The picture of the cluster is made once a second for all viewers, and not
//! without one. The details of a group are made when a viewer asks.

use crate::clock;
use crate::node::{Handle, Knowledge, Stopping};
use crate::rpc::status::{STATUS_PART, overview};
use crate::trends::Charts;
use bytes::Bytes;
use regent_core::ids::GroupName;
use regent_core::time::Time;
use regent_proto::api::FullHistory;
use regent_proto::api::json::millis;
use regent_proto::http::{Answer, StatusCode, document, text};
use regent_runtime::task;
use regent_status::picture::{Extras, GroupPicture, Picture, Recent};
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio_stream::wrappers::WatchStream;
use tokio_stream::{Stream, StreamExt};
use tokio_util::sync::CancellationToken;

const INTERVAL: Duration = Duration::from_secs(1);

#[derive(Serialize)]
struct WithCharts<T> {
    #[serde(flatten)]
    picture: T,
    charts: Charts,
}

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
async fn draw(node: &Handle) -> Result<WithCharts<Picture>, Stopping> {
    let (mut whole, names, mut extras, charts) = node
        .ask(|knowledge, now| {
            let state = knowledge.state();
            let extras = Extras {
                is_cut_off: !knowledge.neighbours(&state, now).has_majority(),
                unions: state.live_unions().map(|union| knowledge.union_status(&state, union, now)).collect(),
                groups: BTreeMap::new(),
            };
            let names: Vec<GroupName> = state.groups.keys().cloned().collect();
            (overview(knowledge, &[], now), names, extras, knowledge.trends.of_cluster(now))
        })
        .await?;
    for part in names.chunks(STATUS_PART).map(<[GroupName]>::to_vec) {
        let (further, groups) = node
            .ask(move |knowledge, now| (overview(knowledge, &part, now), recent(knowledge, &part, now)))
            .await?;
        whole.append(further);
        extras.groups.extend(groups);
    }
    Ok(WithCharts { picture: Picture::of(&whole, &extras, clock::unix_ms()), charts })
}

fn recent(knowledge: &Knowledge, names: &[GroupName], now: Time) -> Vec<(GroupName, Recent)> {
    let state = knowledge.state();
    let groups = names.iter().filter_map(|name| state.groups.get(name)).map(|group| {
        let union_lags = knowledge.union_lags(&state, group, now).into_iter();
        let recent = Recent {
            largest_lag_ms: knowledge.trends.lags(&group.name, now).map(|(_, lag)| millis(lag)).max(),
            union_lags_ms: union_lags.map(|(region, lag)| (region, millis(lag))).collect(),
            last_change: knowledge.last_change(group, |_| true),
        };
        (group.name.clone(), recent)
    });
    groups.collect()
}

pub async fn group(node: &Handle, name: GroupName) -> Answer {
    let seen = node.ask(move |knowledge, now| {
        let state = knowledge.state();
        let history = state.groups.get(&name).map_or_else(FullHistory::default, |group| {
            FullHistory::new(knowledge.me, group, knowledge.chronicle.explanations(&name))
        });
        let overview = overview(knowledge, std::slice::from_ref(&name), now);
        let group = overview.status.groups.first().cloned();
        let charts = knowledge.trends.of_group(&name, now);
        (group.ok_or_else(|| knowledge.unknown(&name)), overview, history, charts)
    });
    match seen.await {
        Ok((Ok(group), overview, history, charts)) => {
            let picture = GroupPicture::of(
                &group,
                &overview.status,
                overview.processes_of(&group.group.name),
                &history,
            );
            let json = serde_json::to_vec(&WithCharts { picture, charts }).unwrap_or_default();
            document(StatusCode::OK, "application/json", json)
        }
        Ok((Err(unknown), ..)) => text(StatusCode::NOT_FOUND, &unknown.to_string()),
        Err(stopping) => text(StatusCode::SERVICE_UNAVAILABLE, &stopping.to_string()),
    }
}
