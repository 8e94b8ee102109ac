//! What the sites tell each other. Each writes only its own notes, as parameters of a group, so the Raft log orders them.
//!
//! A site has the turn once a status shows its ticket and no other. Of two sites, the one that writes later sees the
//! other's ticket until that is withdrawn, so never both have it. A stale status cannot mislead: it would lack the ticket.

use super::{Step, World, listed};
use crate::state::State;

/// A ticket, while the site has the turn or asks for it.
const TURN: &str = "turn";
/// The version of the resource that all its pods have, primaries excepted.
const VERSION: &str = "version";
/// The nodes that all its programs know, and that it wants to keep.
const NODES: &str = "nodes";
const NO_TICKET: &str = "none";

fn parameter(note: &str, site: &str) -> String {
    format!("regent_operator.{note}_{}", site.replace('-', "_"))
}

/// All of a site's notes are in one group: the first that has any.
fn read<'a>(world: &'a World, note: &str, site: &str) -> Option<&'a str> {
    world.groups().find_map(|group| group.parameters.get(&parameter(note, site))).map(String::as_str)
}

/// Another site that has the turn or asks for it, and its ticket.
pub fn rival(world: &World) -> Option<(&str, &str)> {
    let sites = world.cluster.spec.other_sites().into_iter();
    sites.filter_map(|site| Some((site, read(world, TURN, site)?))).find(|(_, ticket)| *ticket != NO_TICKET)
}

pub fn shows_ticket(world: &World, ticket: &str) -> bool {
    world.cluster.spec.site.as_ref().is_some_and(|site| read(world, TURN, site) == Some(ticket))
}

/// Another site whose pods lack this site's version of the resource.
pub fn laggard(world: &World) -> Option<&str> {
    let version = world.cluster.spec.version();
    world.cluster.spec.other_sites().into_iter().find(|site| read(world, VERSION, site) != Some(&version))
}

/// Whether all sites want this node, and their agents would ask it for a lease.
pub fn is_known_everywhere(world: &World, id: u64) -> bool {
    let knows =
        |site| read(world, NODES, site).is_some_and(|ids| ids.split(',').any(|one| one.parse() == Ok(id)));
    knows_members(world) && world.cluster.spec.other_sites().into_iter().all(knows)
}

/// A program that does not run reads the present lists when it starts.
fn knows_members(world: &World) -> bool {
    world.unaware.is_empty()
}

pub fn publish(state: &State, world: &World) -> Option<Step> {
    let spec = &world.cluster.spec;
    let site = spec.site.as_ref()?;
    let has_notes = |group: &&crate::status::Group| group.parameters.contains_key(&parameter(TURN, site));
    let group = world.groups().find(has_notes).or_else(|| world.groups().find(|group| group.leased))?;
    let is_current =
        state.turn.is_none() && world.units.iter().all(|unit| !unit.is_outdated || world.is_primary(unit));
    let notes = [
        (TURN, Some(state.turn.as_ref().map_or(NO_TICKET, |turn| &turn.ticket).to_owned())),
        (VERSION, is_current.then(|| spec.version())),
        (NODES, knows_members(world).then(|| listed(&world.node_ids()))),
    ];
    let mut changes = Vec::new();
    for (note, value) in notes {
        let changed = value.filter(|value| read(world, note, site) != Some(value));
        changes.extend(changed.map(|value| format!("{}={value}", parameter(note, site))));
    }
    let command = ["config", &group.name, "set", "--yes"].map(String::from);
    (!changes.is_empty()).then(|| Step::Publish(command.into_iter().chain(changes).collect()))
}
