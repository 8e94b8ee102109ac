//! HTTP on a node: checks for Kubernetes, metrics, and the status page. It runs on the threads for readers.

mod details;
mod metrics;
mod picture;

use crate::config::Config;
use crate::node::{Handle, Knowledge};
use crate::raft::Raft;
use crate::rpc::{Places, room};
use picture::Pictures;
use regent_core::ids::GroupName;
use regent_core::time::Time;
use regent_proto::http::{
    Access, Answer, Request, Site, StatusCode, Tokens, document, events, text, verdict,
};
use regent_proto::rights::Server;
use regent_proto::transport::{HttpPort, Identity, Tls};
use regent_runtime::task;
use std::any::Any;
use std::sync::Arc;
use std::time::Duration;
use tokio_stream::StreamExt;
use tokio_util::sync::CancellationToken;

pub const USUAL_PORT: u16 = 7408;
/// The most connections, if there are enough descriptors.
const CONNECTIONS: usize = 1_024;
/// A main loop that does not answer for this long is stuck. A stalled disk holds it up for seconds.
const STUCK: Duration = Duration::from_secs(30);
/// How long a check of readiness waits for the main loop.
const BUSY: Duration = Duration::from_secs(1);

/// The runbook comes with the page: it matches this release, and is there when the internet is not.
const PAGE: &str = concat!(
    include_str!("page/page.html"),
    "<script id=\"runbook-source\" type=\"text/markdown\">",
    include_str!("../../../docs/alerts.md"),
    "</script>\n",
);
/// Each file uses only those before it.
const SCRIPT: &str = concat!(
    include_str!("page/elements.js"),
    include_str!("page/words.js"),
    include_str!("page/runbook.js"),
    include_str!("page/changes.js"),
    include_str!("page/answers.js"),
    include_str!("page/diagrams.js"),
    include_str!("page/charts.js"),
    include_str!("page/tables.js"),
    include_str!("page/main.js"),
);

pub struct Parts {
    pub config: Arc<Config>,
    pub node: Handle,
    pub raft: Raft,
    pub tls: Option<Tls>,
    pub places: Places,
}

struct NodeSite {
    node: Handle,
    raft: Raft,
    tls: Option<Tls>,
    places: Places,
    pictures: Pictures,
}

/// Answers until `end`. A port that is in use keeps only HTTP from its work.
pub async fn run(parts: Parts, end: CancellationToken) {
    let Parts { config, node, raft, tls, places } = parts;
    let Some(&address) = config.http_listen.addresses(&[config.listen.ip()], USUAL_PORT).first() else {
        return;
    };
    let tokens = Tokens::default();
    if let Some(file) = config.http_token_file.clone() {
        task::auxiliary("HTTP tokens", end.clone().run_until_cancelled_owned(tokens.clone().follow(file)));
    }
    let Some(port) = end.run_until_cancelled(HttpPort::open(address)).await else { return };
    tracing::info!("the status page and the metrics are served on {}", port.address().unwrap_or(address));
    let pictures = Pictures::start(node.clone(), end.clone());
    let site = Arc::new(NodeSite { node, raft, tls: tls.clone(), places, pictures });
    port.answer(site, Access { tls, tokens }, CONNECTIONS.min(room() / 8).max(1), end).await;
}

impl Site for NodeSite {
    const SERVER: Server = Server::Node;

    fn admit(&self, reader: &Arc<Identity>) -> Result<Box<dyn Any + Send>, String> {
        let place = self.places.begin("HTTP", Some(reader)).map_err(|full| full.to_string())?;
        Ok(Box::new(place))
    }

    async fn answer(&self, request: Request) -> Answer {
        match request.path {
            "/liveness" => verdict(self.holds_within(STUCK, |_, _| true).await),
            "/readiness" => verdict(self.holds_within(BUSY, is_ready).await),
            "/metrics" => metrics::scrape(&self.node, &self.raft, self.tls.as_ref()).await,
            "/" => document(StatusCode::OK, "text/html; charset=utf-8", PAGE),
            "/page.css" => document(StatusCode::OK, "text/css; charset=utf-8", include_str!("page/page.css")),
            "/page.js" => document(StatusCode::OK, "text/javascript; charset=utf-8", SCRIPT),
            "/events" => {
                let reader = request.reader;
                events(
                    self.pictures
                        .follow()
                        .take_while(move |_| reader.iter().all(|reader| reader.is_still_allowed())),
                )
            }
            "/group" => match GroupName::new(request.parameter("name").unwrap_or_default()) {
                Ok(group) => picture::group(&self.node, group).await,
                Err(_) => {
                    text(StatusCode::BAD_REQUEST, "expected the name of a group, like /group?name=orders")
                }
            },
            _ => text(StatusCode::NOT_IMPLEMENTED, "this path has rights and no answer: please report it"),
        }
    }
}

impl NodeSite {
    async fn holds_within(&self, limit: Duration, question: fn(&Knowledge, Time) -> bool) -> bool {
        tokio::time::timeout(limit, self.node.ask(question)).await == Ok(Ok(true))
    }
}

/// Leases and failovers need no Raft leader, so readiness does not either. A node that is fenced or has no data cannot vote.
fn is_ready(knowledge: &Knowledge, now: Time) -> bool {
    let state = knowledge.state();
    !state.nodes.is_empty()
        && !knowledge.witness.is_fenced()
        && knowledge.neighbours(&state, now).has_majority()
}
