//! Ordinary clients behind `regent-proxy`, while regions are lost and the primary is moved.

mod drivers;
mod extensions;
mod failover;
mod planned;
mod sessions;

use anyhow::{bail, ensure};
use regent_chaos::cluster::proxy::Proxy;
use regent_chaos::demo::setup;
use regent_chaos::workload::PlainSession;
use regent_core::log::replication::Mode;
use tokio::time::timeout;

use super::stage::{HOME, LONG, Stage, play};

/// The region nearest to `HOME`.
const NEAR: usize = HOME + 1;
const SYNC: Mode = Mode::Sync { count: 1 };

/// Plays a scenario with a proxy in `region` and an empty table `proxied`, which has no key.
/// `REGENT_TEST_POOL_SIZE` switches pooling on.
fn with_proxy(
    region: usize,
    mode: Mode,
    scenario: impl AsyncFnOnce(&mut Stage, Proxy) -> anyhow::Result<()>,
) {
    play(async |stage| {
        stage.stop_readers();
        stage.cluster.pool_size =
            std::env::var("REGENT_TEST_POOL_SIZE").ok().and_then(|size| size.parse().ok());
        let proxy = stage.cluster.add_proxy(region).await?;
        connect(stage, proxy).await?.run("CREATE TABLE proxied(client text, number int)").await?;
        setup::set_mode(&stage.cluster, mode).await?;
        stage.whole().await?;
        // Plain clients have no timeouts.
        let result = timeout(2 * LONG, Box::pin(scenario(stage, proxy))).await;
        println!("{}", stage.cluster.service_log(proxy.service)?);
        result??;
        stage.whole().await?;
        connect(stage, proxy).await?.run("DROP TABLE proxied").await?;
        stage.cluster.remove_service(proxy.service);
        setup::set_mode(&stage.cluster, Mode::Async).await
    });
}

async fn connect(stage: &Stage, proxy: Proxy) -> anyhow::Result<PlainSession> {
    Ok(PlainSession::open(proxy.strong, &stage.account).await?)
}

async fn expect_value(session: &PlainSession, sql: &str, expected: &str) -> anyhow::Result<()> {
    let value = session.value(sql).await?;
    ensure!(value == expected, "{sql}: expected {expected}, got {value}");
    Ok(())
}

async fn expect_error(session: &PlainSession, sql: &str, codes: &[&str]) -> anyhow::Result<()> {
    match session.value(sql).await {
        Err(error) if error.code().is_some_and(|code| codes.contains(&code.code())) => Ok(()),
        other => bail!("{sql}: expected one of {codes:?}, got {other:?}"),
    }
}
