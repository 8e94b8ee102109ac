//! What the agents of one group have to know of their union, and the links that follow from it.
//!
//! A link connects two primaries, and its name has the epochs of both. After a change of primary at either end there
//! is a new link with a new slot, so no position of one server is ever used on another one. Beats close the gap
//! between two links. Rule "A link belongs to two primaries" in `docs/internals/protocol/union.md`.

use super::layout::Stage;
use super::{FORMAT, RegionNumber, Union};
use crate::ids::{Epoch, GroupName, InstanceName};
use crate::log::level::Level;
use crate::log::state::State;
use std::collections::BTreeMap;

/// The names of the slots of links begin with this.
pub const SLOT_PREFIX: &str = "regent_link_";

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Orders {
    pub union: Union,
    /// Grows with each change of the union or of one of its groups.
    pub version: u64,
    /// As the log has them.
    pub primaries: BTreeMap<GroupName, Primary>,
    /// The highest format that every instance of the receiving group reads, as far as the sending node knows.
    pub readable_format: i16,
    /// The same for all groups, with which a new union starts. `None` while an agent is about to tell its format.
    pub first_format: Option<i16>,
    /// Nodes of 1.0.0 do not know that message.
    pub takes_gate_format: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Primary {
    pub instance: InstanceName,
    /// `host:port` of its PostgreSQL.
    pub address: String,
    /// Since which epoch it has been primary without interruption.
    pub since: Epoch,
}

/// The two links between a primary and that of another region.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Peer {
    pub group: GroupName,
    pub region: RegionNumber,
    pub primary: Primary,
    /// The slot on the own server, from which the other region receives.
    pub outgoing_slot: String,
    /// The slot on the other server, from which the own region receives.
    pub incoming_slot: String,
}

/// What the schema `regent` of a database says of itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Membership {
    pub union_id: u64,
    pub region: RegionNumber,
    pub format: i16,
    /// That of the newest orders that were followed there.
    pub version: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Duty {
    Nothing,
    /// Make the schema, for this region.
    Install(RegionNumber),
    /// Copy the database of this group.
    Copy(RegionNumber, GroupName),
    /// The region is removed: refuse writes, drop the links, and keep the rows.
    Retire(RegionNumber),
    /// Have exactly these links, and the tables of the union.
    Follow(RegionNumber, Vec<Peer>),
    /// The orders are older than the database or than its promotion. Join what waits, and change no link and no table.
    Continue,
    /// Remove the links and the schema of a deleted union.
    Remove,
    /// The database must not be touched, for this reason.
    Refuse(&'static str),
}

impl Orders {
    pub fn of(state: &State, union: &Union) -> Orders {
        let mut primaries = BTreeMap::new();
        for group in union.groups().filter_map(|name| state.groups.get(name)) {
            if let Some((name, instance)) =
                group.primary.as_ref().and_then(|name| group.instances.get_key_value(name))
            {
                let primary =
                    Primary { instance: name.clone(), address: instance.address.clone(), since: group.since };
                primaries.insert(group.name.clone(), primary);
            }
        }
        Orders {
            union: union.clone(),
            version: version(state, union),
            primaries,
            readable_format: 1,
            first_format: Some(1),
            takes_gate_format: true,
        }
    }

    /// Whether these replace other orders. Nodes apply the log at different times.
    pub fn is_after(&self, other: &Orders) -> bool {
        self.rank() > other.rank()
    }

    fn rank(&self) -> (u64, bool, u64, i16, Option<i16>) {
        (self.union.rank(), self.union.is_deleted, self.version, self.readable_format, self.first_format)
    }

    /// What the agent of a PostgreSQL that is primary has to do. `membership` is what its database says.
    pub fn duty(&self, group: &GroupName, instance: &InstanceName, membership: Option<Membership>) -> Duty {
        let (union, peers) = (&self.union, self.wanted(group, instance));
        let Some(region) = union.members.get(group).map(|member| member.number) else {
            return self.duty_of_removed(group, membership);
        };
        let Some(membership) = membership else {
            return if peers.is_some() && !union.is_deleted {
                self.first_duty(region)
            } else {
                Duty::Nothing
            };
        };
        if membership.format > FORMAT {
            Duty::Refuse("a later release has prepared it: upgrade this agent")
        } else if membership.union_id < union.id || (membership.union_id == union.id && union.is_deleted) {
            Duty::Remove
        } else if membership.union_id == union.id && membership.region != region {
            Duty::Refuse("it is a copy of that of another region: delete the union, and make it again")
        } else if (membership.union_id, membership.version) > (union.id, self.version) {
            Duty::Continue
        } else {
            peers.map_or(Duty::Continue, |peers| Duty::Follow(region, peers))
        }
    }

    /// For a member whose database has no schema `regent`.
    fn first_duty(&self, region: RegionNumber) -> Duty {
        let layout = &self.union.layout;
        let source = match layout.stages.get(&region) {
            Some(Stage::Copying { source }) => *source,
            // A failover has lost the copy.
            Some(Stage::CatchingUp) => layout.home(),
            _ if layout.shares_all => {
                return Duty::Refuse("its schema regent is gone: remove this region, and add it again");
            }
            _ if self.first_format.is_none() => return Duty::Nothing,
            _ => return Duty::Install(region),
        };
        self.union.group(source).map_or(Duty::Nothing, |group| Duty::Copy(region, group.clone()))
    }

    fn duty_of_removed(&self, group: &GroupName, membership: Option<Membership>) -> Duty {
        let Some(Membership { union_id, region, .. }) = membership else { return Duty::Nothing };
        if union_id != self.union.id || self.union.layout.former_number(group) != Some(region) {
            Duty::Nothing
        } else if self.union.is_deleted {
            Duty::Remove
        } else {
            Duty::Retire(region)
        }
    }

    /// The links that an instance must have, and no others. `None` if it is not the primary of its group here.
    fn wanted(&self, group: &GroupName, instance: &InstanceName) -> Option<Vec<Peer>> {
        let home = self.end(group).filter(|(_, primary)| primary.instance == *instance)?;
        let others = self.union.members.keys().filter(|other| *other != group);
        let peers =
            others.filter_map(|other| Some((other, self.end(other)?))).map(|(other, (region, primary))| {
                Peer {
                    group: other.clone(),
                    region,
                    primary: primary.clone(),
                    outgoing_slot: slot_name(home, (region, primary)),
                    incoming_slot: slot_name((region, primary), home),
                }
            });
        let layout = &self.union.layout;
        Some(peers.filter(|peer| !layout.is_copying(home.0) && !layout.is_copying(peer.region)).collect())
    }

    fn end(&self, group: &GroupName) -> Option<End<'_>> {
        Some((self.union.members.get(group)?.number, self.primaries.get(group)?))
    }
}

/// That of the orders of a union. No group of a union can be deleted, so it never falls.
pub fn version(state: &State, union: &Union) -> u64 {
    let groups = union.groups().filter_map(|name| state.groups.get(name));
    union.revision.0 + union.layout.former_revisions + groups.map(|group| group.revision.0).sum::<u64>()
}

/// A standby whose agent or gate lacks a format would stop the union when it takes over. `abilities_of` gives the level
/// of a connected agent, and the format of its gate once it has told that.
pub fn readable_format(
    state: &State,
    group: &GroupName,
    abilities_of: impl Fn(&InstanceName) -> Option<(Level, Option<i16>)>,
) -> i16 {
    let instances = state.groups.get(group).into_iter().flat_map(|group| group.instances.keys());
    let formats = instances.map(|instance| match abilities_of(instance) {
        Some((_, Some(format))) => format.min(FORMAT),
        Some((Level::SEVENTH, None)) => 2,
        // A later agent is about to tell. Waiting for that lets a new union skip format 2.
        _ => 1,
    });
    formats.min().unwrap_or(1)
}

/// See [`Orders::first_format`].
pub fn first_format(
    state: &State,
    union: &Union,
    abilities_of: impl Fn(&GroupName, &InstanceName) -> Option<(Level, Option<i16>)>,
) -> Option<i16> {
    let mut lowest = FORMAT;
    for group in union.groups() {
        let mut instances = state.groups.get(group).into_iter().flat_map(|group| group.instances.keys());
        if instances.any(
            |instance| matches!(abilities_of(group, instance), Some((level, None)) if level > Level::SEVENTH),
        ) {
            return None;
        }
        lowest = lowest.min(readable_format(state, group, |instance| abilities_of(group, instance)));
    }
    Some(lowest)
}

type End<'a> = (RegionNumber, &'a Primary);

fn slot_name((from, sender): End<'_>, (to, receiver): End<'_>) -> String {
    format!("{SLOT_PREFIX}{from}_{}_to_{to}_{}", sender.since, receiver.since)
}
