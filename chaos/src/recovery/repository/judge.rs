//! Watches the status, and tests what it promises once it has stayed green.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use tokio::time::sleep;

use super::oracle::{Commits, Light, Streak};
use super::{Run, copy};
use crate::cluster::Cluster;
use crate::cluster::admin::{Admin, group};
use crate::cluster::lost_wal::parse_lsn;
use crate::cluster::superuser::as_superuser;
use crate::cluster::topology::GROUP;
use crate::recovery::ledger::Rows;
use crate::recovery::operator::{Running, Status, say, words};
use crate::recovery::stage::SOON;
use crate::wait::Wait;

const POLL: Duration = Duration::from_secs(1);
/// Longer than `archive_timeout`: the label of a backup may be archived after the awaited segment.
const ARCHIVING: Wait = Wait::up_to(Duration::from_secs(90)).every_ms(500);
/// How long the status may name a backup that has just expired.
const EXPIRY: Duration = Duration::from_secs(5);
/// A status that turns red more often than this after a fault does not recover.
const MOST_RELAPSES: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Seen {
    /// The status promises nothing.
    Red,
    /// It is green, and rightly so.
    Restorable,
}

impl Run {
    /// Follows the advice of the status until that stays green, and judges it.
    pub async fn settle(&mut self, counts_from: Instant) -> anyhow::Result<()> {
        for _ in 0..MOST_RELAPSES {
            self.stage.follow_advice(&self.stage.cluster.living(), Status::is_green).await?;
            if self.watch(Duration::ZERO, counts_from).await? == Seen::Restorable {
                return Ok(());
            }
        }
        bail!("the status does not stay green: it has turned red {MOST_RELAPSES} times")
    }

    /// Waits for `least`, and then until the status is red or has been judged.
    pub async fn watch(&mut self, least: Duration, counts_from: Instant) -> anyhow::Result<Seen> {
        let end = Instant::now() + least;
        let mut streak = Streak::new(self.timing.green, counts_from);
        let mut was_green = None;
        loop {
            self.stage.cluster.check_alive()?;
            let status = self.status()?;
            if was_green.replace(status.is_green()) != Some(status.is_green()) {
                tell(&status);
            }
            let now = Instant::now();
            match streak.observe(now, status.is_green()) {
                Light::Red if now >= end => return Ok(Seen::Red),
                Light::Steady if now >= end => return Box::pin(self.judge()).await,
                _ => sleep(POLL).await,
            }
        }
    }

    /// Ends the primary's WAL segment.
    pub async fn switch_wal(&self) -> anyhow::Result<Commits> {
        let primary = self.primary().await?;
        let rows = self.live_rows().await?;
        let lsn = as_superuser(&self.stage.cluster, primary, "SELECT pg_current_wal_flush_lsn()")?;
        let segment =
            as_superuser(&self.stage.cluster, primary, "SELECT pg_walfile_name(pg_switch_wal() - 1)")?;
        Ok(Commits { rows, lsn: parse_lsn(&lsn).context("expected a WAL position")?, segment })
    }

    async fn judge(&mut self) -> anyhow::Result<Seen> {
        let commits = self.switch_wal().await?;
        ARCHIVING
            .until_true(&format!("the green status calls {} archived", commits.segment), async || {
                let status = self.status()?;
                Ok(!status.is_green()
                    || status.last_archived().is_some_and(|file| commits.are_archived_by(file)))
            })
            .await?;
        let status = self.status()?;
        if !status.is_green() {
            tell(&status);
            return Ok(Seen::Red);
        }
        say(format!("the status calls {} rows archived, up to {}", commits.rows.len(), commits.segment));
        self.judgments += 1;
        // The rehearsal comes after the snapshot, because the product may repair what it finds.
        let results = [
            self.restore_oldest(&commits, &status).await.context("the oldest backup does not restore"),
            self.rehearse(&commits).await.context("the rehearsal fails"),
            Box::pin(self.rebuild(&commits)).await.context("a rebuild fails"),
        ];
        let failures: Vec<String> =
            results.into_iter().filter_map(Result::err).map(|error| format!("\n- {error:#}")).collect();
        ensure!(
            failures.is_empty(),
            "the status was green for {:?}, but{}",
            self.timing.green,
            failures.concat()
        );
        Ok(Seen::Restorable)
    }

    /// Frequent backups hide a gap in the WAL from a restore of the newest. "Restorable from" promises that there is none.
    async fn restore_oldest(&self, commits: &Commits, status: &Status) -> anyhow::Result<()> {
        let result = self.restore_from_snapshot(commits, status).await;
        if result.is_err() {
            sleep(EXPIRY).await;
            let later = self.status()?;
            if later.is_green() && later.oldest_backup() != status.oldest_backup() {
                say("the oldest backup has just expired");
                return self.restore_from_snapshot(commits, &later).await;
            }
        }
        result
    }

    async fn restore_from_snapshot(&self, commits: &Commits, status: &Status) -> anyhow::Result<()> {
        let cluster = &self.stage.cluster;
        self.take_snapshot()?;
        let label = status.oldest_backup().context("the status names none")?;
        let dir = self.scratch().join("oldest");
        let rows = copy::plain_rows(cluster, &self.snapshot(), label, commits.timeline()?, &dir);
        self.expect_restored(commits, rows).await.with_context(|| label.to_owned())?;
        say(format!("the oldest backup, {label}, restores them"));
        Ok(())
    }

    async fn rehearse(&self, commits: &Commits) -> anyhow::Result<()> {
        let mut running =
            Running::start(&self.stage.cluster, 0, &words(&format!("restore {GROUP} --rehearse")))?;
        let status = running.exit().await?;
        ensure!(status.success(), "{status}: {}", running.output().lines().last().unwrap_or_default());
        commits.expect_reached(&running.output())?;
        say("the rehearsal reaches them");
        Ok(())
    }

    /// As if all hosts had been lost at the time of the snapshot.
    pub async fn rebuild(&self, commits: &Commits) -> anyhow::Result<()> {
        let mut cluster = copy::new_cluster(self.timing, &self.snapshot())?;
        let result = self.expect_rebuilt(&mut cluster, commits).await;
        cluster.keeping_logs(result)
    }

    async fn expect_rebuilt(&self, cluster: &mut Cluster, commits: &Commits) -> anyhow::Result<()> {
        let primary = copy::rebuild(cluster).await?;
        self.expect_restored(commits, copy::rows(cluster, primary)).await?;
        let status = Admin::of(cluster)?.client().status(&[group()?]).await?;
        let mode = status.groups.first().context("the new nodes do not know the group")?.group.terms.mode;
        ensure!(mode == self.mode, "its mode is {mode}, not {}", self.mode);
        say("the rebuilt group has them, and its mode");
        Ok(())
    }

    async fn expect_restored(&self, commits: &Commits, restored: anyhow::Result<Rows>) -> anyhow::Result<()> {
        commits.expect_restored(&restored?, &self.live_rows().await?)
    }

    async fn live_rows(&self) -> anyhow::Result<Rows> {
        SOON.until("cannot read the primary", async || self.stage.rows(self.primary().await?).await).await
    }

    /// Removes the files of the last judgment.
    pub fn take_snapshot(&self) -> anyhow::Result<()> {
        if self.scratch().exists() {
            fs::remove_dir_all(self.scratch())?;
        }
        self.stage.cluster.run_dir().make(&self.scratch())?;
        self.storage.copy_to(&self.snapshot())
    }

    fn scratch(&self) -> PathBuf {
        self.stage.cluster.run_dir().path().join("judged")
    }

    fn snapshot(&self) -> PathBuf {
        self.scratch().join("snapshot")
    }
}

pub fn tell(status: &Status) {
    if status.is_green() {
        say("the status is green");
    } else if status.problems.is_empty() {
        say("the status does not say that writes work");
    } else {
        say(format!("the status is red: {}", status.problems.join("; ")));
    }
}
