//! Which instance is copied by one without data, and how the progress of the copy is reported.

use crate::common::*;
use regent_core::agent::{Agent, Effect, Event, Identity, Observation, REPORT_INTERVAL, Task};
use regent_core::ids::NodeId;
use regent_core::log::command::{Command, Instance, Node, Terms};
use regent_core::log::state::{Group, State};
use regent_core::message::Role;
use regent_core::time::Time;
use std::time::Duration;

/// The primary a is in east, b and the new instance n are in west, and c is in a region of its own.
fn begun() -> Group {
    let mut state = State::new("clones");
    let node = Node { region: region("east"), address: "n:7000".to_owned() };
    let (terms, electorate) = (Terms::default(), [NodeId(1)].into());
    let mut commands = vec![
        Command::SetNode { id: NodeId(1), node },
        Command::CreateGroup { group: group(), terms, electorate, first: None },
    ];
    for (name, home) in [("a", "east"), ("b", "west"), ("c", "far"), ("n", "west")] {
        let at = Instance { region: region(home), ..place(name) };
        commands.push(Command::Register { group: group(), instance: instance(name), at });
    }
    commands.push(Command::Begin { group: group(), primary: instance("a"), at_unix_ms: 0 });
    commands.push(Command::SetSystem { group: group(), system_id: 7, timeline_base: 0 });
    commands.iter().for_each(|command| drop(state.apply(command).expect("as it should be")));
    state.groups[&group()].clone()
}

/// The agent of n, with an empty directory, in a group with that succession.
fn new(succession: &[&str]) -> (Agent, Vec<Effect>) {
    let mut known = begun();
    known.succession = succession.iter().map(|name| instance(name)).collect();
    let me =
        Identity { group: group(), instance: instance("n"), at: known.instances[&instance("n")].clone() };
    let (mut agent, _) = Agent::new(me, None, Time::ZERO);
    agent.step(Event::Linked(NodeId(1)), Time::ZERO);
    agent.step(Event::Observed(Observation::default()), Time::ZERO);
    let effects = agent.step(knows(&known), Time::ZERO);
    (agent, effects)
}

fn cloned(effects: &[Effect]) -> Option<(Task, String)> {
    let task = starts(effects)?;
    let Task::Clone(from) = &task else { return None };
    Some((task.clone(), from.instance.to_string()))
}

#[test]
fn a_standby_of_the_same_region_is_copied_before_the_primary() {
    for (succession, expected) in [(&["c", "b"][..], "b"), (&["c"], "a"), (&[], "a"), (&["n"], "a")] {
        let (_, effects) = new(succession);
        assert_eq!(cloned(&effects).map(|(_, from)| from).as_deref(), Some(expected), "{succession:?}");
    }
}

#[test]
fn a_copy_that_failed_is_taken_from_the_other() {
    let (mut agent, mut effects) = new(&["b"]);
    let mut now = Time::ZERO;
    for expected in ["b", "a", "b"] {
        let (task, from) = cloned(&effects).expect("a clone");
        assert_eq!(from, expected);
        agent.step(Event::Done(task, Err("no".to_owned())), now);
        now = now + Duration::from_secs(20);
        effects = agent.step(Event::Wake, now);
    }
}

#[test]
fn how_far_a_copy_is_stands_in_the_reports_while_it_is_made() {
    let (mut agent, effects) = new(&["b"]);
    let (task, _) = cloned(&effects).expect("a clone");
    let mut now = Time::ZERO;
    let mut said = |agent: &mut Agent, event: Event| {
        now = now + REPORT_INTERVAL;
        reports(&agent.step(event, now)).next().expect("a report").progress.clone()
    };
    assert_eq!(said(&mut agent, Event::Wake), "cloning b");
    assert_eq!(said(&mut agent, Event::Copied(51)), "cloning b: 51 %");
    // The shell looks at the result of a task before it reports its end.
    let there = Observation { role: Role::Stopped, system_id: Some(7), ..Observation::default() };
    said(&mut agent, Event::Observed(there));
    assert_eq!(said(&mut agent, Event::Done(task, Ok(()))), "starting PostgreSQL and replaying WAL");
    assert_eq!(said(&mut agent, Event::Copied(99)), "starting PostgreSQL and replaying WAL");
}
