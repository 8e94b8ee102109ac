//! The fence in the kernel, with real agents. The test runs in a network namespace of its own, as a user that
//! may change nothing but its network.

use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use regent_chaos::cluster::topology::{GROUP, instance};
use regent_chaos::cluster::{Process, processes, run_dir};
use regent_chaos::demo::fault::bring_home;
use regent_test_support::skip;

use super::stage::{HOME, LONG, Stage, alone, play};

/// Tells the test that it runs inside the namespace.
const INSIDE: &str = "REGENT_TEST_INSIDE";
/// How long to wait for a connection that gets no answer.
const SILENT: Duration = Duration::from_secs(1);

#[test]
fn a_primary_whose_agent_stands_still_is_silent_and_a_standby_is_open_again() {
    if std::env::var_os(INSIDE).is_some() {
        return play(plays);
    }
    const NAME: &str =
        concat!(module_path!(), "::a_primary_whose_agent_stands_still_is_silent_and_a_standby_is_open_again");
    // The path begins with the name of this program, and a test's name does not.
    let name = NAME.split_once("::").map_or(NAME, |(_, name)| name);
    if let Err(missing) = alone(|| run_inside(name)) {
        skip(&format!("the kernel fence's live test needs {missing}"));
    }
}

async fn plays(stage: &mut Stage) -> anyhow::Result<()> {
    // Each agent is reconfigured while its instance is a standby. Witnesses may vote a primary out for its
    // silence while its agent restarts.
    for region in [HOME + 1, HOME + 2] {
        arm(stage, region)?;
    }
    stage.whole().await?;
    bring_home(&stage.cluster, HOME + 1, LONG).await?;
    arm(stage, HOME)?;
    stage.at_home().await?;
    is_armed(stage, HOME).await?;
    let writing = stage.start_writing().await?;
    let agent = stage.cluster.pid(HOME, Process::Agent).context("the agent runs")?;
    let agent = Pid::from_raw(agent as i32);
    let before = stage.before_loss()?;
    kill(agent, Signal::SIGSTOP)?;
    stage.heir(&before).await?;
    let old = stage.cluster.postgres(HOME);
    let silent = TcpStream::connect_timeout(&old, SILENT);
    ensure!(silent.is_err(), "the port of a primary whose lease is over accepts");
    let log = stage.keep_log(HOME)?;
    stage.account_for(before.timeline, &log)?;
    kill(agent, Signal::SIGCONT)?;

    let after = stage.judge(writing).await?;
    let primary = after.primary.filter(|primary| *primary != HOME);
    is_armed(stage, primary.context("another is primary")?).await?;
    stage.seen("a standby is open", || TcpStream::connect_timeout(&old, SILENT).ok()).await?;
    // A planned change sends the last WAL under the lease.
    stage.at_home().await?;
    is_armed(stage, HOME).await
}

/// Configures the agent in that region to fence in the kernel too.
fn arm(stage: &mut Stage, region: usize) -> anyhow::Result<()> {
    stage.reconfigure(region, |text| format!("{text}\n[fence]\nkernel = true\n")).map(drop)
}

/// Waits until the status shows the primary's fence as armed, and no fence as not armed.
async fn is_armed(stage: &mut Stage, primary: usize) -> anyhow::Result<()> {
    stage.whole().await?;
    let name = instance(primary);
    stage
        .seen("status says that it is armed", || {
            let said = stage.regent(&["status", GROUP]).ok()?;
            let said = String::from_utf8_lossy(&said.stdout).into_owned();
            let armed = said.lines().any(|line| line.contains(&name) && line.contains("gate+agent+kernel"));
            (armed && !said.contains("not armed")).then_some(())
        })
        .await
}

/// Runs that test again, in a network namespace of its own. The error names what this machine lacks for it.
fn run_inside(test: &str) -> Result<(), &'static str> {
    let user = run_dir::user().ok().flatten().ok_or("root, and a user postgres")?;
    for program in ["unshare", "ip", "nft", "setpriv"] {
        Command::new(program).arg("-V").output().map_err(|_| program)?;
    }
    let allowed = Command::new("unshare").args(["--net", "true"]).output();
    allowed.ok().filter(|tried| tried.status.success()).ok_or("network namespaces")?;
    let own = std::env::current_exe().unwrap();
    let net = "+net_admin";
    let mut command = Command::new("unshare");
    command.args(["--net", "sh", "-c", "ip link set lo up && exec \"$@\"", "sh", "setpriv"]);
    command.args(["--reuid", &user.uid.to_string(), "--regid", &user.gid.to_string(), "--clear-groups"]);
    command.args(["--inh-caps", net, "--ambient-caps", net]).arg(own);
    command.args(["--exact", test, "--nocapture"]).env(INSIDE, "yes").env("HOME", "/tmp");
    let output = command.output().unwrap();
    let said = processes::printed(&output);
    // With a wrong name no test runs, and that counts as a success.
    assert!(output.status.success() && said.contains("1 passed"), "{said}");
    Ok(())
}
