//! Reinit, restore, major upgrade and Patroni's API, as an admin uses them: `with_new_data.sh` has the commands. They
//! discard rows on purpose, so each test has a cluster of its own.

use std::fs;
use std::process::Command;
use std::time::Instant;

use anyhow::Context;
use regent_chaos::cluster::topology::RoundTrips;
use regent_chaos::cluster::{Cluster, Process};
use regent_chaos::demo::setup;

use super::stage::{HOME, LONG, alone};

pub(super) struct Admin {
    pub(super) cluster: Cluster,
    /// Variables and functions for each step.
    pub(super) script: String,
}

impl Admin {
    pub(super) async fn start() -> anyhow::Result<Admin> {
        let (mut cluster, account) = setup::start(RoundTrips::parse("2,4,6")?).await?;
        let proxy = cluster.add_proxy(HOME).await?;
        let agents: Vec<String> =
            (0..3).map(|region| format!("https://{}", cluster.http(region, Process::Agent))).collect();
        let functions =
            fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/live/with_new_data.sh"))?;
        let script = format!(
            "PROXY='{}' AGENTS=({}) NODE=https://{}; {functions}",
            account.url(&[proxy.strong]),
            agents.join(" "),
            cluster.http(1, Process::Node)
        );
        Ok(Admin { cluster, script })
    }

    pub(super) async fn step(&self, region: usize, name: &str) -> anyhow::Result<()> {
        let start = Instant::now();
        let dir = self.cluster.run_dir().region(region).join(name);
        self.cluster.run_dir().make(&dir)?;
        let result = self.cluster.run_shell(region, &dir, &format!("{}\n{name}", self.script), LONG).await;
        println!("== {name}: {:.1?}\n{}", start.elapsed(), fs::read_to_string(dir.with_extension("log"))?);
        result
    }

    pub(super) async fn everywhere(&self, name: &str) -> anyhow::Result<()> {
        for region in 0..self.cluster.instances() {
            self.step(region, name).await?;
        }
        Ok(())
    }

    /// The agents find the gate of another version by the number in its path.
    pub(super) fn use_numbered_gate(&mut self) -> anyhow::Result<()> {
        let gate = std::env::var("REGENT_TEST_GATE")
            .context("REGENT_TEST_GATE names the gate of the old version")?;
        let usual = self.cluster.run_dir().gate().display().to_string();
        for region in 0..self.cluster.instances() {
            let path = self.cluster.run_dir().region(region).join("agent.toml");
            fs::write(&path, fs::read_to_string(&path)?.replace(&usual, &gate))?;
            self.cluster.terminate_process(region, Process::Agent)?;
            self.cluster.start_processes(region)?;
        }
        Ok(())
    }

    fn crash_agent(&mut self, region: usize) -> anyhow::Result<()> {
        self.cluster.kill_process(region, Process::Agent)?;
        self.cluster.start_processes(region)
    }
}

pub(super) fn administer(steps: impl AsyncFnOnce(&mut Admin) -> anyhow::Result<()>) {
    let test = Box::pin(async {
        let mut admin = Admin::start().await?;
        let result = steps(&mut admin).await;
        admin.cluster.keeping_logs(result)
    });
    alone(|| tokio::runtime::Runtime::new().unwrap().block_on(test)).unwrap();
}

#[test]
fn a_standby_is_reinitialized_and_the_group_restored() {
    administer(async |admin| {
        admin.step(2, "reinit").await?;
        admin.step(HOME, "back_up_and_drop").await?;
        admin.step(1, "restore_without_archive").await?;
        admin.everywhere("has_restored_rows").await?;
        admin.step(1, "serves_patroni_api").await
    });
}

#[test]
fn a_point_in_time_is_restored_despite_a_crash_and_a_lost_region() {
    if Command::new("pgbackrest").arg("version").output().is_err() {
        return regent_test_support::skip("pgbackrest is not installed");
    }
    administer(async |admin| {
        admin.step(HOME, "archive").await?;
        admin.step(HOME, "back_up_and_drop").await?;
        admin.step(1, "bad_restores").await?;
        admin.cluster.kill_region(2)?;
        admin.step(1, "begin_restore").await?;
        admin.crash_agent(1)?;
        admin.step(1, "finish_restore").await?;
        admin.cluster.restore_region(2)?;
        admin.everywhere("has_restored_rows").await?;
        admin.step(HOME, "restore_with_pgbackrest_in_sync").await?;
        admin.cluster.kill_region(HOME)?;
        admin.step(1, "fails_over").await
    });
}

#[test]
#[ignore = "needs PostgreSQL 17 and 18: deploy/test major"]
fn postgres_is_upgraded_after_failed_attempts() {
    administer(async |admin| {
        admin.step(HOME, "check_finds_wrong_gate").await?;
        admin.use_numbered_gate()?;
        admin.everywhere("own_settings").await?;
        admin.step(HOME, "failed_upgrades").await?;
        admin.step(HOME, "begin_upgrade").await?;
        admin.crash_agent(HOME)?;
        admin.step(HOME, "finish_upgrade").await?;
        admin.crash_agent(2)?;
        admin.everywhere("is_upgraded").await?;
        admin.step(HOME, "roll_back").await
    });
}

#[test]
#[ignore = "needs check_patroni: deploy/test repairs"]
fn check_patroni_tells_good_from_bad() {
    administer(async |admin| admin.step(HOME, "patroni_checks").await);
}
