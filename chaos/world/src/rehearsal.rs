//! One given design loses one region. Only clocks and the order of events are left to the seed.

use crate::clock::MS;
use crate::invariants::Violation;
use crate::run::{build, settles, stream};
use crate::topology::{GroupPlan, Topology, clock};
use crate::world::{Settings, World};
use regent_core::ids::NodeId;
use regent_core::log::command::Terms;
use std::time::Duration;

/// Enough for a primary to find its nearest standby, and for a failover with all that follows it.
const AMPLE: u64 = 8_000 * MS;
/// A group writes if it has a commit in this time, and an open gate at more than half of the looks. With a ttl that is
/// barely longer than the round trip to a majority, the gate opens only for moments.
const WRITES: u64 = 3_000 * MS;
const LOOKS: u64 = 100;

/// Regions are given by number, and each has a node.
#[derive(Clone, Debug)]
pub struct Rehearsal {
    /// From each region to each.
    pub round_trips: Vec<Vec<Duration>>,
    /// The region and the priority of each instance. The first is the primary.
    pub instances: Vec<(usize, u32)>,
    pub terms: Terms,
    pub lost: usize,
    /// The pairs of regions that reach each other only through the lost one.
    pub parted: Vec<(usize, usize)>,
}

#[derive(Clone, Debug)]
pub struct Rehearsed {
    /// The region in which commits are acknowledged in the end.
    pub primary: Option<usize>,
    pub violations: Vec<Violation>,
}

impl Rehearsal {
    pub fn run(&self, seed: u64) -> Rehearsed {
        let topology = self.topology(seed);
        let mut world = World::new(topology.settings.clone(), stream(seed, 3));
        world.tells = false;
        build(&mut world, &topology);
        if !settles(&mut world) {
            return Rehearsed { primary: None, violations: world.invariants.found.violations };
        }
        world.run(AMPLE + stream(seed, 2).below(1_000 * MS));
        world.cut_region(self.lost);
        world.each_in(self.lost, World::kill);
        for (one, other) in &self.parted {
            let pairs = world.across(*one).into_iter();
            let pairs: Vec<_> = pairs.filter(|(_, end)| world.links.region(*end) == *other).collect();
            pairs.into_iter().for_each(|(from, to)| world.cut(from, to));
        }
        world.run(AMPLE);
        let before = world.tally.acknowledged[0];
        let mut holders = Vec::new();
        for _ in 0..LOOKS {
            world.run(WRITES / LOOKS);
            holders.extend(world.gates(0).first().map(|(host, _)| *host));
        }
        let writes = world.tally.acknowledged[0] > before && holders.len() as u64 > LOOKS / 2;
        let primary = if writes { holders.last().map(|host| self.instances[*host].0) } else { None };
        Rehearsed { primary, violations: world.invariants.found.violations }
    }

    fn topology(&self, seed: u64) -> Topology {
        let mut chance = stream(seed, 1);
        let regions = 0..self.round_trips.len();
        let group = GroupPlan {
            terms: self.terms.clone(),
            electorate: regions.clone().map(|region| NodeId(region as u64 + 1)).collect(),
            instances: self.instances.iter().map(|(region, _)| (*region, clock(&mut chance))).collect(),
            tags: self.instances.iter().map(|(_, priority)| (*priority, None)).collect(),
            clients: regions.clone().map(|region| (region, 20 * MS)).collect(),
            first: Some(0),
        };
        Topology {
            nodes: regions.map(|_| clock(&mut chance)).collect(),
            distances: self.round_trips.iter().map(|row| row.iter().map(one_way).collect()).collect(),
            groups: vec![group],
            settings: Settings { wal_takes_time: true, lives: true, as_text: false, ..Settings::default() },
        }
    }
}

fn one_way(round_trip: &Duration) -> u64 {
    u64::try_from(round_trip.as_nanos() / 2).expect("a short time")
}
