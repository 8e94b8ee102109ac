//! Transaction pooling beside PgBouncer's: throughput, the time of a short connection, and memory.

use std::fs;
use std::net::SocketAddr;
use std::time::Instant;

use anyhow::ensure;
use serde::Serialize;

use super::Args;
use super::local::{Local, Primary, make_logins_cheap};
use crate::bench::idle::used;
use crate::bench::report::Row;
use crate::cluster::Options;
use crate::cluster::topology::RoundTrips;
use crate::demo::fault::HOME;
use crate::demo::figures::Spread;
use crate::demo::setup;
use crate::pgbench::Running;
use crate::terminal::Progress;
use crate::workload::PlainSession;

const POOL_SIZE: u32 = 20;
const CLIENTS: u32 = 1000;
const VISITS: usize = 15;
const DISTANCE_MS: u32 = 140;

/// Precedes a script of pgbench. Each client runs it once.
const TENANT: &str =
    "\\if :is_new\nSELECT set_config('app.tenant', :client_id::text, false);\n\\set is_new 0\n\\endif\n";

#[derive(Serialize)]
pub struct Figure {
    name: String,
    value: f64,
    /// The measurements behind a ratio.
    detail: String,
    /// The same as numbers: the median transactions a second of its two sides.
    #[serde(skip_serializing_if = "Option::is_none")]
    tps: Option<[f64; 2]>,
    /// The ratio in each round.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ratios: Vec<f64>,
}

impl Row for Figure {
    fn cells(&self) -> Vec<(&'static str, String)> {
        vec![
            ("pooling", self.name.clone()),
            ("value", format!("{:.2}", self.value)),
            ("", self.detail.clone()),
        ]
    }
}

pub async fn measure(args: &Args) -> anyhow::Result<Vec<Figure>> {
    let local = Local::with_pools(Primary::Alone, Some(POOL_SIZE)).await?;
    local.create_tables()?;
    let [_, proxy, _] = local.fronts;
    let sessions = local.open_sessions(proxy, args.sessions).await?;
    let name = format!("MB for {} idle clients", sessions.len());
    let mut figures = vec![Figure {
        name,
        value: used(proxy.pid)?.rss as f64 / 1e6,
        detail: String::new(),
        tps: None,
        ratios: Vec::new(),
    }];
    drop(sessions);
    for script in ["select-only", "tpcb-like"] {
        for protocol in ["simple", "prepared"] {
            let progress = Progress::begin(format!("pgbench {script}, {protocol}"));
            figures.extend(compare(&local, script, protocol, args).await?);
            progress.done("");
        }
    }
    drop(local);
    figures.push(Box::pin(short_connections()).await?);
    Ok(figures)
}

async fn compare(local: &Local, script: &str, protocol: &str, args: &Args) -> anyhow::Result<Vec<Figure>> {
    let [_, proxy, pgbouncer] = local.fronts;
    let pgbench = local.cluster.postgres_bin().join("pgbench");
    let text = String::from_utf8(
        std::process::Command::new(pgbench).args(["--show-script", script]).output()?.stderr,
    )?;
    let options = |name: &str, preamble: &str| {
        let file = local.cluster.run_dir().path().join(name);
        fs::write(&file, format!("{preamble}{text}"))?;
        // A thread prepares synchronously, and would wait for connections that its own other clients hold.
        let threads = if protocol == "prepared" && script == "tpcb-like" { CLIENTS } else { 2 };
        anyhow::Ok(format!("-f {} -s 10 -D is_new=1 -M {protocol} -c {CLIENTS} -j {threads}", file.display()))
    };
    let plain = options("plain.sql", "")?;
    let mut runs =
        vec![(proxy, plain.clone(), Vec::new()), (proxy, options("tenant.sql", TENANT)?, Vec::new())];
    if protocol == "simple" || crate::cluster::pgbouncer::keeps_prepared_statements() {
        runs.push((pgbouncer, plain, Vec::new()));
    }
    // The first run would pay for cold buffers.
    rate(local, proxy.address, &runs[0].1, 1).await?;
    let mut order: Vec<usize> = (0..runs.len()).collect();
    for _ in 0..args.rounds {
        for index in &order {
            let (front, options, rates) = &mut runs[*index];
            rates.push(rate(local, front.address, options, args.seconds).await?);
        }
        order.reverse();
    }
    let ratios = [("with tenants / without", 1, 0), ("regent-proxy / PgBouncer", 0, 2)].into_iter();
    let figures = ratios.filter_map(|(name, one, other)| {
        let [one, other] = [&runs.get(one)?.2, &runs.get(other)?.2];
        let [first, second] = [one, other].map(|rates| Spread::of(rates.iter().copied()).median);
        Some(Figure {
            name: format!("{script}, {protocol}: {name}"),
            value: super::throughput::median_ratio(one, other),
            detail: format!("{first:.0} and {second:.0} tps"),
            tps: Some([first, second]),
            ratios: one.iter().zip(other).map(|(rate, base)| rate / base).collect(),
        })
    });
    Ok(figures.collect())
}

async fn rate(local: &Local, address: SocketAddr, options: &str, seconds: u32) -> anyhow::Result<f64> {
    let mut load = Running::start(local.cluster.postgres_bin(), &local.url(address), options).await?;
    // Until every client has set its tenant and prepared its statements.
    let mut warm_up = 0.0;
    while warm_up < f64::from(CLIENTS) {
        warm_up += load.next_second().await?;
    }
    let mut tps = 0.0;
    for _ in 0..seconds {
        tps += load.next_second().await? / f64::from(seconds);
    }
    let summary = load.finish().await?;
    ensure!(summary.errors == 0, "pgbench {options} failed: {}", summary.messages.join("\n"));
    Ok(tps)
}

async fn short_connections() -> anyhow::Result<Figure> {
    let distances = RoundTrips::parse(&format!("60,{DISTANCE_MS},80"))?;
    let (mut cluster, account) = setup::start_with(Options::over_relays(distances)).await?;
    make_logins_cheap(&cluster, &account)?;
    cluster.pool_size = Some(POOL_SIZE);
    let proxy = cluster.add_proxy(HOME + 2).await?;
    let mut times = Vec::new();
    for _ in 0..VISITS {
        let start = Instant::now();
        PlainSession::open(proxy.strong, &account).await?.run("SELECT 1").await?;
        times.push(start.elapsed().as_secs_f64() * 1e3);
    }
    let median = Spread::of(times.into_iter()).median;
    Ok(Figure {
        name: "round trips to connect, query and disconnect".to_owned(),
        value: median / f64::from(DISTANCE_MS),
        detail: format!("{median:.0} ms, {DISTANCE_MS} ms from the primary"),
        tps: None,
        ratios: Vec::new(),
    })
}
