//! The PostgreSQL of a primary takes long to stop. Its heir has everything soon, and waits for nothing else.

use std::process::{Child, Stdio};

use anyhow::{Context, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use regent_chaos::clock::now_ns;
use regent_chaos::cluster::admin::View;
use regent_chaos::cluster::superuser::as_superuser;
use regent_chaos::cluster::topology::GROUP;
use regent_chaos::cluster::{Process, processes};
use regent_chaos::timeline::Event;
use regent_core::agent::NEW_PRIMARY;

use super::stage::{HOME, Stage, play};

/// More WAL than the buffers of a connection hold.
const WAL: &str =
    "select pg_logical_emit_message(false, 'test', repeat('x', 1000000)) from generate_series(1, 16)";
const STREAMS: &str =
    "select count(*) from pg_stat_replication where application_name = 'frozen' and state = 'streaming'";
const KEEP_UP: &str =
    "select count(*) from pg_stat_replication where pg_current_wal_lsn() - flush_lsn < 100000";

/// A WAL receiver from outside of the group that takes nothing more.
struct Frozen(Child);

impl Frozen {
    async fn at_home(stage: &Stage) -> anyhow::Result<Frozen> {
        let cluster = &stage.cluster;
        let (dir, port) = (cluster.run_dir().region(HOME), cluster.postgres(HOME).port());
        // Without a time limit, only the agent can end the stream.
        let from = format!(
            "host={} port={port} user=postgres application_name=frozen options='-c wal_sender_timeout=0'",
            dir.display()
        );
        let to = dir.join(format!("received-{}", now_ns()));
        let program = cluster.postgres_bin().join("pg_receivewal");
        let mut command = processes::command(program, cluster.run_dir().user());
        command.args(["--no-loop", "--no-sync", "-d", &from, "-D"]).arg(&to).current_dir(&dir);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        cluster.run_dir().make(&to)?;
        let receiver = Frozen(command.spawn().context("cannot run pg_receivewal")?);
        let streams = || as_superuser(cluster, HOME, STREAMS).ok().filter(|count| count == "1");
        stage.seen("a receiver streams", streams).await?;
        kill(Pid::from_raw(receiver.0.id() as i32), Signal::SIGSTOP)?;
        as_superuser(cluster, HOME, WAL)?;
        Ok(receiver)
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Plays one change of primary beside a frozen receiver. The heir must take over, and have everything.
async fn moves(
    stage: &mut Stage,
    change: impl AsyncFnOnce(&mut Stage) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    stage.at_home().await?;
    let writing = stage.start_following().await?;
    let (begun, lost) = (now_ns(), stage.lost());
    let frozen = Frozen::at_home(stage).await?;
    change(stage).await?;
    let moved = |view: &View| view.leased && view.primary.is_some_and(|primary| primary != HOME);
    stage.until("another instance is primary", moved).await?;
    drop(frozen);
    stage.cluster.start_processes(HOME)?;
    stage.judge(writing).await?;
    let events = stage.events(begun);
    let planned = |event: &Event| event.event == "released" && event.reason.as_deref() == Some("switchover");
    ensure!(events.iter().any(planned) && stage.lost() == lost, "the heir was handed nothing: {events:?}");
    Ok(())
}

#[test]
fn a_frozen_receiver_holds_up_neither_a_shutdown_nor_a_switchover_nor_a_stop_by_another_program() {
    play(async |stage| {
        moves(stage, async |stage| shut_down(stage)).await?;
        moves(stage, async |stage| stage.regent_ends(0, &["switchover", GROUP, "--yes"]).map(drop)).await?;
        moves(stage, async |stage| {
            tokio::time::sleep(NEW_PRIMARY).await;
            stop_postgres(stage, Signal::SIGINT)
        })
        .await
    });
}

/// In a smart stop, PostgreSQL goes on with its open sessions and refuses the checkpoint of the agent.
#[test]
fn a_shutdown_hands_over_if_postgres_is_told_to_stop_just_before_its_agent() {
    play(async |stage| {
        moves(stage, async |stage| {
            tokio::time::sleep(NEW_PRIMARY).await;
            stop_postgres(stage, Signal::SIGTERM)?;
            shut_down(stage)
        })
        .await
    });
}

/// With a full connection, PostgreSQL does not even write its last WAL.
#[test]
fn a_stop_by_another_program_passes_a_stalled_heir_over() {
    play(async |stage| {
        for statement in ["select 1", WAL] {
            moves(stage, async |stage| stop_beside_stalled_heir(stage, statement).await).await?;
        }
        Ok(())
    });
}

/// Freezes the WAL receiver of the heir, runs the statement on the primary, and stops that.
async fn stop_beside_stalled_heir(stage: &mut Stage, statement: &str) -> anyhow::Result<()> {
    tokio::time::sleep(NEW_PRIMARY).await;
    let keep_up = || as_superuser(&stage.cluster, HOME, KEEP_UP).ok().filter(|count| count == "2");
    stage.seen("both standbys keep up", keep_up).await?;
    let heir = stage.whole().await?.heir.context("there is an heir")?;
    let receiver = as_superuser(&stage.cluster, heir, "select pid from pg_stat_wal_receiver")?;
    let receiver = Pid::from_raw(receiver.parse()?);
    kill(receiver, Signal::SIGSTOP)?;
    let stopped =
        as_superuser(&stage.cluster, HOME, statement).and_then(|_| stop_postgres(stage, Signal::SIGINT));
    let has_moved = |view: &View| view.primary.is_some_and(|primary| primary != HOME && primary != heir);
    let moved = stage.until("the other standby is primary", has_moved).await;
    let _ = kill(receiver, Signal::SIGCONT); // its agent ends it to follow the new primary
    stopped.and(moved).map(drop)
}

/// Does what another program would. A primary that is younger than [`NEW_PRIMARY`] fails over instead of handing over.
fn stop_postgres(stage: &Stage, signal: Signal) -> anyhow::Result<()> {
    let postmaster = stage.cluster.postmaster(HOME)?.context("a primary runs")?;
    Ok(kill(Pid::from_raw(postmaster), signal)?)
}

/// Ends the agent of the primary as the shutdown of its machine does.
pub fn shut_down(stage: &mut Stage) -> anyhow::Result<()> {
    stage.cluster.run_dir().set_system_state(HOME, "stopping")?;
    let status = stage.cluster.terminate_process(HOME, Process::Agent);
    stage.cluster.run_dir().set_system_state(HOME, "running")?;
    ensure!(status?.success(), "regent-agent ended with an error");
    Ok(())
}
