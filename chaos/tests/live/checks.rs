//! The health checks and the metrics of real agents.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::ensure;
use regent_chaos::cluster::{Process, http};
use regent_chaos::wait;
use tokio_util::sync::CancellationToken;

use super::stage::{HOME, LONG, Stage, play};

/// Waits until exactly these regions pass a check.
async fn pass(stage: &Stage, path: &str, expected: &[usize]) -> anyhow::Result<()> {
    wait::until(path, LONG, async || {
        for region in 0..stage.cluster.instances() {
            for method in ["GET", "HEAD", "OPTIONS"] {
                let answer = http::ask(stage.cluster.http(region, Process::Agent), method, path).await?;
                let status = if expected.contains(&region) { 200 } else { 503 };
                ensure!(answer == (status, String::new()), "{method} {path} in region {region}: {answer:?}");
            }
        }
        Ok(())
    })
    .await
}

/// Asks until it is stopped, and fails without an answer. Returns all statuses.
async fn keep_asking(
    agent: SocketAddr,
    path: &'static str,
    stop: CancellationToken,
) -> anyhow::Result<Vec<u16>> {
    let mut statuses = Vec::new();
    while !stop.is_cancelled() {
        statuses.push(http::ask(agent, "GET", path).await?.0);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Ok(statuses)
}

#[test]
fn checks_follow_the_roles_and_a_restart_of_an_agent_closes_no_port() {
    play(async |stage| {
        pass(stage, "/", &[HOME]).await?;
        http::stream(stage.cluster.http(HOME, Process::Agent), "OPTIONS", "/").await?;
        pass(stage, "/replica?lag=16MB", &[1, 2]).await?;
        pass(stage, "/readiness", &[0, 1, 2]).await?;
        let (status, _) = http::ask(stage.cluster.http(HOME, Process::Agent), "GET", "/metrics").await?;
        ensure!(status == 403, "metrics without TLS: {status}");

        for (region, path) in [(HOME, "/primary"), (2, "/replica")] {
            let (agent, stop) = (stage.cluster.http(region, Process::Agent), CancellationToken::new());
            let asking = tokio::spawn(keep_asking(agent, path, stop.clone()));
            stage.cluster.terminate_process(region, Process::Agent)?;
            let answer = http::ask(agent, "GET", path).await?;
            ensure!(answer.0 == 200, "{path} without an agent: {answer:?}");
            let log = stage.cluster.run_dir().region(region).join("agent.log");
            let starts = || Some(std::fs::read_to_string(&log).ok()?.matches("metrics are served").count());
            let before = starts();
            stage.cluster.start_processes(region)?;
            stage.seen("the next agent answers", || (starts() > before).then_some(())).await?;
            stage.whole().await?;
            stop.cancel();
            let statuses = asking.await??;
            ensure!(statuses.iter().all(|status| *status == 200), "{path}: {statuses:?}");
        }

        stage.switch_to(1).await?;
        pass(stage, "/primary", &[1]).await?;
        pass(stage, "/replica", &[HOME, 2]).await
    });
}
