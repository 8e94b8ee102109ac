//! What happens to one group, as rows.

use super::{Cell, Section, bad, cell};
use crate::aims::{happens, why_stopped};
use crate::answer::{Loss, Moment, Origin, Times, TwoRegions, WriteGap};
use crate::units::{list, seconds, size, span};

const HEADS: [&str; 4] = ["writes stop for", "applications wait", "lost at most", "primary afterwards"];

pub fn sections(times: &Times) -> Vec<Section> {
    let mut sections = Vec::new();
    let events = times.what_if.iter().map(|loss| (happens(&loss.damage()), loss));
    sections.extend(loss_rows("What if", events.collect()));
    sections.extend(Section::text(
        if times.what_if.is_empty() { "As it is" } else { "After that" },
        &present(times),
    ));
    let singles = times.losses.iter().map(|loss| (list(loss.lost.last()), loss));
    // A zone is named if its loss does more than take a spare away.
    let (quiet, felt): (Vec<&Loss>, Vec<&Loss>) = times
        .zone_losses
        .iter()
        .partition(|loss| loss.gap.recovery_ms == Some(0.0) && loss.lost_most_ms == Some(0.0));
    let singles =
        singles.chain(felt.into_iter().map(|loss| (format!("zone {}", list(loss.lost_zones.last())), loss)));
    let mut losses = loss_rows(
        if times.what_if.is_empty() { "If this is lost" } else { "If this is lost next" },
        singles.collect(),
    );
    if let Some(table) = losses.first_mut() {
        table.rows.extend(quiet.first().map(|loss| loss_row("any other zone", loss)));
        table.rows.extend(times.two_regions.as_ref().map(two_regions));
        table.rows.extend(times.switchover.as_ref().map(|switchover| {
            vec![
                cell("a planned switchover"),
                write_gap(switchover.gap),
                cell(""),
                cell("nothing"),
                cell(&switchover.to),
            ]
        }));
    }
    sections.extend(losses);
    sections
}

/// A table of named losses, and one of what is worse after each.
pub fn loss_rows(title: &str, losses: Vec<(String, &Loss)>) -> Vec<Section> {
    let rows = losses.iter().map(|(name, loss)| loss_row(name, loss));
    let mut table = Section::table(&[&[title][..], &HEADS].concat(), 5, rows.collect());
    if losses.iter().any(|(_, loss)| loss.lost_usual_ms.is_some()) {
        table.lines.push(
            "a region that is cut off goes on writing, and those writes are lost too if it never returns"
                .to_owned(),
        );
    }
    if let Some(standbys) =
        losses.iter().filter_map(|(_, loss)| loss.must_answer).max().filter(|count| *count > 1)
    {
        table.lines.push(format!("the heir needs the positions of {standbys} standbys, its own included"));
    }
    let texts: Vec<Vec<&String>> =
        losses.iter().map(|(_, loss)| loss.worse.iter().map(|drawback| &drawback.text).collect()).collect();
    let mut common = if texts.len() > 1 { texts[0].clone() } else { Vec::new() };
    common.retain(|text| texts.iter().all(|own| own.contains(text)));
    let mut worse = Vec::new();
    for ((name, _), own) in losses.iter().zip(&texts) {
        for (index, text) in own.iter().filter(|text| !common.contains(text)).enumerate() {
            worse.push(vec![cell(if index == 0 { name } else { "" }), cell(text)]);
        }
    }
    worse.extend(common.into_iter().map(|text| vec![cell("each of them"), cell(text)]));
    [table, Section::table(&["Worse until it is back", ""], 2, worse)]
        .into_iter()
        .filter_map(Section::unless_empty)
        .collect()
}

fn loss_row(name: &str, loss: &Loss) -> Vec<Cell> {
    vec![cell(name), write_gap(loss.gap), recovery(loss.gap), lost(loss), primary(loss)]
}

pub fn recovery(gap: WriteGap) -> Cell {
    match gap.recovery_ms {
        None => bad("until it is back"),
        Some(0.0) => cell("not at all"),
        Some(ms) => cell(seconds(ms)),
    }
}

fn present(times: &Times) -> Vec<String> {
    let Moment { primary, stop, commit_ms, commits_a_second, .. } = &times.now;
    let mut lines = Vec::new();
    lines.extend(stop.map(|stop| format!("writes are stopped: {}", why_stopped(stop))));
    lines
        .extend(primary.as_ref().map(|primary| match (&times.now.union, commit_ms.zip(*commits_a_second)) {
        (Some(union), _) => {
            let lag = union.lag_ms.map(|lag| format!(", with a replication lag of up to {}", span(lag)));
            format!("commits are local in {}{}", list(&union.writers), lag.unwrap_or_default())
        }
        (None, Some((wait, rate))) => format!(
            "the primary is in {primary}, and each commit waits for {}: at most {} a second in one session",
            span(wait),
            rate.floor()
        ),
        (None, None) if times.drawbacks.is_empty() => {
            format!("the primary is in {primary}, and commits wait for no standby")
        }
        (None, None) => format!("the primary is in {primary}"),
    }));
    let slower = times.now.cross_region_commit_ms.filter(|wait| Some(*wait) > *commit_ms);
    lines.extend(slower.map(|wait| format!("a cross_region commit waits for {}", span(wait))));
    // After an event they are among what is worse.
    let named: Vec<&String> =
        times.what_if.iter().flat_map(|loss| &loss.worse).map(|drawback| &drawback.text).collect();
    lines.extend(
        times.drawbacks.iter().map(|drawback| &drawback.text).filter(|text| !named.contains(text)).cloned(),
    );
    lines
}

pub fn write_gap(gap: WriteGap) -> Cell {
    match (gap.gap_least_ms.zip(gap.gap_most_ms), gap.origin) {
        (None, _) => bad("until it is back"),
        (Some((_, 0.0)), _) => cell("not at all"),
        (Some((least, most)), origin) => {
            let range = if least < most { format!("{:.2} to ", least / 1e3) } else { String::new() };
            let suffix = match origin {
                _ if gap.manual => ", manual",
                Some(Origin::Measured) => ", measured",
                Some(Origin::Estimate) => ", estimated",
                Some(Origin::Formula) | None => "",
            };
            cell(format!("{range}{}{suffix}", seconds(most)))
        }
    }
}

pub fn lost(loss: &Loss) -> Cell {
    match (loss.lost_most_bytes, loss.lost_most_ms) {
        _ if loss.loses_everything => bad("everything"),
        (Some(0), Some(0.0)) => cell("nothing"),
        (Some(bytes), _) => match loss.lost_extra_ms {
            Some(extra) => cell(format!("{} + {}", size(bytes as f64), span(extra))),
            None => cell(size(bytes as f64)),
        },
        (None, Some(ms)) => cell(span(ms)),
        (None, None) => {
            loss.lost_usual_ms.map_or_else(|| bad("no limit"), |ms| cell(format!("{} in a crash", span(ms))))
        }
    }
}

fn primary(loss: &Loss) -> Cell {
    if let Some(union) = &loss.after.union {
        return cell(if union.writers.len() > 2 {
            format!("in {} regions", union.writers.len())
        } else {
            list(&union.writers)
        });
    }
    let zone = loss.after.primary_zone.as_ref().map(ToString::to_string);
    match (zone.or(loss.after.primary.as_ref().map(ToString::to_string)), loss.after.stop) {
        (Some(primary), _) if loss.keeps_primary => cell(format!("{primary}, as before")),
        (Some(primary), _) => cell(primary),
        (None, stop) => bad(format!("none: {}", stop.map(why_stopped).unwrap_or_default())),
    }
}

fn two_regions(two: &TwoRegions) -> Vec<Cell> {
    let (name, stopping) = (cell("two regions at once"), two.pairs_that_stop_writes);
    match two.pairs - stopping {
        0 => vec![name, bad("until one is back"), cell(""), cell(""), bad("none")],
        _ if stopping == 0 => {
            vec![name, write_gap(two.gap), recovery(two.gap), cell(""), cell("another one, or as before")]
        }
        _ => vec![
            name,
            write_gap(two.gap),
            recovery(two.gap),
            cell(""),
            bad(format!("none for {stopping} of {} pairs", two.pairs)),
        ],
    }
}
