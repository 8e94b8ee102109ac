//! Nodes of two versions in one Raft cluster, without PostgreSQL. Each version leads the other.

use std::time::Duration;

use anyhow::ensure;
use regent_chaos::cluster::run_dir::Programs;
use regent_chaos::cluster::topology::RoundTrips;
use regent_chaos::cluster::{Cluster, Options, Process};
use regent_chaos::wait;

use super::stage::regent;

const LONG: Duration = Duration::from_secs(30);
/// More than a node keeps in its log.
const ENTRIES: usize = 70;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs released programs: deploy/test upgrade"]
async fn released_nodes_share_elections_snapshots_and_membership_changes() {
    let mut nodes = Nodes::start().unwrap();
    let result = nodes.replicate().await;
    nodes.cluster.keeping_logs(result).unwrap();
    drop(nodes);
    for (leader, follower) in [(0, 2), (2, 0)] {
        let mut nodes = Nodes::start().unwrap();
        let result = nodes.shrink(leader, follower).await;
        nodes.cluster.keeping_logs(result).unwrap();
    }
}

struct Nodes {
    cluster: Cluster,
    released: Programs,
    groups: usize,
}

impl Nodes {
    fn start() -> anyhow::Result<Nodes> {
        let released = Programs::of_build(std::env::var(super::RELEASED)?.into())?;
        let over_relays = Options::over_relays(RoundTrips::parse("2,2,2")?);
        let options = Options { instances: 0, tls: false, older: Some(released.clone()), ..over_relays };
        Ok(Nodes { cluster: Cluster::start(options)?, released, groups: 0 })
    }

    async fn replicate(&mut self) -> anyhow::Result<()> {
        for (upgraded, leader, follower) in [(2, 2, 0), (1, 0, 2)] {
            self.upgrade(upgraded).await?;
            // Only `leader` has its version, so it needs a vote of the other one.
            self.lead(follower).await?;
            self.lead(leader).await?;
            self.write_without(follower, ENTRIES).await?;
            // The two nodes that are left differ in their versions.
            self.lead(follower).await?;
            self.write_without(follower, 1).await?;
        }
        Ok(())
    }

    async fn shrink(&mut self, leader: usize, follower: usize) -> anyhow::Result<()> {
        self.upgrade(2).await?;
        self.lead(leader).await?;
        self.run(leader, "node remove 2").await?;
        self.cluster.kill_process(1, Process::Node)?;
        self.lead(follower).await?;
        self.run(follower, "group create later").await.map(drop)
    }

    async fn upgrade(&mut self, region: usize) -> anyhow::Result<()> {
        self.lead(region).await?;
        self.cluster.run_dir().install(region, &Programs::find()?)?;
        self.cluster.terminate_process(region, Process::Node)?;
        self.cluster.start_process(region, Process::Node).map(drop)
    }

    async fn lead(&self, region: usize) -> anyhow::Result<()> {
        let id = region + 1;
        wait::until("the leadership moves", LONG, async || {
            self.ask(region, &format!("leader transfer {id}"))?;
            // Its exit code is 1 for groups without instances.
            let node = self.cluster.node(region).to_string();
            let output =
                self.cluster.regent().args(["--endpoints", &node, "status", "-o", "json"]).output()?;
            let status: serde_json::Value = serde_json::from_slice(&output.stdout)?;
            ensure!(status["raft_leader"] == id, "node {} leads instead of {id}", status["raft_leader"]);
            Ok(())
        })
        .await
    }

    /// Kills a node, writes log entries, and waits until that node has caught up after its restart.
    async fn write_without(&mut self, away: usize, entries: usize) -> anyhow::Result<()> {
        self.cluster.kill_process(away, Process::Node)?;
        for _ in 0..entries {
            self.groups += 1;
            self.run(1, &format!("group create g{}", self.groups)).await?;
        }
        self.cluster.start_process(away, Process::Node)?;
        wait::until("all nodes have the same groups", LONG, async || {
            let expected = self.ask(1, "group list -o json")?;
            ensure!(expected.contains(&format!("\"g{}\"", self.groups)), "the last group is missing");
            for region in [0, 2] {
                ensure!(self.ask(region, "group list -o json")? == expected, "node {} differs", region + 1);
            }
            Ok(())
        })
        .await
    }

    async fn run(&self, region: usize, line: &str) -> anyhow::Result<String> {
        wait::until(line, LONG, async || self.ask(region, line)).await
    }

    fn ask(&self, region: usize, line: &str) -> anyhow::Result<String> {
        let line = format!("--endpoints {} {line}", self.cluster.node(region));
        regent(&self.cluster, &self.released, &line.split(' ').collect::<Vec<_>>())
    }
}
