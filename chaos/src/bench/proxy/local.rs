//! A cluster without network latency, with each kind of proxy in front of it.

use std::net::SocketAddr;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};

use super::Route;
use crate::cluster::haproxy::HaProxy;
use crate::cluster::superuser::as_superuser;
use crate::cluster::topology::RoundTrips;
use crate::cluster::{Cluster, Options, Process};
use crate::demo::fault::HOME;
use crate::demo::setup;
use crate::pgbench::Server;
use crate::workload::{Account, PlainSession};

/// The SCRAM verifier of the password `demo` with one iteration. All clients share this machine, and their key
/// derivation would take the CPU time of the servers.
pub const CHEAP_VERIFIER: &str = "SCRAM-SHA-256$1:cmVnZW50LWJlbmNobWFyaw==$\
    x/J8XFkNFXSHPUF2maAMaMjRZbRgeTLdmL8ObDv+kjw=:RaA7BZRuq6TV+ec2W8AK/awKO5lmVYeAuDMszDaKSYQ=";
const SCALE: u32 = 10;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Primary {
    Moves,
    /// The standbys are stopped, because their replay would hide the cost of a proxy. The lease is long enough
    /// for a saturated machine.
    Alone,
}

#[derive(Clone, Copy)]
pub struct Front {
    pub route: Route,
    pub address: SocketAddr,
    pub pid: u32,
}

pub struct Local {
    pub fronts: [Front; 3],
    pub account: Account,
    _haproxy: HaProxy,
    pub cluster: Cluster,
}

impl Local {
    pub async fn start(primary: Primary) -> anyhow::Result<Local> {
        Local::with_pools(primary, None).await
    }

    pub async fn with_pools(primary: Primary, size: Option<u32>) -> anyhow::Result<Local> {
        let ttl = (primary == Primary::Alone).then_some(Duration::from_secs(3));
        // PgBouncer keeps its 200 server connections while the other routes are measured.
        let options = Options { ttl, max_connections: Some(650), ..Options::over_relays(RoundTrips::NONE) };
        let (mut cluster, account) = setup::start_with(options).await?;
        make_logins_cheap(&cluster, &account)?;
        let haproxy = HaProxy::start(&cluster, HOME)?;
        let mut server = haproxy.writes;
        if primary == Primary::Alone {
            server = cluster.postgres(HOME);
            for standby in HOME + 1..cluster.instances() {
                cluster.kill_process(standby, Process::Agent)?;
                cluster.kill_postgres(standby)?;
            }
        }
        cluster.pool_size = size;
        let mode = if size.is_some() { "transaction" } else { "session" };
        let proxy = cluster.add_proxy(HOME).await?;
        let pgbouncer = cluster.add_pgbouncer(HOME, server, mode, &account).await?;
        let fronts = [
            (Route::Haproxy, haproxy.writes, haproxy.pid),
            (Route::Proxy, proxy.strong, cluster.service_pid(proxy.service)?),
            (Route::Pgbouncer, pgbouncer.address, cluster.service_pid(pgbouncer.service)?),
        ];
        let fronts = fronts.map(|(route, address, pid)| Front { route, address, pid });
        Ok(Local { fronts, account, _haproxy: haproxy, cluster })
    }

    pub fn create_tables(&self) -> anyhow::Result<()> {
        let server = Server::of(&self.cluster, HOME);
        server.prepare(SCALE)?;
        server.ask(&format!("GRANT ALL ON ALL TABLES IN SCHEMA public TO {}", self.account.user))?;
        server.ask("CHECKPOINT").map(drop)
    }

    /// Opens sessions that have each run one query.
    pub async fn open_sessions(&self, front: Front, count: u32) -> anyhow::Result<Vec<PlainSession>> {
        let logins = stream::iter(0..count).map(|_| async move {
            let session = PlainSession::open(front.address, &self.account).await?;
            session.run("SELECT 1").await?;
            anyhow::Ok(session)
        });
        logins.buffer_unordered(8).try_collect().await
    }

    /// PgBouncer opens server connections one by one at first use, which would reach into a measurement.
    pub async fn fill_pgbouncer(&self, count: u32) -> anyhow::Result<()> {
        let [.., pgbouncer] = self.fronts;
        self.open_sessions(pgbouncer, count).await.map(drop)
    }

    /// No route uses TLS.
    pub fn url(&self, address: SocketAddr) -> String {
        format!("{}?sslmode=disable", self.account.url(&[address]))
    }
}

pub fn make_logins_cheap(cluster: &Cluster, account: &Account) -> anyhow::Result<()> {
    as_superuser(cluster, HOME, &format!("ALTER ROLE {} PASSWORD '{CHEAP_VERIFIER}'", account.user)).map(drop)
}
