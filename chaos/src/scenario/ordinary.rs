//! Reads files with actions, and with scenarios of ordinary days.
//!
//! ```toml
//! [[scenario]]
//! name = "socket-asks-for-password"
//! what = "The first line of pg_hba.conf asks for a password on the socket"
//! event = "none"
//! [[scenario.action]]
//! what = "socket-asks-for-password"
//! ```

use serde::Deserialize;

use super::action::{Action, ActionEntry, catalogue, regions};
use super::day::{Day, DayEvent, setting};
use super::{Class, NoScenarios, Scenario, Setting, Wrong};

/// What a file has.
pub struct OrdinaryFile {
    pub actions: Vec<Action>,
    pub scenarios: Vec<Scenario>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    action: Vec<ActionEntry>,
    #[serde(default)]
    scenario: Vec<DayEntry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DayEntry {
    name: String,
    what: String,
    #[serde(default)]
    ci: bool,
    mode: Option<String>,
    #[serde(default)]
    adopted: bool,
    event: String,
    #[serde(default)]
    action: Vec<Named>,
}

/// An action of a scenario, by its name.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Named {
    what: String,
    /// Another place than the usual one of the action.
    #[serde(rename = "where")]
    place: Option<String>,
}

pub fn read(text: &str) -> Result<OrdinaryFile, NoScenarios> {
    // Editors on Windows add a mark and other line ends, which the shell would take for parts of a command.
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    let class = Class::Ordinary;
    let file: File = toml::from_str(&text).map_err(|source| NoScenarios::Text { class, source })?;
    let actions: Vec<Action> = file.action.into_iter().map(ActionEntry::action).collect::<Result<_, _>>()?;
    for (index, Action { name, .. }) in actions.iter().enumerate() {
        if actions[..index].iter().any(|earlier| earlier.name == *name) {
            let wrong = Wrong::new("a name that the file has once", name.as_str());
            return Err(NoScenarios::Action { name: name.clone(), key: "name", wrong });
        }
    }
    let known = if file.scenario.is_empty() { Vec::new() } else { catalogue()? };
    let known: Vec<Action> = actions.iter().chain(&known).cloned().collect();
    let scenarios = file.scenario.into_iter().map(|entry| entry.scenario(&known));
    Ok(OrdinaryFile { scenarios: scenarios.collect::<Result<_, _>>()?, actions })
}

impl DayEntry {
    fn scenario(self, known: &[Action]) -> Result<Scenario, NoScenarios> {
        let wrong = |key: &str| {
            let (name, key) = (self.name.clone(), key.to_owned());
            move |wrong| NoScenarios::Value { name, key, wrong }
        };
        let event: DayEvent = self.event.parse().map_err(wrong("event"))?;
        let mode = super::parse::mode(self.mode.as_deref()).map_err(wrong("mode"))?;
        let mut actions = Vec::new();
        for (named, number) in self.action.iter().zip(1..) {
            let key = |key: &str| format!("action {number}, {key}");
            let mut action = named.find(known).map_err(wrong(&key("what")))?;
            if let Some(place) = &named.place {
                action.place = regions(place).map_err(wrong(&key("where")))?;
            }
            actions.push(action);
        }
        let day = Day { actions, parameter: None, event };
        let DayEntry { name, what, ci, adopted, .. } = self;
        Ok(Scenario { name, what, ci, ..day.scenario(Setting { mode, adopted, ..setting() }) })
    }
}

impl Named {
    fn find(&self, known: &[Action]) -> Result<Action, Wrong> {
        let found = known.iter().find(|action| action.name == self.what);
        found.cloned().ok_or_else(|| {
            let names: Vec<&str> = known.iter().map(|action| action.name.as_str()).collect();
            Wrong::new(format!("one of {}", names.join(", ")), &*self.what)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "[[action]]\nname = \"own\"\nwhere = \"heir\"\nrun = \"true\"\n[[scenario]]\nname = \"a\"\n\
        what = \"An action\"\nevent = \"region-lost\"\n[[scenario.action]]\nwhat = \"own\"\nwhere = \"home\"\n";

    #[test]
    fn a_scenario_names_actions_and_may_move_them() {
        let file = read(GOOD).unwrap();
        let day = file.scenarios[0].day.as_ref().unwrap();
        assert_eq!((day.event, day.actions[0].place.to_string()), (DayEvent::RegionLost, "home".to_owned()));
        assert_eq!(file.actions[0].place.to_string(), "heir");
    }

    #[test]
    fn a_wrong_scenario_is_refused_with_name_expected_and_got() {
        for (from, to, expected) in [
            ("region-lost", "region-los", "scenario a, event: expected one of region-lost, switchover"),
            ("what = \"own\"", "what = \"won\"", "scenario a, action 1, what: expected one of own, "),
            ("\"home\"", "\"mars\"", "scenario a, action 1, where: expected one of home"),
            ("event", "mode = \"fast\"\nevent", "scenario a, mode: expected async"),
        ] {
            let refused = read(&GOOD.replace(from, to)).map(|_| ()).unwrap_err().to_string();
            assert!(refused.contains(expected), "{refused}");
        }
    }
}
