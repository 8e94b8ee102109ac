//! The problems of a cluster, folded into one entry for each cause.

use crate::outlook::is_heard;
use crate::problems;
use regent_core::ids::RegionName;
use regent_core::status::{Advice, Degree, Form, NodeState, Problem, ProblemKind, UNREACHABLE};
use regent_proto::api::Status;
use std::collections::BTreeMap;

/// Among problems with one cause, the first of these names it best.
const HEADS: [ProblemKind; 13] = [
    ProblemKind::NodeWithoutData,
    ProblemKind::SplitBrainPossible,
    ProblemKind::RegionLost,
    ProblemKind::RestartUnconfirmed,
    ProblemKind::WritesUnknown,
    ProblemKind::Replacing,
    ProblemKind::FailoverNeeded,
    ProblemKind::PrimaryLost,
    ProblemKind::PrimaryDown,
    ProblemKind::NoLease,
    ProblemKind::CommitsWait,
    ProblemKind::InstanceSilent,
    ProblemKind::Reinitializing,
];

/// The order in which commands should be run. A region that is back rejoins first: it may have the newest commits, or
/// the standby for which commits wait.
const STEPS: [ProblemKind; 6] = [
    ProblemKind::RegionLost,
    ProblemKind::RestartUnconfirmed,
    ProblemKind::FailoverNeeded,
    ProblemKind::PrimaryLost,
    ProblemKind::CommitsWait,
    ProblemKind::Replacing,
];

#[derive(Debug)]
pub struct Cause {
    /// Its text is without the advice.
    pub head: Problem,
    pub advice: Option<Advice>,
    pub consequences: Vec<Problem>,
}

/// Notes have no cause. The cause with the next command comes first.
pub fn causes(status: &Status) -> Vec<Cause> {
    let mut sets: Vec<Vec<Problem>> = Vec::new();
    let mut places = BTreeMap::new();
    for mut problem in joined(status) {
        // The command of a lost region is `rejoin`. One that ends the wait must not seem to answer a split brain.
        if problem.kind == ProblemKind::CommitsWait
            && problem.advice.is_some()
            && is_of_lost_region(&problem, status)
        {
            problem.cause = None;
        }
        let place = problem.cause.clone().map_or(sets.len(), |key| *places.entry(key).or_insert(sets.len()));
        match sets.get_mut(place) {
            Some(set) => set.push(problem),
            None => sets.push(vec![problem]),
        }
    }
    sets.sort_by_key(|set| next_step(set).map_or(usize::MAX, |problem| rank(&STEPS, problem)));
    sets.into_iter().map(|set| Cause::of(set, status)).collect()
}

fn is_of_lost_region(problem: &Problem, status: &Status) -> bool {
    status.problems.iter().any(|other| other.kind == ProblemKind::RegionLost && other.cause == problem.cause)
}

/// The clauses of one report become one problem, as far as they have the same cause.
fn joined(status: &Status) -> Vec<Problem> {
    let mut joined: Vec<Problem> = Vec::new();
    for problem in problems::all(status).into_iter().filter(|problem| problem.degree == Degree::Problem) {
        match joined.last_mut() {
            Some(last) if problem.form == Form::Continuation && last.cause == problem.cause => {
                last.text += &format!("; {}", problem.text);
            }
            _ => joined.push(problem.clone()),
        }
    }
    joined
}

fn rank(order: &[ProblemKind], problem: &Problem) -> usize {
    order.iter().position(|kind| *kind == problem.kind).unwrap_or(order.len())
}

fn next_step(problems: &[Problem]) -> Option<&Problem> {
    problems.iter().filter(|problem| problem.advice.is_some()).min_by_key(|problem| rank(&STEPS, problem))
}

impl Cause {
    /// `problems` is not empty.
    fn of(mut problems: Vec<Problem>, status: &Status) -> Cause {
        let advice = next_step(&problems).and_then(|problem| problem.advice.clone());
        let command = advice.as_ref().map(|advice| &advice.command);
        for problem in &mut problems {
            if problem.advice.as_ref().map(|own| &own.command) == command {
                *problem = problem.without_advice();
            }
        }
        problems.sort_by_key(|problem| rank(&HEADS, problem));
        let head = match outage(&problems, status) {
            Some(head) => {
                problems.retain(|problem| problem.kind != ProblemKind::NodeUnreachable);
                head
            }
            None => problems.remove(0),
        };
        Cause { head, advice, consequences: problems }
    }

    pub fn title(&self) -> String {
        match &self.advice {
            // The text of a pause has its command.
            Some(advice) if self.head.kind != ProblemKind::Paused => {
                format!("{}. {advice}", self.head.with_group())
            }
            _ => self.head.with_group(),
        }
    }
}

/// One problem for all nodes that do not answer. A region is named if nothing there does.
fn outage(problems: &[Problem], status: &Status) -> Option<Problem> {
    let first = problems.iter().find(|problem| {
        problem.kind == ProblemKind::NodeUnreachable
            && problem.group.is_none()
            && problem.cause.as_deref() == Some(UNREACHABLE)
    })?;
    let mut names = Vec::new();
    for node in status.nodes.iter().filter(|node| node.parsed_state() == NodeState::Unreachable) {
        let name = if is_reached(&node.region, status) {
            format!("node {} in {}", node.id, node.region)
        } else {
            format!("region {}", node.region)
        };
        if !names.contains(&name) {
            names.push(name);
        }
    }
    let verb = if names.len() == 1 { "is" } else { "are" };
    let mut head = first.clone();
    head.text = format!("{} {verb} unreachable from node {}", names.join(" and "), status.node);
    Some(head)
}

fn is_reached(region: &RegionName, status: &Status) -> bool {
    let mut instances = status.groups.iter().flat_map(|group| &group.instances);
    status.nodes.iter().any(|node| node.region == *region && node.parsed_state() != NodeState::Unreachable)
        || instances.any(|instance| instance.region == *region && is_heard(instance))
}
