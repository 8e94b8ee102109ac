//! Whether enough nodes of an electorate are left to vote, and would be after the loss of a region.

use crate::ids::{GroupName, NodeId, RegionName};
use crate::majority::quorum::majority;
use std::collections::BTreeSet;

/// A node of an electorate, as the node that answers sees it.
pub struct Voter {
    pub id: NodeId,
    /// `None` if the log does not have the node.
    pub region: Option<RegionName>,
    pub reachable: bool,
}

/// What to do if no majority is left. `None` if there is one.
pub fn no_majority(voters: &[Voter]) -> Option<String> {
    let (all, needed) = (voters.len(), majority(voters.len()));
    let left = voters.iter().filter(|voter| voter.reachable).count();
    let missing = needed.checked_sub(left).filter(|missing| *missing > 0)?;
    let count = match (left, all) {
        (_, 1) => "the only voting node does not answer".to_owned(),
        (0, _) => format!("none of the {all} voting nodes answers"),
        _ => format!("{left} of {all} nodes left, {needed} needed"),
    };
    Some(format!("{count}: {}", start(voters, missing)))
}

/// Why the loss of a region would stop writes, and what to do. `None` if a majority would be left, or if the nodes of
/// the cluster are in too few regions for that: then it was built so.
pub fn at_risk(group: &GroupName, voters: &[Voter], all: &[Voter]) -> Option<String> {
    let vital = vital_regions(voters, |_| true);
    if !vital.is_empty() {
        return vital_regions(all, |_| true).is_empty().then(|| {
            format!(
                "the loss of {} stops writes: too few nodes would be left to vote. Add voting nodes in more regions: `regent electorate {group} NODE,...`",
                vital.join(" or ")
            )
        });
    }
    let risk = !vital_regions(voters, |voter| voter.reachable).is_empty();
    risk.then(|| format!("the loss of another region stops writes: {}", start(voters, 1)))
}

/// The regions whose loss leaves no majority, if only these voters can vote.
fn vital_regions(voters: &[Voter], can_vote: impl Fn(&Voter) -> bool) -> Vec<&str> {
    let regions: BTreeSet<&RegionName> = voters.iter().filter_map(|voter| voter.region.as_ref()).collect();
    let mut vital = Vec::new();
    for region in regions {
        let survivors =
            voters.iter().filter(|voter| can_vote(voter) && voter.region.as_ref() != Some(region));
        if survivors.count() < majority(voters.len()) {
            vital.push(region.as_str());
        }
    }
    vital
}

/// The advice to start so many of the nodes that are away.
fn start(voters: &[Voter], missing: usize) -> String {
    let away = voters.iter().filter(|voter| !voter.reachable);
    let away: Vec<String> = away.map(|voter| voter.id.to_string()).collect();
    match missing {
        1 => format!("start node {}", away.join(" or ")),
        _ => format!("start {missing} of the nodes {}", away.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes 1, 2 and so on in these regions. Those with a minus are away.
    fn voters(regions: &[&str]) -> Vec<Voter> {
        let voter = |(id, region): (u64, &&str)| Voter {
            id: NodeId(id),
            region: Some(RegionName::new(region.trim_start_matches('-')).unwrap()),
            reachable: !region.starts_with('-'),
        };
        (1..).zip(regions).map(voter).collect()
    }

    #[test]
    fn without_a_majority_the_nodes_to_start_are_named() {
        let table: [(&[&str], &str); 7] = [
            (&["-east"], "the only voting node does not answer: start node 1"),
            (&["-a", "-b"], "none of the 2 voting nodes answers: start 2 of the nodes 1, 2"),
            (&["east", "west", "-eu"], ""),
            (&["-east", "-west", "eu"], "1 of 3 nodes left, 2 needed: start node 1 or 2"),
            (&["east", "-eu"], "1 of 2 nodes left, 2 needed: start node 2"),
            (&["-a", "b", "-c", "-d", "e"], "2 of 5 nodes left, 3 needed: start node 1 or 3 or 4"),
            (&["-a", "b", "-c", "-d", "-e"], "1 of 5 nodes left, 3 needed: start 2 of the nodes 1, 3, 4, 5"),
        ];
        for (regions, expected) in table {
            assert_eq!(no_majority(&voters(regions)).unwrap_or_default(), expected, "{regions:?}");
        }
    }

    #[test]
    fn a_loss_that_leaves_no_majority_is_said_before_it_happens() {
        let start_1 = "the loss of another region stops writes: start node 1";
        let table: [(&[&str], &str); 9] = [
            (&["east", "west", "eu"], ""),
            (&["-east", "west", "eu"], start_1),
            (&["-a", "b", "c", "d", "e"], ""),
            (&["-a", "-b", "c", "d", "e"], "the loss of another region stops writes: start node 1 or 2"),
            // The loss of b takes two nodes away.
            (&["-a", "b", "b", "c", "d"], start_1),
            // Here it does not help to start a node.
            (&["east", "eu"], "the loss of east or eu stops writes: too few nodes would be left to vote. "),
            (&["eu"], "the loss of eu stops writes: too few nodes would be left to vote. "),
            (&["east", "east", "eu"], "the loss of east stops writes: too few nodes would be left to vote. "),
            (&["a", "a", "b", "-c"], "the loss of a stops writes: too few nodes would be left to vote. "),
        ];
        let (orders, all) = (GroupName::new("orders").unwrap(), voters(&["east", "west", "eu"]));
        for (regions, expected) in table {
            let voters = voters(regions);
            let warning = at_risk(&orders, &voters, &all).unwrap_or_default();
            let advice = "Add voting nodes in more regions: `regent electorate orders NODE,...`";
            assert_eq!(warning.trim_end_matches(advice), expected, "{regions:?}");
            // No other electorate would be better.
            let built_so = expected.contains("too few nodes");
            assert_eq!(
                at_risk(&orders, &voters, &voters).is_none(),
                built_so || expected.is_empty(),
                "{regions:?}"
            );
        }
    }
}
