//! `regent-chaos recovery --repository`: a green status means that the backups restore.
//!
//! The group backs up with pgBackRest to a [storage] of its own. Each episode [plays](play) one [fault] of it while
//! clients write. Once the status has stayed green, the [judge] restores in three ways, and the [oracle] compares the
//! results with the rows that the status has called archived.

mod copy;
mod fault;
mod files;
mod judge;
mod oracle;
mod play;
mod storage;

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;
use rand::SeedableRng;
use rand::rngs::StdRng;
use regent_core::log::replication::Mode;

use super::FULL_MINUTES;
use super::operator::Status;
use super::stage::{Stage, WAIT};
use crate::cluster::superuser::as_superuser;
use crate::terminal::bold;
use fault::Episode;
use storage::Storage;

/// Backups, restores and a second cluster share the processors with the group.
const TTL: Duration = Duration::from_secs(3);
/// The longest time between two looks of an agent at the repository.
const LONGEST_LOOK: Duration = Duration::from_secs(60);

#[derive(clap::Args)]
#[group(id = "backups")]
pub struct Args {
    /// Instead of the commands, faults of a backup repository. Needs root, pgBackRest and bindfs
    #[arg(long)]
    pub repository: bool,
    /// Only these, in this order: full, hung, emptied, swapped, drill, split, damaged-page, or damaged- or missing-
    /// with backup, manifest, wal, history or info
    #[arg(long, value_name = "NAME[:SEED],...", value_delimiter = ',', requires = "repository")]
    #[arg(conflicts_with_all = ["minutes", "seed"])]
    faults: Vec<Episode>,
    /// The interval of backups, and so of verifications
    #[arg(long, default_value = "20s", value_parser = humantime::parse_duration, requires = "repository")]
    every: Duration,
    /// How long the status must be green before it is judged. Allow four times --every, or two minutes
    #[arg(long, default_value = "2m", value_parser = humantime::parse_duration, requires = "repository")]
    green: Duration,
}

#[derive(Clone, Copy)]
struct Timing {
    every: Duration,
    green: Duration,
}

impl Timing {
    fn look(self) -> Duration {
        self.every.min(LONGEST_LOOK)
    }

    /// Longer than a second writer waits for the owner of a repository.
    fn takeover(self) -> Duration {
        (self.look() * 4).clamp(Duration::from_secs(15), Duration::from_secs(80)) + self.look()
    }

    /// Backups expire within a run. That bounds the repository, and tests the expiry too.
    fn backup_table(self, directory: &Path) -> String {
        let every = self.every.as_secs();
        format!(
            "\n[backup]\ndirectory = {directory:?}\nevery = \"{every}s\"\nfull_every = \"{}s\"\n\
             options = {{ repo1-retention-full = 2 }}\n",
            every * 12
        )
    }
}

struct Run {
    // Dropped first: a process that waits for the storage may not end.
    storage: Storage,
    stage: Stage,
    timing: Timing,
    mode: Mode,
    /// While two sides have a primary: the one that was forced to go on.
    survivor: Option<usize>,
    judgments: usize,
}

pub async fn run(args: &super::Args) -> anyhow::Result<()> {
    let timing = Timing { every: args.backups.every, green: args.backups.green };
    let storage = Storage::mount().context("cannot make the storage, which needs root and bindfs")?;
    let mut stage = Stage::start(args.nodes, timing.backup_table(&storage.shared()))?;
    stage.patience = WAIT.limit * 2 + timing.every;
    let mut run = Run { storage, stage, timing, mode: Mode::Async, survivor: None, judgments: 0 };
    let result = Box::pin(run.play_all(args)).await;
    println!("\njudgments of a green status: {}\n{}", run.judgments, run.stage.ledger);
    if result.is_err()
        && let Err(error) = run.storage.copy_to(&run.stage.cluster.run_dir().path().join("repository"))
    {
        println!("{error:#}");
    }
    run.stage.cluster.keeping_logs(result)
}

impl Run {
    async fn play_all(&mut self, args: &super::Args) -> anyhow::Result<()> {
        self.prepare().await.context("cannot set up the cluster")?;
        if !args.backups.faults.is_empty() {
            return self.play_round(&args.backups.faults, args.mode, None).await;
        }
        println!("seed {}", args.seed);
        let mut chance = StdRng::seed_from_u64(args.seed);
        let end = Instant::now() + Duration::from_secs(60 * args.minutes);
        let first_end = (args.minutes < FULL_MINUTES).then_some(end);
        self.play_round(&fault::round(&mut chance), args.mode, first_end).await?;
        while Instant::now() < end {
            self.play_round(&fault::round(&mut chance), args.mode, Some(end)).await?;
        }
        Ok(())
    }

    async fn prepare(&mut self) -> anyhow::Result<()> {
        self.stage.prepare(TTL).await?;
        as_superuser(&self.stage.cluster, self.stage.primary().await?, play::NEW_BALLAST)?;
        WAIT.until_true("the first backup", async || Ok(self.status()?.oldest_backup().is_some())).await
    }

    async fn play_round(
        &mut self,
        episodes: &[Episode],
        mode: Option<Mode>,
        end: Option<Instant>,
    ) -> anyhow::Result<()> {
        for episode in episodes {
            println!("\n{}", bold(episode));
            self.mode = mode.unwrap_or(episode.mode());
            Box::pin(self.play(*episode)).await.with_context(|| format!("fault {episode}"))?;
            if end.is_some_and(|end| Instant::now() >= end) {
                break;
            }
        }
        Ok(())
    }

    async fn primary(&self) -> anyhow::Result<usize> {
        match self.survivor {
            Some(survivor) => Ok(survivor),
            None => self.stage.primary().await,
        }
    }

    fn status(&self) -> anyhow::Result<Status> {
        Status::ask(&self.stage.cluster, 0)
    }
}
