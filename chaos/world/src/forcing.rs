//! An operator forces a failover, and nodes compare their generations.
//!
//! The world has one log. It belongs to the survivors: the witnesses and agents of a lost region run on, but that
//! region commits no entries of its own. A pledge and a greeting take no time.

use crate::build::region_name;
use crate::clock::MS;
use crate::links::End;
use crate::world::{NodeIndex, Proc, World};
use regent_core::forced::failover::Failover;
use regent_core::forced::generation::{
    Founding, Generation, Lineage, Memory, Pledge, Statement, next_pledge,
};
use regent_core::forced::sequence::{Next, Reach, Sequence};
use regent_core::ids::RegionName;
use regent_core::log::command::Command;
use regent_core::log::state::{RecoveryStep, Rejected};
use regent_core::witness::Restriction;
use std::time::Duration;

/// How long the operator waits for a step.
const PATIENCE: u64 = 15_000 * MS;

/// What a node keeps about generations.
#[derive(Default)]
pub struct Generations {
    /// Durable, because it is in a snapshot.
    pub lineage: Lineage,
    pub memory: Memory,
    /// Lost in a restart.
    pub is_confirmed: bool,
}

impl Generations {
    fn statement(&self) -> Statement {
        Statement::new(&self.lineage, &self.memory)
    }

    pub fn restriction(&self) -> Restriction {
        let statement = self.statement();
        Restriction {
            generation: self.lineage.present().number,
            is_fenced: statement.is_fenced(),
            is_frozen: statement.is_frozen(),
            is_confirmed: self.is_confirmed,
        }
    }
}

impl World {
    fn region_of_node(&self, at: NodeIndex) -> RegionName {
        region_name(self.links.region(self.nodes[at].end))
    }

    pub(crate) fn is_member(&self, at: NodeIndex) -> bool {
        !self.raft.has_forcing || !self.raft.state.is_lost(self.nodes[at].id)
    }

    pub(crate) fn shuns(&self, process: Proc, other: End) -> bool {
        let Proc::Node(at) = process else { return false };
        self.nodes[at].generations.lineage.lost.contains(&region_name(self.links.region(other)))
    }

    pub(crate) fn compare_generations(&mut self) {
        let running: Vec<NodeIndex> = (0..self.nodes.len()).filter(|at| self.nodes[*at].process.up).collect();
        for &at in &running {
            let region = self.region_of_node(at);
            let own = self.nodes[at].generations.statement();
            let mut missing: Vec<RegionName> =
                (0..self.nodes.len()).map(|other| self.region_of_node(other)).collect();
            missing.retain(|other| *other != region && !own.lineage.lost.contains(other));
            for &other in &running {
                if !self.reaches(at, other) {
                    continue;
                }
                let theirs = self.nodes[other].generations.statement();
                if own
                    .rival(&region, &theirs)
                    .is_some_and(|rival| self.nodes[at].generations.memory.rivals.insert(rival))
                {
                    self.say_of_node(at, || "is fenced".to_owned());
                }
                if own.is_confirmed_by(&theirs) {
                    missing.retain(|region| *region != self.region_of_node(other));
                }
            }
            let peer = &mut self.nodes[at];
            peer.generations.is_confirmed |= missing.is_empty() && !own.is_frozen();
            peer.witness.restrict(peer.generations.restriction());
        }
    }

    fn survivors(&self, lost: usize) -> Vec<NodeIndex> {
        (0..self.nodes.len()).filter(|at| self.links.region(self.nodes[*at].end) != lost).collect()
    }

    /// The first step of abandoning a region. A script can end the command after it.
    pub(crate) fn pledge(&mut self, lost: usize) -> Pledge {
        self.raft.has_forcing = true;
        let survivors = self.survivors(lost);
        let statements: Vec<Statement> =
            survivors.iter().map(|at| self.nodes[*at].generations.statement()).collect();
        let pledge = next_pledge(&statements.iter().collect::<Vec<_>>(), &[region_name(lost)].into());
        survivors.into_iter().for_each(|at| self.nodes[at].generations.memory.pledge = Some(pledge.clone()));
        pledge
    }

    pub(crate) fn abandon(&mut self, lost: usize) {
        let pledge = self.pledge(lost);
        let survivors = self.survivors(lost);
        let id = self.nodes[survivors[0]].id;
        let founding = Founding {
            generation: Generation { number: pledge.number, founder: id },
            lost: pledge.lost,
            overruled: Default::default(),
            is_log_complete: 2 * survivors.len() >= self.nodes.len(),
        };
        self.lead(None);
        self.say(|_| format!("log: generation {} begins", pledge.number));
        self.raft.state.found(&founding);
        self.raft.foundings.insert(self.raft.entries.len(), founding);
        // An entry without an effect holds its place in the log.
        self.raft.entries.push(Command::SetNode { id, node: self.raft.state.nodes[&id].clone() });
        self.lead(Some(survivors[0]));
        self.run(100 * MS);
    }

    pub(crate) fn ask_leader(&mut self, command: Command) {
        self.raft.has_forcing = true;
        let Some(leader) = self.raft.leader else { return self.say(|_| "no leader to ask".to_owned()) };
        self.propose(leader, command);
    }

    fn situation(&self, group: usize) -> Option<Failover<'_>> {
        let at = self.raft.leader?;
        let state = &self.nodes[at].state;
        let group = state.groups.get(&self.groups[group])?;
        let blames_region = !state.lineage.lost.is_empty();
        let view = self.nodes[at].view.group(&group.name);
        Some(Failover { state, group, view, to: None, blames_region, now: self.local(at) })
    }

    fn reach(&self, at: NodeIndex) -> Reach {
        let reached = (0..self.nodes.len()).filter(|other| {
            self.nodes[*other].process.up && self.is_member(*other) && self.reaches(at, *other)
        });
        Reach {
            node: self.nodes[at].id,
            members: self.nodes[at].state.survivors(),
            reached: reached.map(|other| self.nodes[other].id).collect(),
        }
    }

    fn wait_for(&mut self, group: usize, holds: impl Fn(Failover<'_>) -> bool) -> Result<(), Rejected> {
        let end = self.now + PATIENCE;
        while !self.situation(group).is_some_and(&holds) {
            if self.now >= end {
                return Err(Rejected::Recovery("the command has timed out".to_owned()));
            }
            self.run(10 * MS);
        }
        Ok(())
    }

    /// Takes the steps of the Raft leader, while time passes.
    pub(crate) fn fail_over(&mut self, group: usize) {
        if let Err(why) = self.force(group) {
            self.say(|_| format!("refused: {why}"));
        }
    }

    fn force(&mut self, group: usize) -> Result<(), Rejected> {
        self.wait_for(group, |_| true)?;
        let leader = self.raft.leader.expect("a situation is that of the leader");
        let name = self.groups[group].clone();
        let mut sequence = Sequence::new(String::new(), Duration::from_nanos(PATIENCE));
        while self.raft.leader == Some(leader)
            && let Some(failover) = self.situation(group)
        {
            match sequence.step(failover, &self.reach(leader), 0)? {
                Next::Keep => return Ok(()),
                Next::Seal => {
                    self.ask_leader(Command::Recover { group: name.clone(), step: RecoveryStep::Seal });
                    self.wait_for(group, |failover| failover.group.recovery.seal.is_some())?;
                }
                Next::Wait(time) => self.run(u64::try_from(time.as_nanos()).expect("a short time")),
                Next::Force(step) => {
                    self.ask_leader(Command::Recover { group: name, step });
                    return Ok(());
                }
            }
        }
        Err(Rejected::Recovery("the Raft leader has changed".to_owned()))
    }
}
