//! Several designs, a column each. Where a design has several groups, the worst counts.

use super::losses::{lost, write_gap};
use super::{Cell, Mark, Section, bad, cell, verdict};
use crate::answer::{Loss, Moment, Plan, Times, WriteGap};
use crate::design::distinct;
use crate::units::{list, span};

/// A cell, and a number that is lower for a better design.
type Value = Option<(Cell, f64)>;
type Row = (&'static str, fn(&Plan) -> Value);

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
    if plans.iter().any(|plan| plan.name != modes(plan)) {
        rows.push(plain("mode", plans, modes));
    }
    let values: [Row; 9] = [
        ("writes stop: primary's region", |plan| gap(plan, true)),
        ("writes stop: another region", |plan| gap(plan, false)),
        ("writes stop: switchover", switchover),
        ("lost at most", most_lost),
        ("a commit waits", |plan| commit(all_times(plan)?.iter().map(|times| &times.now))),
        ("  after a loss", |plan| commit(losses(plan)?.iter().map(|loss| &loss.after))),
        ("reads of the farthest city", reads),
        ("availability, usual", availability),
        ("USD a month", cost),
    ];
    rows.extend(values.iter().filter_map(|(name, value)| ranked(name, plans.iter().map(value).collect())));
    for name in distinct(plans.iter().flat_map(|plan| &plan.aims).map(|aim| (aim.aim, &aim.target))) {
        let aims = plans.iter().map(|plan| plan.aims.iter().find(|aim| (aim.aim, &aim.target) == name));
        let cells = aims.map(|aim| aim.map_or_else(Cell::default, |aim| verdict(aim.verdict)));
        rows.push(std::iter::once(cell(format!("{} {}", name.0, name.1))).chain(cells).collect());
    }
    let heads: Vec<&str> =
        std::iter::once("Designs").chain(plans.iter().map(|plan| plan.name.as_str())).collect();
    let mut lines = vec!["* the best of its row; ~ an estimate".to_owned()];
    for plan in plans {
        lines.extend(
            plan.mends
                .first()
                .map(|mend| format!("{} would meet {} with {}", plan.name, list(&mend.meets), mend.change)),
        );
    }
    let missing = distinct(plans.iter().flat_map(|plan| &plan.missing));
    lines.extend((!missing.is_empty()).then(|| format!("not known: {}", list(missing))));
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
        None => cell("unknown"),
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
    let losses =
        losses(plan)?.into_iter().filter(|loss| loss.lost.contains(&loss.primary_before) == of_primary);
    worst(losses.map(|loss| short(loss.gap)))
}

fn switchover(plan: &Plan) -> Value {
    let all = all_times(plan)?.into_iter();
    worst(all.map(|times| {
        times.switchover.as_ref().map_or((bad("not possible"), f64::INFINITY), |change| short(change.gap))
    }))
}

fn most_lost(plan: &Plan) -> Value {
    let losses = losses(plan)?.into_iter();
    worst(losses.map(|loss| {
        (
            lost(loss),
            if loss.loses_everything { f64::INFINITY } else { loss.lost_most_ms.unwrap_or(f64::MAX) },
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

fn reads(plan: &Plan) -> Value {
    let users = all_times(plan)?.into_iter().flat_map(|times| &times.users);
    worst(
        users
            .filter_map(|users| users.reads)
            .map(|reads| (cell(span(reads.worst_ms)), reads.worst_ms.round())),
    )
}

fn availability(plan: &Plan) -> Value {
    let usual = plan.availability.as_ref()?.percent[1];
    Some((cell(format!("~{usual:.3} %")), -(usual * 1e3).round()))
}

fn cost(plan: &Plan) -> Value {
    Some(match plan.cost.iter().all(|line| line.complete) {
        true => (cell(format!("{:.0}", plan.cost_usd)), plan.cost_usd.round()),
        false => (bad(format!("at least {:.0}", plan.cost_usd)), f64::INFINITY),
    })
}
