//! The same pgbench load on a union and on a pglogical mesh, one after the other. The method is in
//! `docs/internals/measurements.md`.
//!
//! [`regent`] and [`pglogical`] each set up a [`site`], on which the [`cases`] run. Most are a [`window`] of steady load,
//! during which [`cpu`] and [`lag`] measure.

mod beside;
mod cases;
mod cpu;
mod lag;
mod peak;
mod pglogical;
mod regent;
pub mod results;
mod site;
mod window;

use crate::cluster::topology::RoundTrips;
use cases::Case;
use clap::{ValueEnum, value_parser};
use results::Results;
use std::time::Duration;

/// Links that wake for each packet would take much CPU time, and most from the system that sends more packets.
pub(crate) const LINK_TICK: Duration = Duration::from_millis(4);

#[derive(clap::Args)]
#[command(next_help_heading = "Options of mesh, hub and standbys")]
pub struct Settings {
    /// Run only these cases. Default: all in the mesh, and otherwise shop and peak
    #[arg(long, value_enum, value_delimiter = ',')]
    cases: Vec<Case>,
    /// `deploy/setup --bench` installs pglogical
    #[arg(long, value_enum, value_delimiter = ',', default_value = "pglogical,regent")]
    systems: Vec<System>,
    /// The length of each run
    #[arg(long, default_value_t = 60, value_parser = value_parser!(u32).range(1..=600))]
    seconds: u32,
    /// Each figure is the median of so many runs
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=99))]
    runs: u32,
    /// Transactions a second in each region, in the cases shop, hot and tables
    #[arg(long, default_value_t = 200, value_parser = value_parser!(u32).range(10..=100_000))]
    rate: u32,
    /// The rate at which the search for the peak begins: one for all systems, or one for each
    #[arg(long, value_name = "RATE", value_delimiter = ',', default_value = "400", value_parser = value_parser!(u32).range(10..=100_000))]
    peak_from: Vec<u32>,
    /// The rows of the large update
    #[arg(long, default_value_t = 100_000, value_parser = value_parser!(u32).range(100..=1_000_000))]
    rows: u32,
    /// The lease duration of Regent's groups, if not the default
    #[arg(long, value_name = "MS", value_parser = value_parser!(u32).range(50..=60_000))]
    ttl_ms: Option<u32>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum System {
    Regent,
    Pglogical,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Setup {
    Mesh,
    Hub,
    Standbys,
}

impl Settings {
    /// In the order of [`Case`].
    fn cases(&self, setup: Setup) -> Vec<Case> {
        let all = Case::value_variants();
        match (self.cases.is_empty(), setup) {
            (true, Setup::Mesh) => all.to_vec(),
            (true, _) => vec![Case::Shop, Case::Peak],
            (false, _) => all.iter().copied().filter(|case| self.cases.contains(case)).collect(),
        }
    }

    fn first_rate(&self, system: System) -> u32 {
        let place = self.systems.iter().position(|other| *other == system).unwrap_or(0);
        self.peak_from[place.min(self.peak_from.len() - 1)]
    }
}

/// Failures go into the results too.
pub async fn compare(setup: Setup, round_trips: RoundTrips, settings: &Settings, results: &mut Results) {
    for &system in &settings.systems {
        results.begin(&name(&setup), system);
        let outcome = match system {
            System::Regent => Box::pin(regent::measure(setup, round_trips, settings, results)).await,
            System::Pglogical if setup == Setup::Hub => {
                results.say("is measured only as a mesh");
                continue;
            }
            System::Pglogical => Box::pin(pglogical::measure(setup, round_trips, settings, results)).await,
        };
        results.conclude("run", outcome);
    }
}

/// As on the command line.
fn name(value: &impl ValueEnum) -> String {
    value.to_possible_value().unwrap_or_default().get_name().to_owned()
}
