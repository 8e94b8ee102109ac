//! The stage: three regions that begin with the released programs, their clients, and the steps of an
//! upgrade.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use regent_chaos::clock::now_ns;
use regent_chaos::cluster::admin::{Admin, View};
use regent_chaos::cluster::run_dir::Programs;
use regent_chaos::cluster::superuser::as_superuser;
use regent_chaos::cluster::topology::{GROUP, REGIONS, RoundTrips, instance};
use regent_chaos::cluster::ways::Ways;
use regent_chaos::cluster::{Cluster, Options, Process, lost_wal};
use regent_chaos::demo::{fault::bring_home, figures::longest_silence, setup};
use regent_chaos::history::{History, Write};
use regent_chaos::invariants::{accounted_rows, one_writable_primary};
use regent_chaos::pgbench::Server;
use regent_chaos::wait::{self, Wait};
use regent_chaos::workload::{Account, Table, Workload};
use regent_core::log::replication::Mode;
use serde_json::Value;

/// The region of the primary and the Raft leader, unless a step moves them. It is upgraded last.
pub const HOME: usize = 0;
/// Nothing takes this long, even on a busy machine.
const LONG: Duration = Duration::from_secs(90);
/// The primary has chosen its heir by then.
const SETTLED: Duration = Duration::from_secs(10);
const WAIT: Wait = Wait::up_to(LONG);
/// The longest time without an acknowledgement to any client.
const GAP_MS: f64 = 5_000.0;
/// In ms. The primary tells standbys apart by steps of 5 ms, and prefers the nearest one as its heir.
const ROUND_TRIPS: &str = "10,20,30";
/// Rows that the clients of each region write after a step.
const WARM: usize = 20;

pub struct Stage {
    pub cluster: Cluster,
    pub released: Programs,
    present: Programs,
    history: History,
    account: Account,
}

impl Stage {
    /// Starts the released version in all regions.
    pub async fn build(released: Programs) -> anyhow::Result<Stage> {
        let over_relays = Options::over_relays(RoundTrips::parse(ROUND_TRIPS)?);
        let tls = has_command(&released, "pki")?;
        let options = Options { tls, older: Some(released.clone()), ..over_relays };
        let (cluster, account) = setup::start_with(options).await?;
        let history = cluster.new_history()?;
        Ok(Stage { cluster, released, present: Programs::find()?, history, account })
    }

    /// Cuts the primary off while it commits. Its successor lacks the last commits, so the released version
    /// has to keep lost WAL.
    pub async fn lose_wal(&mut self) -> anyhow::Result<()> {
        const COMMITS: &str = "do $$ begin loop perform pg_logical_emit_message(true, 'lost', ''); commit; \
                               perform pg_sleep(0.002); end loop; end $$";
        const RUNNING: &str = "select count(*) from pg_stat_activity where query like 'do $$ begin loop%'";
        let home = Server::of(&self.cluster, HOME);
        let commits = std::thread::spawn(move || home.ask(COMMITS));
        let begun = || (as_superuser(&self.cluster, HOME, RUNNING).ok()? == "1").then_some(());
        self.seen("the primary commits", begun).await?;
        self.cluster.cut(&Ways::Around(HOME))?;
        // The node at home does not hear of the successor.
        let elsewhere = Admin::at(&self.cluster, &[1, 2])?;
        let moved = async || {
            let view = elsewhere.view().await?;
            ensure!(view.leased && view.primary != Some(HOME), "{view:?}");
            Ok(())
        };
        wait::until("another instance takes over", LONG, moved).await?;
        self.cluster.heal(&Ways::Around(HOME))?;
        let ended = commits.join().map_err(|_| anyhow::anyhow!("the commits ended with a panic"))?;
        ensure!(ended.is_err(), "the old primary commits without a lease");
        Ok(())
    }

    /// What the history says of the first lost WAL. All its commits must be readable where it was kept.
    pub async fn lost_wal(&self) -> anyhow::Result<Value> {
        let told = || {
            let said = self.regent(&self.present, &["history", GROUP, "-o", "json"]).ok()?;
            let changes: Value = serde_json::from_str(&said).ok()?;
            let lost = changes.as_array()?.iter().filter_map(|change| change["left_behind"].as_array());
            lost.flatten().next().cloned()
        };
        let lost = self.seen("the history has lost WAL", told).await?;
        let (command, commits) = lost_wal::follow_note(Path::new(lost["kept"].as_str().unwrap_or_default()))?;
        ensure!(commits > 0 && lost["commits"] == commits, "`{command}` lists {commits} commits of {lost}");
        Ok(lost)
    }

    /// Brings the primary home. From then on commits wait for a standby, and clients in all regions write.
    pub async fn start_writing(&mut self) -> anyhow::Result<Workload> {
        bring_home(&self.cluster, HOME, LONG).await?;
        setup::set_mode(&self.cluster, Mode::Sync { count: 1 }).await?;
        let clients = (0..self.cluster.regions()).map(|region| self.cluster.writers(region));
        let writing = Workload::start(clients.collect(), &self.account, &self.history);
        self.is_well("clients write", now_ns()).await?;
        Ok(writing)
    }

    /// Upgrades a region by the documented steps.
    pub async fn upgrade(&mut self, region: usize) -> anyhow::Result<()> {
        let begun = now_ns();
        if self.whole().await?.primary == Some(region) {
            let other = instance((region + 1) % self.cluster.regions());
            self.succeeds(&self.present, &["switchover", GROUP, "--to", &other, "--yes"]).await?;
            self.is_well(&format!("the primary has left {}", REGIONS[region]), begun).await?;
        }
        let (node, runs) = (self.identity_of_node(region)?, self.runs_of_agent(region)?);
        self.cluster.run_dir().install(region, &self.present)?;

        self.cluster.terminate_process(region, Process::Node)?;
        self.cluster.start_process(region, Process::Node)?;
        self.is_well(&format!("the node in {} is upgraded", REGIONS[region]), begun).await?;
        ensure!(self.identity_of_node(region)? == node, "the node has made a new store");

        let postmaster = self.cluster.postmaster(region)?;
        self.cluster.terminate_process(region, Process::Agent)?;
        self.cluster.start_process(region, Process::Agent)?;
        let started = || self.runs_of_agent(region).ok().filter(|now| *now != runs);
        let now = self.seen("the new agent has stored its start", started).await?;
        ensure!(now == runs + 1, "the agent does not go on with its record: run {now} follows run {runs}");
        self.is_well(&format!("the agent in {} is upgraded", REGIONS[region]), begun).await?;
        ensure!(self.cluster.postmaster(region)? == postmaster, "PostgreSQL did not outlive its agent");

        self.succeeds(&self.present, &["restart", &instance(region), "--yes"]).await?;
        self.is_well(&format!("PostgreSQL in {} is restarted", REGIONS[region]), begun).await?;
        let maps = fs::read_to_string(format!(
            "/proc/{}/maps",
            self.cluster.postmaster(region)?.context("PostgreSQL does not run")?
        ))?;
        // The line of a replaced file ends in `(deleted)`.
        ensure!(
            maps.lines().any(|line| line.ends_with("regent_gate.so")),
            "PostgreSQL still has the released gate"
        );
        let node = self.cluster.node(region).to_string();
        self.seen("the status shows which regions are upgraded", || {
            let said =
                self.regent(&self.present, &["--endpoints", &node, "status", GROUP, "-o", "json"]).ok()?;
            let status: Value = serde_json::from_str(&said).ok()?;
            let processes =
                status["nodes"].as_array()?.iter().chain(status["groups"][0]["instances"].as_array()?);
            let upgraded = processes
                .filter(|one| one["region"] == REGIONS[region] && one["version"] == regent_core::VERSION);
            (upgraded.count() == 2).then_some(())
        })
        .await?;
        Ok(())
    }

    /// Moves the primary and the Raft leader to a region, the primary by the released command.
    pub async fn lead(&mut self, to: usize) -> anyhow::Result<()> {
        let begun = now_ns();
        self.succeeds(&self.released, &["switchover", GROUP, "--to", &instance(to), "--yes"]).await?;
        bring_home(&self.cluster, to, LONG).await?;
        self.is_well(&format!("{} leads", REGIONS[to]), begun).await
    }

    /// Kills the region of the primary and the Raft leader, and restores it when another instance writes.
    pub async fn lose_primary(&mut self, region: usize) -> anyhow::Result<()> {
        let round_trips = self.cluster.round_trips;
        let others = (0..self.cluster.regions()).filter(|other| *other != region);
        let nearest = others.min_by_key(|other| round_trips.between(region, *other));
        // A standby that is further away lacks commits of the heir, and never the reverse. So it can follow
        // the heir without a rewind, during which commits would wait.
        let is_next = |view: &View| view.is_whole() && view.heir == nearest;
        let near = self.cluster.until("the nearest standby is the heir", SETTLED, is_next).await;
        let (begun, timeline) = (now_ns(), self.history.newest_timeline());
        self.cluster.kill_region(region)?;
        let first = self.seen("another instance writes", || self.history.first_after(timeline)).await?;
        ensure!(first.instance != region, "{first:?}");
        self.cluster.restore_region(region)?;
        // The released version can take a standby that has just connected for the nearest one. Then the other
        // standby is ahead of it, and commits wait until that one is rewound.
        let since = if near.is_ok() { begun } else { now_ns() };
        self.is_well(&format!("{} was lost and is back", REGIONS[region]), since).await
    }

    /// Stops the clients. Every acknowledged row must be there, and none may come from an old primary.
    pub async fn judge(&mut self, writing: Workload) -> anyhow::Result<()> {
        let primary = self.whole().await?.primary.context("a whole group has a primary")?;
        writing.stop().await;
        let writes = self.history.writes();
        let writable = one_writable_primary::check(&writes);
        ensure!(writable.holds(), "S1 is broken: {writable:?}");
        let rows = Table::rows(self.cluster.postgres(primary), &self.account).await?;
        let accounted = accounted_rows::check(&writes, &rows, &[], &BTreeSet::new());
        ensure!(accounted.holds(), "rows are missing, or from nowhere: {accounted:?}");
        Ok(())
    }

    /// Waits until nothing is missing, the clients of all regions write, and both versions of `regent status`
    /// say so. Writes may not have stopped for too long since `since_ns`.
    async fn is_well(&mut self, what: &str, since_ns: u64) -> anyhow::Result<()> {
        let primary = self.whole().await?.primary.context("a whole group has a primary")?;
        for client in self.cluster.names() {
            let is_here = |write: &Write| write.client == *client && write.instance == primary;
            self.history.until_more(WAIT, what, WARM, is_here).await?;
        }
        self.statuses_agree().await.context(what.to_owned())?;
        let gap_ms = longest_silence(&self.history.writes(), None, since_ns..now_ns());
        println!("{what}; longest write gap {gap_ms:.0} ms");
        ensure!(gap_ms < GAP_MS, "{what}: no write for {gap_ms:.0} ms, allowed are {GAP_MS} ms");
        Ok(())
    }

    /// Waits until every PostgreSQL answers and the cluster is whole. What the nodes know of an instance may
    /// date from before it was killed.
    async fn whole(&mut self) -> anyhow::Result<View> {
        for region in 0..self.cluster.regions() {
            self.cluster.answer(WAIT, region, "select 1").await?;
        }
        self.cluster.until_whole("whole", LONG).await
    }

    /// Waits until each node tells both versions of the command the same: that there is no problem.
    async fn statuses_agree(&self) -> anyhow::Result<()> {
        for (region, name) in REGIONS.iter().enumerate().take(self.cluster.regions()) {
            let node = self.cluster.node(region).to_string();
            let said = |by| self.regent(by, &["--endpoints", &node, "status", GROUP, "-o", "json"]);
            let heard = |by| Some(facts(&serde_json::from_str(&said(by).ok()?).ok()?));
            let agree = || (heard(&self.released)? == heard(&self.present)?).then_some(());
            let agreed = self.seen("both versions of `regent status` say the same", agree).await;
            agreed.with_context(|| {
                let (released, present) = (said(&self.released), said(&self.present));
                format!("node in {name}: {released:?} and {present:?}")
            })?;
        }
        Ok(())
    }

    /// Repeats a command until it succeeds: it is refused while the group is busy with an earlier change.
    pub async fn succeeds(&self, programs: &Programs, args: &[&str]) -> anyhow::Result<()> {
        let done = self.seen("a command succeeds", || self.regent(programs, args).ok()).await;
        done.map(drop).with_context(|| format!("{:?}", self.regent(programs, args)))
    }

    fn regent(&self, programs: &Programs, args: &[&str]) -> anyhow::Result<String> {
        regent(&self.cluster, programs, args)
    }

    /// The marker of a node's store. A new store has another one.
    fn identity_of_node(&self, region: usize) -> anyhow::Result<String> {
        let path = self.cluster.run_dir().region(region).join("node/identity.json");
        fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))
    }

    /// The number of an agent's run in its record. Each start adds one. A new record begins with the wall
    /// clock.
    fn runs_of_agent(&self, region: usize) -> anyhow::Result<u64> {
        let path = self.cluster.run_dir().region(region).join("agent/agent.json");
        let text = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let record: Value = serde_json::from_slice(&text)?;
        record["durable"]["incarnation"].as_u64().context("the agent's record has no incarnation")
    }

    async fn seen<T>(&self, what: &str, look: impl FnMut() -> Option<T>) -> anyhow::Result<T> {
        self.cluster.seen(WAIT, what, look).await
    }
}

/// Runs `regent` of a version. Returns its output; any exit code but 0 is an error.
pub fn regent(cluster: &Cluster, programs: &Programs, args: &[&str]) -> anyhow::Result<String> {
    let mut command = Command::new(programs.bin_dir.join("regent"));
    command.args(args).envs(cluster.variables_of_admin());
    let output = command.output().context("cannot run regent")?;
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    let (said, complained) = (text(&output.stdout), text(&output.stderr));
    ensure!(output.status.success(), "regent {args:?}: {}: {said}{complained}", output.status);
    Ok(said)
}

/// Whether `regent` of a release has a command. Releases before 1.0.0 all call themselves 0.1.0.
pub fn has_command(programs: &Programs, command: &str) -> anyhow::Result<bool> {
    let help = Command::new(programs.bin_dir.join("regent")).args([command, "--help"]).output();
    Ok(help.context("cannot run the released regent")?.status.success())
}

/// The facts of a status without problems that do not change from one call to the next.
fn facts(status: &Value) -> Vec<Value> {
    const OF_GROUP: [&str; 7] =
        ["epoch", "decided_epoch", "decided_primary", "leased", "succession", "electorate", "mode"];
    const OF_INSTANCE: [&str; 4] = ["name", "role", "streaming", "place_in_succession"];
    let pick = |from: &Value, names: &[&str]| names.iter().map(|name| from[name].clone()).collect::<Value>();
    let all = |of: &Value, names: &[&str]| {
        of.as_array().into_iter().flatten().map(|one| pick(one, names)).collect::<Value>()
    };
    vec![
        pick(status, &["healthy", "raft_leader"]),
        all(&status["nodes"], &["id", "state"]),
        all(&status["groups"], &OF_GROUP),
        all(&status["groups"][0]["instances"], &OF_INSTANCE),
    ]
}
