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

#[cfg(test)]
mod tests {
    use super::*;

    fn agent(certificate: &str, node: u64, network: &str, memory: &str) -> Config {
        let text = format!(
            r#"tls_cert = "/etc/regent/agent.pem"
            nodes = [{{ id = {node} }}]
            postgres = {{ networks = ["{network}"], parameters = {{ work_mem = "{memory}" }} }}"#
        );
        let files = [("agent.toml", &*text), ("agent.pem", certificate), ("proxy.password", "secret")];
        Config::new(Program::Postgres, &files.map(|(name, text)| (name.to_owned(), text.to_owned())).into())
            .unwrap()
    }

    #[test]
    fn a_pod_that_waits_for_its_turn_gets_certificates_members_and_further_networks() {
        let newer = agent("new", 1001, "192.0.2.0/24", "8MB");
        let files = agent("old", 1, "198.51.100.0/24", "4MB").refreshed(&newer).files();
        assert_eq!(files.keys().collect::<Vec<_>>(), ["agent.pem", "agent.toml", MEMBERS]);
        assert_eq!(files["agent.pem"], "new");
        for expected in ["id = 1001", r#"["198.51.100.0/24", "192.0.2.0/24"]"#, "4MB"] {
            assert!(files["agent.toml"].contains(expected), "{expected} is not in {}", files["agent.toml"]);
        }
    }

    #[test]
    fn only_settings_need_a_new_pod() {
        let settings = agent("old", 1, "192.0.2.0/24", "4MB").settings();
        assert_eq!(agent("new", 1001, "192.0.2.0/24", "4MB").settings(), settings);
        assert_ne!(agent("old", 1, "192.0.2.0/24", "8MB").settings(), settings);
    }
}
