//! One run of a scenario: from calm through its faults to calm. A directory records everything that was seen.

mod recovery;
mod schedule;

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;

use super::choice::Run;
use super::clients::Clients;
use super::day;
use super::proxied::ProxiedClients;
use super::testbed::{HOME, LONG, Testbed};
use crate::clock::now_ns;
use crate::cluster::admin::{View, group};
use crate::cluster::topology::REGIONS;
use crate::flushes::Flushes;
use crate::history::{History, Outcome, Write};
use crate::invariants::idle_clients::WARM;
use crate::pressure::Pressure;
use crate::readers::{self, Readers};
use crate::record::{self, FaultRecord, Ids, Start};
use crate::scenario::Client;
use crate::terminal::Progress;
use crate::timeline;
use crate::wait::Wait;
use crate::workload::{Pace, Table};

const POLL: Duration = Duration::from_millis(5);
/// The pause between two reads on an ordinary day, whose clients with new connections need the processors.
const READS_OF_A_DAY: Duration = Duration::from_millis(250);

/// Plays a run, and records it in `dir`.
pub async fn run_scenario(testbed: &mut Testbed, run: &Run, dir: &Path) -> anyhow::Result<()> {
    let scenario = &run.scenario;
    if let Some(day) = &scenario.day {
        Box::pin(day::prepare(testbed, day, &scenario.setting)).await?;
    }
    let calm = testbed.calm(&scenario.setting).await?;
    let mut proxied = None;
    if scenario.clients.contains(&Client::Proxied) {
        proxied = Some(Box::pin(ProxiedClients::start(testbed, run.seed)).await?);
    }
    testbed.cluster.forget_lateness();
    let flushes = Flushes::start(dir).with_context(|| format!("cannot write in {}", dir.display()))?;
    let pressure = Pressure::start().context("cannot watch the processors")?;
    let before = Table::rows(testbed.cluster.postgres(HOME), &testbed.account).await;
    let before = before.context("cannot read the rows of the primary before the scenario")?;
    let last_id = before.last().copied().unwrap_or(0).max(testbed.last_id);
    let unanswered = testbed.unanswered.clone();
    let history = History::after(last_id, &dir.join("history.jsonl"))?;
    let forecast_ms = calm.outage.map(|outage| outage.as_secs_f64() * 1e3);
    let start = Start { primary: HOME, leader: calm.leader, epoch: calm.epoch, last_id, forecast_ms };
    let begun_ns = now_ns();
    let (active, faults) = (Vec::new(), Vec::new());
    let mut live =
        ScenarioRun { run, testbed, history, view: calm, start: start.epoch, begun_ns, active, faults };
    let pause = if scenario.day.is_some() { READS_OF_A_DAY } else { readers::PAUSE };
    let readers = Readers::start(pause, &live.testbed.cluster, &group()?)?;
    let clients = live.start_clients().await?;

    let mut progress = Progress::begin(scenario.name.clone());
    let schedule_ns = now_ns();
    let mut today = None;
    match &scenario.day {
        Some(day) => {
            let roles = live.roles();
            today = Some(Box::pin(day::play(live.testbed, day, &roles, &mut progress)).await?);
        }
        None => live.schedule(&mut progress).await?,
    }
    let off_ns = now_ns();
    let mut end = live.heal(&readers, off_ns, &mut progress).await;
    if let Some(mut today) = today {
        if end.served_ns.is_some() && Box::pin(today.move_back(live.testbed, off_ns)).await? {
            end = Box::pin(live.heal(&readers, off_ns, &mut progress)).await;
        }
        end.day = Some(Box::pin(today.end(live.testbed)).await?);
    }
    if let Some(proxied) = proxied {
        Box::pin(proxied.finish(&mut live.testbed.cluster, &mut end, dir)).await?;
    }
    clients.stop().await;
    live.finish(&mut end).await;
    (end.before, end.unanswered) = (Ids(before), Ids(unanswered));
    end.lateness = Some(live.testbed.cluster.lateness());
    end.slow_flushes = flushes.slow();
    end.busy = pressure.busy();
    end.ended_ns = now_ns();
    progress.done(live.tally(schedule_ns));

    live.history.flush()?;
    record::write_told(dir, &readers.reads(), &readers.watched())?;
    record::write_end(dir, &end)?;
    let (faults, history) = (live.faults, live.history);
    let unknown =
        |write: &Write| matches!(write.outcome, Outcome::Unknown(_) | Outcome::Pending).then_some(write.id);
    testbed.unanswered.extend(history.writes().iter().filter_map(unknown));
    testbed.last_id = history.last_id();
    record::write_run(dir, &facts(testbed, run, start, [begun_ns, schedule_ns, off_ns], faults)?)?;
    collect(testbed, begun_ns, dir)
}

struct ScenarioRun<'a> {
    run: &'a Run,
    testbed: &'a mut Testbed,
    history: History,
    /// The last known state of the cluster.
    view: View,
    /// The epoch that held when the run began.
    start: u64,
    begun_ns: u64,
    active: Vec<schedule::ActiveFault>,
    faults: Vec<FaultRecord>,
}

impl ScenarioRun<'_> {
    async fn start_clients(&self) -> anyhow::Result<Clients> {
        let Testbed { cluster, account, .. } = &self.testbed;
        let beside = &self.run.scenario.clients;
        let pace = if self.run.scenario.day.is_some() { Pace::COARSE } else { Pace::FINE };
        let clients = Clients::start(cluster, account, &self.history, HOME, beside, pace).await?;
        let regions = self.testbed.cluster.names().iter();
        let waits = regions.map(|region| {
            self.history.until_more(Wait::up_to(LONG), "clients write", WARM, |write| write.client == *region)
        });
        futures::future::try_join_all(waits).await?;
        Ok(clients)
    }

    fn tally(&self, schedule_ns: u64) -> String {
        let seconds = (now_ns() - schedule_ns) as f64 / 1e9;
        let rows = self.history.acknowledged() as f64;
        let faults = match (&self.run.scenario.day, self.faults.len()) {
            (Some(day), _) => day.words(),
            (None, 1) => "1 fault".to_owned(),
            (None, many) => format!("{many} faults"),
        };
        format!("{faults}, {:.0} rows/s", rows / seconds)
    }
}

/// The facts of a run. The times are when clients began, when the schedule began, and when the last fault was
/// over.
fn facts(
    testbed: &Testbed,
    run: &Run,
    start: Start,
    [begun_ns, schedule_ns, off_ns]: [u64; 3],
    faults: Vec<FaultRecord>,
) -> anyhow::Result<record::Run> {
    let scenario = &run.scenario;
    Ok(record::Run {
        scenario: scenario.name.clone(),
        class: scenario.class.to_string(),
        what: scenario.what.clone(),
        seed: run.seed,
        revision: env!("REGENT_REVISION").to_owned(),
        again: run.again.clone(),
        mode: scenario.setting.mode,
        regions: testbed.cluster.names().iter().map(|name| (*name).to_owned()).collect(),
        round_trips_ms: testbed.cluster.round_trips.ms(),
        start,
        begun_ns,
        schedule_ns,
        off_ns,
        faults,
        promotions: [scenario.promotions.least, scenario.promotions.most],
        heals_within_ms: u64::try_from(scenario.heals_within.as_millis())?,
        gap_within_ms: scenario.gap_within.map(|bound| u64::try_from(bound.as_millis())).transpose()?,
    })
}

/// Copies the audit events since `since_ns`, and every log.
fn collect(testbed: &Testbed, since_ns: u64, dir: &Path) -> anyhow::Result<()> {
    for (region, name) in REGIONS.iter().enumerate().take(testbed.cluster.regions()) {
        let (from, to) = (testbed.cluster.run_dir().region(region), dir.join(name));
        fs::create_dir_all(&to)?;
        for file in ["node.audit", "agent.audit"] {
            let text = fs::read_to_string(from.join(file)).unwrap_or_default();
            let recent = text.lines().filter(|line| timeline::is_since(line, since_ns));
            let lines: String = recent.flat_map(|line| [line, "\n"]).collect();
            fs::write(to.join(file), lines)?;
        }
        for file in ["node.log", "agent.log", "postgres.log"] {
            // A process that never started has no log.
            let _ = fs::copy(from.join(file), to.join(file));
        }
    }
    Ok(())
}
