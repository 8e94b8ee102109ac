//! Processes that end and start again.

use std::fs;
use std::time::Duration;

use anyhow::{Context, ensure};
use regent_chaos::clock::now_ns;
use regent_chaos::cluster::Process;
use regent_chaos::cluster::admin::View;
use regent_chaos::cluster::topology::REGIONS;
use regent_chaos::pgbench::Server;
use regent_chaos::timeline::Event;

use super::stage::{HOME, play};
use super::stopping::shut_down;

const STANDBY: usize = 2;
/// For this long, nodes may still take the last report of an ended agent for fresh.
pub const STALE: Duration = Duration::from_secs(2);

#[test]
fn a_standbys_agent_restarts_and_its_postgres_does_not_notice() {
    play(async |stage| {
        let before = stage.whole().await?;
        let writing = stage.start_writing().await?;
        let postmaster = stage.cluster.postmaster(STANDBY)?;
        ensure!(postmaster.is_some(), "a whole group has two standbys");

        let killed = stage.cluster.kill_process(STANDBY, Process::Agent)?;
        stage.cluster.start_processes(STANDBY)?;
        tokio::time::sleep(STALE).await;
        stage.whole().await?;

        let status = stage.cluster.terminate_process(STANDBY, Process::Agent)?;
        ensure!(status.success(), "regent-agent ended on SIGTERM with {status}");
        ensure!(stage.cluster.postmaster(STANDBY)? == postmaster, "Postgres ended with its agent");
        stage.cluster.start_processes(STANDBY)?;
        tokio::time::sleep(STALE).await;

        let after = stage.judge(writing).await?;
        ensure!(stage.cluster.postmaster(STANDBY)? == postmaster, "Postgres was restarted");
        ensure!((after.epoch, after.primary) == (before.epoch, before.primary), "{before:?}, then {after:?}");
        let disturbed = |event: &&Event| {
            let by_agent = event.region == REGIONS[STANDBY] && event.proc.starts_with("regent-agent");
            // The agent may tell PostgreSQL once more which upstream to follow. Only then does the agent know
            // it.
            by_agent && event.task.as_ref().is_some_and(|task| !task.starts_with("following"))
        };
        let events = stage.events(killed.at_ns);
        let disturbed = events.iter().find(disturbed);
        ensure!(disturbed.is_none(), "the agent did something to a standby that was well: {disturbed:?}");
        Ok(())
    });
}

/// The agent has an old record, as on a restored disk. The witnesses take its reports for earlier ones, and
/// ignore them.
#[test]
fn an_agent_that_is_ignored_numbers_its_reports_anew() {
    play(async |stage| {
        stage.whole().await?;
        stage.cluster.terminate_process(STANDBY, Process::Agent)?;
        let path = stage.cluster.run_dir().region(STANDBY).join("agent/agent.json");
        let read = || -> anyhow::Result<serde_json::Value> { Ok(serde_json::from_slice(&fs::read(&path)?)?) };
        let incarnation = |record: &serde_json::Value| record["durable"]["incarnation"].as_u64();
        let mut record = read().with_context(|| format!("cannot read {}", path.display()))?;
        let earlier = incarnation(&record).context("an agent that has run has an incarnation")?;
        record["durable"]["incarnation"] = 0.into();
        fs::write(&path, record.to_string())?;
        stage.cluster.start_processes(STANDBY)?;
        let later = || read().ok().and_then(|record| incarnation(&record)).filter(|now| *now > earlier);
        stage.seen("the agent numbers its reports anew", later).await?;
        stage.whole().await.map(drop)
    });
}

/// The witnesses wait for an agent that is told to end, and commits pass without it.
#[test]
fn the_primarys_agent_restarts_and_no_commit_waits_for_it() {
    play(async |stage| {
        let before = stage.whole().await?;
        let writing = stage.start_writing().await?;
        let postmaster = stage.cluster.postmaster(HOME)?;
        let status = stage.cluster.terminate_process(HOME, Process::Agent)?;
        ensure!(status.success(), "regent-agent ended on SIGTERM with {status}");
        // No usual promise lasts for so long.
        tokio::time::sleep(STALE).await;
        stage.written("commits pass without the agent", 20, |write| write.instance == HOME).await?;
        stage.cluster.start_processes(HOME)?;
        tokio::time::sleep(STALE).await;
        let after = stage.judge(writing).await?;
        ensure!((after.epoch, after.primary) == (before.epoch, before.primary), "{before:?}, then {after:?}");
        ensure!(stage.cluster.postmaster(HOME)? == postmaster, "PostgreSQL was restarted");
        Ok(())
    });
}

/// Its agent would not be back in time, so the heir takes over while PostgreSQL still runs.
#[test]
fn a_primary_hands_over_before_its_machine_shuts_down() {
    play(async |stage| {
        stage.whole().await?;
        let writing = stage.start_writing().await?;
        let begun = now_ns();
        shut_down(stage)?;
        ensure!(stage.cluster.postmaster(HOME)?.is_none(), "PostgreSQL still runs");
        let moved = |view: &View| view.leased && view.primary.is_some_and(|primary| primary != HOME);
        stage.until("another instance is primary", moved).await?;
        stage.cluster.start_processes(HOME)?;
        stage.judge(writing).await?;
        let events = stage.events(begun);
        let planned =
            |event: &Event| event.event == "released" && event.reason.as_deref() == Some("switchover");
        ensure!(events.iter().any(planned), "it was no switchover: {events:?}");
        Ok(())
    });
}

/// From then on reads are gated for every user, including the agents. Agents must still see the state of
/// their PostgreSQL.
#[test]
fn the_whole_cluster_dies_and_starts_with_the_same_data() {
    play(async |stage| {
        let before = stage.whole().await?;
        Server::of(&stage.cluster, HOME).ask("alter role all set regent.gate_reads = on")?;
        let writing = stage.start_writing().await?;
        let timeline = stage.history.newest_timeline();
        for region in 0..stage.cluster.regions() {
            stage.cluster.kill_region(region)?;
        }
        let log = stage.keep_log(HOME)?;
        for region in 0..stage.cluster.regions() {
            stage.cluster.restore_region(region)?;
        }
        let after = stage.whole().await?;
        if after.primary != Some(HOME) {
            stage.successor(timeline).await?;
            stage.account_for(timeline, &log)?;
        }
        ensure!(after.epoch >= before.epoch, "{before:?}, then {after:?}");
        let after = stage.judge(writing).await?;
        let primary = after.primary.context("no instance is primary")?;
        Server::of(&stage.cluster, primary).ask("alter role all reset regent.gate_reads").map(drop)
    });
}
