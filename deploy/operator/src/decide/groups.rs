//! Creates the groups, and gives them their mode, layout, roles and databases.
//!
//! Each is applied once for each change of the resource, so sites with different versions of it do not take turns.

use super::{Decision, Step, World, obstacle};
use crate::spec::Spec;
use crate::state::{Group, State};
use crate::status::Status;

pub fn decide(state: &mut State, world: &World, status: &Status, decision: &mut Decision) {
    let spec = &world.cluster.spec;
    let (terms, has_two_regions) = (terms(spec), spec.layout() == "two-regions");
    let missing: Vec<_> =
        world.cluster.groups().into_iter().filter(|name| status.group(name).is_none()).collect();
    // The resource's first instance may be an outdated standby by now.
    if let Some(name) = missing.iter().find(|name| state.groups.contains_key(*name)) {
        decision.waits.push(format!("group {name} is gone: see docs/kubernetes.md#lost-volumes"));
    } else if !missing.is_empty() {
        decision.steps.push(Step::CreateGroups);
    }
    let is_calm =
        obstacle(state, world).is_none() && state.departures.is_empty() && state.lost_nodes.is_empty();
    let is_restoring = status.problem_details.iter().any(|problem| problem.kind == "replacing");
    for (group, epoch) in world.groups().map(|group| (group.name.clone(), group.epoch)) {
        // A restore or a failover may have lost what they created.
        let scripts = format!("{} in epoch {epoch}", world.scripts);
        let first = Group { terms: terms.clone(), has_two_regions, scripts: String::new() };
        let done = state.groups.entry(group.clone()).or_insert(first);
        let primary = world.units.iter().find(|unit| {
            unit.phase.is_ready() && world.is_primary(unit) && world.cluster.group_of(&unit.host) == group
        });
        if let Some(unit) = primary.filter(|_| done.scripts != scripts && !is_restoring) {
            decision.steps.push(Step::RunScripts { group: group.clone(), unit: unit.name.clone(), scripts });
        }
        // Another mode may need a standby that is still being copied. `async` is the way out if there is none.
        if done.terms != terms && (is_calm || mode(spec) == "async") {
            decision.steps.push(Step::SetTerms { group, terms: terms.clone() });
        } else if done.has_two_regions != has_two_regions && is_calm {
            decision.steps.push(Step::SetLayout { group, has_two_regions });
        }
    }
}

fn mode(spec: &Spec) -> &str {
    spec.text("mode").unwrap_or("async")
}

/// Options of `regent group set`.
fn terms(spec: &Spec) -> Vec<String> {
    let mode = mode(spec);
    let is_bounded = mode.starts_with("bounded");
    let mut terms = vec![format!("--mode={mode}")];
    if mode != "async" {
        terms.push(format!(
            "--policy={}",
            spec.text("policy").unwrap_or(if is_bounded { "proceed" } else { "block" })
        ));
    }
    if is_bounded {
        let is_on = spec.key("local_sync").is_some_and(|value| value == true);
        terms.push(if is_on { "--local-sync" } else { "--no-local-sync" }.to_owned());
    }
    terms
}
