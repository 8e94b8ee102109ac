//! Agents that restart while PostgreSQL refuses their login. Their instances go on as they are.

use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use regent_chaos::cluster::Process;
use regent_chaos::cluster::admin::View;
use regent_chaos::cluster::superuser::as_superuser;
use regent_chaos::cluster::topology::REGIONS;
use tokio::task::JoinSet;
use tokio_postgres::{Config, NoTls};

use super::restarted::STALE;
use super::stage::{HOME, Stage, play};

const STANDBY: usize = 2;
/// The time between attempts to take one more connection.
const AGAIN: Duration = Duration::from_millis(10);

/// Why PostgreSQL refuses the agent's login.
#[derive(Clone, Copy, Debug)]
enum Refusal {
    /// A line in `pg_hba.conf`.
    Rule,
    /// Clients have taken every connection.
    Full,
}

#[test]
fn an_instance_that_locks_its_new_agent_out_goes_on_as_it_is() {
    play(async |stage| {
        stage.change_mode("sync").await?;
        let writing = stage.start_following().await?;
        for (region, refusal) in [(HOME, Refusal::Rule), (HOME, Refusal::Full), (STANDBY, Refusal::Rule)] {
            goes_on(stage, region, refusal).await?;
        }
        stage.judge(writing).await?;
        stage.change_mode("async").await
    });
}

/// Restarts the agent of a region while it is locked out. The epoch, the sessions and the writes must stay.
async fn goes_on(stage: &mut Stage, region: usize, refusal: Refusal) -> anyhow::Result<()> {
    let before = stage.whole().await?;
    let (postmaster, failed) = (stage.cluster.postmaster(region)?, stage.failed());
    let rules = stage.cluster.data_dir(region).join("pg_hba.conf");
    let own = fs::read_to_string(&rules).with_context(|| format!("cannot read {}", rules.display()))?;
    let (rule, guests) = match refusal {
        Refusal::Rule => ("local all all reject", JoinSet::new()),
        // Only a superuser gets the last connections.
        Refusal::Full => ("host all postgres all trust", take_connections(stage.cluster.postgres(region))),
    };
    fs::write(&rules, format!("{rule}\n{own}"))?;
    reload(postmaster)?;
    let refused = || as_superuser(&stage.cluster, region, "SELECT 1").is_err().then_some(());
    stage.seen("PostgreSQL refuses the agent's login", refused).await?;

    // A busy machine brings the killed agent of a primary back later than the witnesses wait. They do wait for
    // one that is told to end.
    if region == HOME {
        let status = stage.cluster.terminate_process(region, Process::Agent)?;
        ensure!(status.success(), "regent-agent ended on SIGTERM with {status}");
    } else {
        stage.cluster.kill_process(region, Process::Agent)?;
    }
    stage.cluster.start_process(region, Process::Agent)?;
    tokio::time::sleep(STALE).await;
    let told = |view: &View| view.has_trouble(region, "refuses the agent's login");
    let after = stage.until("the new agent says so", |view| view.epoch > before.epoch || told(view)).await?;
    ensure!(after.epoch == before.epoch, "{refusal:?}: {before:?}, then {after:?}");
    ensure!(after.leased && after.primary == before.primary, "{refusal:?}: {before:?}, then {after:?}");
    stage.written("writes go on", 20, |write| write.instance == HOME).await?;
    ensure!(stage.failed() == failed, "{refusal:?} cost a client an error: {:?}", stage.last_failure());
    ensure!(stage.cluster.postmaster(region)? == postmaster, "{refusal:?}: PostgreSQL was restarted");

    drop(guests);
    fs::write(&rules, own)?;
    reload(postmaster)?;
    let well = |view: &View| view.is_whole() && view.troubles.is_empty();
    let end = stage.until("the agent is let in", well).await?;
    ensure!(end.epoch == before.epoch, "{refusal:?}: {before:?}, then {end:?}");
    ensure!(
        stage.cluster.postmaster(region)? == postmaster,
        "PostgreSQL of {} was restarted",
        REGIONS[region]
    );
    Ok(())
}

fn reload(postmaster: Option<i32>) -> anyhow::Result<()> {
    Ok(kill(Pid::from_raw(postmaster.context("PostgreSQL runs")?), Signal::SIGHUP)?)
}

/// Takes every connection that is free or becomes free, until it is dropped.
fn take_connections(address: SocketAddr) -> JoinSet<()> {
    let mut config = Config::new();
    config.host(address.ip().to_string()).port(address.port()).user("postgres").dbname("postgres");
    let mut guests = JoinSet::new();
    guests.spawn(async move {
        let mut taken = Vec::new();
        loop {
            match config.connect(NoTls).await {
                Ok((client, connection)) => {
                    tokio::spawn(connection); // ends with its client
                    taken.push(client);
                }
                Err(_) => tokio::time::sleep(AGAIN).await,
            }
        }
    });
    guests
}
