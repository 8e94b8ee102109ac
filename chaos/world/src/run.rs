//! One run. A world is built from a seed and settles. Faults strike it and end, and then it must recover.

use crate::chance::Chance;
use crate::clock::MS;
use crate::faults::Planned;
use crate::invariants::{Violation, bounded_queues, isolation, leader_costs_nothing, no_needless_promotion};
use crate::profile::{Plan, Profile};
use crate::schedule::{self, Schedule};
use crate::topology::{self, Topology};
use crate::world::{Happening, World};
use regent_core::ids::{GroupName, InstanceName};
use regent_core::log::command::Command;
use regent_core::log::replication::Mode;
use regent_core::log::tags::Tags;
use std::time::Duration;

/// How long a new world may take until all standbys stream.
const SETTLES: u64 = 30_000 * MS;
/// The world's time between two checks for violations.
const SLICE: u64 = 250 * MS;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Run {
    pub seed: u64,
    pub profile: &'static str,
    /// All violations up to the end of the first slice of time that has one.
    pub violations: Vec<Violation>,
    /// How long the world ran, in its own time.
    pub simulated: Duration,
    /// How often another instance became primary.
    pub failovers: u64,
    /// How many events happened.
    pub events: u64,
    pub acknowledged: u64,
    /// Acknowledged writes that only an old primary had.
    pub lost: u64,
    /// How often an heir brought back writes that an earlier change of primary had lost.
    pub returns: u64,
    /// Answered linearizable reads.
    pub reads: u64,
    /// Whether recovery was demanded of every group. It is not where too little is left to recover.
    pub demanded: bool,
    pub schedule: Vec<Planned>,
    /// The schedule in words.
    pub faults: Vec<String>,
    /// The transcript, if it was asked for.
    pub trace: Option<Vec<String>>,
}

pub fn run(seed: u64, profile: &Profile) -> Run {
    play(seed, profile, None, false)
}

/// Runs a seed and returns its transcript too.
pub fn trace(seed: u64, profile: &Profile) -> Run {
    play(seed, profile, None, true)
}

/// Runs a seed's world with only these faults.
pub fn replay(seed: u64, profile: &Profile, faults: &[Planned], traced: bool) -> Run {
    play(seed, profile, Some(faults), traced)
}

/// The faults of a seed, without running it.
pub fn faults_of(seed: u64, profile: &Profile) -> Vec<Planned> {
    let topology = topology::draw(&mut stream(seed, 1), profile);
    schedule::draw(&mut stream(seed, 2), profile, &topology).faults
}

/// Independent random numbers for each purpose. Leaving out a fault changes neither the other faults nor the
/// world.
pub(crate) fn stream(seed: u64, purpose: u64) -> Chance {
    Chance::new(Chance::new(seed.wrapping_mul(4).wrapping_add(purpose)).next())
}

fn play(seed: u64, profile: &Profile, only: Option<&[Planned]>, traced: bool) -> Run {
    let topology = topology::draw(&mut stream(seed, 1), profile);
    let Schedule { faults, lasts_ms } = schedule::draw(&mut stream(seed, 2), profile, &topology);
    let faults = only.map_or(faults, <[Planned]>::to_vec);
    let mut world = World::new(topology.settings.clone(), stream(seed, 3));
    world.tells = traced;
    build(&mut world, &topology);
    let told = faults.iter().map(|planned| planned.tell(&world)).collect();
    let mut demanded = false;
    if settles(&mut world) {
        befall(&mut world, faults.clone(), lasts_ms);
        judge_safety_phase(&mut world, profile);
        if world.is_sound() {
            demanded = world.recovers(seed, profile);
        }
    }
    Run {
        seed,
        profile: profile.name,
        simulated: Duration::from_nanos(world.now),
        failovers: world.tally.changes.iter().sum(),
        events: world.tally.events,
        acknowledged: world.tally.acknowledged.iter().sum(),
        lost: world.tally.lost,
        returns: world.invariants.groups.iter().map(|judged| judged.loss.returns).sum(),
        reads: world.invariants.groups.iter().map(|judged| judged.reads.answered).sum(),
        demanded,
        violations: world.invariants.found.violations,
        schedule: faults,
        faults: told,
        trace: traced.then_some(world.lines),
    }
}

pub(crate) fn build(world: &mut World, topology: &Topology) {
    world.links.set_distances(topology.distances.clone());
    for clock in &topology.nodes {
        world.add_node(*clock);
    }
    world.lead(Some(0));
    // The log adds one node after the other: seven nodes need more than a second.
    let told = |world: &World| world.raft.state.nodes.len() == topology.nodes.len();
    let end = world.now + SETTLES;
    while !told(world) && world.now < end {
        world.run(SLICE);
    }
    for (number, plan) in topology.groups.iter().enumerate() {
        let group = GroupName::new(format!("g{}", number + 1)).expect("a letter and a number");
        let (terms, electorate) = (plan.terms.clone(), plan.electorate.clone());
        let name = |place: usize| {
            let letter = crate::build::region_name(plan.instances[place].0);
            InstanceName::new(format!("{letter}{}{}", number + 1, place + 1)).expect("letters and numbers")
        };
        let first = plan.first.map(name);
        world.propose(0, Command::CreateGroup { group: group.clone(), terms, electorate, first });
        let index = world.add_group_name(group);
        let mut hosts = Vec::new();
        for (place, (region, clock)) in plan.instances.iter().enumerate() {
            let (priority, through) = plan.tags.get(place).copied().unwrap_or_default();
            let tags = Tags { priority, replicate_from: through.map(name), ..Tags::default() };
            hosts.push(world.add_host(index, name(place), tags, *region, *clock));
        }
        for (place, pause) in &plan.clients {
            world.add_client(index, *place, hosts[0], *pause);
        }
        world.at(world.now, Happening::ReadBegins(index));
    }
    world.raft.elections = true;
}

/// Lets time pass until all groups have a primary and all standbys stream. Returns whether there is no
/// violation.
pub(crate) fn settles(world: &mut World) -> bool {
    let end = world.now + SETTLES;
    let ready = |world: &World| {
        (0..world.groups.len()).all(|group| {
            let known = world.raft.state.groups.get(&world.groups[group]);
            let whole = known.is_some_and(|known| {
                let standbys = known.instances.len().saturating_sub(1);
                let wanted = match known.terms.mode {
                    Mode::Async | Mode::Quorum { .. } => standbys,
                    Mode::Sync { count } | Mode::Bounded { count, .. } => usize::from(count),
                };
                known.primary.is_some() && known.succession.len() == wanted.min(standbys)
            });
            whole && world.recorded(group) && world.idle(group).is_empty()
        })
    };
    while !ready(world) && world.now < end && world.is_sound() {
        world.run(SLICE);
    }
    for group in 0..world.groups.len() {
        let lack = world.lack(group, 0, 0);
        world.settle_group(group, lack, SETTLES);
    }
    world.origin = world.now;
    world.tally.changes.fill(0);
    world.tally.lapses.fill(0);
    world.tally.lapsed.clear();
    world.is_sound()
}

fn befall(world: &mut World, faults: Vec<Planned>, lasts_ms: u64) {
    for (number, planned) in faults.iter().enumerate() {
        world.at(world.now + planned.at_ms * MS, Happening::FaultBegins(number));
    }
    world.schedule = faults;
    let end = world.now + lasts_ms * MS;
    while world.now < end && world.is_sound() {
        world.run(SLICE.min(end - world.now));
        world.judge_queues();
    }
}

fn judge_safety_phase(world: &mut World, profile: &Profile) {
    match profile.plan {
        Plan::Swarm | Plan::Failovers | Plan::Absences => {}
        Plan::Bystanders => {
            no_needless_promotion::settle(world.tally.changes.iter().sum(), &mut world.invariants.found);
        }
        Plan::OneGroup => {
            for group in 1..world.groups.len() {
                let (promotions, lapses) = (world.tally.changes[group], world.tally.lapses[group]);
                let calm = isolation::Calm { promotions, lapses };
                isolation::settle(world.groups[group].as_str(), calm, &mut world.invariants.found);
            }
        }
        Plan::Leaderless => {
            for who in std::mem::take(&mut world.tally.lapsed) {
                leader_costs_nothing::lapsed(who, &mut world.invariants.found);
            }
            for group in 0..world.groups.len() {
                if let Some((struck, _)) = world.tally.struck[group].take() {
                    // The outage still lasts.
                    world.tally.outages.push((world.members[group][0], world.now - struck));
                }
            }
            for (who, took) in std::mem::take(&mut world.tally.outages) {
                let bound = world.outage_allowed(who);
                leader_costs_nothing::failed_over(who, took, bound, &mut world.invariants.found);
            }
        }
    }
}

impl World {
    /// Whether there is no violation yet.
    pub(crate) fn is_sound(&self) -> bool {
        self.invariants.found.violations.is_empty()
    }

    /// Checks the queues of all running processes.
    pub(crate) fn judge_queues(&mut self) {
        let found = &mut self.invariants.found;
        bounded_queues::look_ahead(self.queue.len(), self.nodes.len() + self.hosts.len(), found);
        for peer in &mut self.nodes {
            if !peer.process.has_gone_on() {
                continue;
            }
            let chain = peer.durable.values().map(|kept| kept.chain.len()).max().unwrap_or(0);
            let who = || crate::words::node(peer.id);
            bounded_queues::look(who, peer.process.inbox.len(), chain, found);
        }
        for host in &mut self.hosts {
            if host.process.has_gone_on() {
                let who = || crate::words::inst(&host.me.instance);
                bounded_queues::look(who, host.process.inbox.len(), 0, found);
            }
        }
    }

    /// How long a failover may take when nothing but a region is lost. It is the sum of
    /// - the suspicion on a slow clock,
    /// - the way of the last claim to the witnesses, and of their votes to the heir,
    /// - the flush of the votes, and the agent's flush,
    /// - the promotion, and two looks at PostgreSQL.
    pub(crate) fn outage_allowed(&self, who: usize) -> u64 {
        let group = &self.raft.state.groups[&self.hosts[who].me.group];
        let suspicion = u64::try_from(group.terms.suspicion.as_nanos()).expect("a short time");
        suspicion + suspicion / 100 + 2 * self.links.longest() + (60 + 50 + 30) * MS
    }
}

/// The numbers of some faults in a seed's schedule, for a command line that repeats only these.
pub fn numbers_of(all: &[Planned], part: &[Planned]) -> Vec<usize> {
    let mut left = part.iter().peekable();
    let mut numbers = Vec::new();
    for (number, planned) in all.iter().enumerate() {
        if left.peek() == Some(&planned) {
            left.next();
            numbers.push(number);
        }
    }
    numbers
}
