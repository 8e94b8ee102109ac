//! After the last fault: waits until the cluster is whole, and records its final state.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use regent_core::log::state::Change;
use regent_core::majority::vote::Reason;

use super::ScenarioRun;
use crate::clock::now_ns;
use crate::cluster::admin::{Admin, View};
use crate::cluster::lost_wal;
use crate::history::Write;
use crate::live::testbed::{Electorate, LONG};
use crate::readers::Readers;
use crate::record::{End, Ids};
use crate::terminal::Progress;
use crate::timeline;
use crate::wait::{self, Wait};
use crate::workload::Table;

/// The clients write for this long after the cluster is whole. So other effects are recorded, too.
const AFTERWARDS: Duration = Duration::from_secs(1);
/// The number of acknowledged rows, and of answered reads, that shows that a region's clients are served.
const SERVED: usize = 10;

/// What is left of [`LONG`], which several waits share.
fn rest(start: Instant) -> Wait {
    Wait::up_to(LONG.saturating_sub(start.elapsed())).every_ms(5)
}

impl ScenarioRun<'_> {
    /// Waits until the cluster is whole, and the clients of every region are served again.
    pub(super) async fn heal(&mut self, readers: &Readers, off_ns: u64, progress: &mut Progress) -> End {
        let mut end = End::default();
        let scenario = &self.run.scenario;
        // After faults, a late end is told from none. Many ordinary days have none, and each would cost this time.
        let limit = scenario.heals_within + if scenario.day.is_some() { Duration::ZERO } else { LONG / 2 };
        progress.tell("waiting until all is whole");
        let asked = self.testbed.electorate.as_ref().map(|asked| asked.regions.clone());
        let governed = |view: &View| asked.as_ref().is_none_or(|asked| view.electorate == *asked);
        let whole = |view: &View| view.is_whole() && governed(view);
        match self.testbed.cluster.until("whole", limit, whole).await {
            Ok(_) => end.whole_ns = Some(now_ns()),
            Err(error) => {
                let refused = self.testbed.electorate.as_ref().map(Electorate::refused).unwrap_or_default();
                end.trouble = Some(format!("{error:#} {refused}"));
                return end;
            }
        }
        match self.serve(readers, off_ns).await {
            Ok(()) => end.served_ns = Some(now_ns()),
            Err(error) => end.trouble = Some(format!("{error:#}")),
        }
        tokio::time::sleep(AFTERWARDS).await;
        end
    }

    async fn serve(&self, readers: &Readers, off_ns: u64) -> anyhow::Result<()> {
        let answered: Vec<usize> =
            (0..self.testbed.cluster.regions()).map(|region| readers.answered(region)).collect();
        for region in self.testbed.cluster.names() {
            let of = |write: &Write| write.client == *region && write.invoked_ns > off_ns;
            let what = format!("writers of {region} are served again");
            self.history.until_more(Wait::up_to(LONG), &what, SERVED, of).await?;
        }
        let start = Instant::now();
        for (region, (name, before)) in self.testbed.cluster.names().iter().zip(answered).enumerate() {
            let answers = rest(start)
                .repeat(async || readers.answered(region) - before, |answers| *answers >= SERVED)
                .await;
            ensure!(
                answers >= SERVED,
                "readers in {name} got {answers} answers within {LONG:?}, expected {SERVED}"
            );
        }
        self.agree(rest(start).limit).await?;
        let changes = Admin::of(&self.testbed.cluster)?.changes().await?;
        let of_terms = |change: &Change| change.epoch.0 > self.start && change.reason == Reason::Terms;
        if self.testbed.electorate.is_some() && !changes.iter().any(of_terms) {
            bail!("the electorate was to change, and never did");
        }
        let last = changes.last().context("a whole group has an epoch")?.epoch;
        let epoch = rest(start).repeat(async || readers.watched_up_to(), |epoch| *epoch >= last).await;
        ensure!(epoch >= last, "a watcher was not told of epoch {last} within {LONG:?}");
        Ok(())
    }

    /// Waits until every node names the same leader, primary and epoch. A whole cluster is only the view of
    /// one node.
    async fn agree(&self, limit: Duration) -> anyhow::Result<()> {
        let cluster = &self.testbed.cluster;
        let all_say_the_same = async || {
            let mut said = Vec::new();
            for region in 0..cluster.regions() {
                let view = Admin::at(cluster, &[region])?.view().await?;
                said.push((view.leader, view.primary, view.epoch));
            }
            ensure!(said.iter().all(|one| *one == said[0]), "their answers differ: {said:?}");
            Ok(())
        };
        wait::until("every node names the same leader, primary and epoch", limit, all_say_the_same).await
    }

    /// Records the final state, as far as the cluster still answers.
    pub(super) async fn finish(&self, end: &mut End) {
        if let Err(error) = self.look(end).await {
            let error = format!("cannot read the final state: {error:#}");
            end.trouble.get_or_insert(error);
        }
    }

    async fn look(&self, end: &mut End) -> anyhow::Result<()> {
        end.log = Admin::of(&self.testbed.cluster)?.changes().await?;
        for event in timeline::read(&self.testbed.cluster.audit_files(), self.begun_ns, u64::MAX) {
            let Some(kept) = event.kept.filter(|_| event.event == "tail_kept") else { continue };
            end.tails.extend(lost_wal::read_kept(self.testbed.cluster.postgres_bin(), Path::new(&kept))?);
        }
        let view = self.testbed.view().await?;
        let primary = view.primary.context("the group has no primary")?;
        end.rows =
            Some(Ids(Table::rows(self.testbed.cluster.postgres(primary), &self.testbed.account).await?));
        Ok(())
    }
}
