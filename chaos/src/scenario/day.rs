//! Ordinary days: people act on the servers, and then one event happens.

use std::collections::BTreeSet;
use std::fmt::{self, Display};
use std::str::FromStr;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use regent_core::log::replication::Mode;
use serde::{Deserialize, Serialize};

use super::action::{Action, GENERATED, quoted};
use super::{Class, Promotions, Scenario, Setting, Wrong};
use crate::cluster::topology::RoundTrips;

/// How long it may take until everything is back.
pub const BACK_WITHIN: Duration = Duration::from_secs(90);
/// The most actions at a time.
const AT_ONCE: usize = 3;
/// Of so many successive seeds, the last ones have an adopted primary.
const BLOCK: u64 = 32;
const ADOPTED: u64 = 8;
/// A prime number. Successive seeds have actions and events that are this far from each other.
const STEP: u64 = 7919;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Day {
    pub actions: Vec<Action>,
    /// If this is set, some parameter of the server gets another value, chosen by this number. That is one more action
    /// as soon as the server can be asked for its parameters.
    pub parameter: Option<u64>,
    pub event: DayEvent,
}

/// What happens after the actions of people.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DayEvent {
    #[default]
    None,
    RegionLost,
    PostgresKilled,
    MachineRebooted,
    Switchover,
    Restart,
    Drain,
    AgentRestarted,
    /// A parameter of the group changes, with the restarts that it needs.
    Reconfigure,
}

impl DayEvent {
    pub const ALL: [(DayEvent, &str); 9] = [
        (DayEvent::RegionLost, "region-lost"),
        (DayEvent::Switchover, "switchover"),
        (DayEvent::None, "none"),
        (DayEvent::MachineRebooted, "machine-rebooted"),
        (DayEvent::Restart, "restart"),
        (DayEvent::PostgresKilled, "postgres-killed"),
        (DayEvent::Drain, "drain"),
        (DayEvent::AgentRestarted, "agent-restarted"),
        (DayEvent::Reconfigure, "reconfigure"),
    ];

    /// Whether its region is gone while the clients are observed.
    pub fn ends_region(self) -> bool {
        matches!(self, DayEvent::RegionLost | DayEvent::MachineRebooted)
    }
}

impl FromStr for DayEvent {
    type Err = Wrong;

    fn from_str(text: &str) -> Result<DayEvent, Wrong> {
        let found = DayEvent::ALL.iter().find(|(_, name)| *name == text);
        let names = DayEvent::ALL.map(|(_, name)| name).join(", ");
        found.map(|(event, _)| *event).ok_or_else(|| Wrong::new(format!("one of {names}"), text))
    }
}

impl Display for DayEvent {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        let found = DayEvent::ALL.iter().find(|(event, _)| event == self);
        f.pad(found.map_or("", |(_, name)| name))
    }
}

/// The longest round trip at which the rules can judge a day. A row in a new connection takes up to eight round
/// trips. After a change of primary, a refused attempt and a good one must fit into the second that the rules allow.
pub const LONGEST_ROUND_TRIP_MS: u64 = 40;

/// The cluster of an ordinary day. Its regions are near each other, because a day asks how long people wait for
/// Regent, and not for the network.
pub fn setting() -> Setting {
    let near = [10, 20, 20].map(Duration::from_millis);
    // The number of distances is that of the pairs of three regions.
    let round_trips = RoundTrips::of(3, &near).unwrap_or(RoundTrips::USUAL);
    Setting { round_trips, archives: true, ..Setting::default() }
}

/// What days are drawn from.
pub struct Choices {
    pub actions: Vec<Action>,
    /// Whether the generated action is one more.
    pub has_generated: bool,
    /// At least one.
    pub events: Vec<DayEvent>,
}

impl Choices {
    /// These actions with the generated one, and all events.
    pub fn all(actions: Vec<Action>) -> Choices {
        Choices { actions, has_generated: true, events: DayEvent::ALL.map(|(event, _)| event).to_vec() }
    }

    /// The number of actions. Without any, there is one that does nothing.
    fn count(&self) -> usize {
        (self.actions.len() + usize::from(self.has_generated)).max(1)
    }

    /// The first action, the event and the mode of a seed. When a pair is repeated, it has the other mode.
    fn pair(&self, seed: u64) -> (usize, DayEvent, Mode) {
        let events = self.events.len() as u64;
        let pairs = events * self.count() as u64;
        let (round, index) = (seed / pairs, seed % pairs);
        let mode = if round % 2 == index % 2 { Mode::Async } else { Mode::Sync { count: 1 } };
        let pair = index * STEP % pairs;
        ((pair / events) as usize, self.events[(pair % events) as usize], mode)
    }
}

/// The day of a seed. Successive seeds try every pair of an action and an event before they repeat one. Further
/// actions are random.
pub fn draw(choices: &Choices, seed: u64) -> Scenario {
    let mut chance = StdRng::seed_from_u64(seed);
    let (first, event, mode) = choices.pair(seed);
    let mut chosen = BTreeSet::from([first]);
    for _ in 1..chance.random_range(1..=AT_ONCE) {
        chosen.insert(chance.random_range(0..choices.count()));
    }
    let actions = chosen.iter().filter_map(|index| choices.actions.get(*index)).cloned().collect();
    let is_generated = choices.has_generated && chosen.contains(&choices.actions.len());
    let day = Day { actions, parameter: is_generated.then_some(seed), event };
    day.scenario(Setting { mode, adopted: seed % BLOCK >= BLOCK - ADOPTED, ..setting() })
}

impl Day {
    /// Adds to the setting what the actions need.
    pub fn scenario(self, mut setting: Setting) -> Scenario {
        setting.adopted |= self.actions.iter().any(|action| action.adopted);
        setting.shim = self.actions.iter().any(Action::slows_disk);
        Scenario {
            name: "ordinary".to_owned(),
            class: Class::Ordinary,
            what: self.words(),
            ci: false,
            setting,
            clients: Vec::new(),
            lasts: Duration::ZERO,
            exact: false,
            by_chance: false,
            schedule: Vec::new(),
            promotions: Promotions { least: 0, most: u32::MAX },
            heals_within: BACK_WITHIN,
            gap_within: None,
            day: Some(self),
        }
    }

    /// The actions and the event.
    pub fn words(&self) -> String {
        let names = self.actions.iter().map(|action| action.name.as_str());
        let parameter = self.parameter.map(|_| GENERATED);
        let names: Vec<&str> = names.chain(parameter).collect();
        match names.is_empty() {
            true => format!("no action; {}", self.event),
            false => format!("{}; {}", names.join(", "), self.event),
        }
    }

    /// The same day without each of its actions in turn.
    pub fn smaller(&self) -> Vec<Day> {
        let mut days = Vec::new();
        for index in 0..self.actions.len() {
            let mut day = self.clone();
            day.actions.remove(index);
            days.push(day);
        }
        days
    }

    /// The day as a scenario in a file, with actions that no file has yet.
    pub fn toml(&self, name: &str, setting: &Setting, known: &[Action]) -> String {
        let mut text = String::new();
        for action in self.actions.iter().filter(|action| !known.contains(action)) {
            text += &(action.toml() + "\n");
        }
        text += &format!(
            "[[scenario]]\nname = \"{name}\"\nwhat = {}\nmode = \"{}\"\nevent = \"{}\"\n",
            quoted(&self.words()),
            setting.mode,
            self.event
        );
        if setting.adopted {
            text += "adopted = true\n";
        }
        for action in &self.actions {
            text += &format!("[[scenario.action]]\nwhat = {}\n", quoted(&action.name));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::{action, ordinary};

    #[test]
    fn successive_seeds_try_every_pair_before_one_is_repeated() {
        let catalogue = action::catalogue().unwrap();
        for actions in [0, 1, catalogue.len()] {
            let choices = Choices::all(catalogue[..actions].to_vec());
            let pairs = ((actions + 1) * DayEvent::ALL.len()) as u64;
            for start in [0, 1000] {
                let seeds = start..start + pairs;
                let pair = |seed| choices.pair(seed);
                assert!(seeds.clone().all(|seed| pair(seed).2 != pair(seed + pairs).2), "the mode changes");
                let found: BTreeSet<_> =
                    seeds.map(pair).map(|(first, event, _)| (first, event as u8)).collect();
                assert_eq!(found.len() as u64, pairs, "{actions} actions and a step of {STEP}");
            }
        }
    }

    #[test]
    fn the_same_seed_draws_the_same_and_an_empty_catalogue_only_events() {
        let all = Choices::all(action::catalogue().unwrap());
        assert_eq!(format!("{:?}", draw(&all, 7)), format!("{:?}", draw(&all, 7)));
        let empty = Choices { has_generated: false, ..Choices::all(Vec::new()) };
        for seed in 0..20 {
            let day = draw(&empty, seed).day.unwrap();
            assert_eq!((day.actions.len(), day.parameter), (0, None));
        }
    }

    #[test]
    fn a_printed_day_is_read_as_the_same_day() {
        let catalogue = action::catalogue().unwrap();
        let mut own = catalogue[0].clone();
        own.name = "one-more".to_owned();
        let day = Day { actions: vec![catalogue[1].clone(), own], parameter: None, event: DayEvent::Drain };
        let setting = Setting { adopted: true, mode: Mode::Sync { count: 1 }, ..setting() };
        let text = day.toml("again", &setting, &catalogue);
        let read = ordinary::read(&text).unwrap();
        assert_eq!(read.scenarios[0].day.as_ref(), Some(&day), "{text}");
        assert_eq!(read.scenarios[0].setting, setting);
        assert_eq!(read.actions.len(), 1, "{text}");
    }

    #[test]
    fn a_smaller_day_lacks_one_action() {
        let catalogue = action::catalogue().unwrap();
        let day = Day { actions: catalogue[..2].to_vec(), parameter: None, event: DayEvent::None };
        let smaller: Vec<String> = day.smaller().iter().map(Day::words).collect();
        assert_eq!(smaller, [1, 0].map(|left| format!("{}; none", catalogue[left].name)));
    }
}
