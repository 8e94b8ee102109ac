//! The PostgreSQL parameters that all instances of the group share, as this agent last heard of them.
//!
//! They are also kept on disk. An agent that starts while it reaches no node must not take them away from its
//! PostgreSQL.

use crate::configuration::config::ConfigError;
use crate::postgres::Settings;
use crate::{Config, store, with_causes};
use regent_core::ids::Revision;
use regent_core::log::state::Group;
use regent_core::postgres::setup::SharedParameters;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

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

impl GroupParameters {
    pub fn of(group: &Group) -> GroupParameters {
        let (since, values) = (group.parameters_since, group.parameters.clone());
        let waits = group.terms.mode.confirms_each_commit();
        GroupParameters { since, values, refused: BTreeMap::new(), waits, paused: group.paused.is_some() }
    }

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
        store::replace(state_dir, &file(state_dir), &serde_json::to_vec(self)?)
    }

    /// The settings of the configuration, with the parameters of the group that it does not set itself.
    pub fn added_to(&self, config: &Config) -> Result<Settings, ConfigError> {
        let mut settings = config.server()?;
        let accepted = self.values.iter().filter(|(name, _)| !self.refused.contains_key(*name));
        for (name, value) in accepted {
            if settings.parameter(name).is_none() {
                settings.parameters.insert(name.clone(), value.clone());
            }
        }
        Ok(settings)
    }

    /// What the nodes are told. `altered` are the parameters that ALTER SYSTEM has changed here.
    pub fn report(&self, config: &Config, altered: &[String]) -> SharedParameters {
        let own = |name: &str, value: &str| {
            let mut filed = config.postgres.parameters.iter();
            let filed = filed.find(|(own, _)| own.eq_ignore_ascii_case(name));
            filed.is_some_and(|(_, own)| own != value) || altered.iter().any(|altered| altered == name)
        };
        let own = self.values.iter().filter(|(name, value)| own(name, value)).map(|(name, _)| name.clone());
        SharedParameters { since: self.since, refused: self.refused.clone(), own: own.collect() }
    }
}

fn file(state_dir: &Path) -> PathBuf {
    state_dir.join("parameters.json")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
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
    }
}
