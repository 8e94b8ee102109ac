//! Changes of primary for people to read: the history, the events of a watch, and lists of groups.

use regent_client::Event;
use regent_proto::api::{Assignment, Change, FullHistory, Group};
use regent_status::Terminal;
use regent_status::explanation::acknowledgement;
use regent_status::intervention::reason;
use regent_status::table::{Column, Table, Tone};
use regent_status::view::{AssignmentView, EventView};
use regent_status::words::{bytes, clean, list, span, time};

/// `changes` is a part of `full`.
pub fn history(changes: &[Change], full: &FullHistory, terminal: Terminal) -> String {
    let mut table = Table::new(&[
        Column::left("TIME (UTC)", 0),
        Column::right("EPOCH", 0),
        Column::left("PRIMARY", 0),
        Column::left("REASON", 0),
        Column::left("VOTES OF", 2),
        Column::right("REVISION", 1),
    ]);
    for change in changes {
        let stayed = if change.since < change.epoch { " (stayed)" } else { "" };
        let voters = if change.voters.is_empty() { "-".to_owned() } else { list(&change.voters) };
        let cells = [
            time(change.at_unix_ms),
            change.epoch.to_string(),
            format!("{}{stayed}", change.primary),
            reason(change, full),
            voters,
            change.revision.to_string(),
        ];
        table.row(cells.map(|text| (text, Tone::Plain)));
    }
    table.render(terminal.width, terminal.colour) + &left_behind(changes, full)
}

/// The lost WAL of these changes, and where it is kept. Empty if there is none.
fn left_behind(changes: &[Change], full: &FullHistory) -> String {
    let mut text = String::new();
    for (change, tail) in
        changes.iter().flat_map(|change| change.tails.iter().map(move |tail| (change, tail)))
    {
        let (instance, epoch, timeline) = (&tail.instance, tail.epoch, tail.timeline);
        let (size, commits) = (bytes(tail.bytes()), tail.commits);
        text += &format!(
            "\nlost WAL of {instance} in epoch {epoch}: timeline {timeline} from {} to {}, {size}, {commits} \
             commits\nkept on its machine in {}\n",
            tail.from,
            tail.to,
            clean(&tail.kept)
        );
        if commits > 0 {
            text += acknowledgement(full, change.epoch);
            text.push('\n');
        }
    }
    text
}

pub fn groups(groups: &[Group], terminal: Terminal) -> String {
    if groups.is_empty() {
        return "No group yet; `regent group create NAME` makes one.\n".to_owned();
    }
    let mut table = Table::new(&[
        Column::left("GROUP", 0),
        Column::right("EPOCH", 0),
        Column::left("PRIMARY", 0),
        Column::left("SUCCESSION", 2),
        Column::left("NODES", 0),
        Column::left("MODE", 1),
        Column::right("TTL", 1),
    ]);
    for group in groups {
        let primary = group.primary.as_ref().map_or_else(|| "none yet".to_owned(), ToString::to_string);
        let cells = [
            group.name.to_string(),
            group.epoch.to_string(),
            primary,
            list(&group.succession),
            list(&group.electorate),
            group.terms.mode.to_string(),
            span(group.terms.ttl),
        ];
        table.row(cells.map(|text| (text, Tone::Plain)));
    }
    table.render(terminal.width, terminal.colour)
}

pub fn assignment(assignment: &Assignment) -> String {
    let Some(primary) = &assignment.primary else {
        return format!("{} has no primary yet", assignment.group);
    };
    let address = clean(&primary.address);
    let (group, epoch) = (&assignment.group, assignment.epoch);
    format!("{group} epoch {epoch}: {} in {} at {address}", primary.instance, primary.region)
}

pub fn event(event: &Event, now_unix_ms: u64) -> String {
    let words = match event {
        Event::Present(at) => assignment(at),
        Event::Changed { assignment: at, jumped, reason } => {
            let past =
                if jumped.is_empty() { String::new() } else { format!("; skipped epochs: {}", list(jumped)) };
            format!("{} ({}{past})", assignment(at), clean(reason))
        }
        Event::Compacted => {
            "changes may have been missed, or a group was deleted; the present state follows".to_owned()
        }
        Event::Lost { tried } => format!("no node can be reached, still trying: {}", clean(&list(tried))),
        _ => "an event that this release does not know".to_owned(),
    };
    format!("{}  {words}", time(now_unix_ms))
}

/// An event of a watch, for programs; none for a kind that is unknown here.
pub fn event_view(event: &Event) -> Option<EventView> {
    Some(match event {
        Event::Present(at) => EventView::Present { assignment: AssignmentView::from(at) },
        Event::Changed { assignment: at, jumped, reason } => EventView::Changed {
            assignment: AssignmentView::from(at),
            jumped: jumped.iter().map(|epoch| epoch.0).collect(),
            reason: reason.clone(),
        },
        Event::Compacted => EventView::Compacted,
        Event::Lost { tried } => EventView::Lost {
            tried: tried.iter().map(|one| (one.endpoint.clone(), one.problem.clone())).collect(),
        },
        _ => return None,
    })
}
