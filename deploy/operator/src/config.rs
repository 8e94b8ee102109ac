//! The files of one pod. Certificates, the lists of members and further networks reach it at once, and all else only in
//! its turn. A new host needs those before the others can spare a pod.

use crate::spec::{Program, digest};
use crate::state::Files;
use anyhow::Context;
use toml::Table;

/// The file with the digest of the lists, by which a reload sees that they have arrived.
pub const MEMBERS: &str = "members";
const LISTS: [&str; 2] = ["nodes", "peers"];

#[derive(Clone)]
pub struct Config {
    file: String,
    keys: Table,
    /// Certificates and their keys.
    credentials: Files,
    others: Files,
}

impl Config {
    /// Takes from a host's files those that the program's configuration names, so no pod gets another's secrets.
    pub fn new(program: Program, files: &Files) -> anyhow::Result<Config> {
        let file = format!("{}.toml", program.table());
        let text = files.get(&file).with_context(|| format!("{file} is missing"))?;
        let keys = text.parse().with_context(|| format!("cannot read {file}"))?;
        let mut named = files.clone();
        named.retain(|name, _| text.contains(&format!("\"/etc/regent/{name}\"")));
        let (credentials, others) =
            named.into_iter().partition(|(name, _)| name.ends_with(".pem") || name.ends_with(".key"));
        Ok(Config { file, keys, credentials, others })
    }

    /// The digest of what needs a new pod.
    pub fn settings(&self) -> String {
        let mut keys = self.keys.clone();
        keys.retain(|key, _| !LISTS.contains(&key));
        digest(&(keys, &self.others))
    }

    /// The digest of what needs a reload.
    pub fn members(&self) -> String {
        digest(&(LISTS.map(|key| self.keys.get(key)), networks(&mut self.keys.clone())))
    }

    /// These settings, with the certificates and the lists of a newer configuration.
    pub fn refreshed(mut self, newer: &Config) -> Config {
        self.keys
            .extend(LISTS.iter().filter_map(|key| Some(((*key).to_owned(), newer.keys.get(*key)?.clone()))));
        if let (Some(own), Some(more)) = (networks(&mut self.keys), networks(&mut newer.keys.clone())) {
            more.retain(|network| !own.contains(network));
            own.append(more);
        }
        for (name, text) in &mut self.credentials {
            if let Some(renewed) = newer.credentials.get(name) {
                text.clone_from(renewed);
            }
        }
        self
    }

    pub fn files(&self) -> Files {
        let own = [(self.file.clone(), self.keys.to_string()), (MEMBERS.to_owned(), self.members())];
        self.credentials.clone().into_iter().chain(self.others.clone()).chain(own).collect()
    }
}

/// Those of an agent or a proxy.
fn networks(keys: &mut Table) -> Option<&mut Vec<toml::Value>> {
    let table = if keys.contains_key("postgres") { keys.get_mut("postgres")?.as_table_mut()? } else { keys };
    table.get_mut("networks")?.as_array_mut()
}
