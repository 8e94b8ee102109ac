//! The data of the status page. Only the page of the same release reads it, so its fields may change.

use crate::explanation::{ExplanationView, epochs};
use crate::page::failover_candidate;
use crate::problems;
use crate::view::{GroupStatusView, ProblemView, Versioned, nodes};
use regent_core::explanation::KEPT;
use regent_core::ids::RegionName;
use regent_core::majority::quorum::majority;
use regent_core::status::{Degree, NodeState, Problem, ProblemKind};
use regent_proto::api::json::millis;
use regent_proto::api::{GroupStatus, History, NodeStatus, Overview, Processes, Status};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// The most problems of one kind in a picture. A lost region has several in each group, which must not hide a rare one.
const OF_A_KIND: usize = 5;

/// The cluster, with one short row for each group.
#[derive(Debug, Serialize)]
pub struct Picture {
    cluster: String,
    node: u64,
    at_unix_ms: u64,
    is_cut_off: bool,
    /// How long ago the node heard the last of the nodes that it needs for a majority.
    heard_majority_ms_ago: Option<u64>,
    /// Without the notes.
    problem_count: usize,
    problems: Vec<ProblemView>,
    problems_left_out: usize,
    nodes: Vec<Versioned<NodeStatus>>,
    regions: Vec<Region>,
    links: Vec<Link>,
    groups: Vec<Row>,
}

#[derive(Debug, Serialize)]
struct Region {
    name: RegionName,
    is_reached: bool,
    is_drained: bool,
    primaries: usize,
}

#[derive(Debug, Serialize)]
struct Link {
    from: RegionName,
    to: RegionName,
    /// The median of all agents, in both directions.
    round_trip_us: Option<u32>,
}

#[derive(Debug, Serialize)]
struct Row {
    name: String,
    problems: usize,
    primary: Option<String>,
    epoch: u64,
    leased: bool,
    lag_bytes: Option<u64>,
    heir: Option<String>,
    /// `None` if the loss of the primary's whole region would stop writes.
    outage_ms: Option<u64>,
}

/// One group, and its last changes: the newest first.
#[derive(Debug, Serialize)]
pub struct GroupPicture {
    group: GroupStatusView,
    changes: Vec<ExplanationView>,
}

impl Picture {
    pub fn of(overview: &Overview, is_cut_off: bool, now_unix_ms: u64) -> Picture {
        let status = &overview.status;
        let mut problems = problems::all(status);
        // Causes come before what they mean for each group.
        problems.sort_by_key(|problem| (problem.degree == Degree::Note, problem.group.is_some()));
        problems.retain(|problem| !is_repeated(problem));
        let problem_count = problems.iter().filter(|problem| problem.degree == Degree::Problem).count();
        let (all, mut counts) = (problems.len(), BTreeMap::<ProblemKind, usize>::new());
        problems.retain(|problem| {
            let count = counts.entry(problem.kind).or_default();
            *count += 1;
            *count <= OF_A_KIND
        });
        let mut heard: Vec<u64> = status.nodes.iter().filter_map(|node| node.heard.map(millis)).collect();
        heard.sort_unstable();
        let regions = regions(status);
        Picture {
            cluster: status.cluster.clone(),
            node: status.node.0,
            at_unix_ms: now_unix_ms,
            is_cut_off,
            heard_majority_ms_ago: heard.get(majority(status.nodes.len()) - 1).copied(),
            problem_count,
            problems_left_out: all - problems.len(),
            problems: problems.into_iter().map(Into::into).collect(),
            nodes: nodes(overview),
            links: links(&regions, status),
            regions,
            groups: status.groups.iter().map(row).collect(),
        }
    }
}

impl GroupPicture {
    pub fn of(status: &GroupStatus, processes: &Processes, history: &History) -> GroupPicture {
        let last = epochs(history).into_iter().rev().take(KEPT);
        let changes = last.filter_map(|epoch| ExplanationView::of(&status.group.name, history, epoch));
        GroupPicture { group: GroupStatusView::of(status, processes), changes: changes.collect() }
    }
}

/// Whether a group only repeats a problem of the nodes.
fn is_repeated(problem: &Problem) -> bool {
    problem.group.is_some()
        && matches!(problem.kind, ProblemKind::NoRaftLeader | ProblemKind::NodeUnreachable)
}

fn regions(status: &Status) -> Vec<Region> {
    let mut primaries: BTreeMap<&RegionName, usize> =
        status.nodes.iter().map(|node| (&node.region, 0)).collect();
    for group in &status.groups {
        for instance in &group.instances {
            *primaries.entry(&instance.region).or_default() +=
                usize::from(group.primary.as_ref() == Some(&instance.name));
        }
    }
    let regions = primaries.into_iter().map(|(name, primaries)| {
        let states: BTreeSet<NodeState> =
            status.nodes.iter().filter(|node| node.region == *name).map(|node| node.parsed_state()).collect();
        let is_reached = states != BTreeSet::from([NodeState::Unreachable]);
        Region { name: name.clone(), is_reached, is_drained: status.drained.contains(name), primaries }
    });
    regions.collect()
}

fn links(regions: &[Region], status: &Status) -> Vec<Link> {
    let medians = status.round_trips();
    let mut links = Vec::new();
    for (index, one) in regions.iter().enumerate() {
        for other in &regions[index + 1..] {
            let (from, to) = (one.name.clone(), other.name.clone());
            let round_trip_us = medians.get(&(from.clone(), to.clone())).copied();
            links.push(Link { from, to, round_trip_us });
        }
    }
    links
}

fn row(status: &GroupStatus) -> Row {
    let problems =
        status.problems.iter().filter(|problem| problem.degree == Degree::Problem && !is_repeated(problem));
    let standbys = status.instances.iter().filter(|instance| status.primary.as_ref() != Some(&instance.name));
    let forecast = status.forecast.as_ref().filter(|forecast| forecast.heir.is_some());
    let candidate = failover_candidate(status).map(|instance| &instance.name);
    Row {
        name: status.group.name.to_string(),
        problems: problems.count(),
        primary: status.primary.as_ref().map(ToString::to_string),
        epoch: status.epoch.0,
        leased: status.leased,
        lag_bytes: standbys.filter_map(|instance| instance.lag_bytes).max(),
        heir: forecast.and_then(|forecast| forecast.heir.as_ref()).or(candidate).map(ToString::to_string),
        outage_ms: forecast.map(|forecast| millis(forecast.outage)),
    }
}
