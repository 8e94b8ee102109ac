//! The programs that have left the cluster file. They are recorded until the playbook has removed them, however often
//! the file is edited in between. Putting one back before that withdraws its removal.

use super::check::Check;
use super::cluster::{Cluster, Host, Program};
use super::{PRIVATE, invalid, read, write};
use crate::print::Failure;
use serde::{Deserialize, Serialize};
use std::path::Path;

const FILE: &str = "departures.json";

/// `deploy/ansible/regent_rollout/members.py` reads these fields.
#[derive(Serialize, Deserialize)]
pub struct Departure {
    pub host: String,
    pub address: String,
    program: String,
    /// Identifies the program.
    pub certificate: String,
    node: Option<u64>,
    group: Option<String>,
    instance: Option<String>,
    /// The playbook sets this before it removes the node, which cannot be undone.
    is_given_up: bool,
    /// The playbook sets this at the end.
    is_done: bool,
}

pub struct Departures(Vec<Departure>);

impl Departure {
    fn new(cluster: &Cluster, host: &Host, program: Program) -> Result<Departure, Failure> {
        let is_agent = program == Program::Agent;
        Ok(Departure {
            host: host.name().to_owned(),
            address: host.address.clone(),
            program: program.name().to_owned(),
            certificate: cluster.certificate(host, program).map_err(invalid)?,
            node: host.node.filter(|_| program == Program::Node),
            group: is_agent.then(|| cluster.group_of(host)),
            instance: is_agent.then(|| cluster.instance_on(host)),
            is_given_up: false,
            is_done: false,
        })
    }

    pub fn describe(&self) -> String {
        match (self.node, &self.instance) {
            (Some(id), _) => format!("node {id}"),
            (None, Some(instance)) => format!("instance {instance}"),
            (None, None) => format!("the {} of {}", self.program, self.host),
        }
    }
}

impl Departures {
    /// Those of earlier runs, and what `previous` has beyond `cluster`.
    pub fn find(dir: &Path, cluster: &Cluster, previous: Option<&Cluster>) -> Result<Departures, Failure> {
        let path = dir.join(FILE);
        let text = if path.exists() { read(&path)? } else { "[]".to_owned() };
        let mut all: Vec<Departure> = serde_json::from_str(&text).map_err(|error| {
            invalid(format!("{} is damaged: {error}. Restore it from your backup", path.display()))
        })?;
        if let Some(previous) = previous {
            for (host, program) in programs(previous) {
                let departure = Departure::new(previous, host, program)?;
                if all.iter().all(|other| other.certificate != departure.certificate) {
                    all.push(departure);
                }
            }
        }
        let wanted: Vec<_> =
            programs(cluster).filter_map(|(host, program)| cluster.certificate(host, program).ok()).collect();
        all.retain(|one| !wanted.contains(&one.certificate) || one.is_given_up);
        Ok(Departures(all))
    }

    pub fn pending(&self) -> impl Iterator<Item = &Departure> {
        self.0.iter().filter(|one| !one.is_done)
    }

    pub fn has(&self, program: Program) -> bool {
        self.0.iter().any(|one| one.program == program.name())
    }

    pub fn has_other_group(&self, own: &str) -> bool {
        self.0.iter().any(|one| one.group.as_ref().is_some_and(|group| group != own))
    }

    pub fn check(&self, check: &mut Check<'_>) {
        let cluster = check.cluster;
        for (index, host) in cluster.hosts.iter().enumerate() {
            if let Some(id) = host.node.filter(|id| self.0.iter().any(|one| one.node == Some(*id))) {
                let what = format!("node {id} was given up, and an ID is never used again: choose a new one");
                check.report(&format!("hosts.{index}.node"), what);
            }
        }
    }

    pub fn save(&self, dir: &Path) -> Result<(), Failure> {
        let text = serde_json::to_string_pretty(&self.0).map_err(invalid)?;
        write(&dir.join(FILE), &(text + "\n"), PRIVATE).map(drop)
    }
}

fn programs(cluster: &Cluster) -> impl Iterator<Item = (&Host, Program)> {
    cluster.installations.iter().flat_map(|host| host.programs().map(move |program| (host, program)))
}
