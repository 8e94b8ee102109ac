//! Plans as one HTML file that loads nothing. It has a picture for each single loss, so its script needs no formula.

mod map;

use crate::aims::happens;
use crate::answer::{Loss, Plan, WriteGap};
use crate::design::{Design, distinct};
use crate::tables::{self, Cell, Mark, Section};
use crate::units::{list, ms, span};
use regent_core::ids::RegionName;

/// Each plan comes with its design.
pub fn page(designs: &[Design], plans: &[Plan]) -> String {
    let title = escaped(&list(plans.iter().map(|plan| &plan.name)));
    let mut body = String::new();
    if plans.len() > 1 {
        body += &format!(
            "<section>{}{}</section>",
            bars_of_designs(designs, plans),
            section(&tables::compare(plans))
        );
    }
    for (design, plan) in designs.iter().zip(plans) {
        body += &article(design, plan);
    }
    format!(
        "<!DOCTYPE html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\n\
         <meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
         <title>Regent plan: {title}</title>\n<style>\n{}</style></head>\n\
         <body><main><h1>Regent plan</h1>\n{body}</main>\n<script>\n{}</script></body></html>\n",
        include_str!("page.css"),
        include_str!("page.js"),
    )
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

fn article(design: &Design, plan: &Plan) -> String {
    let headlines: String =
        plan.groups.iter().map(|group| format!("<p>{}</p>", escaped(&tables::headline(group)))).collect();
    let mut regions: Vec<&RegionName> = plan.regions.iter().map(|region| &region.name).collect();
    regions.retain(|region| !losses_of(plan, region).is_empty());
    let mut buttons = String::from("<button data-lose=\"\" aria-pressed=\"true\">nothing</button>");
    let mut states = format!("<div data-state=\"\">{}</div>", map::map(plan, None, &regions));
    for region in &regions {
        buttons += &format!("<button data-lose=\"{region}\" aria-pressed=\"false\">{region}</button>");
        let rows = tables::loss_rows(&format!("Without {region}"), losses_of(plan, region));
        let map = map::map(plan, Some(region), &regions);
        states += &format!("<div data-state=\"{region}\" hidden>{map}{}</div>", sections(&rows));
    }
    let hidden = if regions.is_empty() { " hidden" } else { "" };
    let gaps = judged(plan).into_iter().map(|(name, loss)| (name, loss.gap));
    format!(
        "<article><h2>{}</h2>{headlines}{}\n<div class=\"choice\" role=\"group\" aria-label=\"Lose a region\"{hidden}>\
         <span>Click a region to lose it:</span>{buttons}</div>\n<div aria-live=\"polite\">{states}</div>\n{}{}</article>\n",
        escaped(&plan.name),
        sections(&tables::verdicts(plan)),
        bars("Writes stop for", gaps.map(|(name, gap)| (name, gap, design.aims.rto.map(ms))).collect()),
        sections(&tables::details(plan)),
    )
}

/// What the loss of a region does to each group that it concerns.
fn losses_of<'a>(plan: &'a Plan, region: &RegionName) -> Vec<(String, &'a Loss)> {
    let losses = plan.groups.iter().filter_map(|group| {
        let loss = group.times.as_ref()?.losses.iter().find(|loss| loss.lost.last() == Some(region))?;
        Some((group.name.to_string(), loss))
    });
    losses.collect()
}

/// The losses that the aim is about, each for its worst group.
fn judged(plan: &Plan) -> Vec<(String, &Loss)> {
    let mut worst: Vec<(String, &Loss)> = Vec::new();
    for times in plan.groups.iter().filter_map(|group| group.times.as_ref()) {
        for loss in times.judged() {
            let name = happens(&loss.damage());
            match worst.iter_mut().find(|(other, _)| *other == name) {
                Some((_, other)) if length(loss) > length(other) => *other = loss,
                Some(_) => {}
                None => worst.push((name, loss)),
            }
        }
    }
    worst
}

fn length(loss: &Loss) -> f64 {
    loss.gap.gap_most_ms.unwrap_or(f64::INFINITY)
}

fn bars_of_designs(designs: &[Design], plans: &[Plan]) -> String {
    let worst = designs.iter().zip(plans).filter_map(|(design, plan)| {
        let (_, loss) =
            judged(plan).into_iter().max_by(|(_, one), (_, other)| length(one).total_cmp(&length(other)))?;
        Some((plan.name.clone(), loss.gap, design.aims.rto.map(ms)))
    });
    bars("Writes stop for, after the worst loss", worst.collect())
}

/// Each bar has a name, a gap and an aim. An aim that is far beyond all gaps stands at the end of the scale.
fn bars(title: &str, bars: Vec<(String, WriteGap, Option<f64>)>) -> String {
    if bars.is_empty() {
        return String::new();
    }
    let longest = bars.iter().filter_map(|(_, gap, _)| gap.gap_most_ms).fold(500.0, f64::max);
    let aims = distinct(bars.iter().filter_map(|(_, _, aim)| *aim));
    let scale = aims.iter().map(|aim| aim.min(4.0 * longest)).fold(longest, f64::max) * 1.1;
    let rows = bars.iter().map(|(name, gap, aim)| {
        let is_missed = gap.gap_most_ms.is_none_or(|gap| aim.is_some_and(|aim| gap > aim));
        let (class, width) = (if is_missed { "bad" } else { "good" }, gap.gap_most_ms.unwrap_or(scale) / scale * 100.0);
        let line = aim.map(|aim| format!("<b style=\"left:{:.1}%\"></b>", (aim / scale * 100.0).min(100.0)));
        format!(
            "<span>{}</span><span class=\"track\"><i class=\"{class}\" style=\"width:{width:.1}%\"></i>{}</span><span>{}</span>",
            escaped(name),
            line.unwrap_or_default(),
            tables::write_gap(*gap).text,
        )
    });
    let legend = match aims.is_empty() {
        true => String::new(),
        false => format!("<p class=\"line\">The line is the aim: {}.</p>", list(aims.into_iter().map(span))),
    };
    format!("<h3>{title}</h3><div class=\"bars\">{}</div>{legend}\n", rows.collect::<String>())
}

fn sections(sections: &[Section]) -> String {
    sections.iter().map(section).collect()
}

fn section(section: &Section) -> String {
    let lines: String =
        section.lines.iter().map(|line| format!("<p class=\"line\">{}</p>", escaped(line))).collect();
    let mut html = format!("<h3>{}</h3>", escaped(&section.heads[0].0));
    if !section.rows.is_empty() {
        html += "<div class=\"wide\"><table>";
        if section.heads[1..].iter().any(|(head, _)| !head.is_empty()) {
            let heads = section.heads[1..]
                .iter()
                .map(|(head, right)| format!("<th class=\"{}\">{}</th>", side(*right), escaped(head)));
            html += &format!("<tr><td></td>{}</tr>", heads.collect::<String>());
        }
        for row in &section.rows {
            let cells = row.iter().zip(&section.heads).map(|(cell, (_, right))| table_cell(cell, *right));
            html += &format!("<tr>{}</tr>", cells.collect::<String>());
        }
        html += "</table></div>";
    }
    html + &lines + "\n"
}

fn side(right: bool) -> &'static str {
    if right { "right" } else { "left" }
}

fn table_cell(cell: &Cell, right: bool) -> String {
    let mark = match cell.mark {
        Mark::Plain => "",
        Mark::Good => " good",
        Mark::Bad => " bad",
    };
    format!("<td class=\"{}{mark}\">{}</td>", side(right), escaped(&cell.text))
}
