//! Clients that open a new connection for each row. They notice what open sessions do not: rules of access,
//! certificates, and settings that a session gets at its start.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout, timeout_at};
use tokio_postgres::Config;
use tokio_postgres::config::SslMode;
use tokio_postgres_rustls::MakeRustlsConnect;
use tokio_util::sync::CancellationToken;

use crate::clock::now_ns;
use crate::cluster::Cluster;
use crate::cluster::adopted::Neighbour;
use crate::cluster::superuser::as_superuser;
use crate::record::{Call, Caller};
use crate::workload::Account;
use regent_proto::lock::Lock;

/// The time between two calls of a client.
const PACE: Duration = Duration::from_millis(300);
/// The limit for a row with its connection.
const PATIENCE: Duration = Duration::from_secs(1);
/// How long only the last writable server is tried, unless it refuses.
const HEAD_START: Duration = Duration::from_millis(300);
/// The time until a server that has refused is tried again, while another one has not answered.
const AGAIN: Duration = Duration::from_millis(150);
/// How long a client waits that has never been served. Each of its calls costs a process on every server.
const NEVER_SERVED: Duration = Duration::from_secs(1);
const SECOND_NS: u64 = 1_000_000_000;
const TABLE: &str = "CREATE TABLE IF NOT EXISTS regent_calls(at timestamptz DEFAULT clock_timestamp())";
const ROW: &str = "INSERT INTO regent_calls DEFAULT VALUES";
/// The role and its database.
const SHOP: &str = "shop";
/// The writers' password as PostgreSQL stores it, but with one round of hashing. The usual 4096 rounds for each row
/// would take a large part of a processor.
const PASSWORD: &str = "SCRAM-SHA-256$1:c2FsdA==$S7tFBkQfCtg9CBWZeE3vF3Tw93ireqwxUwMWRgY24v8=:\
    dkkDhctav9e989JDxswK4r/XdnHS9HxdLOAlwPZ/Il0=";

/// The running clients. They stop when this is dropped.
pub struct Callers {
    stop: CancellationToken,
    tasks: JoinSet<()>,
    calls: Arc<Mutex<Vec<Call>>>,
}

/// What a client needs to call.
struct Connector {
    servers: Vec<Config>,
    tls: MakeRustlsConnect,
}

impl Callers {
    /// Starts the clients in a region.
    pub async fn start(
        cluster: &Cluster,
        primary: usize,
        region: usize,
        account: &Account,
        neighbour: &Neighbour,
    ) -> anyhow::Result<Callers> {
        let roles = format!(
            "create role {SHOP} login password '{PASSWORD}'; alter role {} password '{PASSWORD}'",
            account.user
        );
        as_superuser(cluster, primary, &roles)?;
        as_superuser(cluster, primary, &format!("create database {SHOP} owner {SHOP}"))?;
        let shop = Account { user: SHOP.into(), password: account.password.clone(), database: SHOP.into() };
        let other = Account { user: "postgres".into(), password: String::new(), database: "postgres".into() };
        let group = cluster.postgres_seen_from(region);
        let clients = [
            (Caller::Plain, &group, account, SslMode::Disable),
            (Caller::Tls, &group, account, SslMode::Require),
            (Caller::OwnDatabase, &group, &shop, SslMode::Prefer),
            (Caller::Neighbour, &vec![neighbour.address], &other, SslMode::Disable),
        ];
        let (stop, calls, mut tasks) = (CancellationToken::new(), Arc::default(), JoinSet::new());
        for (caller, servers, account, mode) in clients {
            let connector = Connector::new(servers, account, mode)?;
            let (calls, stop) = (Arc::clone(&calls), stop.clone());
            tasks.spawn_on(connector.call_repeatedly(caller, calls, stop), &cluster.clients(region));
        }
        Ok(Callers { stop, tasks, calls })
    }

    /// The number of rows that a client has written.
    pub fn written(&self, caller: Caller) -> usize {
        let calls = self.calls.locked();
        calls.iter().filter(|call| call.caller == caller && call.error.is_none()).count()
    }

    pub fn last_error(&self, caller: Caller) -> Option<String> {
        let calls = self.calls.locked();
        calls.iter().rev().filter(|call| call.caller == caller).find_map(|call| call.error.clone())
    }

    /// Whether each client that had a row in the second before a moment has one in the last second.
    pub fn are_served_as_at(&self, at_ns: u64) -> bool {
        self.served_at(at_ns).is_subset(&self.served_at(now_ns()))
    }

    fn served_at(&self, at_ns: u64) -> BTreeSet<Caller> {
        let calls = self.calls.locked();
        let second = at_ns.saturating_sub(SECOND_NS)..=at_ns;
        let rows = calls.iter().filter(|call| call.error.is_none() && second.contains(&call.to_ns));
        rows.map(|call| call.caller).collect()
    }

    /// Stops the clients, and returns their calls.
    pub async fn stop(mut self) -> Vec<Call> {
        self.stop.cancel();
        while self.tasks.join_next().await.is_some() {}
        std::mem::take(&mut *self.calls.locked())
    }
}

impl Drop for Callers {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

impl Connector {
    fn new(servers: &[SocketAddr], account: &Account, mode: SslMode) -> anyhow::Result<Connector> {
        let config = |address: &SocketAddr| {
            let mut config = Config::new();
            config.host(address.ip().to_string()).port(address.port()).ssl_mode(mode);
            config.user(&account.user).password(&account.password).dbname(&account.database);
            config
        };
        Ok(Connector { servers: servers.iter().map(config).collect(), tls: any_certificate()? })
    }

    async fn call_repeatedly(self, caller: Caller, calls: Arc<Mutex<Vec<Call>>>, stop: CancellationToken) {
        let (mut pace, mut last) = (interval(PACE), None);
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while stop.run_until_cancelled(pace.tick()).await.is_some() {
            let from_ns = now_ns();
            let Some(answer) = stop.run_until_cancelled(self.write(last.unwrap_or(0))).await else { return };
            let error = match answer {
                Ok(server) => {
                    last = Some(server);
                    None
                }
                Err(error) => Some(error),
            };
            let call = Call { caller, from_ns, to_ns: now_ns(), error };
            calls.locked().push(call);
            if last.is_none() {
                pace.reset_after(NEVER_SERVED);
            }
        }
    }

    /// Writes a row to the first server that accepts it, and returns the position of that server.
    async fn write(&self, last: usize) -> Result<usize, String> {
        let mut attempts = FuturesUnordered::new();
        attempts.push(self.attempt(last, Duration::ZERO));
        let (mut errors, end) = (BTreeMap::new(), Instant::now() + PATIENCE);
        if let Ok(Some((_, answer))) = timeout(HEAD_START, attempts.next()).await {
            let Err(error) = answer else { return Ok(last) };
            errors.insert(last, describe(&error));
        }
        let others = (0..self.servers.len()).filter(|server| *server != last);
        attempts.extend(others.map(|server| self.attempt(server, Duration::ZERO)));
        while errors.len() < self.servers.len() {
            let Ok(Some((server, answer))) = timeout_at(end, attempts.next()).await else { break };
            let Err(error) = answer else { return Ok(server) };
            errors.insert(server, describe(&error));
            // A lost server is silent, and its heir refuses until it has taken over.
            attempts.push(self.attempt(server, AGAIN));
        }
        let answers =
            (0..self.servers.len()).map(|server| errors.get(&server).map_or("no answer", String::as_str));
        Err(answers.collect::<Vec<_>>().join("; "))
    }

    async fn attempt(&self, server: usize, delay: Duration) -> (usize, Result<(), tokio_postgres::Error>) {
        sleep(delay).await;
        (server, self.write_to(server).await)
    }

    async fn write_to(&self, server: usize) -> Result<(), tokio_postgres::Error> {
        let (client, connection) = self.servers[server].connect(self.tls.clone()).await?;
        // It ends with the client.
        let connection = tokio::spawn(connection);
        let written = match client.batch_execute(ROW).await {
            Err(error) if error.code() == Some(&tokio_postgres::error::SqlState::UNDEFINED_TABLE) => {
                client.batch_execute(&format!("{TABLE}; {ROW}")).await
            }
            answer => answer,
        };
        drop(client);
        let _ = connection.await;
        written
    }
}

fn describe(error: &tokio_postgres::Error) -> String {
    match error.as_db_error() {
        Some(error) => format!("{} {}", error.code().code(), error.message()),
        None => {
            let cause = std::error::Error::source(error).map(|cause| format!(": {cause}"));
            format!("{error}{}", cause.unwrap_or_default())
        }
    }
}

/// TLS as `sslmode=require` uses it: encrypted, whoever the server is.
fn any_certificate() -> anyhow::Result<MakeRustlsConnect> {
    let connector = regent_daemon::tls::Connector::load(&Default::default()).map_err(anyhow::Error::msg)?;
    Ok(MakeRustlsConnect::new(connector.tls.config().as_ref().clone()))
}
