//! The primary's region is lost, with the Raft leader. In each trial, applications of every kind write in both
//! surviving regions, and the slower region counts.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use regent_core::log::replication::Mode;
use serde::Serialize;

use super::local::make_logins_cheap;
use super::{Args, HOST_LIST, Route};
use crate::bench::report::Row;
use crate::clock::now_ns;
use crate::cluster::admin::Admin;
use crate::cluster::emulated_network::EmulatedNetwork;
use crate::cluster::haproxy::HaProxy;
use crate::cluster::ways::Ways;
use crate::cluster::{Cluster, Options};
use crate::demo::fault::{HOME, bring_home};
use crate::demo::figures::{Spread, longest_silence};
use crate::demo::setup;
use crate::history::{History, Write};
use crate::invariants::{accounted_rows, one_writable_primary};
use crate::terminal::Progress;
use crate::wait;
use crate::wan::terms::{Change, Span};
use crate::workload::application::{Application, DUPLICATE, Incidents, Observations, Style};
use crate::workload::{Account, PlainSession, Table, Workload};

const SURVIVORS: [usize; 2] = [1, 2];
const PATIENCE: Duration = Duration::from_secs(120);
/// After the switchover that precedes a trial, the primary chooses its nearest standby, and the standbys log in to
/// each other. `bench failover` writes for about as long before its fault.
const SETTLING: Duration = Duration::from_secs(4);
const CLIENTS: [(Route, Style); 6] = [
    (Route::Proxy, Style::Pool),
    (Route::Proxy, Style::Statements),
    (Route::Proxy, Style::Transactions),
    (Route::Haproxy, Style::Statements),
    (Route::Pgbouncer, Style::Statements),
    (Route::HostList, Style::Statements),
];
/// Direct clients have a session on every instance, and the faster region counts. So theirs is the gap at the server.
const NEW_WORK: [(Route, Style); 2] = [(Route::Direct, Style::Pool), (Route::Proxy, Style::Pool)];

#[derive(Serialize)]
pub struct Figures {
    mode: String,
    #[serde(skip)]
    may_lose_rows: bool,
    route: Route,
    style: Style,
    /// One for each trial. For a pool it is the gap of the whole pool, otherwise that of the slowest session.
    gaps_ms: Vec<f64>,
    incidents: Incidents,
    committed_rows: usize,
    lost_rows: usize,
}

impl Figures {
    fn new(mode: Mode, (route, style): (Route, Style)) -> Figures {
        Figures {
            mode: mode.to_string(),
            may_lose_rows: matches!(mode, Mode::Async | Mode::Bounded { .. }),
            route,
            style,
            gaps_ms: Vec::new(),
            incidents: Incidents::default(),
            committed_rows: 0,
            lost_rows: 0,
        }
    }

    /// Returns the gap of the trial.
    fn add_trial(&mut self, regions: &[Observations], loss_ns: u64, present: &BTreeSet<u64>) -> f64 {
        let window = loss_ns..u64::MAX;
        let mut gap_ms = 0.0_f64;
        for region in regions {
            gap_ms = gap_ms.max(match self.style {
                Style::Pool => region.gap_ms(&window),
                Style::Statements | Style::Transactions => region.session_gap_ms(&window),
            });
            self.incidents.add(&region.incidents);
            let committed = region.committed();
            self.committed_rows += committed.len();
            self.lost_rows += committed.difference(present).count();
        }
        self.gaps_ms.push(gap_ms);
        gap_ms
    }

    /// The same for the acknowledged writes of direct clients.
    fn add_direct(&mut self, writes: &[Write], loss_ns: u64, present: &BTreeSet<u64>) -> anyhow::Result<f64> {
        let earlier = writes.iter().filter(|write| write.invoked_ns < loss_ns).count();
        ensure!(
            (1..writes.len()).contains(&earlier),
            "direct clients did not write before and after the loss"
        );
        self.committed_rows += writes.len();
        self.lost_rows += writes.iter().filter(|write| !present.contains(&write.id)).count();
        let gap_ms = longest_silence(writes, None, loss_ns..u64::MAX);
        self.gaps_ms.push(gap_ms);
        Ok(gap_ms)
    }

    pub fn is_good(&self) -> bool {
        (self.may_lose_rows || self.lost_rows == 0)
            && (self.route != Route::Proxy || self.incidents.are_harmless())
    }
}

impl Row for Figures {
    fn cells(&self) -> Vec<(&'static str, String)> {
        let gap = Spread::of(self.gaps_ms.iter().copied());
        let work = match self.style {
            _ if self.route == Route::Direct => "at the server",
            Style::Pool => "new work",
            Style::Statements => "statement in flight",
            Style::Transactions => "transaction in flight",
        };
        vec![
            ("route", format!("{}, {work}", self.route.name())),
            ("mode", self.mode.clone()),
            ("trials", self.gaps_ms.len().to_string()),
            ("median gap, ms", format!("{:.0}", gap.median)),
            ("worst", format!("{:.0}", gap.worst)),
            ("dropped", self.incidents.dropped_connections.to_string()),
            ("unknown", self.incidents.unknown_outcomes.to_string()),
            ("duplicates", self.incidents.errors.get(DUPLICATE).unwrap_or(&0).to_string()),
            ("rows lost", format!("{} of {}", self.lost_rows, self.committed_rows)),
            ("errors", self.incidents.error_list()),
        ]
    }
}

struct Bench {
    /// The route, region and address of each proxy.
    fronts: Vec<(Route, usize, SocketAddr)>,
    haproxies: Vec<HaProxy>,
    account: Account,
    history: History,
    cluster: Cluster,
}

pub async fn measure(args: &Args, network: &Arc<EmulatedNetwork>) -> anyhow::Result<Vec<Figures>> {
    let (cluster, account) = setup::start_with(Options::over_network(network)).await?;
    let history = cluster.new_history()?;
    let mut bench = Bench { fronts: Vec::new(), haproxies: Vec::new(), account, history, cluster };
    let rows = Box::pin(bench.run(args)).await;
    let rows = bench.cluster.keeping_logs(rows)?;
    if !rows.iter().all(Figures::is_good) {
        bench.cluster.keep_files();
        println!("logs are kept in {}", bench.cluster.run_dir().path().display());
    }
    Ok(rows)
}

impl Bench {
    async fn run(&mut self, args: &Args) -> anyhow::Result<Vec<Figures>> {
        make_logins_cheap(&self.cluster, &self.account)?;
        for region in SURVIVORS {
            let proxy = self.cluster.add_proxy(region).await?;
            self.fronts.push((Route::Proxy, region, proxy.strong));
            if args.new_work {
                continue;
            }
            let haproxy = HaProxy::start(&self.cluster, region)?;
            let pgbouncer =
                self.cluster.add_pgbouncer(region, haproxy.writes, "session", &self.account).await?;
            self.fronts.push((Route::Haproxy, region, haproxy.writes));
            self.fronts.push((Route::Pgbouncer, region, pgbouncer.address));
            self.haproxies.push(haproxy);
        }
        let mut all = Vec::new();
        for mode in &args.mode {
            let clients: &[_] = if args.new_work { &NEW_WORK } else { &CLIENTS };
            let mut rows: Vec<_> = clients.iter().map(|client| Figures::new(*mode, *client)).collect();
            for trial in 1..=args.trials {
                let progress = Progress::begin(format!("{mode}: region lost, {trial} of {}", args.trials));
                self.restore(*mode).await?;
                let has_host_list = trial <= args.host_list_trials;
                let chosen = rows.iter_mut().filter(|row| has_host_list || row.route != Route::HostList);
                progress.done(self.trial(chosen.collect()).await?);
            }
            all.extend(rows.into_iter().filter(|row| !row.gaps_ms.is_empty()));
        }
        Ok(all)
    }

    /// Returns a summary.
    async fn trial(&mut self, rows: Vec<&mut Figures>) -> anyhow::Result<String> {
        let (mut direct, rows): (Vec<_>, Vec<_>) =
            rows.into_iter().partition(|row| row.route == Route::Direct);
        let begun_ns = now_ns();
        let writers = direct.iter().flat_map(|_| SURVIVORS).map(|region| self.cluster.writers(region));
        let workload = Workload::start(writers.collect(), &self.account, &self.history);
        let applications: Vec<_> =
            rows.iter().map(|row| SURVIVORS.map(|region| self.start_application(row, region))).collect();
        // The first writes wait for logins. The second ones come at the usual pace.
        for _ in 0..2 {
            until_all_write(&applications, now_ns()).await?;
        }
        if !direct.is_empty() {
            tokio::time::sleep(SETTLING).await;
        }
        let before = bring_home(&self.cluster, HOME, PATIENCE).await?;
        let loss = self.cluster.kill_region(HOME)?;
        until_all_write(&applications, now_ns()).await?;
        applications.iter().flatten().for_each(Application::wind_down);
        let mut observations = Vec::new();
        for [first, second] in applications {
            observations.push([first.finish().await?, second.finish().await?]);
        }
        workload.stop().await;
        let after = Admin::of(&self.cluster)?.view().await?;
        let primary = after.primary.context("the group has no primary")?;
        ensure!(after.epoch > before.epoch && primary != HOME, "clients write, but no failover is known");
        let present = Table::rows(self.cluster.postgres(primary), &self.account).await?;
        self.check(&present)?;
        let mut gaps = Vec::new();
        if let Some(row) = direct.pop() {
            let others: BTreeSet<u64> =
                observations.iter().flatten().flat_map(Observations::committed).collect();
            let mut writes = self.history.writes();
            writes.retain(|write| {
                write.invoked_ns >= begun_ns && write.receipt().is_some() && !others.contains(&write.id)
            });
            gaps.push(row.add_direct(&writes, loss.at_ns, &present)?);
        }
        for (row, regions) in rows.into_iter().zip(observations) {
            gaps.push(row.add_trial(&regions, loss.at_ns, &present));
        }
        let gaps = gaps.iter().map(|gap| format!("{gap:.0}"));
        Ok(format!(
            "to {}, gaps in ms: {}",
            self.cluster.names()[primary],
            gaps.collect::<Vec<_>>().join(" ")
        ))
    }

    fn check(&self, present: &BTreeSet<u64>) -> anyhow::Result<()> {
        let writes = self.history.writes();
        ensure!(one_writable_primary::check(&writes).holds(), "two primaries acknowledged writes at once");
        // An application that retried these would write them twice.
        let refused = accounted_rows::check(&writes, present, &[], &BTreeSet::new()).from_nowhere;
        ensure!(refused.is_empty(), "rows {refused:?} were reported as failed, but are committed");
        Ok(())
    }

    fn start_application(&self, row: &Figures, region: usize) -> Application {
        let front = self.fronts.iter().find(|(route, place, _)| (*route, *place) == (row.route, region));
        if let Some((_, _, address)) = front {
            let endpoint = self.cluster.endpoint(region, *address);
            return Application::start(&endpoint, row.style, &self.account, &self.history);
        }
        let clients = self.cluster.writers(region);
        let url = format!("{}?{HOST_LIST}", self.account.url(&clients.instances));
        Application::start_psql(self.cluster.postgres_bin().join("psql"), url, clients, self.history.clone())
    }

    /// Brings the lost region back, and the primary to it.
    async fn restore(&mut self, mode: Mode) -> anyhow::Result<()> {
        if !self.cluster.living().contains(&HOME) {
            // pg_rewind needs dozens of round trips, and is not what is measured.
            self.set_home_latency(0.0)?;
            self.cluster.restore_region(HOME)?;
            let address = self.cluster.postgres(HOME);
            wait::until("the old primary rejoins", PATIENCE, async || {
                Ok(PlainSession::open(address, &self.account).await?)
            })
            .await?;
            self.set_home_latency(1.0)?;
        }
        self.cluster.until_whole("all standbys stream", PATIENCE).await?;
        bring_home(&self.cluster, HOME, PATIENCE).await?;
        setup::set_mode(&self.cluster, mode).await
    }

    fn set_home_latency(&self, factor: f64) -> anyhow::Result<()> {
        for (from, to) in Ways::Around(HOME).among(self.cluster.regions()) {
            let delay = Some(Span(self.cluster.round_trips.between(from, to).mul_f64(factor / 2.0)));
            self.cluster.change(&Ways::OneWay(from, to), Change { delay, ..Change::default() })?;
        }
        Ok(())
    }
}

async fn until_all_write(applications: &[[Application; 2]], since_ns: u64) -> anyhow::Result<()> {
    for application in applications.iter().flatten() {
        application.until_all_write(since_ns).await?;
    }
    Ok(())
}
