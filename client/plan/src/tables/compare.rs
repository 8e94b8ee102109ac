//! Several designs, a column each. Where a design has several groups, the worst counts.

use super::losses::{lost, recovery, write_gap};
use super::{Cell, Mark, Section, bad, cell, shortened, target, verdict};
use crate::answer::{Loss, Moment, Plan, Spread, Times, Users, WriteGap};
use crate::design::distinct;
use crate::units::{list, span};
use std::collections::BTreeSet;

/// A cell, and a number that is lower for a better design.
type Value = Option<(Cell, f64)>;
type Row = (&'static str, fn(&Plan) -> Value);

/// In ms. Data loss without a limit ranks behind that with one.
const ABOVE_ANY_BOUND: f64 = 1e12;

/// The best values of each row have a star, unless all are equal.
pub fn compare(plans: &[Plan]) -> Section {
    let mut rows = vec![
        plain("instances", plans, |plan| {
            plan.groups.iter().map(|group| group.instances.len()).sum::<usize>().to_string()
        }),
        plain("nodes", plans, |plan| {
            plan.regions.iter().map(|region| region.nodes).sum::<usize>().to_string()
        }),
    ];
    if plans.iter().flat_map(|plan| &plan.groups).any(|group| !group.edges.is_empty()) {
        rows.push(plain("edges", plans, |plan| {
            plan.groups.iter().map(|group| group.edges.len()).sum::<usize>().to_string()
        }));
    }
    if plans.iter().any(|plan| plan.name != modes(plan)) {
        rows.push(plain("mode", plans, modes));
    }
    let values: [Row; 12] = [
        ("applications wait (RTO)", longest_recovery),
        ("writes stop: primary's region", |plan| gap(plan, true)),
        ("writes stop: another region", |plan| gap(plan, false)),
        ("writes stop: switchover", switchover),
        ("lost at most", most_lost),
        ("a commit waits", |plan| commit(all_times(plan)?.iter().map(|times| &times.now))),
        ("  after a loss", |plan| commit(losses(plan)?.iter().map(|loss| &loss.after))),
        ("reads of the farthest city", |plan| farthest(plan, |users| users.reads)),
        ("writes of the farthest city", |plan| farthest(plan, |users| users.writes)),
        ("lag between primaries", lag),
        ("availability by design", availability),
        ("USD a month", cost),
    ];
    rows.extend(values.iter().filter_map(|(name, value)| ranked(name, plans.iter().map(value).collect())));
    for name in distinct(plans.iter().flat_map(|plan| &plan.aims).map(|aim| (aim.aim, &aim.target))) {
        let aims = plans.iter().map(|plan| plan.aims.iter().find(|aim| (aim.aim, &aim.target) == name));
        let cells = aims.map(|aim| aim.map_or_else(Cell::default, |aim| verdict(aim.verdict)));
        rows.push(std::iter::once(cell(target(name.0, name.1))).chain(cells).collect());
    }
    let heads: Vec<&str> =
        std::iter::once("Designs").chain(plans.iter().map(|plan| plan.name.as_str())).collect();
    let mut lines = vec!["* the best of its row; ~ an estimate; - not known or not applicable".to_owned()];
    lines.extend(plans.iter().any(|plan| super::unquoted_usd(plan) > 0.0).then(|| {
        "links and services cost what the design says; in the built-in phases these are placeholders"
            .to_owned()
    }));
    for plan in plans {
        lines.extend(
            plan.mends
                .first()
                .map(|mend| format!("{} would meet {} with {}", plan.name, list(&mend.meets), mend.change)),
        );
    }
    let warnings: BTreeSet<String> = plans.iter().flat_map(|plan| plan.warnings.clone()).collect();
    lines.extend(shortened(&Vec::from_iter(warnings)));
    let missing = distinct(plans.iter().flat_map(|plan| plan.missing.clone()));
    lines.extend((!missing.is_empty()).then(|| format!("not known: {}", list(shortened(&missing)))));
    let has_notes = plans.iter().any(|plan| !plan.notes.is_empty());
    lines.extend(has_notes.then(|| {
        "some data is old, has no date or was not used: the plan of one design says which".to_owned()
    }));
    Section { lines, ..Section::table(&heads, heads.len(), rows) }
}

fn plain(name: &str, plans: &[Plan], text: fn(&Plan) -> String) -> Vec<Cell> {
    std::iter::once(cell(name)).chain(plans.iter().map(|plan| cell(text(plan)))).collect()
}

fn ranked(name: &str, values: Vec<Value>) -> Option<Vec<Cell>> {
    let best = values.iter().flatten().map(|(_, rank)| *rank).min_by(f64::total_cmp)?;
    let is_tie = values.iter().flatten().all(|(_, rank)| *rank == best);
    let cells = values.into_iter().map(|value| match value {
        Some((value, rank)) if rank == best && !is_tie => Cell { text: value.text + " *", mark: Mark::Good },
        Some((value, _)) => value,
        None => cell("-"),
    });
    Some(std::iter::once(cell(name)).chain(cells).collect())
}

fn modes(plan: &Plan) -> String {
    list(distinct(plan.groups.iter().map(|group| &group.mode)))
}

fn all_times(plan: &Plan) -> Option<Vec<&Times>> {
    plan.groups.iter().map(|group| group.times.as_ref()).collect()
}

fn losses(plan: &Plan) -> Option<Vec<&Loss>> {
    let all = all_times(plan)?.into_iter();
    Some(all.flat_map(Times::judged).collect())
}

fn worst(values: impl Iterator<Item = (Cell, f64)>) -> Value {
    values.max_by(|(_, one), (_, other)| one.total_cmp(other))
}

/// Columns are narrow.
fn short(gap: WriteGap) -> (Cell, f64) {
    let Cell { text, mark } = write_gap(gap);
    let text = text
        .strip_suffix(", estimated")
        .map_or_else(|| text.replace(", measured", ""), |time| format!("~{time}"));
    (Cell { text, mark }, gap.gap_most_ms.map_or(f64::INFINITY, |ms| (ms / 10.0).round()))
}

fn gap(plan: &Plan, of_primary: bool) -> Value {
    let losses = losses(plan)?
        .into_iter()
        .filter(|loss| loss.lost_zones.is_empty() && loss.lost.contains(&loss.primary_before) == of_primary);
    worst(losses.map(|loss| short(loss.gap)))
}

fn switchover(plan: &Plan) -> Value {
    let all = all_times(plan)?.into_iter();
    worst(all.map(|times| {
        times.switchover.as_ref().map_or((bad("not possible"), f64::INFINITY), |change| short(change.gap))
    }))
}

pub fn longest_recovery(plan: &Plan) -> Value {
    let losses = losses(plan)?.into_iter();
    worst(losses.map(|loss| {
        (recovery(loss.gap), loss.gap.recovery_ms.map_or(f64::INFINITY, |ms| (ms / 10.0).round()))
    }))
}

fn lag(plan: &Plan) -> Value {
    let unions = all_times(plan)?.into_iter().filter_map(|times| times.now.union.as_ref());
    worst(unions.map(|union| {
        union.lag_ms.map_or((bad("no limit"), f64::INFINITY), |ms| (cell(span(ms)), ms.round()))
    }))
}

pub fn most_lost(plan: &Plan) -> Value {
    let losses = losses(plan)?.into_iter();
    worst(losses.map(|loss| {
        (
            lost(loss),
            if loss.loses_everything {
                f64::INFINITY
            } else {
                loss.lost_most_ms.or(loss.lost_usual_ms.map(|ms| ABOVE_ANY_BOUND + ms)).unwrap_or(f64::MAX)
            },
        )
    }))
}

fn commit<'a>(moments: impl Iterator<Item = &'a Moment>) -> Value {
    worst(moments.map(|moment| match moment.commit_ms.zip(moment.passing_percent) {
        // Each of them is worse than any wait of single commits.
        None => (bad("no commits"), f64::INFINITY),
        Some((_, passing)) if passing < 100.0 => {
            (cell(format!("passes {passing:.0} % of the time")), 1e6 - passing)
        }
        Some((wait, _)) => (cell(span(wait)), wait.round()),
    }))
}

pub fn farthest(plan: &Plan, spread: fn(&Users) -> Option<Spread>) -> Value {
    let users = all_times(plan)?.into_iter().flat_map(|times| &times.users);
    worst(users.filter_map(spread).map(|reads| (cell(span(reads.worst_ms)), reads.worst_ms.round())))
}

fn availability(plan: &Plan) -> Value {
    let usual = plan.availability.as_ref()?.design_percent;
    Some((cell(format!("~{usual:.4} %")), -(usual * 1e4).round()))
}

fn cost(plan: &Plan) -> Value {
    Some(match plan.cost.iter().all(|line| line.complete) {
        true => (cell(format!("{:.0}", plan.cost_usd)), plan.cost_usd.round()),
        false => (bad(format!("at least {:.0}", plan.cost_usd)), f64::INFINITY),
    })
}
