//! Clients of the causal and the eventual port, whose records [`crate::invariants::fresh_reads`] judges.
//!
//! Each client writes a new version of its own key, reads it at once on both ports, and then makes eight more causal
//! reads and an eventual one. Those ask for the key that was written last, where a stale answer is most likely. Clients
//! have separate connections for writes and reads, and together use every pair of their region's proxies.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context;
use regent_proto::lock::Lock;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::Account;
use super::connection::Connection;
use crate::clock::{ms_between, now_ns};
use crate::cluster::Cluster;
use crate::cluster::read_proxies::ReadProxy;
use crate::cluster::topology::region_of;
use crate::invariants::fresh_reads::{Kind, Operation};
use crate::wait::Wait;

/// Longer than a proxy holds a statement.
const PATIENCE: Duration = Duration::from_secs(7);
const AFTER_ERROR: Duration = Duration::from_millis(100);
const SERVED: Wait = Wait::up_to(Duration::from_secs(60));
const FURTHER_READS: usize = 8;
const SERVER: &str = "split_part(split_part(current_setting('regent.position'), 'instance=', 2), ' ', 1)";

#[derive(Default)]
struct Log {
    operations: Vec<Operation>,
    /// The errors of reads.
    failures: Vec<String>,
    causal_reads: usize,
    last_version: u64,
    /// By region.
    last_written_key: BTreeMap<usize, usize>,
    /// By key: when the last round without an error began.
    served_ns: BTreeMap<usize, u64>,
}

/// The clients stop when this is dropped.
pub struct Versions {
    table: String,
    account: Account,
    log: Arc<Mutex<Log>>,
    clients: JoinSet<()>,
}

impl Versions {
    /// Creates a new table, which no delayed write of an earlier run can reach.
    pub async fn create(cluster: &Cluster, account: &Account) -> anyhow::Result<Versions> {
        let table = format!("regent_versions_{}", now_ns());
        let sql = format!(
            "SET ROLE {}; CREATE TABLE {table}(key int, version bigint, PRIMARY KEY (key, version))",
            account.user
        );
        cluster.on_primary(&cluster.first_group(), &sql).await?;
        Ok(Versions { table, account: account.clone(), log: Arc::default(), clients: JoinSet::new() })
    }

    /// Adds clients in the region of these peers. `pause` comes before each further read.
    pub fn add_clients(&mut self, cluster: &Cluster, peers: &[ReadProxy], count: usize, pause: Duration) {
        for number in 0..count {
            let writer = peers[number % peers.len()];
            let reader = peers[number / peers.len() % peers.len()];
            let region = reader.proxy.region;
            let key = self.clients.len();
            self.log.locked().served_ns.insert(key, 0);
            let addresses = [writer.causal, reader.causal, reader.eventual];
            let connections = addresses.map(|address| Connection::new(address, &self.account));
            let client =
                Client { table: self.table.clone(), region, key, connections, log: self.log.clone() };
            self.clients.spawn_on(Box::pin(client.run(pause)), &cluster.clients(region));
        }
    }

    /// Waits until every client has begun and completed a round without an error.
    pub async fn until_served(&self) -> anyhow::Result<()> {
        let since_ns = now_ns();
        let served = SERVED.until_true("the clients of the proxies are served", async || {
            Ok(self.log.locked().served_ns.values().all(|ns| *ns > since_ns))
        });
        served.await.with_context(|| {
            format!("last error of a read: {}", self.failures().last().map_or("none", String::as_str))
        })
    }

    pub fn causal_reads(&self) -> usize {
        self.log.locked().causal_reads
    }

    pub fn operations_since(&self, since_ns: u64) -> Vec<Operation> {
        self.log.locked().operations.iter().filter(|one| one.from_ns >= since_ns).copied().collect()
    }

    pub fn failures(&self) -> Vec<String> {
        self.log.locked().failures.clone()
    }

    /// Stops the clients, and returns the versions that the primary has.
    pub async fn finish(&mut self, cluster: &Cluster) -> anyhow::Result<BTreeSet<u64>> {
        self.clients.shutdown().await;
        let sql = format!("SELECT version FROM {}", self.table);
        let versions = cluster.on_primary(&cluster.first_group(), &sql).await?;
        Ok(versions.lines().map(str::parse).collect::<Result<_, _>>()?)
    }

    /// Times the clients' read at each address in turn, in milliseconds.
    pub async fn time_reads<const N: usize>(
        &self,
        addresses: [SocketAddr; N],
        count: usize,
    ) -> anyhow::Result<[Vec<f64>; N]> {
        let connections = addresses.map(|address| Connection::new(address, &self.account));
        let sql = read_sql(&self.table, 0);
        let mut times = addresses.map(|_| Vec::new());
        for _ in 0..count {
            for (connection, times) in connections.iter().zip(&mut times) {
                connection.connect().await?;
                let from_ns = now_ns();
                connection.ask(&sql, PATIENCE).await?;
                times.push(ms_between(from_ns, now_ns()));
            }
        }
        Ok(times)
    }
}

fn read_sql(table: &str, key: usize) -> String {
    format!("SELECT coalesce(max(version), 0), {SERVER} FROM {table} WHERE key = {key}")
}

struct Client {
    table: String,
    region: usize,
    key: usize,
    /// By [`Kind`].
    connections: [Connection; 3],
    log: Arc<Mutex<Log>>,
}

impl Client {
    async fn run(self, pause: Duration) {
        for round in (0..FURTHER_READS).cycle() {
            let begun_ns = now_ns();
            let mut is_served = self.write().await;
            let (causal, eventual) =
                tokio::join!(self.read(Kind::Causal, self.key), self.read(Kind::Eventual, self.key));
            is_served &= causal && eventual;
            for turn in 0..FURTHER_READS {
                if !pause.is_zero() {
                    sleep(pause).await;
                }
                is_served &= self.read(Kind::Causal, self.recent_key(turn)).await;
            }
            // While its own writes fail, only those of another region can show that a standby is too old.
            is_served &= self.read(Kind::Eventual, self.recent_key(round)).await;
            if is_served {
                self.log.locked().served_ns.insert(self.key, begun_ns);
            }
        }
    }

    /// The regions take turns: the writes of another one set a bound only once they were read here.
    fn recent_key(&self, turn: usize) -> usize {
        self.log.locked().last_written_key.values().cycle().nth(turn).copied().unwrap_or(self.key)
    }

    async fn write(&self) -> bool {
        let version = {
            let mut log = self.log.locked();
            log.last_version += 1;
            log.last_version
        };
        let sql = format!(
            "INSERT INTO {} VALUES ({}, {version}) RETURNING version, {SERVER}",
            self.table, self.key
        );
        let result = self.perform(Kind::Write, self.key, &sql).await;
        if result.is_err() {
            sleep(AFTER_ERROR).await;
        }
        result.is_ok()
    }

    async fn read(&self, kind: Kind, key: usize) -> bool {
        let Err(error) = self.perform(kind, key, &read_sql(&self.table, key)).await else { return true };
        self.log.locked().failures.push(error.to_string());
        sleep(AFTER_ERROR).await;
        false
    }

    async fn perform(&self, kind: Kind, key: usize, sql: &str) -> anyhow::Result<()> {
        let connection = &self.connections[kind as usize];
        connection.connect().await?;
        let from_ns = now_ns();
        let rows = connection.ask(sql, PATIENCE).await?;
        let to_ns = now_ns();
        let (version, server) = rows.first().and_then(|row| row.get(0).zip(row.get(1))).context("no row")?;
        let version = version.parse()?;
        let server = region_of(server)?;
        let mut log = self.log.locked();
        log.operations.push(Operation { kind, region: self.region, server, key, version, from_ns, to_ns });
        log.causal_reads += usize::from(kind == Kind::Causal);
        if kind == Kind::Write {
            log.last_written_key.insert(self.region, key);
        }
        Ok(())
    }
}
