//! The status and the history, with the facts that came after their types were released.

use super::{History, Status};
use regent_core::explanation::Explanation;
use regent_core::ids::{Epoch, GroupName, InstanceName, NodeId};
use regent_core::log::state::{Group, Intervention};
use regent_core::migration::Route;
use regent_core::postgres::archive::ArchivedWal;
use regent_core::postgres::backup::Backups;
use regent_core::postgres::proxy::Proxy;
use regent_core::status::unacknowledged_epochs;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// All that `regent status` shows. Releases before 1.0.0 tell no version, and pass on neither versions nor proxies.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Overview {
    pub status: Status,
    /// The release of each node, if it is known.
    pub node_versions: BTreeMap<NodeId, String>,
    pub processes: BTreeMap<GroupName, Processes>,
    /// Where names lead since a migration between groups.
    pub routes: BTreeMap<GroupName, Route>,
}

/// A group with its last migration.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct MigrationState {
    pub group: Option<Group>,
    /// If that is another group.
    pub source: Option<Group>,
    /// The answer of an agent, as JSON.
    pub result: String,
}

impl MigrationState {
    pub fn new(group: Option<Group>, source: Option<Group>, result: String) -> MigrationState {
        MigrationState { group, source, result }
    }
}

/// The agents and proxies of a group.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Processes {
    /// The release of each agent, if it is known.
    pub agent_versions: BTreeMap<InstanceName, String>,
    /// Those that are connected to the primary.
    pub proxies: Vec<Proxy>,
    /// The version of each PostgreSQL, if it is known.
    pub postgres_versions: BTreeMap<InstanceName, String>,
    /// What the primary has archived last.
    pub last_archived: Option<ArchivedWal>,
    /// `None` unless an agent has read a backup repository.
    pub backups: Option<Backups>,
    /// How long its disk would delay the promotion of the first standby in the succession; zero if it is not known.
    pub promotion_io: Duration,
    /// The database that the group shares in a union. Nodes before 1.1.0 do not name it.
    pub union_database: Option<String>,
}

impl From<Status> for Overview {
    fn from(status: Status) -> Overview {
        Overview {
            status,
            node_versions: BTreeMap::new(),
            processes: BTreeMap::new(),
            routes: BTreeMap::new(),
        }
    }
}

impl Overview {
    /// Empty for a group that is not in the status.
    pub fn processes_of(&self, group: &GroupName) -> &Processes {
        static NONE: Processes = Processes {
            agent_versions: BTreeMap::new(),
            proxies: Vec::new(),
            postgres_versions: BTreeMap::new(),
            last_archived: None,
            backups: None,
            promotion_io: Duration::ZERO,
            union_database: None,
        };
        self.processes.get(group).unwrap_or(&NONE)
    }

    /// Adds the groups of another overview.
    pub fn append(&mut self, further: Overview) {
        self.status.groups.extend(further.status.groups);
        self.processes.extend(further.processes);
    }
}

/// All that `regent history` and `regent explain` show.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct FullHistory {
    pub history: History,
    pub interventions: BTreeMap<Epoch, Intervention>,
    /// No commit in their lost WAL was acknowledged to a client that waited for a standby.
    pub unacknowledged_epochs: BTreeSet<Epoch>,
}

impl FullHistory {
    pub fn new(node: NodeId, group: &Group, explanations: &[Explanation]) -> FullHistory {
        let changes = &group.history;
        let ordered = changes.iter().filter_map(|change| Some((change.epoch, *change.intervention.clone()?)));
        let history = History {
            changes: changes.iter().cloned().map(Into::into).collect(),
            node: Some(node),
            explanations: explanations.iter().cloned().map(Into::into).collect(),
        };
        FullHistory {
            history,
            interventions: ordered.collect(),
            unacknowledged_epochs: unacknowledged_epochs(group).collect(),
        }
    }
}
