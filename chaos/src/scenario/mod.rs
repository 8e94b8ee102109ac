//! Scenarios as data: the faults of a cluster, their places and times, and what must hold. They are files in
//! `chaos/scenarios`, one for each class, and part of the program.
//!
//! Nothing here runs anything. A scenario knows no process, no address and no clock, and its places are
//! roles.

pub mod action;
pub mod day;
pub mod fault;
pub mod ordinary;
mod parse;
pub mod place;
pub mod random;
mod wrong;

use std::fmt::{self, Display};
use std::time::Duration;

use regent_core::log::replication::{Mode, Policy};
use serde::Deserialize;

use day::Day;
use fault::Fault;
use place::Place;
pub use wrong::{NoScenarios, Wrong};

use crate::cluster::topology::RoundTrips;
use crate::wan::terms::Change;

/// What the faults of a scenario affect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    Calm,
    Process,
    Clock,
    Network,
    Disk,
    Postgres,
    Coordinator,
    Resources,
    Interface,
    Sharp,
    /// People act on the servers, and no expected result is written down.
    Ordinary,
}

#[derive(Clone, Debug)]
pub struct Scenario {
    pub name: String,
    pub class: Class,
    /// The scenario in one sentence.
    pub what: String,
    /// Whether every change is tested with it.
    pub ci: bool,
    pub setting: Setting,
    /// The clients beside the writers of every region.
    pub clients: Vec<Client>,
    /// How long clients write after the start of the schedule, if no fault takes longer.
    pub lasts: Duration,
    /// Whether each fault happens when it is planned. Otherwise chance delays it a little.
    pub exact: bool,
    /// Whether the faults are random. Such a fault may find no target.
    pub by_chance: bool,
    /// The faults, in the order of time.
    pub schedule: Vec<Planned>,
    /// How often the primary must move, and how often it may move.
    pub promotions: Promotions,
    /// How long it may take until the cluster is whole after every fault is over.
    pub heals_within: Duration,
    /// The longest time that no client at all may be acknowledged, if there is a limit.
    pub gap_within: Option<Duration>,
    /// For an ordinary day: what happens instead of the schedule.
    pub day: Option<Day>,
}

/// Clients beside the writers of every region, which are always there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Client {
    /// A client at home that knows only the server there, and continues to write to it in any case.
    Stubborn,
    /// A session at home and one elsewhere. They are open before the first fault, and commit every 50 ms
    /// until they end.
    OpenSessions,
    /// A client at home that asks for a large result and never reads it.
    NeverReads,
    /// Clients of the causal and the eventual port, with their proxies. It is not among the default clients.
    Proxied,
}

impl Client {
    pub const ALL: [Client; 3] = [Client::Stubborn, Client::OpenSessions, Client::NeverReads];
}

/// The properties of a cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct Setting {
    /// The number of regions with a PostgreSQL; they are the first ones.
    pub instances: usize,
    /// The number of regions, and the distances between them.
    pub round_trips: RoundTrips,
    /// How long a promise lasts, if not the default. It must be longer than the longest round trip, or there
    /// is no primary.
    pub ttl: Option<Duration>,
    pub mode: Mode,
    /// Without it, that of a new group in this mode.
    pub policy: Option<Policy>,
    /// The terms of every link without faults, beside its delay.
    pub links: Change,
    /// Whether every process runs under the shim of its region.
    pub shim: bool,
    /// Whether each region has a disk of its own for everything that must not be forgotten.
    pub disks: bool,
    /// Whether the first primary is a server with Debian's defaults that Regent has adopted.
    pub adopted: bool,
    /// Whether the servers archive their WAL.
    pub archives: bool,
}

impl Default for Setting {
    fn default() -> Setting {
        Setting {
            instances: 3,
            round_trips: RoundTrips::USUAL,
            ttl: None,
            mode: Mode::Async,
            policy: None,
            links: Change::default(),
            shim: false,
            disks: false,
            adopted: false,
            archives: false,
        }
    }
}

impl Setting {
    pub fn regions(&self) -> usize {
        self.round_trips.regions()
    }
}

/// One fault of a schedule.
#[derive(Clone, Debug, PartialEq)]
pub struct Planned {
    pub begins: Begins,
    pub fault: Fault,
    pub place: Place,
    pub ends: Ends,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Begins {
    /// This long after the start of the schedule, when all clients write.
    At(Duration),
    /// This long after another instance than before has acknowledged a write.
    AfterPromotion(Duration),
}

impl Begins {
    /// The time after the event for which it waits.
    pub fn after(self) -> Duration {
        match self {
            Begins::At(time) | Begins::AfterPromotion(time) => time,
        }
    }

    /// Whether it should have begun by now. `promoted` is when another instance acknowledged a write.
    pub fn is_due(self, now: Duration, promoted: Option<Duration>) -> bool {
        match self {
            Begins::At(time) => time <= now,
            Begins::AfterPromotion(time) => promoted.is_some_and(|promoted| promoted + time <= now),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ends {
    /// It does not last.
    AtOnce,
    After(Duration),
    /// This long after another instance has acknowledged a write.
    AfterPromotion(Duration),
}

/// How often the primary moves without a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Promotions {
    pub least: u32,
    pub most: u32,
}

impl Promotions {
    pub fn allow(&self, number: u32) -> bool {
        (self.least..=self.most).contains(&number)
    }
}

impl Display for Promotions {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        match (self.least, self.most) {
            (0, u32::MAX) => f.write_str("any"),
            (least, most) if least == most => write!(f, "{least}"),
            (0, most) => write!(f, "at most {most}"),
            (least, most) => write!(f, "{least} to {most}"),
        }
    }
}

impl Class {
    /// Each class, with its name and its file.
    pub const ALL: [(Class, &str, &str); 11] = [
        (Class::Calm, "calm", include_str!("../../scenarios/calm.toml")),
        (Class::Process, "process", include_str!("../../scenarios/process.toml")),
        (Class::Clock, "clock", include_str!("../../scenarios/clock.toml")),
        (Class::Network, "network", include_str!("../../scenarios/network.toml")),
        (Class::Disk, "disk", include_str!("../../scenarios/disk.toml")),
        (Class::Postgres, "postgres", include_str!("../../scenarios/postgres.toml")),
        (Class::Coordinator, "coordinator", include_str!("../../scenarios/coordinator.toml")),
        (Class::Resources, "resources", include_str!("../../scenarios/resources.toml")),
        (Class::Interface, "interface", include_str!("../../scenarios/interface.toml")),
        (Class::Sharp, "sharp", include_str!("../../scenarios/sharp.toml")),
        (Class::Ordinary, "ordinary", include_str!("../../scenarios/ordinary.toml")),
    ];
}

impl Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        let found = Class::ALL.iter().find(|(class, ..)| class == self);
        f.pad(found.map_or("", |(_, name, _)| name))
    }
}

impl Scenario {
    /// Whether one of its faults needs this.
    pub fn needs(&self, what: fault::Needs) -> bool {
        let mut actions = self.day.iter().flat_map(|day| &day.actions);
        self.schedule.iter().any(|planned| planned.fault.row().needs == what)
            || (what == fault::Needs::Shim && actions.any(action::Action::slows_disk))
    }

    /// Multiplies every planned time by `times`.
    pub fn stretched(mut self, times: u32) -> Scenario {
        self.lasts *= times;
        for Planned { begins, ends, .. } in &mut self.schedule {
            match begins {
                Begins::At(time) | Begins::AfterPromotion(time) => *time *= times,
            }
            match ends {
                Ends::After(time) | Ends::AfterPromotion(time) => *time *= times,
                Ends::AtOnce => {}
            }
        }
        self
    }

    /// When the last fault begins or, if that is known, ends. This is at least [`Scenario::lasts`].
    pub fn planned_for(&self) -> Duration {
        let end = |planned: &Planned| match planned.ends {
            Ends::After(time) | Ends::AfterPromotion(time) => planned.begins.after() + time,
            Ends::AtOnce => planned.begins.after(),
        };
        self.schedule.iter().map(end).max().unwrap_or_default().max(self.lasts)
    }
}

/// The scenarios of this program, by class.
pub fn all() -> Result<Vec<Scenario>, NoScenarios> {
    let mut found = Vec::new();
    for (class, _, text) in Class::ALL {
        let scenarios = match class {
            Class::Ordinary => ordinary::read(text)?.scenarios,
            _ => parse::file(class, text)?,
        };
        found.extend(scenarios);
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::fault::Needs;
    use super::*;

    #[test]
    fn every_file_is_well_formed_and_every_name_is_there_once() {
        let all = all().unwrap_or_else(|wrong| panic!("{wrong}"));
        let names: BTreeSet<&str> = all.iter().map(|scenario| scenario.name.as_str()).collect();
        assert_eq!(names.len(), all.len());
    }

    /// Otherwise its faults could not be made there.
    #[test]
    fn a_cluster_has_what_the_faults_of_its_scenario_need() {
        for one in all().unwrap_or_else(|wrong| panic!("{wrong}")) {
            let has = (one.setting.disks, one.setting.shim);
            assert_eq!(has, (one.needs(Needs::Disk), one.needs(Needs::Shim)), "{}", one.name);
        }
    }

    /// Without a fault that concerns it, the primary stays.
    #[test]
    fn calm_scenarios_allow_no_promotion() {
        let all = all().unwrap_or_else(|wrong| panic!("{wrong}"));
        for calm in all.iter().filter(|scenario| scenario.class == Class::Calm) {
            assert_eq!(calm.promotions.most, 0, "{}", calm.name);
        }
    }
}
