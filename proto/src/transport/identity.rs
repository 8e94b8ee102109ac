//! The name of a process or a person, as a URI in a certificate: `spiffe://shop/node/us-east/1`.

use regent_core::ids::{GroupName, InstanceName, NodeId, RegionName};
use std::fmt;
use std::str::FromStr;

const SCHEME: &str = "spiffe://";

/// The name in a certificate.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Identity {
    pub cluster: String,
    pub holder: Holder,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Holder {
    Node { region: RegionName, id: NodeId },
    Agent { region: RegionName, group: GroupName, instance: InstanceName },
    Reader(PersonName),
    Operator(PersonName),
    Admin(PersonName),
}

/// A node or an agent, as it names itself in its messages.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Process {
    Node(NodeId),
    Agent { region: RegionName, group: GroupName, instance: InstanceName },
}

/// The name of a person or a program that calls the nodes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PersonName(String);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{got:?} is no identity of Regent: expected spiffe://CLUSTER/node/REGION/ID, \
     spiffe://CLUSTER/agent/REGION/GROUP/INSTANCE, or reader, operator or admin with a name"
)]
pub struct NoIdentity {
    pub got: String,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("expected 1 to 63 letters, digits, '.', '-' or '_', got {got:?}")]
pub struct BadName {
    pub got: String,
}

impl Identity {
    /// Nodes and agents. Their connections must go on whatever the clocks show.
    pub fn is_process(&self) -> bool {
        matches!(self.holder, Holder::Node { .. } | Holder::Agent { .. })
    }

    /// The id, if this is a node.
    pub fn node(&self) -> Option<NodeId> {
        match &self.holder {
            Holder::Node { id, .. } => Some(*id),
            _ => None,
        }
    }
}

impl Holder {
    /// The process, if this is no person.
    pub fn process(&self) -> Option<Process> {
        match self.clone() {
            Holder::Node { id, .. } => Some(Process::Node(id)),
            Holder::Agent { region, group, instance } => Some(Process::Agent { region, group, instance }),
            _ => None,
        }
    }

    fn read(kind: &str, names: &[&str]) -> Option<Holder> {
        Some(match (kind, names) {
            ("node", [region, id]) => {
                let id = id.parse::<u64>().ok().filter(|id| *id > 0 && id.to_string() == names[1])?;
                Holder::Node { region: region.parse().ok()?, id: NodeId(id) }
            }
            ("agent", [region, group, instance]) => Holder::Agent {
                region: region.parse().ok()?,
                group: group.parse().ok()?,
                instance: instance.parse().ok()?,
            },
            ("reader", [name]) => Holder::Reader(name.parse().ok()?),
            ("operator", [name]) => Holder::Operator(name.parse().ok()?),
            ("admin", [name]) => Holder::Admin(name.parse().ok()?),
            _ => return None,
        })
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Holder::Node { region, id } => write!(f, "node/{region}/{id}"),
            Holder::Agent { region, group, instance } => write!(f, "agent/{region}/{group}/{instance}"),
            Holder::Reader(name) => write!(f, "reader/{name}"),
            Holder::Operator(name) => write!(f, "operator/{name}"),
            Holder::Admin(name) => write!(f, "admin/{name}"),
        }
    }
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Process::Node(id) => write!(f, "node {id}"),
            Process::Agent { region, group, instance } => {
                write!(f, "instance {instance} of group {group} in {region}")
            }
        }
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SCHEME}{}/{}", self.cluster, self.holder)
    }
}

impl FromStr for Identity {
    type Err = NoIdentity;

    /// Accepts only what `Display` writes, so that one holder has one name.
    fn from_str(text: &str) -> Result<Identity, NoIdentity> {
        let read = || {
            let mut parts = text.strip_prefix(SCHEME)?.split('/');
            let cluster = parts.next().filter(|cluster| GroupName::new(*cluster).is_ok())?.to_owned();
            let kind = parts.next()?;
            Some(Identity { cluster, holder: Holder::read(kind, &parts.collect::<Vec<_>>())? })
        };
        read().ok_or_else(|| NoIdentity { got: text.to_owned() })
    }
}

impl FromStr for PersonName {
    type Err = BadName;

    fn from_str(text: &str) -> Result<PersonName, BadName> {
        let fits = |one: char| one.is_ascii_alphanumeric() || matches!(one, '.' | '-' | '_');
        if (1..=63).contains(&text.len()) && text.chars().all(fits) {
            Ok(PersonName(text.to_owned()))
        } else {
            Err(BadName { got: text.to_owned() })
        }
    }
}

impl fmt::Display for PersonName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
