//! Begins and ends each fault. A file that is harmed stays so: the product has to get over that.

use std::fs::{self, File};
use std::io;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use regent_client::ProblemKind;
use tokio::time::sleep;

use super::fault::{Episode, Fault, Form, Harm, Part};
use super::judge::{Seen, tell};
use super::oracle::{Commits, expect_one_writer};
use super::{Run, copy, files};
use crate::cluster::superuser::as_superuser;
use crate::cluster::topology::REGIONS;
use crate::cluster::ways::Ways;
use crate::cluster::{Cluster, Process, processes};
use crate::recovery::episode::{self, Command, Disaster, Goal, Plan};
use crate::recovery::operator::{Running, say, words};
use crate::recovery::stage::{Layout, SOON, WAIT};
use crate::wait::Wait;

/// A table that nothing changes, so that PostgreSQL does not overwrite a damaged page.
pub const NEW_BALLAST: &str = "DROP TABLE IF EXISTS ballast; \
    CREATE TABLE ballast WITH (autovacuum_enabled = off) AS SELECT generate_series(1, 1000) AS id";
/// In the middle of the first page.
const PAGE_OFFSET: u64 = 4_000;
const REPORTING: Wait = Wait::up_to(Duration::from_secs(60)).every_ms(500);
const CHECKING: Wait = Wait::up_to(Duration::from_secs(30));
const POINTS_TO_MANUAL: &str = "the status points to the manual";
/// The commands of pgBackRest that change a repository.
const WRITERS: &[&str] = &["backup", "expire", "archive-push", "archive-push:async", "stanza-create"];

impl Run {
    pub async fn play(&mut self, episode: Episode) -> anyhow::Result<()> {
        self.stage.set_mode(self.mode).await?;
        let begun = self.stage.begin_episode().await?;
        self.until_archived().await?;
        Box::pin(self.act(episode)).await?;
        self.stage.end_episode(begun, episode.fault.disturbance()).await
    }

    async fn act(&mut self, episode: Episode) -> anyhow::Result<()> {
        match episode.fault {
            Fault::Full => self.fill().await?,
            Fault::Hung => Box::pin(self.hang(episode)).await?,
            Fault::Emptied => self.empty(episode.form()).await?,
            Fault::Swapped => self.swap(episode.form()).await?,
            Fault::Drill => {
                // The end of a drill changes nothing in the repository.
                if Box::pin(self.drill()).await? == Seen::Restorable {
                    return Ok(());
                }
            }
            Fault::Split => self.split(episode).await?,
            Fault::DamagedPage => self.damage_page().await?,
            Fault::File(harm, Part::Info) => self.lose_info(harm, episode.form()).await?,
            Fault::File(harm, part) => self.harm_file(harm, part, episode.form()).await?,
        }
        let delay = if episode.fault.needs_verification() { self.timing.every } else { Duration::ZERO };
        self.settle(Instant::now() + delay).await
    }

    async fn until_archived(&self) -> anyhow::Result<Commits> {
        let commits = self.switch_wal().await?;
        let contents = self.storage.contents();
        WAIT.until("WAL is not archived", async || files::archived(&contents, &commits.segment)).await?;
        Ok(commits)
    }

    /// Lets a fault last while WAL is waiting, until the agents have had time to act on it.
    async fn hold(&mut self, counts_from: Instant) -> anyhow::Result<()> {
        self.switch_wal().await?;
        self.watch(self.timing.look() * 3, counts_from).await.map(drop)
    }

    async fn fill(&mut self) -> anyhow::Result<()> {
        say("the storage is full");
        self.storage.disk.fill()?;
        self.hold(Instant::now()).await?;
        say("the storage has room again");
        self.storage.disk.free()
    }

    /// A backup that is under way goes on writing, and pgBackRest creates no stanza among its files.
    async fn empty(&self, form: Form) -> anyhow::Result<()> {
        let contents = self.storage.contents();
        let is_time = || match form {
            Form::Even => Ok(!is_running(&self.stage.cluster, WRITERS)?),
            Form::Odd => is_running(&self.stage.cluster, &["backup:local"]),
        };
        self.once("the moment to empty the storage", is_time, || self.storage.exchange()).await?;
        say("the storage is emptied");
        fs::remove_dir_all(self.storage.spare())?;
        if form == Form::Odd {
            // The backup may have written its last file already.
            let is_created = || files::has_stanza(&contents);
            REPORTING
                .until_true(POINTS_TO_MANUAL, async || Ok(is_created() || self.points_to_manual()?))
                .await?;
            if !is_created() {
                self.follow_manual().await?;
            }
        }
        Ok(())
    }

    /// Makes `change` at a moment when `is_time` holds, while no agent can use the storage.
    async fn once(
        &self,
        what: &str,
        is_time: impl Fn() -> io::Result<bool>,
        change: impl Fn() -> io::Result<()>,
    ) -> anyhow::Result<()> {
        let attempt = || Ok(is_time()? && change().map(|()| true)?);
        WAIT.every_ms(20)
            .until_true(what, async || Ok(is_time()? && self.storage.at_once::<io::Result<_>>(attempt)?))
            .await
    }

    fn points_to_manual(&self) -> anyhow::Result<bool> {
        Ok(self.status()?.problems.iter().any(|text| text.contains("backup.md#damaged-backups")))
    }

    async fn follow_manual(&self) -> anyhow::Result<()> {
        tell(&self.status()?);
        say("the group's directories are removed from the repository");
        let is_idle = || Ok(!is_running(&self.stage.cluster, WRITERS)?);
        self.once("a moment without a writer", is_idle, || files::remove_stanza(&self.storage.contents()))
            .await
    }

    async fn swap(&mut self, form: Form) -> anyhow::Result<()> {
        if form == Form::Even {
            self.storage.copy_to(&self.storage.spare())?;
            self.until_archived().await?;
            say("the storage is swapped for an older copy");
        } else {
            say("the storage is swapped for an empty one");
        }
        self.storage.exchange()?;
        self.hold(Instant::now()).await?;
        say("the first storage is back");
        self.storage.exchange()?;
        Ok(fs::remove_dir_all(self.storage.spare())?)
    }

    async fn harm_file(&mut self, harm: Harm, part: Part, form: Form) -> anyhow::Result<()> {
        if part == Part::History {
            self.begin_timeline().await?;
        }
        WAIT.every_ms(200)
            .until_true("a moment without a backup", async || {
                self.storage.at_once(|| self.harm_if_idle(harm, part, form))
            })
            .await
    }

    /// No command gets over that. The status has to name the section of the manual, which is then followed.
    async fn lose_info(&mut self, harm: Harm, form: Form) -> anyhow::Result<()> {
        self.harm_file(harm, Part::Info, form).await?;
        REPORTING.until_true(POINTS_TO_MANUAL, async || self.points_to_manual()).await?;
        self.follow_manual().await
    }

    /// A backup or an expiry that is under way would write the info files again.
    fn harm_if_idle(&self, harm: Harm, part: Part, form: Form) -> anyhow::Result<bool> {
        if is_running(&self.stage.cluster, &["backup", "expire"])? {
            return Ok(false);
        }
        let contents = self.storage.contents();
        for file in files::choose(&contents, part, form)? {
            say(format!("{harm:?}: {}", file.strip_prefix(&contents)?.display()));
            files::harm(&file, harm)?;
        }
        Ok(true)
    }

    async fn begin_timeline(&mut self) -> anyhow::Result<()> {
        let view =
            self.stage.cluster.until("a failover candidate", WAIT.limit, |view| view.successors > 0).await?;
        let primary = view.primary.context("the group has no primary")?;
        let next = view.heir.unwrap_or(self.stage.regions_except(primary)[0]);
        say(format!("the primary moves to {}", REGIONS[next]));
        WAIT.every_ms(1_000)
            .until("the switchover", async || self.stage.cluster.switchover(next).await)
            .await?;
        self.stage.until_writing(&[next]).await?;
        self.until_archived().await.map(drop)
    }

    async fn damage_page(&mut self) -> anyhow::Result<()> {
        let primary = self.stage.primary().await?;
        let cluster = &self.stage.cluster;
        // Backups copy a file only if its time has changed, so the damage does not keep that.
        for statement in ["VACUUM FREEZE ballast", "CHECKPOINT"] {
            as_superuser(cluster, primary, statement)?;
        }
        let file = as_superuser(cluster, primary, "SELECT pg_relation_filepath('ballast')")?;
        say(format!("a page of the primary is damaged, in {file}"));
        files::invert(&cluster.data_dir(primary).join(file), PAGE_OFFSET)?;
        self.hold(Instant::now() + self.timing.every).await?;
        say("the damaged table is made anew");
        as_superuser(&self.stage.cluster, primary, NEW_BALLAST).map(drop)
    }

    /// Which history a restore picks depends on whose backup is the last. So any trace of the copy is a failure.
    async fn drill(&mut self) -> anyhow::Result<Seen> {
        let before = files::timelines(&self.storage.contents())?;
        let mut cluster = copy::new_cluster(self.timing, &self.storage.shared())?;
        let result = diverge(&mut cluster).await.context("the drill fails");
        cluster.keeping_logs(result)?;
        let seen = self.watch(self.timing.takeover(), Instant::now()).await;
        say("the drill ends");
        let after = files::timelines(&self.storage.contents())?;
        cluster.keeping_logs(seen.and_then(|seen| expect_one_writer(&before, &after).map(|()| seen)))
    }

    async fn split(&mut self, episode: Episode) -> anyhow::Result<()> {
        let disaster =
            if episode.form() == Form::Even { Disaster::Partition } else { Disaster::PartitionAndCrash };
        let survivor = self.force_failover(episode, disaster).await?;
        sleep(self.timing.takeover()).await;
        self.survivor = Some(survivor);
        let commits = self.until_archived().await?;
        self.take_snapshot()?;
        Box::pin(self.rebuild(&commits)).await.context("a rebuild does not follow the forced side")?;
        self.survivor = None;
        self.stage.end_disaster(survivor)
    }

    /// Returns the region that goes on alone.
    async fn force_failover(&mut self, episode: Episode, disaster: Disaster) -> anyhow::Result<usize> {
        let failover = episode::Episode { goal: Goal::Complete(Command::Failover), seed: episode.seed };
        let plan = Plan { disaster, pause: super::TTL * 2, ..failover.plan() };
        let stage = &mut self.stage;
        let survivor = plan.subject.among(&stage.regions_except(stage.primary().await?));
        stage.begin_disaster(&plan, survivor).await?;
        Running::start(&stage.cluster, survivor, &words(&stage.failover_line(survivor)))?.succeed().await?;
        stage.until_writing(&[survivor]).await?;
        Ok(survivor)
    }

    async fn hang(&mut self, episode: Episode) -> anyhow::Result<()> {
        let primary = self.stage.primary().await?;
        let region =
            if episode.form() == Form::Even { primary } else { self.stage.regions_except(primary)[0] };
        say("the storage hangs");
        self.storage.hang();
        REPORTING
            .until_true("the status reports the storage", async || {
                Ok(self.status()?.has(ProblemKind::BackupFailed))
            })
            .await?;
        tell(&self.status()?);
        check_configuration(&self.stage.cluster, region).await?;
        self.restart_agent(region).await?;
        if self.stage.layout == Layout::ThreeRegions {
            let primary = self.stage.primary().await?;
            say(format!("{} is cut off", REGIONS[primary]));
            self.stage.cluster.cut(&Ways::Around(primary))?;
            self.stage.until_writing(&self.stage.regions_except(primary)).await.context("no failover")?;
            self.stage.cluster.heal(&Ways::Around(primary))?;
        } else {
            let survivor = self.force_failover(episode, Disaster::Partition).await?;
            self.stage.end_disaster(survivor)?;
        }
        say("the storage answers again");
        self.storage.resume();
        Ok(())
    }

    async fn restart_agent(&mut self, region: usize) -> anyhow::Result<()> {
        say(format!("the agent in {} is restarted", REGIONS[region]));
        let cluster = &mut self.stage.cluster;
        let status = cluster.terminate_process(region, Process::Agent)?;
        ensure!(status.success(), "the agent did not exit cleanly after SIGTERM: {status}");
        cluster.start_process(region, Process::Agent)?;
        // Until its lease would have ended, the nodes show what the old agent has reported.
        sleep(super::TTL * 2).await;
        cluster
            .until("the restarted agent works", SOON.limit, |view| {
                view.is_led() && view.streaming == view.standbys && view.successors == view.wanted
            })
            .await?;
        self.stage.until_writing(&self.stage.regions()).await
    }
}

/// Whether pgBackRest runs one of these commands, with a configuration file of this cluster.
fn is_running(cluster: &Cluster, commands: &[&str]) -> io::Result<bool> {
    let option = format!("--config={}/", cluster.run_dir().path().display());
    for process in fs::read_dir("/proc")? {
        let line = fs::read_to_string(process?.path().join("cmdline")).unwrap_or_default();
        if line.contains(&option) && line.split('\0').any(|word| commands.contains(&word)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Rebuilds the group, and replaces its rows with one that no client writes.
async fn diverge(cluster: &mut Cluster) -> anyhow::Result<()> {
    let primary = copy::rebuild(cluster).await?;
    say("the drill deletes all rows");
    let change = format!("DELETE FROM regent_writes; INSERT INTO regent_writes (id) VALUES ({})", i64::MAX);
    as_superuser(cluster, primary, &change)?;
    as_superuser(cluster, primary, "SELECT pg_switch_wal()").map(drop)
}

/// `regent-agent --check` may find fault with the storage, but has to end.
async fn check_configuration(cluster: &Cluster, region: usize) -> anyhow::Result<()> {
    let run = cluster.run_dir();
    let log = run.region(region).join("check.log");
    let mut command = processes::command(run.program("regent-agent"), run.user());
    command.args(["--check", "--config"]).arg(run.region(region).join("agent.toml"));
    let mut child = processes::spawn_command(command, &run.region(region), File::create(&log)?, run.user())?;
    let ended = CHECKING.until_some("`regent-agent --check` ends", || child.try_wait().transpose()).await;
    let _ = child.kill();
    let status = ended??;
    say(format!(
        "regent-agent --check: {status}: {}",
        fs::read_to_string(&log)?.lines().last().unwrap_or_default()
    ));
    ensure!(matches!(status.code(), Some(0..=2)), "`regent-agent --check` ended with {status}");
    Ok(())
}
