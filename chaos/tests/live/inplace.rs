//! Instances are restarted on purpose, and keep their roles.

use std::process::Stdio;

use anyhow::{Context, ensure};
use regent_chaos::check::excuse_for_excess;
use regent_chaos::clock::{ms_between, now_ns};
use regent_chaos::cluster::Process;
use regent_chaos::cluster::admin::Admin;
use regent_chaos::cluster::superuser::as_superuser;
use regent_chaos::cluster::topology::{GROUP, REGIONS, instance};
use regent_chaos::flushes::Flushes;
use regent_chaos::history::{Outcome, Write};
use regent_chaos::pressure::Pressure;
use regent_chaos::record::End;
use regent_chaos::wait;
use regent_client::RegionName;
use regent_core::planned::restart::IN_PLACE;
use tokio::time::timeout;

use super::stage::{HOME, LONG, Stage, play};

/// A parameter that takes effect only at a start. A standby accepts any value of it on its primary.
const PARAMETER: &str = "track_activity_query_size";
/// The default of `regent.commit_wait`. The gate refuses commits that have waited for longer.
const COMMIT_WAIT_MS: f64 = 1_000.0;

#[test]
fn a_standby_and_then_the_primary_are_restarted_and_no_write_is_refused() {
    play(async |stage| {
        let before = stage.whole().await?;
        let standby = before.heir.context("a whole group has an heir")?;
        let writing = stage.start_following().await?;
        let since_ns = now_ns();
        let flushes = Flushes::start(stage.cluster.run_dir().path())?;
        let pressure = Pressure::start()?;

        let said = stage.regent_ends(0, &["restart", &instance(standby), "--pending", "--yes"])?;
        ensure!(said.contains("nothing to do"), "regent said: {said}");
        restart(stage, standby, "1111B").await?;
        let between = stage.whole().await?;
        ensure!(
            (between.epoch, between.primary) == (before.epoch, Some(HOME)),
            "{before:?}, then {between:?}"
        );

        drain_others(stage, HOME, true).await?;
        let said = restart(stage, HOME, "2222B").await?;
        drain_others(stage, HOME, false).await?;
        ensure!(said.contains("restarted in place"), "regent said: {said}");
        let after = stage.whole().await?;
        ensure!(
            (after.epoch, after.primary) == (before.epoch, Some(HOME)),
            "{said}: {before:?}, then {after:?}"
        );

        // Now the nodes choose the way.
        let said = restart(stage, HOME, "2223B").await?;
        ensure!(said.contains("commits waited for about "), "regent said: {said}");
        let last = stage.judge(writing).await?;
        let has_stayed = (last.epoch, last.primary) == (before.epoch, Some(HOME));
        ensure!(said.contains("restarted in place") == has_stayed, "{said}: {before:?}, then {last:?}");

        let machine = End { slow_flushes: flushes.slow(), busy: pressure.busy(), ..End::default() };
        expect_no_refusal(&stage.history.writes(), since_ns, &machine)
    });
}

/// With the other regions drained, a primary restarts in place even if its last start was slow. `regent drain` would
/// wait for the groups that other tests have left there.
pub async fn drain_others(stage: &Stage, region: usize, is_drained: bool) -> anyhow::Result<()> {
    let admin = Admin::with_limit(&stage.cluster, &stage.cluster.living(), LONG)?;
    for other in (0..stage.cluster.regions()).filter(|other| *other != region) {
        let name: RegionName = REGIONS[other].parse()?;
        wait::until("a change of the drained regions", LONG, async || {
            Ok(admin.client().set_drained(&name, is_drained).await?)
        })
        .await?;
    }
    Ok(())
}

/// A refusal passes only if the client has waited as long as the gate allows, and the machine explains that wait.
fn expect_no_refusal(writes: &[Write], since_ns: u64, machine: &End) -> anyhow::Result<()> {
    for write in writes.iter().filter(|write| write.invoked_ns > since_ns) {
        if !matches!(&write.outcome, Outcome::Failed(why) if why.starts_with("25006")) {
            continue;
        }
        let served = writes.iter().filter(|other| other.receipt().is_some());
        let (earlier, later): (Vec<&Write>, Vec<&Write>) =
            served.partition(|other| other.acknowledged_ns() <= write.invoked_ns);
        let from_ns = earlier.into_iter().map(Write::acknowledged_ns).max().unwrap_or(since_ns);
        let next = later.into_iter().filter(|other| other.client == write.client && other.id > write.id);
        let to_ns = next.map(Write::acknowledged_ns).min().unwrap_or_else(now_ns);
        let gap_ms = ms_between(from_ns, to_ns);
        let excuse = excuse_for_excess(machine, from_ns, to_ns, gap_ms - IN_PLACE.as_secs_f64() * 1e3);
        ensure!(
            gap_ms >= COMMIT_WAIT_MS && excuse.is_some(),
            "refused in a gap of {gap_ms:.0} ms: {write:?}"
        );
    }
    Ok(())
}

/// The regular inspection has almost never found the line yet. If it has, the nodes refuse with the same words.
#[test]
fn a_restart_right_after_a_wrong_edit_stops_no_server() {
    play(async |stage| {
        let standby = stage.whole().await?.heir.context("a whole group has an heir")?;
        for (region, name) in [(standby, "postgresql.conf"), (HOME, "pg_hba.conf")] {
            let (file, postmaster) =
                (stage.cluster.data_dir(region).join(name), stage.cluster.postmaster(region)?);
            let text = std::fs::read_to_string(&file)?;
            std::fs::write(&file, format!("{text}\nnot a valid line at all\n"))?;
            // A busy machine may give the nodes another reason to refuse.
            let refusal = || {
                let output = stage.regent(&["restart", &instance(region), "--yes"]).ok()?;
                println!(
                    "{}{}",
                    String::from_utf8_lossy(&output.stdout),
                    String::from_utf8_lossy(&output.stderr)
                );
                (output.status.success() || contains(&output.stderr, "would not start again"))
                    .then_some(output)
            };
            let output = stage.seen("the restart is refused for the file", refusal).await;
            std::fs::write(&file, text)?;
            let output = output?;
            let said = String::from_utf8_lossy(&output.stderr);
            ensure!(output.status.code() == Some(6) && said.contains(name), "{}: {said}", output.status);
            ensure!(stage.cluster.postmaster(region)? == postmaster, "{name}: it was stopped: {said}");
            stage.is_well("the files are right again").await?;
        }
        Ok(())
    });
}

/// Commits wait for a confirming standby while it restarts, and for the primary while it restarts. Whether
/// some are refused for it depends on how busy the machine is.
#[test]
fn in_sync_restarts_of_the_confirming_standby_and_of_the_primary_lose_nothing() {
    play(async |stage| {
        stage.change_mode("sync").await?;
        let writing = stage.start_following().await?;
        let (before, lost) = (stage.whole().await?, stage.lost());
        restart(stage, before.heir.context("a whole group has an heir")?, "3333B").await?;
        stage.is_well("sync after a standby's restart").await?;
        let between = stage.whole().await?;
        ensure!((between.epoch, between.primary) == (before.epoch, Some(HOME)), "{before:?}, {between:?}");
        let said = restart(stage, HOME, "4444B").await?;
        let after = stage.judge(writing).await?;
        ensure!(
            said.contains("restarted in place") == (after.epoch == before.epoch),
            "{said}: {before:?}, {after:?}"
        );
        ensure!(stage.lost() == lost, "{} acknowledged rows were lost", stage.lost() - lost);
        stage.is_well("sync after the primary's restart").await?;
        stage.change_mode("async").await
    });
}

/// A new agent knows nothing of the restart or the switchover that its predecessor had begun.
#[test]
fn an_agent_that_is_killed_while_its_primary_stops_leaves_nothing_undone() {
    play(async |stage| {
        let home = instance(HOME);
        for asked in [["restart", &home, "--yes"].as_slice(), &["switchover", GROUP, "--yes"]] {
            stage.at_home().await?;
            let (before, writing) = (stage.whole().await?, stage.start_following().await?);
            let (timeline, postmaster) = (stage.history.newest_timeline(), stage.cluster.postmaster(HOME)?);
            let mut asked = tokio::process::Command::from(stage.regent_command(asked))
                .stdin(Stdio::null())
                .kill_on_drop(true)
                .spawn()?;
            let stopped = || stage.cluster.postmaster(HOME).ok().filter(|now| *now != postmaster);
            stage.seen("Postgres has stopped", stopped).await?;
            stage.cluster.kill_process(HOME, Process::Agent)?;
            let log = stage.keep_log(HOME)?;
            stage.cluster.start_processes(HOME)?;
            // Until the request has ended, the primary may move at any moment.
            timeout(LONG, asked.wait()).await.context("the request came to no end")??;
            let after = stage.whole().await?;
            if after.primary != Some(HOME) {
                stage.successor(timeline).await?;
                stage.account_for(timeline, &log)?;
            }
            ensure!(after.epoch >= before.epoch, "{before:?}, then {after:?}");
            stage.judge(writing).await?;
        }
        Ok(())
    });
}

/// Changes the parameter in a region, and restarts the instance there to apply it. Returns the output of
/// `regent`.
async fn restart(stage: &Stage, region: usize, size: &str) -> anyhow::Result<String> {
    let postmaster = |region: usize| stage.cluster.postmaster(region);
    let before: Vec<_> = (0..stage.cluster.regions()).map(postmaster).collect::<Result<_, _>>()?;
    as_superuser(&stage.cluster, region, &format!("ALTER SYSTEM SET {PARAMETER} = '{size}'"))?;
    as_superuser(&stage.cluster, region, "SELECT pg_reload_conf()")?;
    let needed = format!("{}: a restart is needed for: {PARAMETER}", instance(region));
    let told = || stage.regent(&["status", GROUP]).ok().filter(|said| contains(&said.stdout, &needed));
    stage.seen("the status says that a restart is needed", told).await?;
    let said = stage.regent_ends(0, &["restart", &instance(region), "--pending", "--yes"])?;
    let shown = as_superuser(&stage.cluster, region, &format!("SHOW {PARAMETER}"))?;
    ensure!(shown == size, "{PARAMETER} is {shown}, expected {size}: {said}");
    for (other, before) in before.iter().enumerate() {
        let same = *before == postmaster(other)?;
        ensure!(same == (other != region), "restarted in {}: {same}: {said}", REGIONS[other]);
    }
    Ok(said)
}

fn contains(said: &[u8], words: &str) -> bool {
    String::from_utf8_lossy(said).contains(words)
}
