//! `regent-chaos live` runs scenarios with real processes on an emulated network, and judges each by its
//! record.
//!
//! [`choice`] selects the runs. [`testbed`] holds the cluster, and makes it calm before each run.
//! [`scenario_run`] runs one scenario and records it, and [`faults`] makes its faults. [`report`] prints the
//! result of a run, and [`tally`] those of all runs. [`crate::check`] judges the record.

pub mod choice;
mod clients;
mod day;
mod faults;
pub mod list;
pub(crate) mod open_files;
mod proxied;
mod report;
mod requirements;
mod results;
mod scenario_run;
mod tally;
mod testbed;

use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;

use crate::check::{self, Outcome, Verdict};
use crate::cluster::emulated_network::EmulatedNetwork;
use crate::record;
use crate::scenario::Scenario;
use crate::scenario::action::catalogue;
use crate::scenario::day::Day;
use crate::terminal::{bold, dim};
pub use choice::Args;
use choice::Run;
use requirements::Requirements;
use results::Results;
pub use tally::Tally;
use testbed::Testbed;

/// Runs what was selected. Exit code 0: all runs hold. 1: a run is broken, or could not be played. 3: nothing
/// is broken, but some runs show less than they should, or are not possible here.
pub fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let tally = tally_of(args)?;
    if args.require_verdict && !tally.has_verdict() {
        eprintln!("regent-chaos: no scenario was judged: the table above says why");
        return Ok(ExitCode::FAILURE);
    }
    if args.require_verdict && args.ci && tally.skipped() {
        eprintln!("regent-chaos: a scenario of CI was skipped: the table above says why");
        return Ok(ExitCode::FAILURE);
    }
    Ok(ExitCode::from(tally.code()))
}

/// Plays what was selected, and returns the results.
pub fn tally_of(args: &Args) -> anyhow::Result<Tally> {
    let chosen = choice::choose(args)?;
    report::title(&chosen, args);
    open_files::raise_limit();
    let (results, tally) = (Results::create(args.keep)?, Tally::default());
    let mut all = Session { results, tally, shrinks: args.shrink };
    let begun = Instant::now();
    let requirements = Requirements::of(&chosen);
    let mut possible = Vec::new();
    for run in chosen {
        match requirements.unmet(&run.scenario) {
            Some(why) => all.skip(&[run], why),
            None => possible.push(run),
        }
    }
    for group in choice::by_cluster(possible) {
        let trips = group[0].scenario.setting.round_trips;
        let network = match EmulatedNetwork::start(trips, group[0].seed) {
            Ok(network) => network,
            Err(no) if no.is_not_allowed() => {
                all.skip(&group, &no.to_string());
                continue;
            }
            Err(no) => return Err(no).context("cannot start the emulated network"),
        };
        // Random runs share one cluster, and continue until the time is over.
        let time = Duration::from_secs(60 * args.minutes.unwrap_or(0));
        let more = (args.seed + 1..).take_while(|_| begun.elapsed() < time);
        let more = more.map(|seed| choice::drawn(args, seed));
        let runs = group.into_iter().map(Ok).chain(more);
        let stopped = network.run(async || Box::pin(all.until_stopped(&network, runs)).await)??;
        if stopped {
            println!("\nstopping");
            all.tally.stop();
            break;
        }
    }
    all.tally.print(all.results.path());
    Ok(all.tally)
}

struct Session {
    results: Results,
    tally: Tally,
    /// Whether broken days are made smaller.
    shrinks: bool,
}

impl Session {
    fn skip(&mut self, group: &[Run], why: &str) {
        for run in group {
            report::skipped(run, why);
            self.tally.skip(run, why);
        }
    }

    /// Returns whether a signal stopped it.
    async fn until_stopped(
        &mut self,
        network: &Arc<EmulatedNetwork>,
        runs: impl Iterator<Item = anyhow::Result<Run>>,
    ) -> anyhow::Result<bool> {
        let mut terminate = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?;
        tokio::select! {
            played = self.run_all(network, runs) => played.map(|()| false),
            _ = tokio::signal::ctrl_c() => Ok(true),
            _ = terminate.recv() => Ok(true),
        }
    }

    /// Plays the runs one after the other on one testbed. A run that does not go well ends the testbed.
    async fn run_all(
        &mut self,
        network: &Arc<EmulatedNetwork>,
        runs: impl Iterator<Item = anyhow::Result<Run>>,
    ) -> anyhow::Result<()> {
        let mut testbed: Option<Testbed> = None;
        for run in runs {
            let mut run = run?;
            loop {
                testbed = self.run_on(testbed, network, &mut run).await?;
                if !self.tally.wants_again() {
                    break;
                }
                report::again(&run);
            }
            if self.shrinks && !self.tally.last_broken().is_empty() {
                Box::pin(self.shrink(network, run)).await?;
            }
        }
        Ok(())
    }

    /// Repeats a broken day without each of its actions, as long as it stays broken. Prints the rest.
    async fn shrink(&mut self, network: &Arc<EmulatedNetwork>, mut smallest: Run) -> anyhow::Result<()> {
        let broken = self.tally.last_broken().to_vec();
        let mut smaller = smallest.scenario.day.as_ref().map(Day::smaller).unwrap_or_default();
        while let Some(day) = smaller.pop() {
            let mut run = smallest.clone();
            run.scenario = day.scenario(run.scenario.setting.clone());
            println!("\n{}", dim(format!("without one action: {}", run.scenario.what)));
            // The table at the end has the days of the seeds, and these attempts are none.
            let tally = std::mem::take(&mut self.tally);
            drop(self.run_on(None, network, &mut run).await?);
            let attempt = std::mem::replace(&mut self.tally, tally);
            if attempt.last_broken().iter().any(|theorem| broken.contains(theorem)) {
                smaller = run.scenario.day.as_ref().map(Day::smaller).unwrap_or_default();
                smallest = run;
            }
        }
        let Scenario { day: Some(day), setting, .. } = &smallest.scenario else { return Ok(()) };
        let name = format!("broken-{}", smallest.seed);
        println!("\n{}\n\n{}", bold("The smallest broken day"), day.toml(&name, setting, &catalogue()?));
        Ok(())
    }

    /// Plays a run on the present testbed, or on a new one.
    async fn run_on(
        &mut self,
        testbed: Option<Testbed>,
        network: &Arc<EmulatedNetwork>,
        run: &mut Run,
    ) -> anyhow::Result<Option<Testbed>> {
        let built = match testbed.filter(|testbed| testbed.fits(&run.scenario.setting)) {
            Some(testbed) => Ok(testbed),
            None => Testbed::build(network, &run.scenario.setting, run.wrong_build).await,
        };
        match built {
            Ok(on) => {
                if let Some(day) = &mut run.scenario.day {
                    day::parameter::resolve(&on.cluster, testbed::HOME, day)?;
                    run.scenario.what = day.words();
                }
                self.run_one(on, run).await
            }
            Err(error) => {
                report::failed(run, &error, None);
                self.tally.fail(run, &format!("{error:#}"));
                Ok(None)
            }
        }
    }

    /// Returns the testbed if the next run can use it.
    async fn run_one(&mut self, mut testbed: Testbed, run: &Run) -> anyhow::Result<Option<Testbed>> {
        let dir = self.results.begin(run)?;
        let played = scenario_run::run_scenario(&mut testbed, run, &dir).await;
        match played.and_then(|()| judge(&dir)) {
            Ok(verdict) => {
                let whole = verdict.findings.iter().all(check::Finding::holds);
                let well = whole && matches!(verdict.outcome, Outcome::Holds | Outcome::Safe);
                self.results.end(&dir, well && verdict.long_gaps.is_empty())?;
                report::verdict(&verdict, dir.exists().then_some(dir.as_path()));
                self.tally.count(run, &verdict);
                if !whole {
                    testbed.cluster.keep_files();
                    testbed.mend_links()?;
                }
                // No `undo` removes every trace, and a seed has to show the same day after any other.
                Ok((whole && run.scenario.day.is_none()).then_some(testbed))
            }
            Err(error) => {
                testbed.cluster.keep_files();
                report::failed(run, &error, Some(&dir));
                self.tally.fail(run, &format!("{error:#}"));
                // The next testbed uses the same network.
                testbed.mend_links()?;
                Ok(None)
            }
        }
    }
}

/// Judges the record, and writes the verdict into it.
fn judge(dir: &Path) -> anyhow::Result<Verdict> {
    let record = record::read(dir)?;
    let verdict = check::judge(&record);
    check::write(&record, &verdict)?;
    Ok(verdict)
}
