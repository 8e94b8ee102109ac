//! Transactions per second on each route, and the CPU time that its proxy takes for one. Rounds alternate the
//! order of the routes, and ratios compare measurements of the same round.

use std::time::{Duration, Instant};

use anyhow::ensure;
use serde::Serialize;

use super::local::{Local, Primary};
use super::{Args, Route};
use crate::bench::idle::used;
use crate::bench::report::Row;
use crate::demo::fault::HOME;
use crate::demo::figures::Spread;
use crate::pgbench::Running;
use crate::terminal::Progress;

/// The startup parameters of a proxy.
const REPORTS: &str = "options=-cregent.report%3Dstrong%20-cregent.session%3D00000000000000ab";
/// More clients take most of the first second to connect, and get another one to warm up.
const FEW_CLIENTS: u32 = 50;

struct Target {
    route: Route,
    url: String,
    pid: Option<u32>,
}

#[derive(Serialize)]
pub struct Figures {
    script: &'static str,
    clients: u32,
    route: Route,
    /// One for each round.
    tps: Vec<f64>,
    cpu_us_per_transaction: Vec<f64>,
    to_direct: f64,
    proxy_to_this: f64,
}

impl Row for Figures {
    fn cells(&self) -> Vec<(&'static str, String)> {
        let tps = Spread::of(self.tps.iter().copied());
        let least = self.tps.iter().copied().fold(f64::INFINITY, f64::min);
        let cpu = Spread::of(self.cpu_us_per_transaction.iter().copied()).median;
        vec![
            ("route", self.route.name().to_owned()),
            ("script", self.script.to_owned()),
            ("clients", self.clients.to_string()),
            ("median tps", format!("{:.0}", tps.median)),
            ("range", format!("{least:.0}-{:.0}", tps.worst)),
            ("this / direct", format!("{:.2}", self.to_direct)),
            ("regent-proxy / this", format!("{:.2}", self.proxy_to_this)),
            ("CPU µs / transaction", if cpu > 0.0 { format!("{cpu:.1}") } else { "-".to_owned() }),
        ]
    }
}

pub async fn measure(args: &Args) -> anyhow::Result<Vec<Figures>> {
    let local = Local::start(Primary::Alone).await?;
    local.create_tables()?;
    let direct = local.url(local.cluster.postgres(HOME));
    let mut targets = vec![
        Target { route: Route::Reports, url: format!("{direct}&{REPORTS}"), pid: None },
        Target { route: Route::Direct, url: direct, pid: None },
    ];
    for front in local.fronts {
        targets.push(Target { route: front.route, url: local.url(front.address), pid: Some(front.pid) });
    }
    let mut rows = Vec::new();
    for script in ["select-only", "tpcb-like"] {
        for clients in &args.clients {
            let progress = Progress::begin(format!("pgbench {script}, clients: {clients}"));
            rows.extend(compare(&local, &targets, script, *clients, args).await?);
            progress.done("");
        }
    }
    Ok(rows)
}

async fn compare(
    local: &Local,
    targets: &[Target],
    script: &'static str,
    clients: u32,
    args: &Args,
) -> anyhow::Result<Vec<Figures>> {
    let rows = targets.iter().map(|target| Figures {
        script,
        clients,
        route: target.route,
        tps: Vec::new(),
        cpu_us_per_transaction: Vec::new(),
        to_direct: 0.0,
        proxy_to_this: 0.0,
    });
    let mut rows: Vec<Figures> = rows.collect();
    local.fill_pgbouncer(clients).await?;
    let mut order: Vec<usize> = (0..targets.len()).collect();
    for _ in 0..args.rounds {
        for index in &order {
            sample(local, &targets[*index], args.seconds, &mut rows[*index]).await?;
        }
        order.reverse();
    }
    let direct = rates(&rows, Route::Direct);
    let proxy = rates(&rows, Route::Proxy);
    for row in &mut rows {
        row.to_direct = median_ratio(&row.tps, &direct);
        row.proxy_to_this = median_ratio(&proxy, &row.tps);
    }
    Ok(rows)
}

async fn sample(local: &Local, target: &Target, seconds: u32, row: &mut Figures) -> anyhow::Result<()> {
    let options = format!("-b {} -c {}", row.script, row.clients);
    let mut load = Running::start(local.cluster.postgres_bin(), &target.url, &options).await?;
    if row.clients > FEW_CLIENTS {
        load.next_second().await?;
    }
    let start = Instant::now();
    let cpu_before = cpu_time(target)?;
    let mut tps = 0.0;
    for _ in 0..seconds {
        tps += load.next_second().await? / f64::from(seconds);
    }
    let cpu_share = (cpu_time(target)? - cpu_before).div_duration_f64(start.elapsed());
    let summary = load.finish().await?;
    ensure!(summary.errors == 0, "pgbench failed ({}): {}", target.route.name(), summary.messages.join("\n"));
    row.tps.push(tps);
    row.cpu_us_per_transaction.push(cpu_share * 1e6 / tps);
    Ok(())
}

fn cpu_time(target: &Target) -> anyhow::Result<Duration> {
    target.pid.map_or(Ok(Duration::ZERO), |pid| Ok(used(pid)?.cpu))
}

fn rates(rows: &[Figures], route: Route) -> Vec<f64> {
    rows.iter().filter(|row| row.route == route).flat_map(|row| row.tps.clone()).collect()
}

pub fn median_ratio(rates: &[f64], baseline: &[f64]) -> f64 {
    Spread::of(rates.iter().zip(baseline).map(|(rate, base)| rate / base)).median
}
