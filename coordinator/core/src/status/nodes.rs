//! What is wrong with the nodes of a cluster.

use super::{Expiry, Problem, ProblemKind, UNREACHABLE, renewal};
use crate::ids::{NodeId, RegionName};
use crate::majority::quorum::majority;
use std::fmt;

/// The problem of every group while there is no Raft leader. It concerns the whole cluster, so a page that shows all
/// groups has it once, as [`no_leader`].
pub const NO_LEADER: &str = "no Raft leader: leases and failovers need only a majority of the nodes, but nothing \
                             is recorded or changed";

pub const WITHOUT_DATA: &str = "this node has no data, and knows nothing of the groups. In a new cluster, start the other \
    nodes. Otherwise ask one of them: a new node needs `regent node add`, and one that has lost its disk a new ID too \
    (docs/troubles.md)";

/// The state of a node, as another one sees it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[non_exhaustive]
pub enum NodeState {
    Leader,
    Follower,
    Unreachable,
    /// A node of a later release uses a word that this one does not know.
    Unknown,
}

impl From<&str> for NodeState {
    fn from(word: &str) -> NodeState {
        match word {
            "leader" => NodeState::Leader,
            "follower" => NodeState::Follower,
            "unreachable" => NodeState::Unreachable,
            _ => NodeState::Unknown,
        }
    }
}

impl fmt::Display for NodeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            NodeState::Leader => "leader",
            NodeState::Follower => "follower",
            NodeState::Unreachable => "unreachable",
            NodeState::Unknown => "unknown",
        })
    }
}

pub fn no_leader() -> Problem {
    Problem::new(
        ProblemKind::NoRaftLeader,
        "no Raft leader: a majority of the nodes can still replace a primary, but nothing else can change; \
         if it lasts, check that a majority runs and that they reach each other",
    )
}

/// The same if the reason is known.
fn no_majority(left: usize, all: usize) -> Problem {
    let text = format!(
        "no Raft leader: only {left} of {all} nodes can be reached, so settings cannot change, and only groups that \
         still have their voting majority accept writes; start the others, or fix the network between them"
    );
    Problem::new(ProblemKind::NoRaftLeader, text).caused_by(UNREACHABLE)
}

pub fn unreachable(node: NodeId, region: &RegionName) -> Problem {
    Problem::new(ProblemKind::NodeUnreachable, format!("node {node} in {region} is unreachable"))
        .about_node(node)
        .caused_by(UNREACHABLE)
}

/// The problems of the nodes, each given with its region, state and certificate.
pub fn node_problems<'a>(
    nodes: impl Iterator<Item = (NodeId, &'a RegionName, NodeState, Expiry)> + Clone,
) -> Vec<Problem> {
    let has_leader = nodes.clone().any(|(_, _, state, _)| state == NodeState::Leader);
    let left = nodes.clone().filter(|(_, _, state, _)| *state != NodeState::Unreachable).count();
    let all = nodes.clone().count();
    let mut found = Vec::new();
    if !has_leader {
        found.push(if left < majority(all) { no_majority(left, all) } else { no_leader() });
    }
    for (node, region, state, _) in nodes.clone() {
        if state == NodeState::Unreachable {
            found.push(unreachable(node, region));
        }
    }
    for (node, _, _, expiry) in nodes {
        found.extend(renewal(expiry, &format!("node.{node}")).map(|problem| problem.about_node(node)));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_majority_no_failover_is_promised() {
        let (region, expiry) =
            (RegionName::new("east").unwrap(), Expiry { in_ms: None, needs_renewal: false });
        for (second, expected) in
            [(NodeState::Follower, "can still replace"), (NodeState::Unreachable, "only 1 of 3")]
        {
            let states = [NodeState::Follower, second, NodeState::Unreachable];
            let problems =
                node_problems((1..).zip(states).map(|(id, state)| (NodeId(id), &region, state, expiry)));
            assert!(problems[0].text.contains(expected), "{problems:?}");
        }
    }
}
