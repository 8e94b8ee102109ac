//! Migrations among random crashes and switchovers. After each command, exactly one side accepts writes, and it has
//! every acknowledged row once.

use std::time::{Duration, Instant};

use anyhow::ensure;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use regent_client::Mode;
use tokio::process::Child;
use tokio::time::sleep;

use super::load::Load;
use super::stage::{ACROSS_VERSIONS, DATABASE, Layout, NewVersion, Phase, REFUSED, Side, Stage};
use crate::cluster::topology::RoundTrips;
use crate::cluster::{Process, processes};

#[derive(clap::Args)]
pub struct Args {
    /// How long new migrations begin
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..=1_440))]
    minutes: u64,
    /// Chooses the commands and the faults
    #[arg(long, default_value_t = 1)]
    seed: u64,
    #[command(flatten)]
    new_version: NewVersion,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Begin,
    Cancel,
    Cutover,
    Rollback,
    Finish,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    KillCommand,
    KillNode,
    KillAgent,
    KillPostgres,
    KillInstance,
    Switchover,
}

const FAULTS: [Fault; 6] = [
    Fault::KillCommand,
    Fault::KillNode,
    Fault::KillAgent,
    Fault::KillPostgres,
    Fault::KillInstance,
    Fault::Switchover,
];

struct Run {
    chance: StdRng,
    end: Instant,
    cutovers: usize,
    rollbacks: usize,
    faults: usize,
}

pub async fn run(args: Args) -> anyhow::Result<()> {
    println!("seed {}", args.seed);
    let end = Instant::now() + Duration::from_secs(60 * args.minutes);
    let mut run = Run { chance: StdRng::seed_from_u64(args.seed), end, cutovers: 0, rollbacks: 0, faults: 0 };
    let mut rows = 0;
    // A finished migration uses up its source, so the next one needs new groups.
    while Instant::now() < end {
        let layout = Layout {
            round_trips: RoundTrips::parse("6,8,14")?,
            instances: 3,
            mode: Mode::Sync { count: 1 },
            new_version: args.new_version.clone(),
        };
        rows += Box::pin(Stage::run(layout, async |stage| run.until_finished(stage).await)).await?;
    }
    let Run { cutovers, rollbacks, faults, .. } = run;
    println!(
        "\n{cutovers} cutovers, {rollbacks} rollbacks, {faults} faults: one writer, and each of {rows} rows once"
    );
    Ok(())
}

impl Run {
    /// Returns the number of acknowledged rows.
    async fn until_finished(&mut self, stage: &mut Stage) -> anyhow::Result<usize> {
        stage.create_shop().await?;
        let mut load = Load::start(&stage.add_proxies().await?, 6, Duration::from_millis(100)).await?;
        load.add_probers(stage);
        // Each later command may be killed before it has any effect, and the state then shows the earlier migration.
        stage.migrate(&format!("--from blue --no-wait --allow {ACROSS_VERSIONS}")).await?;
        let mut phase = Phase::Following;
        let mut way_back = WayBack::Intact;
        let mut since = Instant::now();
        while phase != Phase::Finished {
            let action = self.choose(phase, way_back);
            Box::pin(self.play(stage, action, &mut way_back)).await?;
            stage.until_calm().await?;
            let before = phase;
            phase = stage
                .until_state("the migration settles", |state| {
                    !matches!(state.phase, Phase::CuttingOver | Phase::RollingBack)
                })
                .await?
                .phase;
            self.cutovers += usize::from((before, phase) == (Phase::Following, Phase::CutOver));
            self.rollbacks += usize::from((before, phase) == (Phase::CutOver, Phase::RolledBack));
            if matches!(phase, Phase::Finished | Phase::RolledBack) {
                stage.until_tidy(&Side::BOTH.map(|side| (side, DATABASE))).await?;
            } else if phase == Phase::Cancelled {
                stage.until_tidy(&[(Side::Source, DATABASE)]).await?;
            }
            load.until_all_write().await?;
            let checked = Instant::now();
            load.expect_one_writer(since, writer(before), writer(phase)).await?;
            since = checked;
            load.expect_no_duplicate_keys()?;
            let rows = load.expect_each_row_once(stage, writer(phase)).await?;
            println!("    {phase:?}, {rows} rows");
            stage.cluster.check_alive()?;
        }
        load.stop().await?;
        stage.expect_fenced(Side::Source).await?;
        stage.expect_no_secrets(&[]).await?;
        load.expect_each_row_once(stage, Side::Target).await
    }

    fn choose(&mut self, phase: Phase, way_back: WayBack) -> Action {
        let is_late = Instant::now() >= self.end;
        match phase {
            Phase::Following if !is_late && self.chance.random_bool(0.15) => Action::Cancel,
            Phase::Following => Action::Cutover,
            Phase::CutOver if is_late || way_back == WayBack::Lost || self.chance.random_bool(0.1) => {
                Action::Finish
            }
            Phase::CutOver => Action::Rollback,
            _ => Action::Begin,
        }
    }

    /// Runs one command, usually with a fault. Without one, it must succeed.
    async fn play(
        &mut self,
        stage: &mut Stage,
        action: Action,
        way_back: &mut WayBack,
    ) -> anyhow::Result<()> {
        let flags = match action {
            Action::Begin => format!("--from blue --allow {ACROSS_VERSIONS},replaced-copy"),
            _ => format!("--{action:?}").to_lowercase(),
        };
        if action == Action::Cutover {
            let state = stage.until_state("the agent has looked", |state| state.stage != "starting").await?;
            // The command was killed before it had sent the plan.
            if state.stage == "waiting" {
                stage
                    .migrate(&format!("--from blue --no-wait --allow {ACROSS_VERSIONS},replaced-copy"))
                    .await?;
            }
            // The fault is to hit the cutover itself, not its wait.
            stage.until_state("the migration is ready", |state| state.stage == "ready").await?;
            *way_back = WayBack::Intact;
        }
        println!("regent migrate green {flags}");
        let mut command = stage.spawn(&format!("migrate green {flags} --yes"))?;
        let has_fault = self.chance.random_bool(0.75);
        if has_fault {
            let longest_ms = if action == Action::Begin { 5000 } else { 600 };
            sleep(Duration::from_millis(self.chance.random_range(0..longest_ms))).await;
            Box::pin(self.inject(stage, &mut command, way_back)).await?;
        }
        let output = Box::pin(stage.output(command)).await?;
        if has_fault || output.status.success() {
            return Ok(());
        }
        let is_refused_rollback = action == Action::Rollback && output.status.code() == Some(REFUSED);
        ensure!(
            is_refused_rollback && *way_back == WayBack::AtRisk,
            "{flags} failed without a fault, with {}: {}",
            output.status,
            processes::printed(&output)
        );
        *way_back = WayBack::Lost;
        Ok(())
    }

    async fn inject(
        &mut self,
        stage: &mut Stage,
        command: &mut Child,
        way_back: &mut WayBack,
    ) -> anyhow::Result<()> {
        let fault = FAULTS[self.chance.random_range(0..FAULTS.len())];
        let side = Side::BOTH[self.chance.random_range(0..2)];
        let primary = stage.primary(side).await?.region;
        let offset = if self.chance.random_bool(0.75) { 0 } else { self.chance.random_range(1..3) };
        let region = (primary + offset) % stage.members(side).len();
        let member = stage.members(side)[region].clone();
        let agent = stage.agents[side as usize][region];
        println!("    {fault:?} near {}{}", member.name, if offset == 0 { ", the primary" } else { "" });
        self.faults += 1;
        if side == Side::Target && !matches!(fault, Fault::KillCommand | Fault::KillNode) {
            *way_back = WayBack::AtRisk;
        }
        match fault {
            Fault::KillCommand => command.start_kill()?,
            Fault::KillNode => {
                stage.cluster.kill_process(region, Process::Node)?;
            }
            Fault::KillAgent => stage.cluster.kill_service(agent),
            Fault::KillPostgres => {
                processes::kill_all_under(&member.dir.join("postgres"))?;
            }
            Fault::KillInstance => {
                stage.cluster.kill_service(agent);
                processes::kill_all_under(&member.dir)?;
            }
            // The nodes may refuse it.
            Fault::Switchover => {
                stage.regent(&format!("switchover {} --yes", side.name())).await?;
            }
        }
        // Some outages are shorter than a lease, and others cause a failover.
        sleep(Duration::from_millis(self.chance.random_range(0..5000))).await;
        stage.cluster.start_processes(region)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum WayBack {
    Intact,
    /// A fault may have moved the target's primary, so a rollback may be refused.
    AtRisk,
    Lost,
}

fn writer(phase: Phase) -> Side {
    if matches!(phase, Phase::CutOver | Phase::Finished) { Side::Target } else { Side::Source }
}
