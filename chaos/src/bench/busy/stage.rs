//! The cluster and its proxies, and how they get ready for the next trial.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Error};
use regent_daemon::http::{HttpClient, Trust, Url};

use super::{Args, Case, PARAMETERS};
use crate::bench::proxy::make_logins_cheap;
use crate::cluster::emulated_network::EmulatedNetwork;
use crate::cluster::proxy::Proxy;
use crate::cluster::ways::Ways;
use crate::cluster::{Cluster, Options, processes};
use crate::demo::fault::{HOME, bring_home};
use crate::demo::setup;
use crate::pgbench::Server;
use crate::wait::Wait;
use crate::wan::terms::{Change, Span};
use crate::workload::Account;
use crate::workload::irregular::CREATE_TABLE;

pub const SURVIVORS: [usize; 2] = [1, 2];
pub const PATIENCE: Duration = Duration::from_secs(90);

pub(super) struct Stage {
    pub cluster: Cluster,
    pub account: Account,
    pub proxies: Vec<Proxy>,
    pub network: Arc<EmulatedNetwork>,
    trust: Trust,
}

impl Stage {
    pub async fn start(args: &Args, network: &Arc<EmulatedNetwork>) -> anyhow::Result<Stage> {
        network.heal(&Ways::All)?;
        shorten_links(network)?;
        let max_connections = Some(args.sessions.max(2 * args.pool_size) + 60);
        let options = Options { max_connections, parameters: PARAMETERS, ..Options::over_network(network) };
        let (cluster, account) = setup::start_with(options).await?;
        let trust =
            Trust::load(Some(&cluster.certificates().directory().join("ca.pem"))).map_err(Error::msg)?;
        let mut stage = Stage { cluster, account, proxies: Vec::new(), network: network.clone(), trust };
        if args.keep {
            stage.keep_files();
        }
        let filled = stage.fill(args.scale);
        stage.cluster.keeping_logs(filled)?;
        Ok(stage)
    }

    fn fill(&self, scale: u32) -> anyhow::Result<()> {
        make_logins_cheap(&self.cluster, &self.account)?;
        let primary = Server::of(&self.cluster, HOME);
        primary.ask(&format!("SET ROLE {}; {CREATE_TABLE}", self.account.user))?;
        primary.prepare(scale)?;
        settle(&primary)
    }

    pub fn keep_files(&mut self) {
        self.cluster.keep_files();
        println!("logs are kept in {}", self.cluster.run_dir().path().display());
    }

    /// Brings the lost region back and the primary to it, and empties the tables that a trial checks.
    pub async fn prepare(&mut self, args: &Args, case: Case) -> anyhow::Result<()> {
        if !self.cluster.living().contains(&HOME) {
            shorten_links(&self.network)?;
            self.cluster.restore_region(HOME)?;
        }
        let is_pooled = !matches!(case, Case::Unpooled | Case::Update);
        Box::pin(self.set_pool_size(is_pooled.then_some(args.pool_size))).await?;
        let view = self.cluster.until_whole("all standbys stream", PATIENCE).await?;
        let primary = Server::of(&self.cluster, view.primary.context("the group has no primary")?);
        primary.ask("TRUNCATE orders, pgbench_history")?;
        if case == Case::Update {
            primary.ask("VACUUM pgbench_accounts")?;
        }
        settle(&primary)?;
        reset_links(&self.network)?;
        Box::pin(bring_home(&self.cluster, HOME, PATIENCE)).await.map(drop)
    }

    /// The sessions can log in meanwhile.
    pub async fn enter_mode(&self, case: Case) -> anyhow::Result<()> {
        Box::pin(setup::set_mode(&self.cluster, case.mode())).await?;
        settle(&Server::of(&self.cluster, HOME))
    }

    /// Each trial leaves two more segments of timelines that no server needs, and every rewind would copy them all.
    pub fn remove_wal_before(&self, timeline: u32, region: usize) -> anyhow::Result<()> {
        let first_kept = format!("{timeline:08X}");
        for entry in fs::read_dir(self.cluster.data_dir(region).join("pg_wal"))? {
            let entry = entry?;
            if entry.file_name().to_str().is_some_and(|name| name.len() == 24 && name < first_kept.as_str()) {
                let _ = fs::remove_file(entry.path()); // a checkpoint may have been first
            }
        }
        Ok(())
    }

    async fn set_pool_size(&mut self, size: Option<u32>) -> anyhow::Result<()> {
        if self.proxies.is_empty() || self.cluster.pool_size != size {
            self.cluster.pool_size = size;
            for proxy in self.proxies.drain(..) {
                self.cluster.remove_service(proxy.service);
            }
            for region in SURVIVORS {
                self.proxies.push(self.cluster.add_proxy(region).await?);
            }
        }
        Ok(())
    }

    /// The sum of a counter's series whose labels contain `label`.
    pub async fn counter(&self, address: SocketAddr, name: &str, label: &str) -> anyhow::Result<u64> {
        let url = Url::try_from(format!("https://{address}/metrics")).map_err(Error::msg)?;
        let headers = [("authorization", format!("Bearer {}", self.cluster.certificates().token()))];
        let mut client = HttpClient::new(url, self.trust.clone(), PATIENCE);
        let response = client.send("GET", &headers, String::new()).await.map_err(Error::msg);
        let response = response.with_context(|| format!("cannot read {name} at {address}"))?;
        let text = String::from_utf8_lossy(response.body());
        let series = text.lines().filter(|line| line.starts_with(name) && line.contains(label));
        let values = series.filter_map(|line| line.rsplit_once(' ')?.1.parse::<f64>().ok());
        let sum = values.reduce(|sum, value| sum + value);
        Ok(sum.with_context(|| format!("{address} answers {} without {name}", response.status()))? as u64)
    }
}

/// Gives every link its latency, without jitter or loss.
pub fn reset_links(network: &EmulatedNetwork) -> anyhow::Result<()> {
    set_links(network, Ways::All, Duration::ZERO)
}

/// Speeds up copies and rewinds, which are not what is measured. Regent remembers the shortest round trips, so the
/// link between the survivors stays, and so does the difference between their distances from home.
fn shorten_links(network: &EmulatedNetwork) -> anyhow::Result<()> {
    let [first, second] = SURVIVORS.map(|region| network.round_trips().between(HOME, region));
    set_links(network, Ways::Around(HOME), first.min(second) * 9 / 10)
}

fn set_links(network: &EmulatedNetwork, ways: Ways, saving: Duration) -> anyhow::Result<()> {
    let round_trips = network.round_trips();
    let clean = Change::parse(&["jitter", "0ms", "loss", "0%"])?;
    for (from, to) in ways.among(round_trips.regions()) {
        let delay = Some(Span((round_trips.between(from, to) - saving) / 2));
        network.change(&Ways::OneWay(from, to), Change { delay, ..clean })?;
    }
    Ok(())
}

/// Leaves the standbys and the disk no earlier work. After the checkpoint, most updates log a full page.
pub fn settle(primary: &Server) -> anyhow::Result<()> {
    let end = primary.ask("CHECKPOINT; SELECT pg_current_wal_flush_lsn()")?;
    let question = format!("SELECT count(*) >= 2 FROM pg_stat_replication WHERE flush_lsn >= '{end}'");
    Wait::up_to(PATIENCE).block_until("both standbys catch up", || Ok(primary.ask(&question)? == "t"))?;
    processes::output(Command::new("sync").arg("-f").arg(&primary.socket_dir), "sync").map(drop)
}
