//! Primaries and drained regions, from nodes that may each be behind or cut off.

use super::Time;
use regent_client::{Epoch, GroupName, RegionName, UnionName};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// For how long a node's word on drains outweighs that of nodes with less authority.
const PRECEDENCE: Duration = Duration::from_secs(2);

/// How current a node's log probably is. The order of the fields matters.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Authority {
    pub has_leader: bool,
    pub term: u64,
    pub is_leader: bool,
}

/// The home region of a union.
#[derive(Clone)]
pub struct Home {
    /// The union's id and revision.
    pub version: (u64, u64),
    pub group: GroupName,
    pub region: RegionName,
}

/// What one node says.
#[derive(Default)]
pub struct Report {
    pub primaries: Vec<(GroupName, Epoch, Vec<IpAddr>)>,
    pub homes: Vec<(UnionName, Home)>,
    pub drained: Vec<RegionName>,
    pub authority: Authority,
}

#[derive(Clone, Default)]
pub struct Cluster {
    pub drained: Vec<RegionName>,
    pub heard: Option<Time>,
    authority: Authority,
    primaries: BTreeMap<GroupName, (Epoch, Vec<IpAddr>)>,
    homes: BTreeMap<UnionName, Home>,
}

impl Cluster {
    pub fn observe_drains(&mut self, drained: Vec<RegionName>, authority: Authority, now: Time) {
        let is_outweighed = self.heard.is_some_and(|heard| {
            authority < self.authority && (now < heard + PRECEDENCE || !authority.has_leader)
        });
        if !is_outweighed {
            self.drained = drained;
            self.authority = authority;
            self.heard = Some(now);
        }
    }

    pub fn observe_primary(&mut self, group: &GroupName, epoch: Epoch, addresses: Vec<IpAddr>) {
        // A node that does not know a group to be in a union reports it without addresses.
        if self
            .primaries
            .get(group)
            .is_none_or(|(known, _)| epoch > *known || epoch == *known && !addresses.is_empty())
        {
            self.primaries.insert(group.clone(), (epoch, addresses));
        }
    }

    pub fn observe_home(&mut self, union: UnionName, home: Home) {
        if self.homes.get(&union).is_none_or(|known| home.version >= known.version) {
            self.homes.insert(union, home);
        }
    }

    /// Empty if it is not known.
    pub fn home_primary(&self, union: &UnionName) -> &[IpAddr] {
        self.homes.get(union).map_or(&[], |home| self.primary(&home.group))
    }

    /// `None` if it is drained or not known.
    pub fn home_region(&self, union: &UnionName) -> Option<&RegionName> {
        self.homes.get(union).map(|home| &home.region).filter(|region| !self.drained.contains(region))
    }

    /// Empty if it is not known.
    pub fn primary(&self, group: &GroupName) -> &[IpAddr] {
        self.primaries.get(group).map_or(&[], |(_, addresses)| addresses)
    }
}
