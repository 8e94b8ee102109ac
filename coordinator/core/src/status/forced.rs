//! When only a command brings writes back, and which one.

use super::cause::{self, UNREACHABLE};
use super::group::Look;
use super::{Advice, Degree, Problem, ProblemKind, Sight};
use crate::forced::failover::Failover;
use crate::ids::{GroupName, InstanceName, NodeId, RegionName};
use crate::log::state::{Group, Intervention, State};
use crate::log::tags::never_promoted;
use crate::majority::quorum::is_majority;
use std::collections::BTreeSet;

pub const FENCED: &str = "this node is fenced, because a failover was forced without its region: run `regent rejoin \
    REGION` against the surviving nodes. If they are fenced too, both sides were forced: see docs/failover.md";

/// Forcing both sides would stop both when they meet.
pub(super) const NOT_FORCED: &str = "nobody has forced a failover there";

const DOWN: &str = "down and not just cut off";

pub const UNFINISHED: &str = "a forced failover is unfinished";

/// What a node knows of lost regions beyond the log.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Contact {
    /// The lost nodes that have answered the last greeting.
    pub answering: BTreeSet<NodeId>,
    /// Those that have answered any greeting. A node is durably fenced before it does.
    pub fenced: BTreeSet<NodeId>,
    /// The regions that this node has pledged to go on without, until the new generation begins.
    pub pledged: BTreeSet<RegionName>,
    /// The lost regions with a silent Raft member, which an interrupted rejoin has added.
    pub half_joined: BTreeSet<RegionName>,
}

/// The command for a group, with every region in which no node is reached.
pub fn failover_command(state: &State, group: &GroupName, reached: &BTreeSet<NodeId>) -> String {
    command_without(group, &silent_regions(state, reached))
}

fn command_without(group: &GroupName, regions: &BTreeSet<&RegionName>) -> String {
    let mut words = vec![format!("regent failover {group}")];
    words.extend(regions.iter().map(|region| format!("--lost-region {region}")));
    words.join(" ")
}

/// `None` if there is no region to give up, or if a node elsewhere is missing: each of those has to take part.
fn giving_up(
    state: &State,
    group: &GroupName,
    contact: &Contact,
    reached: &BTreeSet<NodeId>,
) -> Option<Advice> {
    let mut regions = silent_regions(state, reached);
    regions.extend(contact.pledged.iter().chain(&contact.half_joined));
    if regions.is_empty()
        || state.survivors().difference(reached).any(|id| !regions.contains(&state.nodes[id].region))
    {
        return None;
    }
    let names = regions.iter().map(|region| region.as_str()).collect::<Vec<_>>().join(" and ");
    let condition = match regions.len() {
        _ if !contact.pledged.is_empty() => format!("no client writes in {names} any more"),
        1 => format!("{names} is {DOWN}"),
        _ => format!("{names} are {DOWN}"),
    };
    Some(Advice::run(&command_without(group, &regions)).only_if(condition))
}

fn silent_regions<'a>(state: &'a State, reached: &BTreeSet<NodeId>) -> BTreeSet<&'a RegionName> {
    let mut regions: BTreeSet<_> = state.survivors().iter().map(|id| &state.nodes[id].region).collect();
    for node in reached.iter().filter_map(|id| state.nodes.get(id)) {
        regions.remove(&node.region);
    }
    regions
}

fn nodes_in<'a>(state: &'a State, region: &'a RegionName) -> impl Iterator<Item = &'a NodeId> {
    state.nodes.iter().filter(move |(_, node)| node.region == *region).map(|(id, _)| id)
}

pub fn lost_regions(
    state: &State,
    contact: &Contact,
    reached: &BTreeSet<NodeId>,
    has_leader: bool,
) -> Vec<Problem> {
    let problems = state.lineage.lost.iter().filter_map(|region| {
        let is_back = nodes_in(state, region).all(|id| contact.answering.contains(id));
        let problem = if is_back && has_leader {
            Problem::new(
                ProblemKind::RegionLost,
                format!("region {region} was declared lost, and can rejoin now"),
            )
            .advising(Some(
                Advice::run(&format!("regent rejoin {region}"))
                    .only_if("you have saved the rows that only it has (see --dry-run)"),
            ))
        } else if !has_leader && contact.half_joined.contains(region) {
            Problem::new(
                ProblemKind::RegionLost,
                format!("region {region} has failed again during its rejoin"),
            )
            .advising(giving_up_for_cluster(state, contact, reached))
        } else {
            Problem::new(ProblemKind::RegionLost, state.admits_region(region).err()?.to_string())
        };
        Some(problem.caused_by(cause::lost(region)))
    });
    problems.collect()
}

/// The command needs a group, but any will do: one whose primary has survived keeps it.
fn giving_up_for_cluster(state: &State, contact: &Contact, reached: &BTreeSet<NodeId>) -> Option<Advice> {
    let group = state.groups.values().find(|group| group.primary.is_some())?;
    giving_up(state, &group.name, contact, reached)
}

/// The problem of a node that has left its generation, and has no new one yet.
pub fn unfinished_failover(state: &State, contact: &Contact, reached: &BTreeSet<NodeId>) -> Problem {
    let text = format!("{UNFINISHED}, and cannot be undone");
    Problem::new(ProblemKind::FailoverNeeded, text).advising(giving_up_for_cluster(state, contact, reached))
}

pub fn unconfirmed_restart(sight: Sight<'_>, group: &GroupName) -> Problem {
    let text = format!(
        "node {} has restarted, and grants no lease until the other region confirms that it has not taken over",
        sight.me
    );
    let advice =
        giving_up(sight.state, group, sight.contact, sight.reached).map(|advice| advice.only_if(NOT_FORCED));
    let problem = Problem::new(ProblemKind::RestartUnconfirmed, text).advising(advice);
    problem.about_node(sight.me).in_group(group).caused_by(UNREACHABLE)
}

impl Problem {
    /// Whether its command is refused while a node of this region answers.
    pub fn presumes_down(&self, region: &RegionName) -> bool {
        self.advice.as_ref().is_some_and(|advice| {
            advice.condition.as_ref().is_some_and(|condition| condition.contains(DOWN))
                && advice
                    .command
                    .windows(2)
                    .any(|pair| pair[0] == "--lost-region" && pair[1] == region.as_str())
        })
    }
}

impl State {
    /// Whether the lost nodes could grant a lease among themselves. The risk of an earlier failover lasts until its
    /// region rejoins.
    pub fn may_split(&self, group: &Group) -> bool {
        let recovery = &group.recovery;
        let lost_voters = recovery.former_voters.iter().filter(|id| self.is_lost(**id));
        let has_split = recovery.forced.generation() == self.lineage.present().number
            && (recovery.is_two_regions || is_majority(&recovery.former_voters, lost_voters));
        !self.lineage.lost.is_empty()
            && (has_split || recovery.seal.as_ref().is_some_and(|seal| seal.may_split))
    }
}

impl Look<'_> {
    /// Its region, if that was given up.
    pub fn lost_region_of(&self, name: &InstanceName) -> Option<&RegionName> {
        self.sight.state.lineage.lost.get(&self.group.instances.get(name)?.region)
    }

    /// Whether neither the instance nor a node of its region is heard.
    pub fn is_in_silent_region(&self, name: &InstanceName) -> bool {
        let Sight { state, reached, now, .. } = self.sight;
        self.view.fresh(self.group, name, now).is_none()
            && self
                .group
                .instances
                .get(name)
                .is_some_and(|place| silent_regions(state, reached).contains(&place.region))
    }

    /// Whether nothing can change until nodes return or their regions are given up.
    pub fn lacks_nodes(&self) -> bool {
        let Sight { contact, reached, has_leader, .. } = self.sight;
        let is_interrupted = !contact.pledged.is_empty() || (!has_leader && !contact.half_joined.is_empty());
        is_interrupted
            || !self.has_raft_majority()
            || !self.has_voting_majority()
            || self.group.recovery.seal.as_ref().is_some_and(|seal| !seal.awaited.is_subset(reached))
    }

    pub fn giving_up(&self) -> Option<Advice> {
        let Sight { state, contact, reached, .. } = self.sight;
        let advice = giving_up(state, &self.group.name, contact, reached)?;
        let silent = silent_regions(state, reached);
        let running = self
            .group
            .instances
            .iter()
            .find(|(name, place)| silent.contains(&place.region) && !self.is_silent(name));
        Some(match running {
            Some((_, place)) => {
                Advice::new(advice.command, Some(format!("you cannot start the nodes in {}", place.region)))
            }
            None => advice,
        })
    }

    /// Adds the next step towards a primary by command, or else what is in the way.
    pub fn towards_failover(&self, problem: Problem, condition: &str) -> Problem {
        if self.lacks_nodes() {
            return problem.advising(self.giving_up().map(|advice| advice.only_if(condition)));
        }
        let Look { sight: Sight { state, now, .. }, group, view } = *self;
        let failover = Failover { state, group, view, to: None, blames_region: false, now };
        let name = &group.name;
        let Some(obstacle) = failover.obstacle() else {
            return problem
                .advising(Some(Advice::run(&format!("regent failover {name}")).only_if(condition)));
        };
        let mut survivors = group.instances.keys().filter(|one| {
            view.fresh(group, one, now).is_some()
                && !never_promoted(group, one)
                && !group.has_replaced_data(one)
        });
        let copying = survivors.clone().find(|one| group.repairs.outdated.contains_key(*one));
        let stopped = survivors.find(|one| Failover { to: Some(one), ..failover }.obstacle().is_none());
        let advice = match (copying, stopped) {
            (Some(one), _) => Advice::run(&format!("regent instance reinit {name} {one} --cancel"))
                .only_if(format!("the old data of {one} is fit to take over")),
            (_, Some(one)) if group.recovery.seal.is_some() => {
                Advice::run(&format!("regent failover {name} --to {one}"))
                    .only_if("no other instance can be started")
            }
            _ => return Problem { text: format!("{}. At present, {obstacle}", problem.text), ..problem },
        };
        problem.advising(Some(advice))
    }

    /// `stopped` is the reason why clients cannot write, if one was found.
    pub fn failover_needed(&self, stopped: Option<&Problem>) -> Option<Problem> {
        let primary = self.view.current(self.group).1?;
        let kind = stopped.map(|problem| problem.kind);
        let has_silent_region = !silent_regions(self.sight.state, self.sight.reached).is_empty();
        let reason = if kind == Some(ProblemKind::NoMajority) && has_silent_region {
            "no standby can take over by itself, because too few voting nodes answer"
        } else if self.group.repairs.is_sealed {
            return None;
        } else if self.group.recovery.seal.is_some() {
            "no surviving instance takes writes until a forced failover is completed"
        } else if self.group.recovery.is_two_regions && self.has_voting_majority() {
            let has_failed = kind == Some(ProblemKind::PrimaryDown)
                && self.view.last_report(primary).is_some_and(|(report, _)| !report.troubles.is_empty());
            let is_gone = !self.has_lease() && self.is_silent(primary) && !self.may_write_unseen();
            if !(has_failed || is_gone) || self.is_stopped_for_replacement() {
                return None;
            }
            "the primary is down, and the other region takes over only by command"
        } else {
            return None;
        };
        Some(self.towards_failover(
            Problem::new(ProblemKind::FailoverNeeded, reason),
            "you accept the loss of unreplicated commits",
        ))
    }

    /// Whether a failover in any generation has left this region unfenced, and it is not known to have been back since.
    fn was_split_from(&self, region: &RegionName) -> bool {
        let split = self.group.history.iter().rfind(|change| {
            matches!(change.intervention.as_deref(), Some(Intervention::Forced(forcing))
                if forcing.may_split && forcing.lost_regions.contains(region))
        });
        let there = self.group.instances.iter().filter(|(_, place)| place.region == *region);
        let mut reports = there.filter_map(|(name, _)| self.view.last_report(name));
        split.is_some_and(|change| reports.all(|(report, _)| report.seen < change.epoch))
    }

    /// It stands until every lost node is known to be fenced, or is removed.
    pub fn split_brain(&self) -> Option<Problem> {
        let Sight { state, contact, .. } = self.sight;
        let rivals = state
            .lineage
            .lost
            .iter()
            .filter(|region| state.may_split(self.group) || self.was_split_from(region));
        let unfenced: Vec<&RegionName> =
            rivals.filter(|region| nodes_in(state, region).any(|id| !contact.fenced.contains(id))).collect();
        let cause = cause::lost(unfenced.first()?);
        let names: Vec<&str> = unfenced.iter().map(|region| region.as_str()).collect();
        let text = format!(
            "SPLIT BRAIN IS POSSIBLE: a primary in {} may still accept writes, which will be lost. Keep its hosts off or \
             its clients away, until the link is back and fences it",
            names.join(" or ")
        );
        Some(Problem::new(ProblemKind::SplitBrainPossible, text).caused_by(cause))
    }

    pub fn two_regions(&self) -> Option<Problem> {
        let state = self.sight.state;
        let name = &self.group.name;
        let problem = if self.group.recovery.is_two_regions {
            let text = format!(
                "failover to the other region is manual (`regent failover {name}`). A small node in a third region \
                 would make it automatic: see docs/failover.md"
            );
            Problem::new(ProblemKind::ManualFailover, text)
        } else if state.has_two_regions() && state.union_of(name).is_none() {
            let text = format!(
                "with nodes in only two regions, losing one can stop writes until a manual failover. Add a small node \
                 in a third region, or run `regent group layout {name} two-regions`"
            );
            Problem::new(ProblemKind::MajorityAtRisk, text)
        } else {
            return None;
        };
        Some(Problem { degree: Degree::Note, ..problem })
    }
}
