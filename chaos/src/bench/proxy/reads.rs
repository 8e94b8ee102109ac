//! Causal and eventual reads in a region that is 80 ms from the primary, before and after each failover.

use std::fs;
use std::time::Duration;

use anyhow::{Context, ensure};
use nix::sys::signal::Signal;
use serde::Serialize;
use tokio::time::sleep;

use super::Args;
use super::local::make_logins_cheap;
use crate::bench::report::{self, Row, quantile};
use crate::clock::{ms_between, now_ns};
use crate::cluster::read_proxies::{MAX_STALENESS, ReadProxy};
use crate::cluster::superuser::as_superuser;
use crate::cluster::topology::RoundTrips;
use crate::cluster::{Cluster, Options, Victim, processes};
use crate::demo::fault::HOME;
use crate::demo::setup;
use crate::invariants::fresh_reads::{self, Kind, Operation, Promise};
use crate::pgbench::{Running, Server};
use crate::terminal::Progress;
use crate::wait::Wait;
use crate::workload::Account;
use crate::workload::versions::Versions;

/// The clients' region. The other two have a higher priority, so the primary moves between those.
const FAR: usize = 2;
const ROUND_TRIPS_MS: [u64; 3] = [60, 80, 80];
/// It counts from the commit, so a row is visible 15 ms after its acknowledgement has reached the client.
const APPLY_DELAY: &str = "55ms";
const CALM_CLIENTS: usize = 8;
/// Under delayed replay, each client waits most of the time.
const FAULT_CLIENTS: usize = 40;
/// Longer than the staleness limit, and than a proxy waits for its peer.
const FAULT_TIME: Duration = Duration::from_millis(2500);
const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Clone, Copy)]
enum Fault {
    RestartProxy,
    FreezeProxy,
    PauseReplay,
    Failover,
}

const FAULTS: [Fault; 6] = {
    use Fault::*;
    [RestartProxy, Failover, FreezeProxy, PauseReplay, RestartProxy, Failover]
};

#[derive(Serialize)]
pub struct Figure {
    name: String,
    value: f64,
    /// Only figures about correctness can be bad.
    pub is_good: bool,
}

impl Row for Figure {
    fn cells(&self) -> Vec<(&'static str, String)> {
        let digits = if self.value.fract() == 0.0 { 0 } else { 2 };
        let mark = if self.is_good { "" } else { "FAILED: " };
        vec![("figure", self.name.clone()), ("value", format!("{mark}{:.digits$}", self.value))]
    }
}

struct Bench {
    figures: Vec<Figure>,
    account: Account,
    cluster: Cluster,
}

pub async fn measure(args: &Args) -> anyhow::Result<Vec<Figure>> {
    let round_trips = RoundTrips::of(3, &ROUND_TRIPS_MS.map(Duration::from_millis))?;
    // The lease has to survive a saturated machine.
    let ttl = Some(Duration::from_secs(1));
    let options = Options { ttl, max_connections: Some(300), ..Options::over_relays(round_trips) };
    let (cluster, account) = setup::start_with(options).await?;
    let mut bench = Bench { figures: Vec::new(), account, cluster };
    let result = Box::pin(bench.run(args)).await;
    if result.is_err() {
        report::print(&bench.figures);
    }
    bench.cluster.keeping_logs(result)?;
    if !bench.figures.iter().all(|figure| figure.is_good) {
        bench.cluster.keep_files();
        println!("logs are kept in {}", bench.cluster.run_dir().path().display());
    }
    Ok(bench.figures)
}

impl Bench {
    async fn run(&mut self, args: &Args) -> anyhow::Result<()> {
        make_logins_cheap(&self.cluster, &self.account)?;
        self.prefer_other_regions()?;
        Box::pin(self.strong_port(args)).await?;
        let peers = self.cluster.add_read_proxies(FAR, 2).await?;
        Box::pin(self.latencies(&peers, args.reads as usize / 20)).await?;
        Box::pin(self.killed_standby(&peers)).await?;
        Box::pin(self.stale_reads(&peers, args.reads as usize)).await
    }

    fn prefer_other_regions(&self) -> anyhow::Result<()> {
        for region in HOME..FAR {
            let file = self.cluster.run_dir().region(region).join("agent.toml");
            fs::write(&file, fs::read_to_string(&file)? + "\n[tags]\npriority = 1\n")?;
            processes::signal(self.cluster.pids(region, Victim::Agent)?, Signal::SIGHUP);
        }
        Ok(())
    }

    /// Beside the primary, compares a proxy that has read ports and a peer with one that has neither.
    async fn strong_port(&mut self, args: &Args) -> anyhow::Result<()> {
        let progress = Progress::begin("throughput of the strong port");
        let server = Server::of(&self.cluster, HOME);
        server.prepare(1)?;
        server.ask(&format!("GRANT SELECT ON ALL TABLES IN SCHEMA public TO {}", self.account.user))?;
        let plain = self.cluster.add_proxy(HOME).await?;
        let peers = self.cluster.add_read_proxies(HOME, 2).await?;
        let mut order = [(0, plain), (1, peers[0].proxy)];
        let mut ratios = Vec::new();
        for _ in 0..args.rounds {
            let mut transactions = [0.0; 2];
            for (index, proxy) in order {
                let url = format!("{}?sslmode=disable", self.account.url(&[proxy.strong]));
                let mut load =
                    Running::start(self.cluster.postgres_bin(), &url, "-b select-only -c 8").await?;
                for _ in 0..args.seconds {
                    transactions[index] += load.next_second().await?;
                }
                let summary = load.finish().await?;
                ensure!(summary.errors == 0, "pgbench failed: {}", summary.messages.join("\n"));
            }
            ratios.push(transactions[1] / transactions[0]);
            order.reverse();
        }
        for proxy in [plain, peers[0].proxy, peers[1].proxy] {
            self.cluster.remove_service(proxy.service);
        }
        self.note("strong port: throughput with read ports / without", quantile(&ratios, 0.5));
        progress.done(format!("ratios from {:.2} to {:.2}", quantile(&ratios, 0.0), quantile(&ratios, 1.0)));
        Ok(())
    }

    async fn latencies(&mut self, peers: &[ReadProxy], count: usize) -> anyhow::Result<()> {
        let progress = Progress::begin("latencies");
        let mut versions = self.start_clients(peers, CALM_CLIENTS).await?;
        let since_ns = now_ns();
        until_reads(&versions, versions.causal_reads() + count).await?;
        versions.finish(&self.cluster).await?;
        let addresses = [self.cluster.postgres(FAR), peers[0].eventual];
        let [direct, eventual] = versions.time_reads(addresses, count).await?.map(|ms| quantile(&ms, 0.5));
        self.note("direct read of the local standby: median, ms", direct);
        self.note("eventual read: median above direct, ms", eventual - direct);
        let operations = versions.operations_since(since_ns);
        self.note("write: median, ms", quantile(&times_ms(&operations, Kind::Write), 0.5));
        self.note_causal("10% writes", &operations);
        progress.done("");
        Ok(())
    }

    async fn killed_standby(&mut self, peers: &[ReadProxy]) -> anyhow::Result<()> {
        let progress = Progress::begin("the local standby is killed");
        let mut versions = self.start_clients(peers, FAULT_CLIENTS).await?;
        let earlier_failures = versions.failures().len();
        let since_ns = now_ns();
        versions.until_served().await?;
        self.cluster.kill_postgres(FAR)?;
        versions.until_served().await?;
        self.cluster.until_whole("the standby is back", PATIENCE).await?;
        versions.until_served().await?;
        versions.finish(&self.cluster).await?;
        let mut reads = versions.operations_since(since_ns);
        reads.retain(|one| one.kind != Kind::Write);
        let times: Vec<f64> = reads.iter().map(time_ms).collect();
        self.note("killed standby: reads", reads.len() as f64);
        self.expect_some(
            "killed standby: served elsewhere",
            reads.iter().filter(|read| read.server != FAR).count(),
        );
        self.note("killed standby: slowest read, ms", quantile(&times, 1.0));
        self.expect_none("killed standby: failed reads", &versions.failures()[earlier_failures..]);
        progress.done("");
        Ok(())
    }

    async fn stale_reads(&mut self, peers: &[ReadProxy], count: usize) -> anyhow::Result<()> {
        let mut progress = Progress::begin("delayed replay and faults");
        as_superuser(
            &self.cluster,
            FAR,
            &format!("ALTER SYSTEM SET recovery_min_apply_delay = '{APPLY_DELAY}'"),
        )?;
        as_superuser(&self.cluster, FAR, "SELECT pg_reload_conf()")?;
        let mut versions = self.start_clients(peers, FAULT_CLIENTS).await?;
        for (fault, number) in FAULTS.into_iter().zip(1..) {
            until_reads(&versions, count * number / (FAULTS.len() + 2)).await?;
            progress.tell(format!("fault {number} of {}, {} reads", FAULTS.len(), versions.causal_reads()));
            Box::pin(self.inject(fault, peers[0], &versions)).await?;
            versions.until_served().await?;
        }
        until_reads(&versions, count).await?;
        let present = versions.finish(&self.cluster).await?;
        let operations = versions.operations_since(0);
        self.note_causal("faults", &operations);
        self.note("faults: eventual reads", times_ms(&operations, Kind::Eventual).len() as f64);
        let lost = operations.iter().filter(|one| one.kind == Kind::Write && !present.contains(&one.version));
        self.note("faults: commits lost in failovers", lost.count() as f64);
        for (name, promise, kind) in [
            ("faults: causal reads that missed a write", Promise::ReadYourWrites, Kind::Causal),
            ("faults: causal reads that went back", Promise::MonotonicReads, Kind::Causal),
            (
                "faults: eventual reads beyond max_staleness",
                Promise::Staleness(MAX_STALENESS),
                Kind::Eventual,
            ),
        ] {
            self.expect_none(name, &fresh_reads::check(promise, kind, &operations, &present));
        }
        let control = fresh_reads::check(Promise::ReadYourWrites, Kind::Eventual, &operations, &present);
        self.expect_some("faults: eventual reads that missed a write (control)", control.len());
        progress.done("");
        Ok(())
    }

    async fn inject(&mut self, fault: Fault, victim: ReadProxy, versions: &Versions) -> anyhow::Result<()> {
        let service = victim.proxy.service;
        match fault {
            Fault::RestartProxy => {
                self.cluster.kill_service(service);
                // Meanwhile its peer has to make up for the positions that it knew.
                until_reads(versions, versions.causal_reads() + 4 * FAULT_CLIENTS).await?;
                self.cluster.start_services(FAR)?;
            }
            Fault::FreezeProxy => {
                let pid = self.cluster.service_pid(service)? as i32;
                processes::signal([pid], Signal::SIGSTOP);
                sleep(FAULT_TIME).await;
                processes::signal([pid], Signal::SIGCONT);
            }
            Fault::PauseReplay => {
                as_superuser(&self.cluster, FAR, "SELECT pg_wal_replay_pause()")?;
                sleep(FAULT_TIME).await;
                as_superuser(&self.cluster, FAR, "SELECT pg_wal_replay_resume()")?;
            }
            Fault::Failover => {
                let ready = self.cluster.until("a distant failover candidate", PATIENCE, |view| {
                    view.is_whole() && view.heir != Some(FAR)
                });
                let old = ready.await?.primary.context("the group has no primary")?;
                self.cluster.kill_region(old)?;
                let moved = self
                    .cluster
                    .until("the failover", PATIENCE, |view| view.leased && view.primary != Some(old));
                ensure!(
                    moved.await?.primary != Some(FAR),
                    "the clients' standby was promoted; run this again"
                );
                versions.until_served().await?;
                self.cluster.restore_region(old)?;
            }
        }
        Ok(())
    }

    async fn start_clients(&self, peers: &[ReadProxy], count: usize) -> anyhow::Result<Versions> {
        let mut versions = Versions::create(&self.cluster, &self.account).await?;
        versions.add_clients(&self.cluster, peers, count, Duration::ZERO);
        versions.until_served().await?;
        Ok(versions)
    }

    fn note_causal(&mut self, phase: &str, operations: &[Operation]) {
        let times = times_ms(operations, Kind::Causal);
        let local = operations.iter().filter(|one| one.kind == Kind::Causal && one.server == FAR).count();
        self.note(&format!("{phase}: causal reads"), times.len() as f64);
        self.note(&format!("{phase}: median, ms"), quantile(&times, 0.5));
        self.note(&format!("{phase}: p99, ms"), quantile(&times, 0.99));
        self.note(&format!("{phase}: served locally, %"), 100.0 * local as f64 / times.len() as f64);
    }

    fn note(&mut self, name: &str, value: f64) {
        self.figures.push(Figure { name: name.to_owned(), value, is_good: true });
    }

    /// Without any, the measurement would show nothing.
    fn expect_some(&mut self, name: &str, count: usize) {
        self.figures.push(Figure { name: name.to_owned(), value: count as f64, is_good: count > 0 });
    }

    fn expect_none(&mut self, name: &str, cases: &[String]) {
        for case in cases.iter().take(5) {
            println!("{name}: {case}");
        }
        self.figures.push(Figure {
            name: name.to_owned(),
            value: cases.len() as f64,
            is_good: cases.is_empty(),
        });
    }
}

/// Waits for as long as reads are answered.
async fn until_reads(versions: &Versions, total: usize) -> anyhow::Result<()> {
    loop {
        let before = versions.causal_reads();
        if before >= total {
            return Ok(());
        }
        Wait::up_to(PATIENCE)
            .until_true("a causal read", async || Ok(versions.causal_reads() > before))
            .await?;
    }
}

fn times_ms(operations: &[Operation], kind: Kind) -> Vec<f64> {
    operations.iter().filter(|one| one.kind == kind).map(time_ms).collect()
}

fn time_ms(operation: &Operation) -> f64 {
    ms_between(operation.from_ns, operation.to_ns)
}
