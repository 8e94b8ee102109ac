//! The status with the facts that came after its types were released.

use super::Status;
use regent_core::ids::{GroupName, InstanceName, NodeId};
use regent_core::postgres::proxy::Proxy;
use std::collections::BTreeMap;

/// All that `regent status` shows. Releases before 1.0.0 tell no version, and pass on neither versions nor proxies.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Overview {
    pub status: Status,
    /// The release of each node, if it is known.
    pub node_versions: BTreeMap<NodeId, String>,
    pub processes: BTreeMap<GroupName, Processes>,
}

/// The agents and proxies of a group.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Processes {
    /// The release of each agent, if it is known.
    pub agent_versions: BTreeMap<InstanceName, String>,
    /// Those that are connected to the primary.
    pub proxies: Vec<Proxy>,
}

impl From<Status> for Overview {
    fn from(status: Status) -> Overview {
        Overview { status, node_versions: BTreeMap::new(), processes: BTreeMap::new() }
    }
}

impl Overview {
    /// Empty for a group that is not in the status.
    pub fn processes_of(&self, group: &GroupName) -> &Processes {
        static NONE: Processes = Processes { agent_versions: BTreeMap::new(), proxies: Vec::new() };
        self.processes.get(group).unwrap_or(&NONE)
    }

    /// Adds the groups of another overview.
    pub fn append(&mut self, further: Overview) {
        self.status.groups.extend(further.status.groups);
        self.processes.extend(further.processes);
    }
}
