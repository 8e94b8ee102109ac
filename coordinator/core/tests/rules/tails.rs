//! Lost WAL: it is recorded once, and told until it is recorded. Nothing is rewound before it is durable. The
//! whole course of it is the script `what_only_the_old_primary_has_is_kept_before_it_is_rewound`.

use crate::common::*;
use regent_core::agent::{
    Agent, Effect, Event, Identity, Observation, OnRewindFailure, REPORT_INTERVAL, Task,
};
use regent_core::fitness::in_words;
use regent_core::ids::{Epoch, GENERATION, Lsn, NodeId, Revision};
use regent_core::log::command::{Command, Node, Terms};
use regent_core::log::state::{Applied, Rejected, State};
use regent_core::log::tail::{TAILS_KEPT, Tail};
use regent_core::message::{Role, ToAgent, ToWitness};
use regent_core::time::Time;
use std::time::Duration;

fn tail(name: &str, epoch: u64, from: u64) -> Tail {
    Tail {
        instance: instance(name),
        epoch: Epoch(epoch),
        timeline: 1,
        from: Lsn(from),
        to: Lsn(from + 100),
        commits: 3,
        kept: "/lost".to_owned(),
        found_unix_ms: 1,
    }
}

/// One node; instances a and b; b is primary of epoch 1.
fn begun() -> State {
    let mut state = State::new("tails");
    let node = Node { region: place("a").region, address: "n:7000".to_owned() };
    let electorate = [NodeId(1)].into();
    let mut commands = vec![
        Command::SetNode { id: NodeId(1), node },
        Command::CreateGroup { group: group(), terms: Terms::default(), electorate, first: None },
    ];
    let register = |name| Command::Register { group: group(), instance: instance(name), at: place(name) };
    commands.extend(["a", "b"].map(register));
    commands.push(Command::Begin { group: group(), primary: instance("b"), at_unix_ms: 0 });
    commands.push(Command::SetSystem { group: group(), system_id: 7, timeline_base: 0 });
    commands.iter().for_each(|command| drop(state.apply(command).expect("as it should be")));
    state
}

fn record(state: &mut State, tail: &Tail) -> Result<Applied, Rejected> {
    state.apply(&Command::RecordTail { group: group(), tail: tail.clone() })
}

#[test]
fn a_tail_is_written_down_once_beside_its_change() {
    let mut state = begun();
    assert!(matches!(record(&mut state, &tail("a", 1, 500)), Ok(Applied::Group(..))));
    // A second look, after a rewind that failed, may find another end. It is the same lost WAL all the same.
    let again = Tail { to: Lsn(900), ..tail("a", 1, 500) };
    assert_eq!(record(&mut state, &again), Ok(Applied::Unchanged));
    assert_eq!(state.groups[&group()].history[0].tails, [tail("a", 1, 500)]);

    let early =
        record(&mut state, &tail("a", 2, 700)).expect_err("the log has not recorded epoch 2").to_string();
    assert_eq!(early, "the request does not fit the state of group g: expected epoch 1 or before, got 2");
    assert!(matches!(record(&mut state, &tail("x", 1, 700)), Err(Rejected::UnknownInstance { .. })));
    for from in 0..2 * TAILS_KEPT as u64 {
        record(&mut state, &tail("a", 1, 1_000 + from)).expect("as it should be");
    }
    assert_eq!(state.groups[&group()].history[0].tails.len(), TAILS_KEPT);
}

/// A log that an older build wrote has changes without `tails`.
#[test]
fn a_history_without_tails_is_read() {
    let mut old = serde_json::to_value(begun()).expect("writes");
    old["groups"]["g"]["history"][0].as_object_mut().expect("a change").remove("tails");
    assert_eq!(serde_json::from_value::<State>(old).expect("reads"), begun());
}

fn seen(role: Role) -> Observation {
    Observation { role, was_primary: true, system_id: Some(7), ..Observation::default() }
}

/// The agent of a, an old primary that is stopped, and what it does about it.
fn stopped_at_a() -> (Agent, Vec<Effect>) {
    let me = Identity { group: group(), instance: instance("a"), at: place("a") };
    let (mut agent, _) = Agent::new(me, None, Time::ZERO);
    agent.step(Event::Linked(NodeId(1)), Time::ZERO);
    agent.step(Event::Observed(seen(Role::Stopped)), Time::ZERO);
    let effects = agent.step(knows(&begun().groups[&group()]), Time::ZERO);
    (agent, effects)
}

#[test]
fn nothing_is_rewound_before_what_only_it_has_is_durable() {
    let (mut agent, effects) = stopped_at_a();
    let task = starts(&effects).expect("a task");
    assert!(matches!(&task, Task::Keep { epoch: Epoch(1), .. }), "{task:?}");
    let effects = agent.step(Event::Kept(tail("a", 1, 500)), Time::ZERO);
    assert!(
        effects.iter().any(|effect| matches!(effect, Effect::Persist(durable) if durable.tails.len() == 1))
    );
    let effects = agent.step(Event::Done(task, Ok(())), Time::ZERO);
    assert!(matches!(starts(&effects), Some(Task::Rewind(_))), "{effects:?}");
    // A rewind may take minutes, so the status says what happens.
    let effects = agent.step(Event::Wake, Time::ZERO + REPORT_INTERVAL);
    assert_eq!(reports(&effects).next().map(|report| report.progress.as_str()), Some("rewinding to b"));
}

#[test]
fn the_nodes_are_told_until_the_log_has_it() {
    let (mut agent, _) = stopped_at_a();
    agent.step(Event::Kept(tail("a", 1, 500)), Time::ZERO);
    let mut now = Time::ZERO;
    let mut told = |agent: &mut Agent| {
        let mut count = 0;
        for _ in 0..60 {
            now = now + REPORT_INTERVAL;
            let effects = agent.step(Event::Wake, now);
            let is_told = |effect: &&Effect| matches!(effect, Effect::Send(_, ToWitness::Tail { .. }));
            count += effects.iter().filter(is_told).count();
        }
        count
    };
    assert_eq!(told(&mut agent), 3);
    let recorded = ToAgent::TailRecorded { group: group(), timeline: 1, from: Lsn(500) };
    agent.step(Event::Heard(NodeId(1), recorded.clone()), Time::ZERO);
    assert_eq!(told(&mut agent), 0);
    assert!(agent.durable().tails.is_empty());
    assert_eq!(agent.durable().recorded_tails, [tail("a", 1, 500)]);
    // A forced failover may have discarded the record, and a node of the old log may still confirm it.
    let mut forced = begun().groups[&group()].clone();
    forced.revision = Revision(GENERATION + forced.revision.0);
    agent.step(knows(&forced), Time::ZERO);
    assert!(told(&mut agent) > 0);
    agent.step(Event::Heard(NodeId(1), recorded), Time::ZERO);
    assert!(told(&mut agent) > 0);
    assert!((0..30).any(|_| told(&mut agent) == 0), "it never stops");
}

/// An operator may want to look first.
#[test]
fn what_cannot_be_rewound_is_cloned_or_left_as_configured() {
    for (then, expected) in [(OnRewindFailure::Clone, "cloned"), (OnRewindFailure::Halt, "halted")] {
        let (mut agent, effects) = stopped_at_a();
        agent.set_on_rewind_failure(then);
        let (mut now, mut task) = (Time::ZERO, starts(&effects).expect("a task"));
        let came = loop {
            let result = if matches!(task, Task::Rewind(_)) { Err("no".to_owned()) } else { Ok(()) };
            // A rewind may run PostgreSQL for a moment. After that, lost WAL is looked for again.
            agent.step(Event::Observed(seen(Role::Preparing)), now);
            agent.step(Event::Observed(seen(Role::Stopped)), now);
            let mut effects = agent.step(Event::Done(task, result), now);
            let longest = now + Duration::from_secs(20);
            while starts(&effects).is_none() && now < longest {
                now = now + REPORT_INTERVAL;
                effects = agent.step(Event::Wake, now);
            }
            match starts(&effects) {
                Some(Task::Clone(_)) => break "cloned".to_owned(),
                Some(next) => task = next,
                None => break in_words(&reports(&effects).next().expect("a report").troubles),
            }
        };
        assert!(came.starts_with(expected), "{then:?}: {came}");
    }
}
