//! `regent-chaos race` runs the same writers, faults and links against Regent and other products, in
//! rotation.
//!
//! All contestants run the same PostgreSQL with the same settings, in the same three regions of one emulated
//! network. The same code makes the faults of a region. The verdicts rest on what the writers saw, and the
//! writers do not know the contestants. This module does not know how a contestant decides.

mod auto_failover;
mod contestant;
mod fault;
mod figures;
mod installed;
mod patroni;
mod regent;
mod results;
mod site;
mod table;
mod trial;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::cluster::emulated_network::EmulatedNetwork;
use crate::cluster::topology::RoundTrips;
use crate::terminal::{bold, dim};
use clap::ValueEnum;
use contestant::Kind;
use fault::Fault;
use installed::{NotInstalled, Peers};
use results::{Entry, Failed, Results, Run};
use trial::RunningContestant;

/// What to run.
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// The number of trials of each fault for each product
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    trials: u16,
    /// Only these products; all by default
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Kind>,
    /// Only these faults; all by default
    #[arg(long, value_enum, value_delimiter = ',')]
    fault: Vec<Fault>,
    /// How long to wait for the first write after a fault
    #[arg(long, default_value = "120s", value_parser = humantime::parse_duration, value_name = "SPAN")]
    limit: Duration,
    /// Round trips in ms: us-east to us-west, us-east to eu-west, us-west to eu-west
    #[arg(long, default_value = "60,80,140", value_name = "A,B,C", value_parser = RoundTrips::parse)]
    rtt: RoundTrips,
    /// Add the trials to those in this file, and print the tables of all
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// The seed of the network's random effects.
const SEED: u64 = 1;

/// The network on which the race runs.
pub fn network(args: &Args) -> anyhow::Result<Arc<EmulatedNetwork>> {
    Ok(EmulatedNetwork::start(args.rtt, SEED)?)
}

/// Runs the race. Returns whether Regent kept its promises in each of its trials. Without Regent, it returns
/// true.
pub async fn run(args: Args, network: Arc<EmulatedNetwork>) -> anyhow::Result<bool> {
    let peers = Peers::find()?;
    let kinds = if args.only.is_empty() { Kind::value_variants().to_vec() } else { args.only.clone() };
    let (there, missing): (Vec<_>, Vec<_>) =
        kinds.into_iter().partition(|kind| peers.is_some() || kind.is_regent());
    let mut race = Race { results: Results::read(args.json.as_deref())?, args, network, peers };
    race.results.runs.push(Run::now(race.peers.as_ref())?);
    for round in 1..=race.args.trials.into() {
        for kind in &there {
            race.run(*kind, round).await?;
        }
    }
    println!("{}", table::all(&race.results.trials));
    let late = race.results.trials.iter().filter(|one| !one.trial.valid).count();
    println!(
        "In {late} of {} trials the emulated links were late by more than 2 ms at p99.9.",
        race.results.trials.len()
    );
    for Failed { contestant, fault, why } in &race.results.failed {
        println!("No result: {}, {}: {why}", contestant.words(), fault.words());
    }
    missing.iter().for_each(|kind| println!("{}: {NotInstalled}", kind.words()));
    Ok(race.regent_kept_its_promises())
}

struct Race {
    args: Args,
    network: Arc<EmulatedNetwork>,
    peers: Option<Peers>,
    results: Results,
}

impl Race {
    /// All faults for one contestant.
    async fn run(&mut self, kind: Kind, round: usize) -> anyhow::Result<()> {
        let faults = if self.args.fault.is_empty() { Fault::value_variants() } else { &self.args.fault };
        let mut running = None;
        for &fault in faults {
            println!("\n{} {}", bold(kind.words()), dim(format!("round {round}: {}", fault.words())));
            match self.trial(kind, fault, &mut running).await {
                Ok(trial) => {
                    let summary = figures::Trial { rates: Vec::new(), ..trial.clone() };
                    println!("{}", dim(serde_json::to_string(&summary)?));
                    self.results.trials.push(Entry { contestant: kind, fault, round, trial });
                }
                Err(error) => {
                    let dir = running.as_mut().map(|running| running.contestant.keep_files());
                    let files = dir.map(|dir| format!("; files in {}", dir.display()));
                    println!("  no result: {error:#}{}", files.unwrap_or_default());
                    self.results.failed.push(Failed { contestant: kind, fault, why: format!("{error:#}") });
                    // The next fault must not begin in an unknown state.
                    running = None;
                }
            }
            self.results.write(self.args.json.as_deref())?;
        }
        Ok(())
    }

    /// Makes one fault. Starts the contestant again, unless it runs as the fault needs it.
    async fn trial(
        &self,
        kind: Kind,
        fault: Fault,
        running: &mut Option<RunningContestant>,
    ) -> anyhow::Result<figures::Trial> {
        if running.as_ref().is_none_or(|running| !running.contestant.fits(fault)) {
            // The old one ends first, because both have the same addresses.
            *running = None;
            let contestant = kind.start(&self.network, self.peers.as_ref(), fault).await?;
            *running = Some(RunningContestant::begin(contestant, &self.network, fault).await?);
        }
        let Some(current) = running else { return Err(NotInstalled.into()) };
        let trial = current.run(fault, self.args.limit).await?;
        if trial.back_s.is_none() {
            *running = None;
        }
        Ok(trial)
    }

    fn regent_kept_its_promises(&self) -> bool {
        let mut of_regent = self.results.trials.iter().filter(|one| one.contestant.is_regent());
        let failed = self.results.failed.iter().any(|one| one.contestant.is_regent());
        !failed && of_regent.all(|one| one.trial.gap_ms.is_some() && one.trial.by_two + one.trial.shared == 0)
    }
}
