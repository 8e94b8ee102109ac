//! `regent migrate` between two groups of one version. `deploy/test migrate` has the long cases.

use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use futures::StreamExt;
use futures::stream::BoxStream;
use regent_chaos::cluster::admin::Admin;
use regent_chaos::cluster::certificates::Caller;
use regent_chaos::migration::load::Load;
use regent_chaos::migration::stage::{DATABASE, Layout, NewVersion, Side, Stage, expect_error};
use regent_chaos::union::stage::connect;
use regent_client::{Epoch, Error, Event, GroupName};
use regent_daemon::{Common, Node, Nodes};
use tokio::time::timeout;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Config, NoTls};

use super::stage::{LONG, alone};

/// Finds the password with which the agents log in at each other, if a subscription has it.
const LINK_PASSWORDS: &str =
    "select substring(subconninfo from 'password=''?([^ '']+)') from pg_subscription";

#[test]
fn pooled_sessions_write_through_a_copy_a_cutover_and_a_rollback() {
    let layout = Layout::on_loopback(NewVersion::default());
    let test = Box::pin(Stage::run(layout, there_and_back));
    alone(|| tokio::runtime::Runtime::new().unwrap().block_on(test))
        .unwrap_or_else(|error| panic!("{error:#}"));
}

async fn there_and_back(stage: &mut Stage) -> anyhow::Result<()> {
    stage.create_shop().await?;
    let proxy = stage.add_proxy(0).await?;
    let mut load = Load::start(std::slice::from_ref(&proxy), 6, Duration::from_millis(40)).await?;
    let admin = Admin::of(&stage.cluster)?;
    let mut watch = admin.client().watch([GroupName::new(Side::Source.name())?]);
    let mut epoch = until_told(stage, &mut watch, Side::Source).await?;

    stage.migrate("--from blue --allow no-backup").await?;
    load.expect_no_errors("during the copy")?;
    stage.expect_fenced(Side::Target).await?;
    let mut passwords = String::new();
    for (flag, writer) in [("--cutover", Side::Target), ("--rollback", Side::Source)] {
        passwords += &(stage.psql(writer, DATABASE, LINK_PASSWORDS).await? + "\n");
        let direct = stage.direct(writer.other()).await?;
        expect_error(&direct, "create table added ()", &SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE).await?;
        connect(&direct).await?.batch_execute("create temporary table scratch (id int)").await?;

        Box::pin(expect_end_of_typed_session(stage, &proxy, flag)).await?;
        load.until_all_write().await?;
        load.expect_no_errors(&format!("at {flag}"))?;
        load.expect_each_row_once(stage, writer).await?;
        stage.expect_fenced(writer.other()).await?;
        let earlier = std::mem::replace(&mut epoch, until_told(stage, &mut watch, writer).await?);
        ensure!(epoch > earlier, "after {flag}, the watch went from epoch {earlier:?} to {epoch:?}");
        let address = stage.primary(writer).await?.address().to_string();
        ensure!(
            stage.succeed("primary blue").await?.trim() == address,
            "after {flag}, blue is not {address}"
        );
        let (primary, shown) = as_daemons_see_it(stage).await?;
        ensure!(
            primary == stage.primary(writer).await?.name && shown == epoch,
            "{primary} in epoch {shown:?}"
        );
    }

    let databases = Side::BOTH.map(|side| [(side, DATABASE), (side, "postgres")]).concat();
    stage.until_tidy(&databases).await?;
    connect(&proxy).await?.batch_execute("create table added ()").await?;
    stage.expect_fenced(Side::Target).await?;
    load.stop().await?;
    load.expect_no_errors("after the rollback")?;
    load.expect_each_row_once(stage, Side::Source).await?;
    stage.expect_no_secrets(&passwords.split_whitespace().collect::<Vec<_>>()).await
}

/// Runs the command while a session has seen the OID of an enum, which differs on the other side.
async fn expect_end_of_typed_session(stage: &Stage, proxy: &Config, flag: &str) -> anyhow::Result<()> {
    let (client, connection) = proxy.connect(NoTls).await?;
    let connection = tokio::spawn(connection);
    client.simple_query("select 'calm'::mood").await?;
    stage.migrate(flag).await?;
    let mut error = client.simple_query("select 1").await.err().context("the session has survived")?;
    // An error that arrives between statements goes to the connection.
    if error.code().is_none() {
        error = connection.await?.err().context("the session was closed without an error")?;
    }
    ensure!(error.code() == Some(&SqlState::ADMIN_SHUTDOWN), "expected 57P01 at {flag}, got {error:?}");
    Ok(())
}

/// The primary of the source's name and its epoch, for `regent-dns` and `regent-purge`.
async fn as_daemons_see_it(stage: &Stage) -> anyhow::Result<(String, Epoch)> {
    let common = Common {
        cluster: None,
        nodes: vec![Node { id: None, address: stage.cluster.node(0).to_string() }],
        log_format: Default::default(),
        http_listen: Default::default(),
        http_token_file: None,
        tls: Default::default(),
        places: Default::default(),
    };
    let tls = stage.cluster.dialer(Caller::Admin)?.tls().cloned();
    let nodes = Nodes::new(&common, tls).map_err(|problems| anyhow!("{problems}"))?;
    let name = GroupName::new(Side::Source.name())?;
    let overview = nodes.ask(std::slice::from_ref(&name)).await.map_err(anyhow::Error::msg)?;
    let status = overview.status.groups.iter().find(|status| status.group.name == name);
    let status = status.context("the name is unknown")?;
    Ok((status.primary.as_ref().context("no primary")?.to_string(), status.epoch))
}

/// Returns the epoch with which the watch names the primary of this side.
async fn until_told(
    stage: &Stage,
    watch: &mut BoxStream<'static, Result<Event, Error>>,
    side: Side,
) -> anyhow::Result<Epoch> {
    let address = stage.primary(side).await?.address().to_string();
    while let Some(event) = timeout(LONG, watch.next()).await.context("the watch does not follow")? {
        let (Event::Present(assignment) | Event::Changed { assignment, .. }) = event? else { continue };
        if assignment.primary.is_some_and(|primary| primary.address == address) {
            return Ok(assignment.epoch);
        }
    }
    bail!("the watch has ended")
}
