//! What the programs of each release have stored, in `chaos/releases/VERSION`. `deploy/test samples` makes it once:
//!
//! - `stored.tar.gz`: the data directories of three killed nodes, what `regent` answered just before, and the
//!   descriptors of the release's protobuf files.
//! - `agents/REGION`: the state of each agent, which `client/agent/src/store.rs` opens in its tests.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use regent_chaos::cluster::admin::Admin;
use regent_chaos::cluster::run_dir::Programs;
use regent_chaos::cluster::topology::{GROUP, REGIONS, RoundTrips};
use regent_chaos::cluster::{Cluster, Options, Process, processes};
use regent_chaos::wait;
use serde_json::Value;

use super::stage::{Stage, has_command, regent};

const ARCHIVE: &str = "stored.tar.gz";
const ANSWERS: &str = "answers.json";
pub const DESCRIPTORS: &str = "descriptors.bin";
const LONG: Duration = Duration::from_secs(30);
/// So many log entries make the nodes write a snapshot.
const GROUPS: usize = 40;

/// A command line of `regent`, and its answer.
type Answer = (String, Value);

pub fn releases() -> Vec<&'static str> {
    let versions: Vec<&str> =
        include_str!("../../../deploy/releases").split_whitespace().step_by(2).collect();
    assert!(!versions.is_empty(), "deploy/releases is empty");
    versions
}

fn directory(version: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("releases").join(version)
}

pub fn unpack(version: &str, into: &Path) -> anyhow::Result<()> {
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(directory(version).join(ARCHIVE)).arg("-C").arg(into);
    processes::output(&mut tar, &format!("no samples of {version}: `deploy/test samples` makes them"))
        .map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_go_on_with_the_stores_of_every_release() {
    for version in releases() {
        let over_relays = Options::over_relays(RoundTrips::parse("2,2,2").unwrap());
        let mut cluster = Cluster::start(Options { instances: 0, tls: false, ..over_relays }).unwrap();
        let opened = go_on(&mut cluster, version).await.context(version);
        cluster.keeping_logs(opened).unwrap();
    }
}

async fn go_on(cluster: &mut Cluster, version: &str) -> anyhow::Result<()> {
    let run = cluster.run_dir().path().to_owned();
    for region in 0..cluster.regions() {
        cluster.kill_process(region, Process::Node)?;
        let store = cluster.run_dir().region(region).join("node");
        if store.exists() {
            fs::remove_dir_all(store)?;
        }
    }
    unpack(version, &run)?;
    for region in 0..cluster.regions() {
        if let Some(user) = cluster.run_dir().user() {
            let store = cluster.run_dir().region(region).join("node");
            processes::output(
                Command::new("chown").args(["-R", &user.name]).arg(store),
                "cannot hand the store over",
            )?;
        }
        cluster.start_process(region, Process::Node)?;
    }
    let programs = Programs::find()?;
    let answers: Vec<Answer> = serde_json::from_slice(&fs::read(run.join(ANSWERS))?)?;
    for (region, name) in REGIONS.iter().enumerate().take(cluster.regions()) {
        for (line, released) in &answers {
            // Each node has its own measurements.
            if region > 0 && line.starts_with("explain") {
                continue;
            }
            let what = format!("the node in {name} answers `{line}` as before");
            wait::until(&what, LONG, async || expect_kept(released, &ask(cluster, &programs, region, line)?))
                .await?;
        }
    }
    wait::until("the log takes an entry", LONG, async || {
        ask(cluster, &programs, 0, "group create later").map(drop)
    })
    .await
}

fn ask(cluster: &Cluster, programs: &Programs, region: usize, line: &str) -> anyhow::Result<Value> {
    let line = format!("--endpoints {} {line} -o json", cluster.node(region));
    Ok(serde_json::from_str(&regent(cluster, programs, &line.split(' ').collect::<Vec<_>>())?)?)
}

/// Objects may have got further fields.
fn expect_kept(released: &Value, present: &Value) -> anyhow::Result<()> {
    match (released, present) {
        (Value::Object(fields), Value::Object(_)) => {
            for (key, value) in fields {
                let kept = present.get(key).with_context(|| format!("{key} is missing"))?;
                expect_kept(value, kept).with_context(|| key.clone())?;
            }
        }
        (Value::Array(before), Value::Array(now)) if before.len() == now.len() => {
            before.iter().zip(now).try_for_each(|(before, now)| expect_kept(before, now))?;
        }
        _ => ensure!(released == present, "was {released}, and is {present}"),
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "writes into the repository; `deploy/test samples` runs it"]
async fn a_release_writes_its_samples() {
    let released = Programs::of_build(std::env::var(super::RELEASED).unwrap().into()).unwrap();
    let mut stage = Stage::build(released).await.unwrap();
    let written = write(&mut stage, &directory(&std::env::var("REGENT_TEST_FROM").unwrap())).await;
    stage.cluster.keeping_logs(written).unwrap();
}

async fn write(stage: &mut Stage, into: &Path) -> anyhow::Result<()> {
    stage.lose_wal().await?;
    stage.lost_wal().await?;
    for line in changes(&stage.released)? {
        stage.succeeds(&stage.released, &line.split(' ').collect::<Vec<_>>()).await?;
    }
    stage.start_writing().await?.stop().await;
    let answers = last_answers(stage).await?;

    let run = stage.cluster.run_dir().path().to_owned();
    fs::write(run.join(ANSWERS), serde_json::to_vec_pretty(&answers)?)?;
    fs::copy(stage.released.bin_dir.join("..").join(DESCRIPTORS), run.join(DESCRIPTORS))?;
    let mut tar = Command::new("tar");
    tar.current_dir(&run)
        .args(["--owner=0", "--group=0", "-czf"])
        .arg(into.join(ARCHIVE))
        .args([ANSWERS, DESCRIPTORS]);
    for name in &REGIONS[..stage.cluster.regions()] {
        ensure!(run.join(name).join("node/snapshot").exists(), "the node in {name} has no snapshot");
        tar.arg(format!("{name}/node"));
        let agent = into.join("agents").join(name);
        fs::create_dir_all(&agent)?;
        for file in fs::read_dir(run.join(name).join("agent"))?.flatten() {
            if file.path().extension().is_some_and(|ending| ending == "json") {
                fs::copy(file.path(), agent.join(file.file_name()))?;
            }
        }
    }
    processes::output(&mut tar, "cannot pack the samples").map(drop)
}

/// Each change comes twice: for the snapshot, and for the log after it.
fn changes(released: &Programs) -> anyhow::Result<Vec<String>> {
    let mut lines = Vec::new();
    for number in 0..GROUPS {
        lines.push(format!("group create g{number} --ttl-ms {}", 250 + number));
        if [1, GROUPS - 1].contains(&number) && has_command(released, "pause")? {
            lines.push(format!("group set g{number} --suspicion-ms 900"));
            lines.push(format!("pause g{number}"));
            lines.push(format!("group delete g{} --yes", number - 1));
            lines.push(format!("config {GROUP} set work_mem={number}MB --yes"));
        }
    }
    Ok(lines)
}

/// Kills all nodes and agents. Returns what the nodes have agreed on when no agent could change it any more.
async fn last_answers(stage: &mut Stage) -> anyhow::Result<Vec<Answer>> {
    let Stage { cluster, released, .. } = stage;
    // The primary is the last. While a dead standby is still its successor, the nodes could vote between two answers.
    (1..cluster.regions()).try_for_each(|region| cluster.kill_process(region, Process::Agent).map(drop))?;
    let admin = Admin::at(cluster, &[0])?;
    wait::until("no standby can take over", LONG, async || {
        let view = admin.view().await?;
        ensure!(view.successors == 0, "{view:?}");
        Ok(())
    })
    .await?;
    cluster.kill_process(0, Process::Agent)?;
    ask(cluster, released, 0, "group create last")?;
    let mut answers = Vec::new();
    for line in ["group list".to_owned(), format!("history {GROUP}")] {
        answers.push((line.clone(), ask(cluster, released, 0, &line)?));
    }
    if has_command(released, "explain")? {
        let line = format!("explain {GROUP}");
        let mut answer = ask(cluster, released, 0, &line)?;
        // Texts for people may be reworded.
        answer
            .as_object_mut()
            .context("an explanation is an object")?
            .retain(|key, _| key != "title" && key != "parts");
        answers.push((line, answer));
    }
    (0..cluster.regions()).try_for_each(|region| cluster.kill_process(region, Process::Node).map(drop))?;
    Ok(answers)
}
