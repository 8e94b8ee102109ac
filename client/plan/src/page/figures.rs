//! What whoever pays looks at first: the key figures, the cost breakdown, and designs side by side.

use super::escaped;
use crate::answer::{Plan, Verdict};
use crate::design::Design;
use crate::tables::{self, Detail};
use crate::units::{dollars, list, span};

/// The part of a bar for `value` out of `scale`.
pub fn fill(class: &str, value: f64, scale: f64) -> String {
    format!("<i class=\"{class}\" style=\"width:{:.1}%\"></i>", value / scale.max(f64::MIN_POSITIVE) * 100.0)
}

pub fn bar(name: &str, track: &str, value: &str) -> String {
    format!(
        "<span>{}</span><span class=\"track\">{track}</span><span class=\"right\">{value}</span>",
        escaped(name)
    )
}

fn amount(usd: f64, is_complete: bool) -> String {
    match is_complete {
        true => dollars(usd),
        false if usd == 0.0 => "not known".to_owned(),
        false => format!("at least {}", dollars(usd)),
    }
}

fn total(plan: &Plan) -> String {
    amount(plan.cost_usd, plan.cost.iter().all(|line| line.complete))
}

pub fn key_figures(design: &Design, plan: &Plan) -> String {
    let odds = plan.availability.as_ref();
    let downtime = odds.map(|odds| {
        format!(
            "{} down a year, plus {} from operator error",
            span(odds.design_minutes * 60e3),
            span(odds.operator_error.minutes * 60e3)
        )
    });
    let losses = plan.groups.iter().flat_map(|group| &group.times).flat_map(|times| times.judged());
    let losses: Vec<_> = losses.collect();
    let manual =
        losses.iter().any(|loss| loss.gap.manual).then(|| "includes the operator's response".to_owned());
    let unlimited = losses
        .iter()
        .any(|loss| loss.lost_usual_ms.is_some())
        .then(|| "no limit if a partition comes first".to_owned());
    let unquoted = tables::unquoted_usd(plan);
    let assumed =
        (unquoted > 0.0).then(|| format!("{} of it is assumed for links and services", dollars(unquoted)));
    let figures = [
        ("Cost per month", "budget", Some(total(plan)), assumed),
        ("Recovery time (RTO)", "rto", tables::longest_recovery(plan).map(|(cell, _)| cell.text), manual),
        ("Data loss (RPO)", "rpo", tables::most_lost(plan).map(|(cell, _)| cell.text), unlimited),
        (
            "Reads, farthest city",
            "read",
            tables::farthest(plan, |users| users.reads).map(|(cell, _)| cell.text),
            None,
        ),
        (
            "Estimated availability",
            "availability",
            odds.map(|odds| format!("{:.4} %", odds.design_percent)),
            downtime,
        ),
    ];
    let tiles = figures.map(|(title, key, value, remark)| {
        let value = value.unwrap_or_else(|| "not known".to_owned());
        let remark = remark.map(|text| format!("<dd class=\"note\">{text}</dd>")).unwrap_or_default();
        format!(
            "<div><dt>{title}</dt><dd class=\"value\">{value}</dd>{}{remark}</div>",
            verdict(design, plan, key)
        )
    });
    format!("<dl class=\"figures\">{}</dl>", tiles.concat())
}

fn verdict(design: &Design, plan: &Plan, key: &str) -> String {
    let Some(aim) = plan.aims.iter().find(|aim| aim.aim == key) else { return String::new() };
    let (class, words) = match aim.verdict {
        Verdict::Met => ("good", "within"),
        Verdict::Likely => ("good", "likely above"),
        Verdict::Close => ("close", "usually within"),
        Verdict::Unlikely => ("bad", "likely below"),
        Verdict::Unknown => ("bad", "cannot check"),
        Verdict::Missed => ("bad", "misses"),
    };
    let target = match design.aims.budget {
        Some(budget) if key == "budget" => dollars(budget),
        _ if key == "read" => format!("{} for your users", aim.target),
        _ => escaped(&aim.target),
    };
    format!("<dd class=\"{class}\">{words} {target}</dd>")
}

/// A bar of the categories, and its legend.
fn stack(plan: &Plan, scale: f64) -> String {
    let mut fills = String::new();
    let mut legend = String::new();
    for line in tables::cost_by_category(plan) {
        let name = line.category.name();
        fills += &fill(name, line.usd, scale);
        legend +=
            &format!("<li><i class=\"{name}\"></i>{name} <b>{}</b></li>", amount(line.usd, line.complete));
    }
    format!("<div class=\"track stack\">{fills}</div><ul class=\"legend\">{legend}</ul>")
}

pub fn cost(plan: &Plan, detail: Detail) -> String {
    let mut lines = tables::cost_lines(plan, detail);
    lines.sort_by(|one, other| other.usd.total_cmp(&one.usd));
    let largest = lines.first().map_or(0.0, |line| line.usd);
    let rows = lines.iter().map(|line| {
        bar(&line.what, &fill(line.category.name(), line.usd, largest), &amount(line.usd, line.complete))
    });
    let age = plan
        .as_of
        .as_ref()
        .map(|date| format!(" The oldest dated figure is from {date}."))
        .unwrap_or_default();
    format!(
        "<h3>Cost per month: {}</h3>{}<div class=\"bars\">{}</div>\
         <p class=\"note\">Links and services cost what the design file says. The rest has list prices unless overridden.{age}</p>",
        total(plan),
        stack(plan, plan.cost_usd),
        rows.collect::<String>()
    )
}

pub fn cards(designs: &[Design], plans: &[Plan]) -> String {
    let dearest = plans.iter().map(|plan| plan.cost_usd).fold(0.0, f64::max);
    let mut cards = String::new();
    for (index, (design, plan)) in designs.iter().zip(plans).enumerate() {
        let missed = list(
            plan.aims
                .iter()
                .filter(|aim| aim.verdict == Verdict::Missed)
                .map(|aim| format!("{} {}", aim.aim, aim.target)),
        );
        let mut remarks = String::new();
        if !missed.is_empty() {
            remarks += &format!("<p class=\"bad\">Missed: {}</p>", escaped(&missed));
        }
        cards += &format!(
            "<div class=\"card\"><h3><a href=\"#design-{index}\">{}</a></h3><p class=\"note\">{}</p>{}<div>{}</div><div>{remarks}</div></div>",
            escaped(&plan.name),
            escaped(&tables::headlines(plan, Detail::Summary).join("; ")),
            key_figures(design, plan),
            stack(plan, dearest),
        );
    }
    format!("<div class=\"cards\">{cards}</div>")
}
