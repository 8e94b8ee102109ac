//! What happens to one group, as rows.

use super::{Cell, Section, bad, cell};
use crate::aims::{happens, why_stopped};
use crate::answer::{Loss, Moment, Origin, Times, TwoRegions, WriteGap};
use crate::units::{list, seconds, size, span};

const HEADS: [&str; 3] = ["writes stop for", "lost at most", "primary afterwards"];

pub fn sections(times: &Times) -> Vec<Section> {
    let mut sections = Vec::new();
    let events = times.what_if.iter().map(|loss| (happens(&loss.damage()), loss));
    sections.extend(loss_rows("What if", events.collect()));
    sections.extend(Section::text(
        if times.what_if.is_empty() { "As it is" } else { "After that" },
        &present(times),
    ));
    let singles = times.losses.iter().map(|loss| (list(loss.lost.last()), loss));
    let mut losses = loss_rows(
        if times.what_if.is_empty() { "If this is lost" } else { "If this is lost next" },
        singles.collect(),
    );
    if let Some(table) = losses.first_mut() {
        table.rows.extend(times.two_regions.as_ref().map(two_regions));
        table.rows.extend(times.switchover.as_ref().map(|switchover| {
            vec![
                cell("a planned switchover"),
                write_gap(switchover.gap),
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
    let rows =
        losses.iter().map(|(name, loss)| vec![cell(name), write_gap(loss.gap), lost(loss), primary(loss)]);
    let mut table = Section::table(&[&[title][..], &HEADS].concat(), 4, rows.collect());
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

fn present(times: &Times) -> Vec<String> {
    let Moment { primary, stop, commit_ms, commits_a_second, .. } = &times.now;
    let mut lines = Vec::new();
    lines.extend(stop.map(|stop| format!("writes are stopped: {}", why_stopped(stop))));
    lines.extend(primary.as_ref().map(|primary| match commit_ms.zip(*commits_a_second) {
        Some((wait, rate)) => format!(
            "the primary is in {primary}, and each commit waits for {}: at most {} a second in one session",
            span(wait),
            rate.floor()
        ),
        None if times.drawbacks.is_empty() => {
            format!("the primary is in {primary}, and commits wait for no standby")
        }
        None => format!("the primary is in {primary}"),
    }));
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
        (None, None) => bad("no limit"),
    }
}

fn primary(loss: &Loss) -> Cell {
    match (&loss.after.primary, loss.after.stop) {
        (Some(primary), _) if *primary == loss.primary_before => cell(format!("{primary}, as before")),
        (Some(primary), _) => cell(primary),
        (None, stop) => bad(format!("none: {}", stop.map(why_stopped).unwrap_or_default())),
    }
}

fn two_regions(two: &TwoRegions) -> Vec<Cell> {
    let (name, stopping) = (cell("two regions at once"), two.pairs_that_stop_writes);
    match two.pairs - stopping {
        0 => vec![name, bad("until one is back"), cell(""), bad("none")],
        _ if stopping == 0 => vec![name, write_gap(two.gap), cell(""), cell("another one, or as before")],
        _ => vec![
            name,
            write_gap(two.gap),
            cell(""),
            bad(format!("none for {stopping} of {} pairs", two.pairs)),
        ],
    }
}
