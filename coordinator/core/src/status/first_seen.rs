//! Since when a node has seen each problem.

use super::{Degree, Problem, ProblemKind};
use crate::ids::{GroupName, InstanceName, NodeId};
use crate::log::state::State;
use std::collections::BTreeMap;

type Key = (ProblemKind, Option<InstanceName>, Option<NodeId>);

/// When this node first saw each of the present problems, on the wall clock. It is lost with the process: then the
/// node has seen nothing before.
#[derive(Clone, Debug, Default)]
pub struct FirstSeen {
    /// By group. Those without a group concern the nodes.
    scopes: BTreeMap<Option<GroupName>, BTreeMap<Key, (u64, Degree)>>,
}

impl FirstSeen {
    /// Takes the present problems of a group, or of the nodes, and gives each the time of its first sight. The time of
    /// a problem that is missing here is forgotten.
    pub fn note(&mut self, group: Option<&GroupName>, problems: &mut [Problem], now_unix_ms: u64) {
        let before = self.scopes.remove(&group.cloned()).unwrap_or_default();
        let mut present = BTreeMap::new();
        for problem in problems {
            let key = (problem.kind, problem.instance.clone(), problem.node);
            let since = before.get(&key).map_or(now_unix_ms, |(since, _)| *since);
            problem.since_unix_ms = Some(since);
            let (_, degree) = present.entry(key).or_insert((since, problem.degree));
            if problem.degree == Degree::Problem {
                *degree = Degree::Problem;
            }
        }
        if !present.is_empty() {
            self.scopes.insert(group.cloned(), present);
        }
    }

    /// The number of problems of each kind at the last look, without notes. Groups repeat those of the nodes, which
    /// count once.
    pub fn count(&self) -> BTreeMap<ProblemKind, usize> {
        let mut counts = BTreeMap::new();
        for (group, problems) in &self.scopes {
            for ((kind, ..), (_, degree)) in problems {
                let is_of_nodes = matches!(kind, ProblemKind::NoRaftLeader | ProblemKind::NodeUnreachable);
                if *degree == Degree::Problem && !(is_of_nodes && group.is_some()) {
                    *counts.entry(*kind).or_default() += 1;
                }
            }
        }
        counts
    }

    /// Forgets groups that were deleted.
    pub fn retain(&mut self, state: &State) {
        self.scopes.retain(|group, _| group.as_ref().is_none_or(|group| state.groups.contains_key(group)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(kind: ProblemKind, node: u64) -> Problem {
        Problem::new(kind, "text").about_node(NodeId(node))
    }

    #[test]
    fn a_problem_is_as_old_as_its_first_sight_without_a_break() {
        let (silent, fails) = (ProblemKind::NodeUnreachable, ProblemKind::ArchiveFails);
        let orders = GroupName::new("orders").unwrap();
        let mut seen = FirstSeen::default();
        for (now, group, problems, expected) in [
            (10, None, &[(silent, 1)][..], &[10][..]),
            (20, None, &[(silent, 2), (silent, 1)], &[20, 10]),
            // The same kind in a group is another problem, and a look at the group does not end those of the nodes.
            (30, Some(&orders), &[(silent, 1), (fails, 1)], &[30, 30]),
            (40, None, &[(silent, 2)], &[20]),
            (50, None, &[(silent, 1), (silent, 2)], &[50, 20]),
            (60, Some(&orders), &[], &[]),
            (70, Some(&orders), &[(fails, 1)], &[70]),
        ] {
            let mut problems: Vec<Problem> =
                problems.iter().map(|(kind, node)| problem(*kind, *node)).collect();
            seen.note(group, &mut problems, now);
            let since: Vec<u64> = problems.iter().filter_map(|problem| problem.since_unix_ms).collect();
            assert_eq!(since, expected, "at {now}");
        }
        assert_eq!(seen.count(), BTreeMap::from([(silent, 2), (fails, 1)]));
        seen.retain(&State::new("prod"));
        let mut again = [problem(fails, 1)];
        seen.note(Some(&orders), &mut again, 80);
        assert_eq!(again[0].since_unix_ms, Some(80), "the group was deleted");
    }
}
