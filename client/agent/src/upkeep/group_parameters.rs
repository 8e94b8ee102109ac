//! The PostgreSQL parameters that all instances of the group share, as this agent last heard of them.
//!
//! They come with the streams of the witnesses. A released node leaves them out there, and then the status tells them.
//!
//! They are also kept on disk. An agent that starts while it reaches no node must not take them away from its
//! PostgreSQL.

use crate::configuration::config::ConfigError;
use crate::postgres::{Settings, items};
use crate::{Config, with_causes};
use regent_core::ids::Revision;
use regent_core::log::state::Group;
use regent_core::postgres::service::LIBRARIES;
use regent_core::postgres::setup::SharedParameters;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::watch;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GroupParameters {
    /// The revision at which the group last changed them.
    pub since: Revision,
    /// The names are in lower case.
    pub values: BTreeMap<String, String>,
    /// Those that this PostgreSQL refuses, each with its reason. It goes on without them.
    pub refused: BTreeMap<String, String>,
    /// Whether every commit waits for standbys, by the mode of the group.
    #[serde(skip)]
    pub waits: bool,
    /// Whether the group is paused. Then the configuration of PostgreSQL stays as it is.
    #[serde(skip)]
    pub paused: bool,
}

/// Passes on the parameters of the newest state of the log, wherever that comes from.
#[derive(Clone)]
pub(crate) struct ParameterSource {
    parameters: watch::Sender<GroupParameters>,
    revision: Arc<AtomicU64>,
}

impl ParameterSource {
    pub fn new(saved: GroupParameters) -> (ParameterSource, watch::Receiver<GroupParameters>) {
        let (parameters, changes) = watch::channel(saved);
        (ParameterSource { parameters, revision: Arc::default() }, changes)
    }

    /// Takes the group as a witness has sent it. The first one to answer may be behind the saved parameters.
    pub fn hear_witness(&self, group: Option<&Group>) {
        let since = self.parameters.borrow().since;
        if let Some(group) = group.filter(|group| group.shows_parameters() && group.revision >= since) {
            self.hear(group);
        }
    }

    /// Takes the group with all its parameters.
    pub fn hear(&self, group: &Group) {
        self.parameters.send_if_modified(|last| {
            if self.revision.fetch_max(group.revision.0, Ordering::Relaxed) >= group.revision.0 {
                return false;
            }
            let (since, paused) = (group.parameters_since, group.paused.is_some());
            let waits = group.terms.mode.confirms_each_commit();
            let is_changed = (last.since, last.paused, last.waits) != (since, paused, waits);
            if is_changed {
                let values = group.parameters.clone();
                *last = GroupParameters { since, values, refused: BTreeMap::new(), waits, paused };
            }
            is_changed
        });
    }
}

impl GroupParameters {
    /// The last ones that were saved. Without a file that can be read there are none, until a node tells
    /// them.
    pub fn load(state_dir: &Path) -> GroupParameters {
        let path = file(state_dir);
        let read = std::fs::read(&path).and_then(|text| Ok(serde_json::from_slice(&text)?));
        read.unwrap_or_else(|error: io::Error| {
            if error.kind() != ErrorKind::NotFound {
                tracing::warn!("{} cannot be read: {}", path.display(), with_causes(&error));
            }
            GroupParameters::default()
        })
    }

    pub fn save(&self, state_dir: &Path) -> io::Result<()> {
        regent_runtime::file::replace(&file(state_dir), &serde_json::to_vec(self)?)
    }

    /// The settings of the configuration, with the parameters of the group that it does not set itself. The
    /// preloaded libraries of both are loaded.
    pub fn added_to(&self, config: &Config) -> Result<Settings, ConfigError> {
        let mut settings = config.server()?;
        let accepted = self.values.iter().filter(|(name, _)| !self.refused.contains_key(*name));
        for (name, value) in accepted {
            match settings.parameters.iter_mut().find(|(own, _)| own.eq_ignore_ascii_case(name)) {
                Some((_, own)) if name == LIBRARIES => *own = merged_libraries(own, value),
                Some(_) => {}
                None => drop(settings.parameters.insert(name.clone(), value.clone())),
            }
        }
        // Bounds what the loss of all hosts costs a quiet database.
        if config.backup.is_some() && settings.parameter("archive_timeout").is_none() {
            settings.parameters.insert("archive_timeout".to_owned(), "60".to_owned());
        }
        Ok(settings)
    }

    /// The group's preloaded libraries, as the only parameter.
    pub fn libraries(&self) -> BTreeMap<String, String> {
        self.values.get(LIBRARIES).map(|list| (LIBRARIES.to_owned(), list.clone())).into_iter().collect()
    }

    /// What the nodes are told. `altered` are the parameters that ALTER SYSTEM has changed here.
    pub fn report(&self, config: &Config, altered: &[String]) -> SharedParameters {
        let own = |name: &str, value: &str| {
            let mut filed = config.postgres.parameters.iter();
            let filed = filed.find(|(own, _)| own.eq_ignore_ascii_case(name));
            filed.is_some_and(|(_, own)| own != value && name != LIBRARIES)
                || altered.iter().any(|altered| altered == name)
        };
        let own = self.values.iter().filter(|(name, value)| own(name, value)).map(|(name, _)| name.clone());
        SharedParameters { since: self.since, refused: self.refused.clone(), own: own.collect() }
    }
}

fn merged_libraries(own: &str, of_group: &str) -> String {
    let added = items(of_group).filter(|library| items(own).all(|other| other != *library));
    let mut all: Vec<&str> = items(own).chain(added).collect();
    // It refuses to be loaded after any other.
    all.sort_by_key(|library| *library != "citus");
    all.join(",")
}

fn file(state_dir: &Path) -> PathBuf {
    state_dir.join("parameters.json")
}

#[cfg(test)]
mod tests {
    use super::*;
    use regent_core::ids::{GroupName, NodeId};
    use regent_core::log::command::{Command, Node, Terms};
    use regent_core::log::state::State;

    fn pairs(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    /// The group after each of these values of `jit`.
    fn groups(values: [Option<&str>; 3]) -> [Group; 3] {
        let (mut state, group) = (State::new("demo"), GroupName::new("orders").unwrap());
        let node = Node { region: "east".parse().unwrap(), address: "n:1".into() };
        state.apply(&Command::SetNode { id: NodeId(1), node }).unwrap();
        let (terms, electorate) = (Terms::default(), [NodeId(1)].into());
        state.apply(&Command::CreateGroup { group: group.clone(), terms, electorate, first: None }).unwrap();
        values.map(|value| {
            let since = state.groups[&group].parameters_since;
            let changes = [("jit".to_owned(), value.map(str::to_owned))].into();
            state.apply(&Command::SetParameters { group: group.clone(), since, changes }).unwrap();
            state.groups[&group].clone()
        })
    }

    #[test]
    fn the_newest_ones_count_and_a_released_node_takes_none_away() {
        let [off, on, removed] = groups([Some("off"), Some("on"), None]);
        let (source, heard) = ParameterSource::new(GroupParameters::default());
        source.hear_witness(Some(&off));
        source.hear_witness(Some(&Group { parameters: BTreeMap::new(), ..on.clone() }));
        assert_eq!(heard.borrow().values, pairs(&[("jit", "off")]), "a released node has left them out");
        source.hear(&on);
        source.hear_witness(Some(&off));
        assert_eq!(heard.borrow().values, pairs(&[("jit", "on")]), "the witness is behind the status");
        let (restarted, saved) = ParameterSource::new(heard.borrow().clone());
        restarted.hear_witness(Some(&off));
        assert_eq!(saved.borrow().values, pairs(&[("jit", "on")]), "the witness is behind the saved ones");
        source.hear(&removed);
        assert_eq!(heard.borrow().values, pairs(&[]));
    }

    #[test]
    fn they_come_back_from_disk_and_a_value_of_the_instance_wins() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("agent.toml");
        let text = "cluster = \"demo\"\ngroup = \"orders\"\ninstance = \"a\"\nregion = \"east\"\n\
            state_dir = \"/nowhere\"\nnodes = [{ id = 1, address = \"127.0.0.1:1\" }]\n[postgres]\n\
            data_dir = \"/nowhere/data\"\nlisten_address = \"127.0.0.1\"\nport = 5432\n\
            parameters = { Work_Mem = \"8MB\", random_page_cost = 1.1 }\n";
        std::fs::write(&file, text).unwrap();
        let config = Config::load(&file).unwrap();

        assert_eq!(GroupParameters::load(dir.path()), GroupParameters::default());
        let group = GroupParameters {
            since: Revision(7),
            values: pairs(&[("jit", "off"), ("random_page_cost", "1.1"), ("work_mem", "4MB"), ("x", "1")]),
            refused: pairs(&[("x", "there is no x")]),
            waits: false,
            paused: false,
        };
        group.save(dir.path()).unwrap();
        assert_eq!(GroupParameters::load(dir.path()), group);
        let settings = group.added_to(&config).unwrap();
        let expected = pairs(&[("Work_Mem", "8MB"), ("jit", "off"), ("random_page_cost", "1.1")]);
        assert_eq!(settings.parameters, expected);
        let report = group.report(&config, &["jit".to_owned()]);
        assert_eq!((report.since, report.own), (Revision(7), vec!["jit".to_owned(), "work_mem".to_owned()]));
        assert_eq!(report.refused, group.refused);

        let own = "Shared_Preload_Libraries";
        std::fs::write(&file, text.replace("Work_Mem = \"8MB\"", &format!("{own} = 'a, b'"))).unwrap();
        let config = Config::load(&file).unwrap();
        let mut group = GroupParameters { values: pairs(&[(LIBRARIES, "citus,c,a")]), ..group };
        assert_eq!(group.added_to(&config).unwrap().parameter(own), Some("citus,a,b,c"));
        assert!(group.report(&config, &[]).own.is_empty());
        group.refused = pairs(&[(LIBRARIES, "there is no c")]);
        assert_eq!(group.added_to(&config).unwrap().parameter(own), Some("a, b"));
    }
}
