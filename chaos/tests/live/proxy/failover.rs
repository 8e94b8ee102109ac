//! The primary's region is lost or cut off.

use std::time::Duration;

use anyhow::{Context, ensure};
use futures::future::try_join_all;
use nix::sys::signal::Signal;
use regent_chaos::clock::now_ns;
use regent_chaos::cluster::admin::Admin;
use regent_chaos::cluster::processes;
use regent_chaos::cluster::superuser::as_superuser;
use regent_chaos::cluster::topology::RoundTrips;
use regent_chaos::cluster::ways::Ways;
use regent_chaos::demo::setup;
use regent_chaos::wait;
use regent_chaos::workload::application::{Application, Style};
use regent_chaos::workload::{PlainSession, Table};
use regent_core::ids::Lsn;
use regent_core::log::replication::Mode;

use super::super::stage::alone;
use super::{HOME, LONG, NEAR, SYNC, Stage, connect, expect_error, expect_value, with_proxy};

const INSERT: &str = "INSERT INTO proxied VALUES ('test', 1)";
const COUNT: &str = "SELECT count(*) FROM proxied";

#[test]
fn idle_and_busy_sessions_survive_a_lost_region_and_write_each_row_once() {
    with_proxy(NEAR, SYNC, async |stage, proxy| {
        let mut idle = Vec::new();
        for _ in 0..50 {
            idle.extend(try_join_all((0..4).map(|_| connect(stage, proxy))).await?);
        }
        let endpoint = stage.cluster.endpoint(NEAR, proxy.strong);
        let busy = [Style::Statements, Style::Statements, Style::Transactions]
            .map(|style| Application::start(&endpoint, style, &stage.account, &stage.history));
        try_join_all(busy.iter().map(|application| application.until_all_write(0))).await?;
        stage.nearest_is_heir().await?;

        stage.cluster.kill_region(HOME)?;
        // By now the proxy has noticed the silence, and there is no new primary yet.
        tokio::time::sleep(Duration::from_millis(300)).await;
        try_join_all(idle.iter().enumerate().map(|(number, session)| async move {
            session.run(&format!("INSERT INTO proxied VALUES ('idle', {number})")).await
        }))
        .await?;
        let counts = "SELECT count(*) || ' ' || count(DISTINCT number) FROM proxied";
        expect_value(&idle[0], counts, "200 200").await?;
        drop(idle);

        for application in busy {
            application.until_all_write(now_ns()).await?;
            let observations = application.finish().await?;
            ensure!(observations.incidents.are_harmless(), "{:?}", observations.incidents);
            let present = Table::rows(proxy.strong, &stage.account).await?;
            let lost = &observations.committed() - &present;
            ensure!(lost.is_empty(), "rows {lost:?} were reported as committed, and are missing");
        }
        stage.cluster.restore_region(HOME)?;
        let view = stage.whole().await?;
        stage.verdict_of_writes(&view).await
    });
}

#[test]
fn only_sessions_whose_commit_was_lost_are_warned() {
    with_proxy(NEAR, Mode::Async, async |stage, proxy| {
        let mut writers = try_join_all((0..3).map(|_| connect(stage, proxy))).await?;
        let mut reader = connect(stage, proxy).await?;
        let mut replicated = connect(stage, proxy).await?;
        replicated.run(INSERT).await?;
        hold_up_replication(stage).await?;
        try_join_all(writers.iter().map(|writer| writer.run(INSERT))).await?;
        expect_value(&reader, COUNT, "4").await?;
        stage.cluster.kill_region(HOME)?;

        for session in [&mut reader, &mut replicated] {
            expect_value(session, COUNT, "1").await?;
            let notices = session.take_notices();
            ensure!(notices.is_empty(), "a session that lost nothing got {notices:?}");
        }
        let mut positions = Vec::new();
        for writer in &mut writers {
            // The second answer must not repeat the warning.
            for _ in 0..2 {
                expect_value(writer, COUNT, "1").await?;
            }
            let notices = writer.take_notices();
            ensure!(notices.len() == 1 && notices[0].code().code() == "RG001", "{notices:?}");
            positions.push(position_in(&notices[0].to_string()).with_context(|| format!("{notices:?}"))?);
        }

        stage.cluster.restore_region(HOME)?;
        let admin = Admin::of(&stage.cluster)?;
        let log = stage.cluster.service_log(proxy.service)?;
        for (timeline, lsn) in positions {
            ensure!(log.contains(&format!("{timeline}:{lsn}")), "the proxy did not log {timeline}:{lsn}");
            let tail = wait::until("the history lists the lost WAL", LONG, async || {
                let mut tails = admin.changes().await?.into_iter().flat_map(|change| change.tails);
                tails.find(|tail| tail.timeline == timeline).context("not yet")
            })
            .await?;
            // The end of a commit includes the padding of its record.
            let is_inside = tail.from < lsn && lsn.0 <= tail.to.0.next_multiple_of(8);
            ensure!(is_inside && tail.commits >= 3, "the warning says {lsn}, the history {tail:?}");
        }
        Ok(())
    });
}

/// Stops the WAL senders, once all standbys have the one row of `proxied`.
async fn hold_up_replication(stage: &Stage) -> anyhow::Result<()> {
    let cluster = &stage.cluster;
    for standby in HOME + 1..cluster.instances() {
        stage
            .seen("the row is replicated", || {
                as_superuser(cluster, standby, COUNT).ok().filter(|rows| rows == "1")
            })
            .await?;
    }
    let senders = as_superuser(cluster, HOME, "SELECT pid FROM pg_stat_replication")?;
    processes::signal(senders.lines().map(|pid| pid.parse().unwrap()), Signal::SIGSTOP);
    Ok(())
}

/// The first word like `5:0/3A01F28`.
fn position_in(text: &str) -> Option<(u32, Lsn)> {
    text.split_whitespace().find_map(|word| {
        let (timeline, lsn) = word.trim_matches(|c: char| c.is_ascii_punctuation()).split_once(':')?;
        Some((timeline.parse().ok()?, lsn.parse().ok()?))
    })
}

#[test]
fn a_proxy_that_is_cut_off_with_the_primary_serves_nothing_stale_and_recovers() {
    with_proxy(HOME, SYNC, async |stage, proxy| {
        let reader = connect(stage, proxy).await?;
        let writer = connect(stage, proxy).await?;
        let in_transaction = connect(stage, proxy).await?;
        in_transaction.run("BEGIN").await?;
        expect_value(&in_transaction, COUNT, "0").await?;

        stage.cluster.cut(&Ways::Around(HOME))?;
        // From this row on, any answer of the old primary would be stale.
        stage
            .seen("the majority has a new primary", || {
                (NEAR..stage.cluster.instances())
                    .find_map(|region| as_superuser(&stage.cluster, region, INSERT).ok())
            })
            .await?;
        tokio::try_join!(
            expect_error(&reader, COUNT, &["57P03"]),
            expect_error(&writer, INSERT, &["57P03"]),
            expect_error(&in_transaction, COUNT, &["40001"]),
        )?;

        stage.cluster.heal(&Ways::Around(HOME))?;
        stage.until("the old primary rejoins", |view| view.is_whole() && view.primary != Some(HOME)).await?;
        in_transaction.run("ROLLBACK").await?;
        writer.run(INSERT).await?;
        expect_value(&reader, COUNT, "2").await?;
        expect_value(&in_transaction, COUNT, "2").await
    });
}

#[test]
fn two_groups_fail_over_behind_their_own_proxies() {
    alone(|| tokio::runtime::Runtime::new().unwrap().block_on(Box::pin(two_groups()))).unwrap();
}

async fn two_groups() -> anyhow::Result<()> {
    const SERVER: &str = "SELECT split_part(current_setting('cluster_name'), ':', 1)";
    let (mut cluster, account) = setup::start(RoundTrips::parse("6,26,32")?).await?;
    let billing = cluster.add_group("billing", &[HOME, NEAR]).await?;
    cluster.on_primary(&billing, &Table::let_in(&account)).await?;
    let at_home = cluster.add_proxy_for(&billing, HOME).await?;
    let of_billing =
        PlainSession::open(cluster.add_proxy_for(&billing, NEAR).await?.strong, &account).await?;
    let of_orders = PlainSession::open(cluster.add_proxy(NEAR).await?.strong, &account).await?;
    expect_value(&of_billing, SERVER, "billing-1").await?;
    expect_value(&of_orders, SERVER, "orders-us-east").await?;

    cluster.kill_region(HOME)?;
    expect_value(&of_billing, SERVER, "billing-2").await?;
    let server = of_orders.value(SERVER).await?;
    ensure!(["orders-us-west", "orders-eu-west"].contains(&server.as_str()), "{server}");

    cluster.restore_region(HOME)?;
    wait::until("the region's proxy and instance are back", LONG, async || {
        expect_value(&PlainSession::open(at_home.strong, &account).await?, SERVER, "billing-2").await?;
        let standby = PlainSession::open(billing.members[0].address(), &account).await?;
        expect_value(&standby, "SELECT pg_is_in_recovery()", "t").await
    })
    .await
}
