//! Switchovers, restarts and new epochs under pgbench.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use regent_chaos::cluster::admin::{Admin, group};
use regent_chaos::cluster::proxy::Proxy;
use regent_chaos::cluster::topology::instance;
use regent_chaos::pgbench::Running;
use regent_chaos::wait::{self, Wait};
use regent_chaos::workload::PlainSession;
use regent_client::{How, InstanceName, Restart, RestartOrder};
use regent_core::log::replication::Mode;

use super::super::inplace::drain_others;
use super::{HOME, LONG, NEAR, Stage, connect, expect_error, expect_value, with_proxy};

/// pgbench's tables with so many branches that clients rarely wait for each other, and with only a few accounts.
const TABLES: &str = "
    CREATE TABLE pgbench_branches AS SELECT generate_series(1, 200) bid, 0 bbalance;
    CREATE TABLE pgbench_tellers AS SELECT generate_series(1, 2000) tid, 0 tbalance;
    CREATE TABLE pgbench_accounts AS SELECT generate_series(1, 200) aid, 0 abalance;
    ALTER TABLE pgbench_tellers ADD PRIMARY KEY (tid);
    CREATE TABLE pgbench_history(tid int, bid int, aid int, delta int, mtime timestamp)";

/// After each pause pgbench catches up, which saturates a small machine during the next planned change.
const OPTIONS: &str = "-c 50 -R 100 -M extended";

/// 50 clients of tpcb-like.
struct Load {
    pgbench: Running,
    session: PlainSession,
}

impl Load {
    async fn start(stage: &Stage, proxy: Proxy) -> anyhow::Result<Load> {
        let session = connect(stage, proxy).await?;
        session.run(TABLES).await?;
        let url = stage.account.url(&[proxy.strong]);
        let pgbench = Running::start(stage.cluster.postgres_bin(), &url, OPTIONS).await?;
        let load = Load { pgbench, session };
        load.makes_progress().await?;
        Ok(load)
    }

    async fn committed(&self) -> anyhow::Result<u64> {
        Ok(self.session.value("SELECT count(*) FROM pgbench_history").await?.parse()?)
    }

    async fn makes_progress(&self) -> anyhow::Result<()> {
        let enough = self.committed().await? + 100;
        Wait::up_to(LONG).until_true("pgbench commits", async || Ok(self.committed().await? >= enough)).await
    }

    /// No client saw an error, and each transaction took effect once.
    async fn judge(self) -> anyhow::Result<()> {
        let summary = self.pgbench.finish().await?;
        ensure!(summary.errors == 0, "{summary:?}");
        let session = &self.session;
        expect_value(session, "SELECT count(*) FROM pgbench_history", &summary.transactions.to_string())
            .await?;
        let total = session.value("SELECT sum(delta) FROM pgbench_history").await?;
        expect_value(session, "SELECT sum(bbalance) FROM pgbench_branches", &total).await?;
        session
            .run("DROP TABLE pgbench_branches, pgbench_tellers, pgbench_accounts, pgbench_history")
            .await?;
        Ok(())
    }
}

#[test]
fn pgbench_sees_no_error_in_planned_changes_and_only_a_long_transaction_is_aborted() {
    with_proxy(HOME, Mode::Async, async |stage, proxy| {
        let load = Load::start(stage, proxy).await?;
        new_epochs_keep_server_connections(stage, proxy).await?;
        a_long_transaction_does_not_delay_a_switchover(stage, proxy).await?;
        load.makes_progress().await?;
        switch_and_restart(stage, &load, HOME).await?;
        load.judge().await
    });
}

#[test]
fn pgbench_sees_no_error_in_ten_switchovers_and_ten_restarts() {
    with_proxy(HOME, Mode::Async, async |stage, proxy| {
        let load = Load::start(stage, proxy).await?;
        for region in [NEAR, HOME].repeat(5) {
            switch_and_restart(stage, &load, region).await?;
        }
        load.judge().await
    });
}

async fn switch_and_restart(stage: &mut Stage, load: &Load, region: usize) -> anyhow::Result<()> {
    stage.whole().await?;
    stage.switch_to(region).await?;
    load.makes_progress().await?;
    stage.whole().await?;
    let admin = Admin::with_limit(&stage.cluster, &stage.cluster.living(), LONG)?;
    let wish = Restart { group: group()?, instance: InstanceName::new(instance(region))?, wait: None };
    let order = RestartOrder { wish, announced: Some(How::InPlace) };
    drain_others(stage, region, true).await?;
    wait::until("a restart in place", LONG, async || Ok(admin.client().order_restart(&order).await?)).await?;
    drain_others(stage, region, false).await?;
    load.makes_progress().await
}

/// Each change of the voting nodes gives the same primary a new epoch.
async fn new_epochs_keep_server_connections(stage: &mut Stage, proxy: Proxy) -> anyhow::Result<()> {
    let pinned = connect(stage, proxy).await?;
    pinned.run("CREATE TEMPORARY TABLE scratch AS SELECT pg_backend_pid() pid").await?;
    pinned.run("BEGIN").await?;
    let admin = Admin::of(&stage.cluster)?;
    for voters in [&[0, 1][..], &[0, 1, 2]] {
        let before = stage.until("a primary", |view| view.leased).await?;
        wait::until("changing the voting nodes", LONG, async || admin.set_electorate(voters).await).await?;
        let after = stage.until("a new epoch", |view| view.leased && view.epoch > before.epoch).await?;
        ensure!(after.primary == before.primary, "{before:?}, then {after:?}");
    }
    expect_value(&pinned, "SELECT pid = pg_backend_pid() FROM scratch", "t").await?;
    pinned.run("COMMIT").await.map(drop).context("a transaction across two epochs")
}

async fn a_long_transaction_does_not_delay_a_switchover(
    stage: &mut Stage,
    proxy: Proxy,
) -> anyhow::Result<()> {
    stage.whole().await?;
    let long = connect(stage, proxy).await?;
    long.run("BEGIN").await?;
    long.run("INSERT INTO proxied VALUES ('long', 1)").await?;
    let start = Instant::now();
    stage.switch_to(NEAR).await?;
    ensure!(start.elapsed() < Duration::from_secs(5), "the switchover took {:?}", start.elapsed());
    expect_error(&long, "SELECT 1", &["40001"]).await?;
    long.run("ROLLBACK").await?;
    expect_value(&long, "SELECT count(*) FROM proxied", "0").await
}
