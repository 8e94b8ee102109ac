//! Edge sites serve their own readers, and nothing else waits for them.

use std::fs;
use std::net::SocketAddr;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, ensure};
use regent_chaos::clock::now_ns;
use regent_chaos::cluster::edges::Edge;
use regent_chaos::cluster::superuser::as_superuser;
use regent_chaos::cluster::topology::{GROUP, instance};
use regent_chaos::demo::figures::longest_silence;
use regent_chaos::wait;
use tokio_postgres::NoTls;

use super::stage::{HOME, LONG, Stage, play};

/// Nearer than any other standby, so an edge would win each choice that it is not kept out of.
const NEAR: [Duration; 3] = [Duration::from_millis(1); 3];

#[test]
fn an_edge_serves_only_its_region_and_is_not_needed_for_a_failover_in_quorum() {
    play(async |stage| {
        let mut edge = stage.cluster.add_edge("lima", &NEAR, HOME)?;
        edge.until_streaming(&stage.cluster, None).await?;
        edge.start_proxy(&stage.cluster).await?;
        stage.change_mode("quorum").await?;
        stage.is_well("an edge without a node is no problem").await?;
        let names = as_superuser(&stage.cluster, HOME, "SHOW synchronous_standby_names")?;
        ensure!(names.contains(&instance(1)) && !names.contains(&edge.instance), "commits wait for {names}");

        let core = stage.cluster.add_read_proxies(2, 1).await?[0].proxy;
        for port in [edge.causal, edge.eventual] {
            wait::until("reads stay at the edge", LONG, async || reads_at(stage, port, &edge).await).await?;
        }
        let proxies = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'regent_proxy'";
        let count = edge.query(&stage.cluster, proxies)?;
        ensure!(count == "1", "{count} proxies use the edge: expected only its own");
        stage.cluster.remove_service(core.service);

        let writing = stage.start_following().await?;
        stage.cluster.relays()?.cut(edge.region);
        let lost = stage.lose_home().await?;
        reads_at(stage, edge.eventual, &edge).await?;
        stage.cluster.relays()?.restore(edge.region);
        // Its upstream is still gone.
        let end = as_superuser(&stage.cluster, lost.first.instance, "SELECT pg_current_wal_lsn()")?;
        let replayed = format!("SELECT pg_last_wal_replay_lsn() >= '{end}'");
        stage
            .seen("the edge follows the new primary", || {
                edge.query(&stage.cluster, &replayed).ok().filter(|answer| answer == "t")
            })
            .await?;
        stage.cluster.restore_region(HOME)?;
        stage.judge(writing).await?;
        remove(stage, edge).await
    });
}

/// A wait for the edge would last until `wal_sender_timeout`, 5 s.
#[test]
#[ignore = "takes a minute and asserts times: deploy/test edge"]
fn a_silent_edge_delays_no_commit_switchover_or_restart_in_any_mode() {
    play(async |stage| {
        let mut edge = stage.cluster.add_edge("quito", &NEAR, HOME)?;
        edge.start_proxy(&stage.cluster).await?;
        let writing = stage.start_following().await?;
        for mode in ["async", "bounded", "sync", "quorum"] {
            stage.change_mode(mode).await?;
            until_attached(stage, &edge).await?;
            let cut_ns = now_ns();
            stage.cluster.relays()?.cut(edge.region);
            stage.written("commits go on", 20, |write| write.invoked_ns > cut_ns).await?;
            let switch_ns = now_ns();
            stage.switch_to(1).await?;
            stage.written("the new primary commits", 20, |write| write.instance == 1).await?;
            let [silent_ms, switch_ms] = [cut_ns..switch_ns, switch_ns..now_ns()]
                .map(|window| longest_silence(&stage.history.writes(), None, window));
            println!("{mode}: write gap {silent_ms:.0} ms at the cut, {switch_ms:.0} ms in the switchover");
            ensure!(silent_ms < 250.0 && switch_ms < 2000.0, "{mode}: commits waited for the edge");
            stage.whole().await?;
            stage.cluster.relays()?.restore(edge.region);
            stage.at_home().await?;
        }

        stage.switch_to(1).await?;
        stage.whole().await?;
        edge.until_streaming(&stage.cluster, Some(HOME)).await?;
        until_attached(stage, &edge).await?;
        let path = stage.cluster.run_dir().region(HOME).join("postgres.log");
        let offset = fs::read(&path)?.len();
        stage.cluster.relays()?.cut(edge.region);
        let start = Instant::now();
        stage.carried_out(&["restart", &instance(HOME), "--yes"]).await?;
        let restart_ms = start.elapsed().as_millis();
        let bytes = fs::read(&path)?;
        let log = String::from_utf8_lossy(&bytes[offset..]);
        let stop = logged_at(&log, "database system is shut down")?
            .duration_since(logged_at(&log, "received fast shutdown request")?)?;
        println!("the restart of its upstream took {restart_ms} ms, and the stop in it {stop:?}");
        ensure!(
            stop < Duration::from_secs(2) && !log.contains("due to replication timeout"),
            "the restart waited for the edge:\n{log}"
        );
        stage.judge(writing).await?;
        remove(stage, edge).await
    });
}

/// The time of PostgreSQL's first log line with this message, without its time zone.
fn logged_at(log: &str, message: &str) -> anyhow::Result<SystemTime> {
    let line = log.lines().find(|line| line.contains(message));
    let line = line.with_context(|| format!("PostgreSQL has not logged `{message}`:\n{log}"))?;
    let date_and_time: Vec<&str> = line.split(' ').take(2).collect();
    Ok(humantime::parse_rfc3339_weak(&date_and_time.join(" "))?)
}

async fn until_attached(stage: &Stage, edge: &Edge) -> anyhow::Result<()> {
    let sql = format!("SELECT state FROM pg_stat_replication WHERE application_name ^@ '{}'", edge.instance);
    stage
        .seen("the edge streams from its upstream", || {
            as_superuser(&stage.cluster, HOME, &sql).ok().filter(|state| state == "streaming")
        })
        .await
        .map(drop)
}

async fn reads_at(stage: &Stage, port: SocketAddr, edge: &Edge) -> anyhow::Result<()> {
    let (client, connection) = stage.account.login(port).connect(NoTls).await?;
    tokio::spawn(connection);
    let server: String = client.query_typed("SELECT current_setting('cluster_name')", &[]).await?[0].get(0);
    ensure!(server.starts_with(&edge.instance), "{server} answered");
    Ok(())
}

/// Leaves the stage with its three instances in `async`.
async fn remove(stage: &mut Stage, edge: Edge) -> anyhow::Result<()> {
    let name = edge.instance.clone();
    drop(edge);
    stage.carried_out(&["instance", "remove", GROUP, &name]).await?;
    stage.change_mode("async").await
}
