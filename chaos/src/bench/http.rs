//! What scrapes and an open status page cost the nodes. Clusters with them and without HTTP take turns, so that
//! whatever else the machine does affects both.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::bail;
use serde::Serialize;

use super::fleet;
use super::report::{Row, quantile};
use crate::cluster::topology::RoundTrips;
use crate::cluster::{Cluster, Options, Process, http};
use crate::live::open_files;
use crate::terminal::bold;
use crate::wait;

const SCRAPE_INTERVAL: Duration = Duration::from_secs(1);
/// The time for a node to open its port on a busy machine.
const START: Duration = Duration::from_secs(60);

/// Lease renewals in one second of the nodes' processor time: one figure for each cluster, sorted.
#[derive(Default, Serialize)]
pub struct Figures {
    pub without: Vec<f64>,
    pub with: Vec<f64>,
}

impl Row for Figures {
    fn cells(&self) -> Vec<(&'static str, String)> {
        let [without, with] = [&self.without, &self.with].map(|figures| quantile(figures, 0.5));
        let what = "lease renewals in 1 s of the nodes' processor time".to_owned();
        vec![
            ("median", what),
            ("HTTP off", format!("{without:.0}")),
            ("scraped and watched", format!("{with:.0}")),
            ("ratio", format!("{:.3}", with / without)),
        ]
    }
}

pub async fn measure(round_trips: RoundTrips, rounds: usize, plan: fleet::Plan) -> anyhow::Result<Figures> {
    open_files::raise_limit();
    let mut figures = Figures::default();
    for round in 0..rounds {
        // Each kind is the first one in every second round.
        for http in [round % 2 == 1, round % 2 == 0] {
            let kind = if http { "scraped and watched" } else { "HTTP off" };
            println!("{}", bold(format!("Round {} of {rounds}, {kind}", round + 1)));
            let options = Options { instances: 0, tls: false, http, ..Options::over_relays(round_trips) };
            let mut cluster = Cluster::start(options)?;
            let nodes: Vec<SocketAddr> =
                (0..cluster.regions()).map(|region| cluster.http(region, Process::Node)).collect();
            let renewals = tokio::select! {
                renewals = fleet::renewals_in(&mut cluster, plan) => renewals?,
                Err(error) = visit(&nodes), if http => return Err(error),
            };
            if http { &mut figures.with } else { &mut figures.without }.push(renewals);
        }
    }
    figures.without.sort_by(f64::total_cmp);
    figures.with.sort_by(f64::total_cmp);
    Ok(figures)
}

/// Scrapes every node, and has the page of the first one open. Ends only with an error.
async fn visit(nodes: &[SocketAddr]) -> anyhow::Result<()> {
    for node in nodes {
        wait::until("waiting for HTTP", START, async || http::ask(*node, "GET", "/liveness").await).await?;
    }
    let (mut events, mut nowhere) = (http::stream(nodes[0], "GET", "/events").await?, tokio::io::sink());
    tokio::select! {
        failed = scrape(nodes) => failed,
        _ = tokio::io::copy(&mut events, &mut nowhere) => bail!("the node has ended the events of its page"),
    }
}

async fn scrape(nodes: &[SocketAddr]) -> anyhow::Result<()> {
    let mut ticks = tokio::time::interval(SCRAPE_INTERVAL);
    loop {
        ticks.tick().await;
        for node in nodes {
            tokio::io::copy(&mut http::stream(*node, "GET", "/metrics").await?, &mut tokio::io::sink())
                .await?;
        }
    }
}
