//! The cluster of a run, and the checks around each episode.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use regent_core::log::replication::{Mode, Policy};

use super::backup;
use super::episode::{Disturbance, Episode, Plan};
use super::ledger::{Evidence, Ledger, Rows, Target, expect_same};
use super::operator::{Running, Status, say, words};
use super::tally::Tally;
use crate::cluster::admin::{Admin, group};
use crate::cluster::superuser::as_superuser;
use crate::cluster::topology::{GROUP, REGIONS, RoundTrips, instance};
use crate::cluster::{Cluster, Options, lost_wal};
use crate::demo::two_regions::NODE_REGIONS;
use crate::history::History;
use crate::invariants::accounted_rows::Tail;
use crate::invariants::one_writable_primary;
use crate::terminal::bold;
use crate::wait::Wait;
use crate::workload::{Account, Pace, Table, Workload};

pub const WAIT: Wait = Wait::up_to(Duration::from_secs(60));
/// For what follows a healthy status within seconds.
pub const SOON: Wait = Wait::up_to(Duration::from_secs(20)).every_ms(200);
const ROUND_TRIP: Duration = Duration::from_millis(10);
/// Copies and recoveries take both processors of a small machine, and nothing here depends on a short lease.
pub const TTL: Duration = Duration::from_secs(1);
const ATTEMPTS: usize = 5;

/// A *site* is what [`Cluster`] calls a region. With 2+1, the third site is a second node of the first region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Layout {
    #[value(name = "1+1")]
    OneEach,
    #[value(name = "2+1")]
    TwoInEast,
    #[value(name = "1+1+1")]
    ThreeRegions,
}

pub struct Stage {
    pub cluster: Cluster,
    pub layout: Layout,
    pub tally: Tally,
    pub ledger: Ledger,
    /// The writes of this episode.
    pub history: History,
    /// That of this episode's restore.
    pub target: Option<Target>,
    /// Whether this episode forces a failover while the old primary runs.
    pub is_split: bool,
    /// How long the status may show a problem without advice.
    pub patience: Duration,
    account: Account,
}

/// The clients of an episode that is under way.
pub struct Begun {
    workload: Workload,
    first_timeline: u32,
}

impl Stage {
    /// Without a `[backup]` table, the group has a plain archive.
    pub fn start(layout: Layout, backup_table: String) -> anyhow::Result<Stage> {
        let options = match layout {
            Layout::OneEach => two_regions(2),
            Layout::TwoInEast => two_regions(3),
            Layout::ThreeRegions => Options::over_relays(RoundTrips::even(3, ROUND_TRIP)?),
        };
        let cluster =
            Cluster::start(Options { keeps_archive: backup_table.is_empty(), backup_table, ..options })?;
        Ok(Stage {
            history: cluster.new_history()?,
            cluster,
            layout,
            tally: Tally::default(),
            ledger: Ledger::default(),
            target: None,
            is_split: false,
            patience: WAIT.limit,
            account: Account { user: "demo".into(), password: "demo".into(), database: "postgres".into() },
        })
    }

    pub async fn prepare(&mut self, ttl: Duration) -> anyhow::Result<()> {
        let admin = Admin::of(&self.cluster)?;
        WAIT.until("creating the group", async || admin.create_group(Some(ttl)).await).await?;
        self.cluster
            .until("all standbys stream", WAIT.limit, |view| view.is_led() && view.streaming == view.standbys)
            .await?;
        if self.layout != Layout::ThreeRegions {
            Running::start(&self.cluster, 0, &words(&format!("group layout {GROUP} two-regions")))?
                .succeed()
                .await?;
        }
        self.follow_advice(&self.cluster.living(), Status::is_green).await?;
        let primary = self.primary().await?;
        as_superuser(&self.cluster, primary, &Table::let_in(&self.account)).map(drop)
    }

    /// With this policy, a region that is forced to go on alone takes writes.
    pub async fn set_mode(&self, mode: Mode) -> anyhow::Result<()> {
        say(format!("the mode is {mode}"));
        let admin = Admin::of(&self.cluster)?;
        SOON.until("setting the mode", async || admin.set_mode(mode, Policy::Proceed).await).await?;
        WAIT.until("the mode is not in force", async || admin.in_force().await).await
    }

    /// Repeats an episode whose command has ended before its interruption, with an earlier one.
    pub async fn play(&mut self, episode: Episode) -> anyhow::Result<()> {
        let mut plan = episode.plan();
        let before = self.tally.count(episode.goal);
        for _ in 0..ATTEMPTS {
            println!("\n{}", bold(episode));
            Box::pin(self.play_once(&plan)).await?;
            if self.tally.count(episode.goal) > before {
                return Ok(());
            }
            plan.moment /= 2.0;
        }
        bail!("the command ended before its interruption {ATTEMPTS} times")
    }

    async fn play_once(&mut self, plan: &Plan) -> anyhow::Result<()> {
        let begun = self.begin_episode().await?;
        Box::pin(self.act(plan)).await?;
        self.end_episode(begun, plan.disturbance()).await
    }

    pub async fn begin_episode(&mut self) -> anyhow::Result<Begun> {
        self.history.flush()?;
        self.history =
            History::after(self.history.last_id(), &self.cluster.run_dir().path().join("history.jsonl"))?;
        self.target = None;
        self.is_split = false;
        let clients = self.regions().into_iter().map(|region| self.cluster.writers(region)).collect();
        let workload = Workload::start_at(Pace::COARSE, clients, &self.account, &self.history);
        self.until_writing(&self.regions()).await?;
        Ok(Begun { workload, first_timeline: self.history.newest_timeline() })
    }

    pub async fn end_episode(&mut self, begun: Begun, disturbance: Disturbance) -> anyhow::Result<()> {
        let Begun { workload, first_timeline } = begun;
        self.follow_advice(&self.cluster.living(), Status::is_green).await?;
        self.until_writing(&self.regions()).await?;
        workload.stop().await;
        // `regent status` passes over a node that refuses to answer.
        for site in self.cluster.living() {
            let admin = Admin::at(&self.cluster, &[site])?;
            SOON.until(&format!("node {} does not answer", site + 1), async || admin.view().await).await?;
        }

        let report = one_writable_primary::check(&self.history.writes());
        ensure!(
            report.shared.is_empty() && (report.late.is_empty() || self.is_split),
            "split brain: {report:?}"
        );
        self.account_for_rows(disturbance, first_timeline).await?;
        say(format!("healthy, with the primary in {}; {}", REGIONS[self.primary().await?], self.ledger));
        backup::remove_leftovers(&self.cluster)
    }

    async fn account_for_rows(
        &mut self,
        disturbance: Disturbance,
        first_timeline: u32,
    ) -> anyhow::Result<()> {
        let present = SOON.until("the instances differ", async || self.replicated_rows().await).await?;
        let mut evidence = Evidence { present, ..Evidence::default() };
        if let Some(target) = self.target.take()
            && self.last_replacement().await? != target.last_replacement
        {
            let may_have_failed_over = disturbance == Disturbance::SingleFault;
            evidence.restore = Some((target, backup::replaced_rows(&self.cluster, may_have_failed_over)?));
        }
        ensure!(
            disturbance != Disturbance::None
                || evidence.restore.is_some()
                || self.history.newest_timeline() == first_timeline,
            "the primary was replaced without a fault or a restore"
        );
        SOON.until("rows are not accounted for", async || {
            evidence.lost_wal = self.lost_wal(first_timeline).await?;
            self.ledger.add(&self.history.writes(), &evidence)
        })
        .await
    }

    async fn replicated_rows(&self) -> anyhow::Result<Rows> {
        let rows = self.rows(self.primary().await?).await?;
        for region in self.regions() {
            expect_same(&self.rows(region).await?, &rows).with_context(|| instance(region))?;
        }
        Ok(rows)
    }

    /// Only what the history lists counts: an operator would find nothing else.
    async fn lost_wal(&self, first_timeline: u32) -> anyhow::Result<Vec<Tail>> {
        let mut tails = Vec::new();
        for tail in Admin::of(&self.cluster)?.changes().await?.iter().flat_map(|change| &change.tails) {
            if tail.timeline >= first_timeline {
                tails.extend(lost_wal::read_kept(self.cluster.postgres_bin(), Path::new(&tail.kept))?);
            }
        }
        Ok(tails)
    }

    pub async fn check_first_backup(&self) -> anyhow::Result<()> {
        backup::until_archived(&self.cluster, self.primary().await?).await?;
        let dir = backup::unpack(&self.cluster, 0)?;
        let rows = backup::recovered_rows(&self.cluster, &dir, &self.cluster.restore_command(), "latest")?;
        expect_same(&rows, &self.ledger.rows).with_context(|| dir.display().to_string())?;
        say(format!("the first backup restores all {} rows", rows.len()));
        backup::remove_leftovers(&self.cluster)
    }

    pub async fn until_writing(&self, regions: &[usize]) -> anyhow::Result<()> {
        let last_id = self.history.last_id();
        for name in regions.iter().map(|region| REGIONS[*region]) {
            SOON.until_true(&format!("the clients in {name} write"), async || {
                Ok(self.history.count(|write| write.id > last_id && write.client == name) >= 3)
            })
            .await?;
        }
        Ok(())
    }

    /// Each has an instance, at the site with the same number.
    pub fn regions(&self) -> Vec<usize> {
        (0..self.cluster.instances()).collect()
    }

    pub async fn primary(&self) -> anyhow::Result<usize> {
        Admin::of(&self.cluster)?.view().await?.primary.context("the group has no primary")
    }

    pub async fn rows(&self, region: usize) -> anyhow::Result<Rows> {
        Table::rows(self.cluster.postgres(region), &self.account).await
    }

    /// The revision at which a restore last took effect.
    pub async fn last_replacement(&self) -> anyhow::Result<u64> {
        Ok(Admin::of(&self.cluster)?.client().repairs(&group()?).await?.repairs.replaced.0)
    }
}

fn two_regions(nodes: usize) -> Options {
    let round_trips = RoundTrips::of_two_regions(nodes, ROUND_TRIP);
    Options { instances: 2, node_regions: &NODE_REGIONS, ..Options::over_relays(round_trips) }
}
