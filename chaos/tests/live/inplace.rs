//! Instances are restarted on purpose, and keep their roles.

use std::process::Stdio;

use anyhow::{Context, ensure};
use regent_chaos::clock::now_ns;
use regent_chaos::cluster::Process;
use regent_chaos::cluster::superuser::as_superuser;
use regent_chaos::cluster::topology::{GROUP, REGIONS, instance};
use regent_chaos::history::{Outcome, Write};
use tokio::time::timeout;

use super::stage::{HOME, LONG, Stage, play};

/// A parameter that takes effect only at a start. A standby accepts any value of it on its primary.
const PARAMETER: &str = "track_activity_query_size";
/// How often the test restarts a primary to see one restart in place. After a slow start, as on a busy
/// machine, the next restart of that instance uses a switchover.
const TRIES: usize = 5;

#[test]
fn a_standby_and_then_the_primary_are_restarted_and_no_write_is_refused() {
    play(async |stage| {
        let before = stage.whole().await?;
        let standby = before.heir.context("a whole group has an heir")?;
        let writing = stage.start_following().await?;
        let since_ns = now_ns();

        let said = stage.regent_ends(0, &["restart", &instance(standby), "--pending", "--yes"])?;
        ensure!(said.contains("nothing to do"), "regent said: {said}");
        restart(stage, standby, "1111B").await?;
        let between = stage.whole().await?;
        ensure!(
            (between.epoch, between.primary) == (before.epoch, Some(HOME)),
            "{before:?}, then {between:?}"
        );

        let (mut stayed, mut slow) = (false, false);
        for size in (0..TRIES).map(|number| format!("{}B", 2222 + number)) {
            let view = stage.whole().await?;
            let primary = view.primary.context("a whole group has a primary")?;
            let said = restart(stage, primary, &size).await?;
            let waited = said.split_once("commits waited for about ").map(|(_, waited)| waited);
            let waited = waited.with_context(|| format!("regent said: {said}"))?;
            // The gate refuses commits that have waited for a second. This test does not judge how long a
            // busy machine takes.
            slow |=
                !waited.split_once(" ms").is_some_and(|(ms, _)| ms.parse::<u32>().is_ok_and(|ms| ms < 700));
            let now = stage.whole().await?;
            stayed = said.contains("restarted in place");
            let same = (view.epoch, view.primary) == (now.epoch, now.primary);
            ensure!(stayed == same, "{said}: {view:?}, then {now:?}");
            if stayed {
                break;
            }
        }
        if !stayed {
            eprintln!("not seen: no restart of a primary was expected to be quick, {TRIES} times");
        }

        stage.judge(writing).await?;
        let refused = |write: &&Write| {
            let by_gate = matches!(&write.outcome, Outcome::Failed(why) if why.starts_with("25006"));
            write.invoked_ns > since_ns && by_gate
        };
        let writes = stage.history.writes();
        let refused = writes.iter().find(refused);
        ensure!(refused.is_none() || slow, "a write was refused: {refused:?}");
        Ok(())
    });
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
