//! `deploy/monitoring/haproxy.cfg`.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, ensure};
use regent_chaos::cluster::Process;
use regent_chaos::cluster::haproxy::HaProxy;
use regent_chaos::wait;
use regent_chaos::workload::Account;
use tokio_postgres::{Client, NoTls};

use super::{HOME, LONG, cluster};

const RESTARTS: usize = 10;
/// How long an agent stays away: longer than HAProxy needs to take a server for down.
const AWAY: Duration = Duration::from_secs(1);

/// Waits for a session on a server with that role.
async fn session(address: SocketAddr, account: &Account, is_standby: bool) -> anyhow::Result<Client> {
    wait::until("a session through HAProxy", LONG, async || {
        let (client, connection) = account.login(address).connect(NoTls).await?;
        tokio::spawn(connection);
        let recovers: bool = client.query_one("SELECT pg_is_in_recovery()", &[]).await?.get(0);
        ensure!(recovers == is_standby, "HAProxy has chosen a server with the other role");
        Ok(client)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs HAProxy: deploy/test --long monitoring"]
async fn restarts_of_the_agent_end_no_session_and_a_failover_is_followed() -> anyhow::Result<()> {
    let _alone = crate::alone();
    let (mut cluster, account) = cluster().await?;
    let haproxy = HaProxy::start(&cluster, 1)?;
    let writer = session(haproxy.writes, &account, false).await?;
    session(haproxy.reads, &account, true).await?;
    for restart in 1..=RESTARTS {
        cluster.terminate_process(HOME, Process::Agent)?;
        tokio::time::sleep(AWAY).await;
        cluster.start_processes(HOME)?;
        tokio::time::sleep(AWAY).await;
        cluster.until_whole("the agent is back", LONG).await?;
        let committed = writer.simple_query("SELECT pg_current_xact_id()").await;
        committed.with_context(|| format!("restart {restart}: {}", haproxy.log().unwrap_or_default()))?;
    }
    let log = haproxy.log()?;
    ensure!(!log.contains("orders-agents/us-east is DOWN"), "{log}");

    cluster.kill_region(HOME)?;
    let ended = tokio::time::timeout(LONG, writer.simple_query("SELECT 1")).await?;
    ensure!(ended.is_err(), "the session at the lost primary goes on");
    session(haproxy.writes, &account, false).await?.simple_query("SELECT pg_current_xact_id()").await?;
    Ok(())
}
