//! What happened between a loss and the first write, from the audit files of nodes and agents. Each process
//! appends one line of JSON for each event. The time stamps are from one clock that all processes share.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::clock::ms_between;
use crate::terminal::{bold, dim};

/// One line of an audit file. Further fields of an event are not used here.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Event {
    /// In nanoseconds of CLOCK_BOOTTIME.
    pub t_ns: u64,
    /// The process that wrote the line.
    pub proc: String,
    pub region: String,
    pub event: String,
    pub epoch: Option<u64>,
    pub instance: Option<String>,
    /// Raft's term, for events about its leader.
    pub term: Option<u64>,
    /// What the agent does to its PostgreSQL, for events about that.
    pub task: Option<String>,
    pub reason: Option<String>,
    /// The voter, for events about one vote.
    pub witness: Option<u64>,
    /// When the vote was decided, if that was before it was durable and sent.
    pub cast_ns: Option<u64>,
    /// The voter's last promise to another instance than the one it votes for.
    pub promised: Option<Promised>,
    /// The witnesses with the votes on which the event rests.
    pub voters: Vec<u64>,
    /// The timeline of the lost WAL that an agent kept.
    pub timeline: Option<u32>,
    /// Where this WAL begins.
    pub from: Option<String>,
    /// The directory with this WAL.
    pub kept: Option<String>,
}

/// A witness's promise to an instance.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct Promised {
    pub to: String,
    pub epoch: u64,
    /// In nanoseconds of CLOCK_BOOTTIME.
    pub until_ns: u64,
}

impl Event {
    fn who(&self) -> String {
        let kind = if self.proc.starts_with("regent-agent") { "agent" } else { "node" };
        format!("{:<8} {kind}", self.region)
    }
}

/// Whether a step is on the way from the loss to the write, or beside it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Track {
    /// The write waits for it.
    Write,
    /// The write does not wait for it: the log catches up with what the witnesses decided.
    Beside,
}

/// One line of the printed timeline.
#[derive(Clone, Debug, Serialize)]
pub struct Step {
    /// Since the loss.
    pub ms: f64,
    /// The node, agent or client that reports it, with its region.
    pub who: String,
    pub what: String,
    pub track: Track,
}

/// Reads the events between two times from audit files, in the order of time. A missing file has no events.
pub fn read(files: &[PathBuf], from_ns: u64, to_ns: u64) -> Vec<Event> {
    let texts = files.iter().filter_map(|file| fs::read_to_string(file).ok());
    let mut events: Vec<Event> = Vec::new();
    for text in texts {
        // A process that is killed while it writes leaves an incomplete line, which is no event.
        let read = text.lines().filter_map(|line| serde_json::from_str::<Event>(line).ok());
        events.extend(read.filter(|event| (from_ns..=to_ns).contains(&event.t_ns)));
    }
    events.sort_by_key(|event| event.t_ns);
    events
}

/// Whether a line of an audit file is an event at `since_ns` or later.
pub fn is_since(line: &str, since_ns: u64) -> bool {
    serde_json::from_str::<Event>(line).is_ok_and(|event| event.t_ns >= since_ns)
}

/// The steps to show. If a process repeats a step for the same epoch, only the first is shown. The same
/// applies to a step that all nodes take.
pub fn steps(events: &[Event], loss_ns: u64) -> Vec<Step> {
    let mut told = BTreeSet::new();
    let mut steps = Vec::new();
    for event in events {
        let Some((what, track, by_all)) = words(event) else { continue };
        let by = if by_all { "" } else { event.proc.as_str() };
        if told.insert((by.to_string(), what.clone())) {
            steps.push(Step { ms: ms_between(loss_ns, event.t_ns), who: event.who(), what, track });
        }
    }
    steps
}

/// The words for an event, its track, and whether several processes may report the same fact.
fn words(event: &Event) -> Option<(String, Track, bool)> {
    let epoch = event.epoch.unwrap_or(0);
    let instance = event.instance.as_deref().unwrap_or("no instance");
    Some(match event.event.as_str() {
        "vote" => (format!("votes for {instance} in epoch {epoch}"), Track::Write, false),
        "certificate" => (format!("has a majority of votes for epoch {epoch}"), Track::Write, false),
        "acted" => (format!("acts on epoch {epoch}"), Track::Write, false),
        "task" => {
            let task = event.task.clone()?;
            // In a switchover, the write also waits for the stop.
            let on_the_way = ["promoting", "stopping"].iter().any(|what| task.starts_with(what));
            let track = if on_the_way { Track::Write } else { Track::Beside };
            (task, track, false)
        }
        "promoted" => ("PostgreSQL is promoted".to_string(), Track::Write, false),
        "gate_open" => ("holds the lease, accepts commits".to_string(), Track::Write, false),
        "gate_closed" => ("is fenced: refuses commits".to_string(), Track::Write, false),
        "called_off" => ("cancels the switchover".to_string(), Track::Write, false),
        "released" => (format!("releases epoch {epoch}"), Track::Write, false),
        "leader" => (format!("is Raft leader in term {}", event.term.unwrap_or(0)), Track::Beside, false),
        "decided" => (format!("notifies watchers of epoch {epoch}"), Track::Beside, false),
        "recorded" => (format!("epoch {epoch} is in the log"), Track::Beside, true),
        _ => return None,
    })
}

/// Prints steps: those on the way to the write on the left, and the others on the right.
pub fn print(steps: &[Step]) {
    println!("{}", dim(format!("{:>9}  {:<58}{}", "ms", "critical path", "in the background")));
    for step in steps {
        let text = format!("{:<14} {}", step.who, step.what);
        let ms = bold(format!("{:>9.1}", step.ms));
        match step.track {
            Track::Write => println!("{ms}  {text}"),
            Track::Beside => println!("{ms}  {:<58}{}", "", dim(text)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeline_is_in_order_without_repetitions_and_half_lines() {
        let dir = tempfile::tempdir().unwrap();
        let node = dir.path().join("node.audit");
        let agent = dir.path().join("agent.audit");
        let line = |t: u64, proc: &str, event: &str| {
            format!(
                r#"{{"t_ns":{t},"proc":"{proc}","region":"us-west","event":"{event}","epoch":2,"instance":"b"}}"#
            ) + "\n"
        };
        let of_node =
            [line(1, "regentd-2", "vote"), line(400, "regentd-2", "vote"), line(500, "regentd-2", "vote")];
        let later = [line(900, "regentd-3", "recorded"), line(910, "regentd-2", "recorded")];
        fs::write(&node, of_node.concat() + &later.concat() + r#"{"t_ns":920,"#).unwrap();
        fs::write(
            &agent,
            line(450, "regent-agent-b", "promoted") + &line(460, "regent-agent-b", "a_new_word"),
        )
        .unwrap();
        let events = read(&[node, agent, dir.path().join("missing")], 100, 1000);
        let steps = steps(&events, 100);
        let told: Vec<_> = steps.iter().map(|step| (step.who.as_str(), step.what.as_str())).collect();
        let expected = [
            ("us-west  node", "votes for b in epoch 2"),
            ("us-west  agent", "PostgreSQL is promoted"),
            ("us-west  node", "epoch 2 is in the log"),
        ];
        assert_eq!(told, expected);
        assert_eq!(steps[0].ms, 0.0003);
    }
}
