//! The data of the status page. Only the page of the same release reads it, so its fields may change.

use crate::causes::{Cause, causes};
use crate::explanation::{ExplanationView, epochs};
use crate::outlook::{RegionLoss, Writes, is_heard, primary};
use crate::problems;
use crate::union::UnionView;
use crate::view::{GroupStatusView, ProblemView, Versioned, nodes};
use regent_core::explanation::KEPT;
use regent_core::ids::{Epoch, GroupName, InstanceName, RegionName};
use regent_core::log::state::Intervention;
use regent_core::majority::quorum::majority;
use regent_core::majority::vote::Reason;
use regent_core::status::{Advice, Degree, NodeState, Problem, ProblemKind};
use regent_proto::api::json::millis;
use regent_proto::api::{FullHistory, GroupStatus, NodeStatus, Overview, Processes, Status, UnionStatus};
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The most problems of one kind in a picture. A lost region has several in each group, which must not hide a rare one.
const OF_A_KIND: usize = 5;
/// The most changes of primary in a picture.
const CHANGES: usize = 5;

/// What a node knows beyond the status.
#[derive(Debug, Default)]
pub struct Extras {
    pub is_cut_off: bool,
    pub unions: Vec<UnionStatus>,
    pub groups: BTreeMap<GroupName, Recent>,
}

#[derive(Debug)]
pub struct Recent {
    pub largest_lag_ms: Option<u64>,
    /// By the region that sends.
    pub union_lags_ms: BTreeMap<RegionName, u64>,
    pub last_change: Option<PrimaryChange>,
}

/// A failover, switchover, restore or upgrade.
#[derive(Clone, Debug, Serialize)]
pub struct PrimaryChange {
    pub group: GroupName,
    pub epoch: Epoch,
    pub from: InstanceName,
    pub to: InstanceName,
    pub reason: Reason,
    pub intervention: Option<Box<Intervention>>,
    pub at_unix_ms: u64,
    pub writable_after_ms: Option<u64>,
}

/// The cluster, with one short row for each group.
#[derive(Debug, Serialize)]
pub struct Picture {
    cluster: String,
    node: u64,
    at_unix_ms: u64,
    is_cut_off: bool,
    /// How long ago the node heard the last of the nodes that it needs for a majority.
    heard_majority_ms_ago: Option<u64>,
    /// The number of causes, including those that are left out.
    problem_count: usize,
    causes: Vec<CauseView>,
    problems: Vec<ProblemView>,
    /// Including notes, and those that are left out.
    problems_by_kind: BTreeMap<ProblemKind, usize>,
    nodes: Vec<Versioned<NodeStatus>>,
    regions: BTreeMap<RegionName, Region>,
    links: Vec<Link>,
    groups: Vec<Row>,
    unions: Vec<UnionView>,
    /// The newest first, and at most one of each group.
    changes: Vec<PrimaryChange>,
}

#[derive(Debug, Serialize)]
struct CauseView {
    head: ProblemView,
    command: Option<String>,
    command_if: Option<String>,
    consequences: Vec<ProblemView>,
    /// Including those that are left out.
    consequence_count: usize,
}

#[derive(Debug, Default, Serialize)]
struct Region {
    /// Whether any node or agent there is heard. True for a region that has only proxies.
    is_reached: bool,
    is_drained: bool,
    standbys: usize,
    proxies: BTreeSet<String>,
}

#[derive(Debug, Serialize)]
struct Link {
    from: RegionName,
    to: RegionName,
    /// The median of all agents, in both directions.
    round_trip_us: u32,
}

#[derive(Debug, Serialize)]
struct Row {
    name: String,
    problems: usize,
    primary: Option<String>,
    /// That of the primary.
    region: Option<RegionName>,
    writes: Writes,
    lag_ms: Option<u64>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    union_lags_ms: BTreeMap<RegionName, u64>,
    /// `None` unless writes work.
    region_loss: Option<RegionLoss>,
}

/// One group, and its last changes: the newest first.
#[derive(Debug, Serialize)]
pub struct GroupPicture {
    group: GroupStatusView,
    /// Those of the group and of the nodes.
    causes: Vec<CauseView>,
    problems: Vec<ProblemView>,
    /// The standbys that confirm commits.
    confirming: Vec<InstanceName>,
    /// What a failover would lose now.
    data_loss: Option<String>,
    changes: Vec<ExplanationView>,
}

impl Picture {
    pub fn of(overview: &Overview, extras: &Extras, now_unix_ms: u64) -> Picture {
        let status = &overview.status;
        let mut problems = problems::all(status);
        // Causes come before what they mean for each group.
        problems.sort_by_key(|problem| (problem.degree == Degree::Note, problem.group.is_some()));
        problems.retain(|problem| !is_repeated(problem));
        let causes = causes(status);
        let mut counts = BTreeMap::<ProblemKind, usize>::new();
        problems.retain(|problem| {
            let count = counts.entry(problem.kind).or_default();
            *count += 1;
            *count <= OF_A_KIND
        });
        let mut heard: Vec<u64> = status.nodes.iter().filter_map(|node| node.heard.map(millis)).collect();
        heard.sort_unstable();
        let mut changes: Vec<_> =
            extras.groups.values().filter_map(|recent| recent.last_change.as_ref()).collect();
        changes.sort_by_key(|change| Reverse(change.at_unix_ms));
        Picture {
            cluster: status.cluster.clone(),
            node: status.node.0,
            at_unix_ms: now_unix_ms,
            is_cut_off: extras.is_cut_off,
            heard_majority_ms_ago: heard.get(majority(status.nodes.len()) - 1).copied(),
            problem_count: causes.len(),
            causes: few_of_each(&causes, |cause| cause.head.kind).map(Into::into).collect(),
            problems_by_kind: counts,
            problems: problems.into_iter().map(Into::into).collect(),
            nodes: nodes(overview),
            links: links(status),
            regions: regions(overview),
            groups: status.groups.iter().map(|group| row(group, status, extras)).collect(),
            unions: extras.unions.iter().map(Into::into).collect(),
            changes: changes.into_iter().take(CHANGES).cloned().collect(),
        }
    }
}

impl GroupPicture {
    /// `cluster` has no other group.
    pub fn of(
        status: &GroupStatus,
        cluster: &Status,
        processes: &Processes,
        history: &FullHistory,
    ) -> GroupPicture {
        let last = epochs(history).into_iter().rev().take(KEPT);
        let changes = last.filter_map(|epoch| ExplanationView::of(&status.group.name, history, epoch));
        GroupPicture {
            group: GroupStatusView::of(status, cluster, processes),
            causes: causes(cluster).iter().map(Into::into).collect(),
            problems: status
                .problems
                .iter()
                .filter(|problem| !is_repeated(problem))
                .map(Into::into)
                .collect(),
            confirming: status.group.configuration.iter().flat_map(|known| &known.members).cloned().collect(),
            data_loss: crate::page::data_loss(status),
            changes: changes.collect(),
        }
    }
}

impl From<&Cause> for CauseView {
    fn from(cause: &Cause) -> CauseView {
        CauseView {
            head: (&cause.head).into(),
            command: cause.advice.as_ref().map(Advice::line),
            command_if: cause.advice.as_ref().and_then(|advice| advice.condition.clone()),
            consequences: few_of_each(&cause.consequences, |problem| problem.kind).map(Into::into).collect(),
            consequence_count: cause.consequences.len(),
        }
    }
}

fn few_of_each<T>(items: &[T], kind_of: fn(&T) -> ProblemKind) -> impl Iterator<Item = &T> {
    let mut counts = BTreeMap::<ProblemKind, usize>::new();
    items.iter().filter(move |item| {
        let count = counts.entry(kind_of(item)).or_default();
        *count += 1;
        *count <= OF_A_KIND
    })
}

/// Whether a group only repeats a problem of the nodes.
pub fn is_repeated(problem: &Problem) -> bool {
    problem.group.is_some()
        && matches!(problem.kind, ProblemKind::NoRaftLeader | ProblemKind::NodeUnreachable)
}

fn regions(overview: &Overview) -> BTreeMap<RegionName, Region> {
    let status = &overview.status;
    let mut regions = BTreeMap::<RegionName, Region>::new();
    for node in &status.nodes {
        regions.entry(node.region.clone()).or_default().is_reached |=
            node.parsed_state() != NodeState::Unreachable;
    }
    for group in &status.groups {
        for instance in &group.instances {
            let region = regions.entry(instance.region.clone()).or_default();
            region.is_reached |= is_heard(instance);
            region.standbys += usize::from(group.primary.as_ref() != Some(&instance.name));
        }
    }
    for proxy in overview.processes.values().flat_map(|processes| &processes.proxies) {
        let Ok(name) = RegionName::new(proxy.region.as_str()) else { continue };
        let region = regions.entry(name).or_insert_with(|| Region { is_reached: true, ..Region::default() });
        region.proxies.insert(proxy.name.clone());
    }
    for (name, region) in &mut regions {
        region.is_drained = status.drained.contains(name);
    }
    regions
}

fn links(status: &Status) -> Vec<Link> {
    let between_regions = status.round_trips().into_iter().filter(|((from, to), _)| from != to);
    between_regions.map(|((from, to), round_trip_us)| Link { from, to, round_trip_us }).collect()
}

/// Whether another group of its union accepts writes.
fn has_working_peer(name: &GroupName, cluster: &Status, extras: &Extras) -> bool {
    let Some(known) = extras.unions.iter().find(|known| known.union.members.contains_key(name)) else {
        return false;
    };
    let mut members =
        cluster.groups.iter().filter(|other| known.union.members.contains_key(&other.group.name));
    members.any(|other| other.group.name != *name && Writes::of(other, cluster) == Writes::Work)
}

fn row(status: &GroupStatus, cluster: &Status, extras: &Extras) -> Row {
    let name = &status.group.name;
    let problems =
        status.problems.iter().filter(|problem| problem.degree == Degree::Problem && !is_repeated(problem));
    let keys: BTreeSet<&String> = problems.clone().filter_map(|problem| problem.cause.as_ref()).collect();
    let region = primary(status).map(|primary| &primary.region);
    let writes = Writes::of(status, cluster);
    let recent = extras.groups.get(name);
    Row {
        name: name.to_string(),
        problems: keys.len() + problems.filter(|problem| problem.cause.is_none()).count(),
        primary: status.primary.as_ref().map(ToString::to_string),
        region: region.cloned(),
        writes,
        lag_ms: recent.and_then(|recent| recent.largest_lag_ms),
        union_lags_ms: recent.map(|recent| recent.union_lags_ms.clone()).unwrap_or_default(),
        region_loss: match writes {
            Writes::Work if has_working_peer(name, cluster, extras) => Some(RegionLoss::Union),
            Writes::Work => region.map(|region| RegionLoss::of(status, cluster, region)),
            _ => None,
        },
    }
}
