//! How this node sees the others, and since when it has seen each problem.

use super::Node;
use super::knowledge::Knowledge;
use crate::clock;
use regent_core::ids::{GroupName, NodeId};
use regent_core::log::command;
use regent_core::log::state::{Group, State};
use regent_core::majority::quorum::is_majority;
use regent_core::status::{
    Degree, Expiry, FENCED, NodeState, Problem, ProblemKind, Sight, WITHOUT_DATA, caller_renewal,
    group_problems, lost_regions, millis_until, node_problems, unconfirmed_restart, unfinished_failover,
};
use regent_core::time::Time;
use regent_core::union::Union;
use regent_core::union::problems::{problems as union_problems, with_decoding_senders};
use regent_core::union::report::Report;
use regent_core::witness::LINKING;
use regent_proto::api::UnionStatus;
use regent_proto::lock::Lock;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// A node that was not heard for this long counts as unreachable, even if its streams are open.
const UNHEARD: Duration = Duration::from_secs(3);
/// How often the node looks for problems of each group, although nobody asks for the status.
const LOOK: Duration = Duration::from_secs(5);
/// The most groups in one such look. The others follow after a pause.
const GROUPS: u32 = 64;

/// The nodes of the cluster, as this one sees them.
pub struct Neighbours {
    /// The nodes as the log should have them.
    pub members: BTreeMap<NodeId, command::Node>,
    /// Those that this node reaches, itself included.
    pub reached: BTreeSet<NodeId>,
    /// The Raft leader, if it can still lead.
    pub leader: Option<NodeId>,
}

impl Neighbours {
    /// Whether this node reaches a majority of the nodes.
    pub fn has_majority(&self) -> bool {
        is_majority(&self.members.keys().copied().collect(), &self.reached)
    }

    pub fn state_of(&self, node: NodeId) -> NodeState {
        match self.reached.contains(&node) {
            false => NodeState::Unreachable,
            true if self.leader == Some(node) => NodeState::Leader,
            true => NodeState::Follower,
        }
    }
}

/// The next look for problems that nobody has asked for.
#[derive(Default)]
pub(super) struct NextLook {
    at: Time,
    /// The last group of the look before. `None` if all groups had their turn.
    after: Option<GroupName>,
}

impl Knowledge {
    pub fn neighbours(&self, state: &State, now: Time) -> Neighbours {
        let members = self.members(state);
        let mut reached: BTreeSet<NodeId> = [self.me].into();
        reached.extend(self.open.keys().filter(|id| self.is_reachable(**id, state, now)));
        let all: BTreeSet<NodeId> = members.keys().copied().collect();
        let leader = present_leader(self.leadership().leader.map(NodeId), self.me, &all, &reached);
        Neighbours { members, reached, leader }
    }

    /// Whether this node has begun a forced failover that is not finished.
    pub(super) fn is_pledged(&self) -> bool {
        self.witness.is_frozen() && !self.witness.is_fenced()
    }

    fn is_reachable(&self, id: NodeId, state: &State, now: Time) -> bool {
        let is_open = self.open.get(&id).is_some_and(|open| *open > 0);
        // Without groups, the nodes have nothing to send to each other.
        let is_quiet = state.groups.is_empty();
        let is_heard = self.heard.get(&id).is_some_and(|at| is_quiet || now.since(*at) < UNHEARD);
        is_open && is_heard
    }

    /// The problems of a group, and since when this node has seen them.
    pub fn group_problems(
        &self,
        state: &State,
        neighbours: &Neighbours,
        group: &Group,
        now: Time,
    ) -> Vec<Problem> {
        let now_unix_ms = clock::unix_ms();
        let contact = self.contact.borrow().clone();
        let sight = Sight {
            me: self.me,
            state,
            view: &self.view,
            reached: &neighbours.reached,
            contact: &contact,
            has_leader: neighbours.leader.is_some(),
            is_linked: now >= self.witness.started() + LINKING,
            now,
            now_unix_ms,
        };
        let mut problems = group_problems(sight, group);
        if self.witness.is_fenced() {
            // From here, the command would discard the other side's writes.
            problems.retain(|problem| problem.kind != ProblemKind::FailoverNeeded);
            problems = problems.iter().map(Problem::without_advice).collect();
        } else if sight.is_linked
            && group.electorate.contains(&self.me)
            && self.witness.awaits_confirmation(&group.name)
        {
            problems.retain(|problem| problem.kind != ProblemKind::FailoverNeeded);
            problems.insert(0, unconfirmed_restart(sight, &group.name));
        }
        if let Some(union) = state.union_of(&group.name)
            && sight.is_linked
        {
            problems.extend(union_problems(
                union,
                &group.name,
                self.union_report(state, group, now).as_deref(),
            ));
        }
        self.first_seen.locked().note(Some(&group.name), &mut problems, now_unix_ms);
        problems
    }

    pub fn union_report(&self, state: &State, group: &Group, now: Time) -> Option<Arc<Report>> {
        let report = self.primary_report(group, now)?;
        let union = state.union_of(&group.name)?;
        Some(with_decoding_senders(union, report, |sender| {
            self.primary_report(state.groups.get(sender)?, now)
        }))
    }

    fn primary_report(&self, group: &Group, now: Time) -> Option<Arc<Report>> {
        let (_, primary) = self.view.group(&group.name).current(group);
        self.union_agents.report(&group.name, primary?, now)
    }

    pub fn union_status(&self, state: &State, union: &Union, now: Time) -> UnionStatus {
        let mut status =
            UnionStatus { union: union.clone().into(), reports: BTreeMap::new(), problems: Vec::new() };
        let neighbours = self.neighbours(state, now);
        for group in union.members.keys().filter_map(|name| state.groups.get(name)) {
            // It comes first, because it explains the silent agent and the links that are down.
            let mut of_group = self.group_problems(state, &neighbours, group, now).into_iter();
            if let Some(mut cause) = of_group.find(|problem| problem.kind == ProblemKind::CommitsWait) {
                cause.text = format!(
                    "union {}: the links of this region stand still while {}",
                    union.name, cause.text
                );
                cause.group = Some(group.name.clone());
                status.problems.insert(0, cause);
            }
            let report = self.union_report(state, group, now);
            status.problems.extend(union_problems(union, &group.name, report.as_deref()));
            status.reports.extend(report.map(|report| (group.name.clone(), Arc::unwrap_or_clone(report))));
        }
        status.union = union.clone().with_reported_tables(status.reports.values()).into();
        status
    }

    /// The problems of the nodes, and since when this node has seen them.
    pub fn node_problems(&self, neighbours: &Neighbours) -> Vec<Problem> {
        let now_unix_ms = clock::unix_ms();
        let nodes = neighbours.members.iter().map(|(id, node)| {
            let protection = self.protection.get(id);
            let expires = protection.and_then(|protection| protection.certificate_expires_unix_ms);
            let expiry = Expiry {
                in_ms: expires.map(|at| millis_until(at, now_unix_ms)),
                needs_renewal: protection.is_some_and(|protection| protection.certificate_needs_renewal),
            };
            (*id, &node.region, neighbours.state_of(*id), expiry)
        });
        let mut problems = node_problems(nodes);
        let state = self.state();
        let contact = self.contact.borrow().clone();
        problems.extend(lost_regions(&state, &contact, &neighbours.reached, neighbours.leader.is_some()));
        if state.nodes.is_empty() && !self.leadership().has_elected_leader() {
            problems.insert(0, Problem::new(ProblemKind::NodeWithoutData, WITHOUT_DATA).about_node(self.me));
            // The others refuse such a node, so they only seem to be unreachable.
            problems.iter_mut().for_each(|problem| problem.cause = Some("without-data".to_owned()));
        }
        if self.witness.is_fenced() {
            problems.insert(0, Problem::new(ProblemKind::NodeFenced, FENCED).about_node(self.me));
        } else if self.witness.is_frozen() {
            problems.push(unfinished_failover(&state, &contact, &neighbours.reached).about_node(self.me));
        }
        for id in neighbours.members.keys().filter(|id| neighbours.state_of(**id) != NodeState::Unreachable) {
            for warning in self.protection.get(id).into_iter().flat_map(|protection| &protection.warnings) {
                if warning.kind == ProblemKind::FailoverNeeded && self.is_pledged() {
                    continue;
                }
                let mut problem = Problem::new(warning.kind, format!("node {id}: {}", warning.detail));
                if warning.kind == ProblemKind::ProgramReplaced {
                    problem.degree = Degree::Note;
                }
                problems.push(problem.about_node(*id));
            }
        }
        let members = neighbours.members.keys().filter_map(|id| self.protection.get(id));
        let callers: BTreeMap<&String, &u64> =
            members.flat_map(|protection| &protection.expiring_callers).collect();
        problems.extend(
            callers.into_iter().map(|(name, at)| caller_renewal(name, millis_until(*at, now_unix_ms))),
        );
        self.first_seen.locked().note(None, &mut problems, now_unix_ms);
        problems
    }

    /// The number of problems of each kind, as of the last look.
    pub fn count_problems(&self) -> BTreeMap<ProblemKind, usize> {
        self.first_seen.locked().count()
    }
}

impl Node {
    /// Looks for problems, so that their age is known when somebody asks. Each group has its turn within [`LOOK`].
    pub(super) fn look_for_problems(&mut self, now: Time) {
        if now < self.next_look.at {
            return;
        }
        let (knowledge, state) = (&self.knowledge, self.knowledge.state());
        let neighbours = knowledge.neighbours(&state, now);
        let after = self.next_look.after.take();
        if after.is_none() {
            knowledge.node_problems(&neighbours);
            knowledge.first_seen.locked().retain(&state);
        }
        let rest = state.groups.iter().filter(|(name, _)| after.as_ref().is_none_or(|after| *name > after));
        let mut rest = rest.map(|(_, group)| group).peekable();
        for group in rest.by_ref().take(GROUPS as usize) {
            knowledge.group_problems(&state, &neighbours, group, now);
            self.next_look.after = Some(group.name.clone());
        }
        if rest.peek().is_none() {
            self.next_look.after = None;
            self.knowledge.trends.retain(&state);
        }
        let parts = u32::try_from(state.groups.len()).unwrap_or(u32::MAX).div_ceil(GROUPS).max(1);
        self.next_look.at = now + LOOK / parts;
    }
}

/// Without a majority, Raft goes on naming the last leader.
fn present_leader(
    named: Option<NodeId>,
    me: NodeId,
    all: &BTreeSet<NodeId>,
    reached: &BTreeSet<NodeId>,
) -> Option<NodeId> {
    let leader = named.filter(|id| all.contains(id) && reached.contains(id))?;
    (leader != me || is_majority(all, reached)).then_some(leader)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::watch::testing::{begun, group};

    #[test]
    fn a_raft_leader_that_cannot_lead_any_more_is_not_shown_as_one() {
        let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<BTreeSet<_>>();
        let table: [(Option<u64>, &[u64], Option<u64>); 5] = [
            (Some(2), &[2, 3], Some(2)),
            (Some(2), &[3], None),
            (Some(3), &[1, 3], Some(3)),
            (Some(3), &[3], None),
            (None, &[1, 2, 3], None),
        ];
        for (named, reached, expected) in table {
            let found = present_leader(named.map(NodeId), NodeId(3), &ids(&[1, 2, 3]), &ids(reached));
            assert_eq!(found, expected.map(NodeId), "Raft names {named:?}, and node 3 reaches {reached:?}");
        }
    }

    /// The first look may be that of the node itself, or an answer.
    #[test]
    fn a_problem_keeps_its_age_from_one_look_to_the_next() {
        let state = begun();
        let knowledge = Knowledge::of(state.clone());
        let neighbours = knowledge.neighbours(&state, Time::ZERO);
        let since = || {
            let problems = knowledge.group_problems(&state, &neighbours, &state.groups[&group()], Time::ZERO);
            let missing = problems.into_iter().find(|problem| problem.kind == ProblemKind::NoRaftLeader);
            missing.and_then(|problem| problem.since_unix_ms).expect("there is no leader")
        };
        let first = since();
        std::thread::sleep(Duration::from_millis(5));
        assert_eq!(since(), first);
    }
}
