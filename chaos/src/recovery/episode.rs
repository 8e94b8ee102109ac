//! Episodes, and everything that their seeds decide.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use anyhow::Context;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use crate::cluster::faults::Kind;

const FAULTS: [Kind; 6] =
    [Kind::KillRegion, Kind::KillAgent, Kind::KillNode, Kind::KillPostgres, Kind::FreezeRegion, Kind::Cut];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Command {
    Restore,
    Reinit,
    Failover,
    Rejoin,
}

impl Command {
    pub const ALL: [Command; 4] = [Command::Restore, Command::Reinit, Command::Failover, Command::Rejoin];

    pub fn name(self) -> &'static str {
        match self {
            Command::Restore => "restore",
            Command::Reinit => "reinit",
            Command::Failover => "failover",
            Command::Rejoin => "rejoin",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Goal {
    /// A fault in the primary's region, without a command.
    Fault,
    Complete(Command),
    Interrupt(Command),
}

impl Goal {
    pub fn all() -> impl Iterator<Item = Goal> {
        [Goal::Fault]
            .into_iter()
            .chain(Command::ALL.map(Goal::Complete))
            .chain(Command::ALL.map(Goal::Interrupt))
    }
}

impl fmt::Display for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Goal::Fault => f.write_str("fault"),
            Goal::Complete(command) => f.write_str(command.name()),
            Goal::Interrupt(command) => write!(f, "{}-interrupted", command.name()),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Episode {
    pub goal: Goal,
    pub seed: u16,
}

/// Every goal once, in a random order. Consecutive rounds interrupt a restore or reinit in different ways.
pub fn round(number: usize, chance: &mut StdRng) -> Vec<Episode> {
    let mut episodes: Vec<Episode> = Goal::all()
        .map(|goal| Episode { goal, seed: 5 * chance.random_range(0..10_000_u16) + (number % 5) as u16 })
        .collect();
    episodes.shuffle(chance);
    episodes
}

/// What happens to a running command. If it still runs afterwards, it is killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interruption {
    Kill,
    Cancel,
    Fault,
    /// All regions but one are lost.
    Disaster,
}

/// Why a failover is forced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disaster {
    /// All regions but one lose power.
    Outage,
    /// One region is cut off, and the other side keeps writing.
    Partition,
    /// Likewise, and then the primary's PostgreSQL crashes. The other side may begin a timeline of its own.
    PartitionAndCrash,
}

/// The choices of an episode. Each goal uses some of them.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub goal: Goal,
    pub interruption: Interruption,
    /// When the interruption comes, as a fraction of the command's usual duration.
    pub moment: f64,
    pub fault: Kind,
    pub disaster: Disaster,
    /// How long a fault lasts, and how long the operator takes to react.
    pub pause: Duration,
    /// The instance that is restored or reinitialized, or that survives.
    pub subject: Pick,
    /// The region of the fault, or that which survives a disaster during a restore.
    pub bystander: Pick,
    pub has_target_time: bool,
    /// Whether lost regions return before an interrupted failover is finished.
    pub is_back_early: bool,
    /// Whether a failover in two regions replaces only the primary, while all nodes run.
    pub has_majority: bool,
}

/// A choice among candidates that are known only later.
#[derive(Clone, Copy, Debug)]
pub struct Pick(u16);

impl Pick {
    pub fn among<T: Copy>(self, candidates: &[T]) -> T {
        candidates[usize::from(self.0) % candidates.len()]
    }
}

/// What may have moved the primary in an episode, apart from a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disturbance {
    None,
    /// It may have interrupted a rewind.
    SingleFault,
    Other,
}

impl Plan {
    pub fn disturbance(&self) -> Disturbance {
        match self.interruption {
            _ if !self.has_fault() => Disturbance::None,
            Interruption::Fault => Disturbance::SingleFault,
            _ => Disturbance::Other,
        }
    }

    /// Whether anything happens that justifies a failover.
    fn has_fault(&self) -> bool {
        match self.goal {
            Goal::Complete(Command::Restore | Command::Reinit) => false,
            Goal::Interrupt(Command::Restore | Command::Reinit) => {
                matches!(self.interruption, Interruption::Fault | Interruption::Disaster)
            }
            _ => true,
        }
    }
}

impl Episode {
    pub fn plan(self) -> Plan {
        use Interruption::{Cancel, Fault, Kill};
        let mut chance = StdRng::seed_from_u64(self.seed.into());
        let interruptions: &[Interruption] = match self.goal {
            Goal::Interrupt(Command::Restore | Command::Reinit) => {
                &[Interruption::Disaster, Fault, Cancel, Kill, Fault]
            }
            _ => &[Kill, Fault, Fault],
        };
        let disasters =
            [Disaster::Outage, Disaster::Outage, Disaster::Partition, Disaster::PartitionAndCrash];
        Plan {
            goal: self.goal,
            // By the seed itself, so that consecutive seeds cover all kinds.
            interruption: Pick(self.seed).among(interruptions),
            disaster: Pick(self.seed).among(&disasters),
            moment: chance.random_range(0.05..0.95),
            fault: Pick(chance.random()).among(&FAULTS),
            pause: Duration::from_millis(chance.random_range(2_000..4_000)),
            subject: Pick(chance.random()),
            bystander: Pick(chance.random()),
            has_target_time: chance.random(),
            is_back_early: chance.random(),
            has_majority: self.seed % 5 == 2,
        }
    }
}

impl fmt::Display for Episode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.goal, self.seed)
    }
}

impl FromStr for Episode {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Episode> {
        let (name, seed) = text.split_once(':').unwrap_or((text, "0"));
        let names: Vec<String> = Goal::all().map(|goal| goal.to_string()).collect();
        let goal = Goal::all().find(|goal| goal.to_string() == name);
        Ok(Episode {
            goal: goal.with_context(|| format!("expected one of {}", names.join(", ")))?,
            seed: seed.parse().context("expected a seed from 0 to 65535")?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_episode_can_be_chosen_again() {
        for episode in round(0, &mut StdRng::seed_from_u64(1)) {
            assert_eq!(episode.to_string().parse::<Episode>().unwrap(), episode);
        }
        for wrong in ["", "fault-interrupted", "restore:", "restore:65536"] {
            assert!(wrong.parse::<Episode>().is_err(), "{wrong}");
        }
    }
}
