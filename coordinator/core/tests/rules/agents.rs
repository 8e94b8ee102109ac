//! What an agent does with its PostgreSQL when it is named, asked to decline, or finds a fault.

use super::*;
use regent_core::fitness::in_words;
use std::collections::VecDeque;

/// A primary is named again after another may have been primary. It does not go on with its own timeline: it
/// stops, and comes back as a standby, to be promoted onto a new one.
#[test]
fn a_primary_that_was_interrupted_does_not_go_on() {
    let known = begun().groups[&group()].clone();
    let named = |since: u64| {
        let mut agent = agent_in("a", &known);
        agent.step(agent::Event::Observed(standby()), Time::ZERO);
        agent.step(agent::Event::Observed(primary()), Time::ZERO);
        assert_eq!(agent.durable().acted, Epoch(1));
        let effects = agent.step(decided(&known, 5, "a", since), Time::ZERO);
        (agent.durable().acted, effects)
    };
    assert_eq!(named(1).0, Epoch(5), "no other primary was in between");
    let (acted, effects) = named(3);
    assert_eq!(acted, Epoch(1));
    assert!(effects.contains(&agent::Effect::Start(Task::StopImmediately)), "{effects:?}");
}

/// The leader asks an agent to decline when it wants to go past an epoch that may have been decided. The
/// agent keeps to that.
#[test]
fn a_declined_epoch_is_never_acted_on() {
    let known = begun().groups[&group()].clone();
    let mut agent = new_agent("b", &known);
    let decline = ToAgent::Decline { group: group(), up_to: Epoch(3) };
    for message in [ToAgent::Known(Box::new(known.clone())), decline] {
        agent.step(agent::Event::Heard(NodeId(1), message), Time::ZERO);
    }
    agent.step(agent::Event::Observed(standby()), Time::ZERO);
    let mut acted = |epoch: u64| {
        agent.step(decided(&known, epoch, "b", epoch), Time::ZERO);
        agent.durable().acted
    };
    assert_eq!(acted(3), Epoch(0));
    assert_eq!(acted(4), Epoch(4));
}

#[test]
fn a_primary_whose_gate_is_not_armed_is_stopped_and_never_opened() {
    let (_, effects) = in_office(primary());
    assert!(opens(&effects), "{effects:?}");
    let (_, effects) = in_office(Observation { gate_armed: false, ..primary() });
    assert!(!opens(&effects), "{effects:?}");
    assert!(effects.contains(&agent::Effect::Start(Task::StopImmediately)), "{effects:?}");
}

/// A half rewound directory is replaced, and nothing else: not started, not promoted.
#[test]
fn a_half_rewound_directory_is_cloned() {
    let known = begun().groups[&group()].clone();
    let mut agent = new_agent("b", &known);
    let broken =
        Observation { role: Role::Stopped, was_primary: true, broken: true, ..Observation::default() };
    let mut known = known;
    known.system_id = Some(7);
    agent.step(agent::Event::Observed(broken), Time::ZERO);
    let effects = agent.step(knows(&known), Time::ZERO);
    let clones = |effect: &agent::Effect| matches!(effect, agent::Effect::Start(Task::Clone(_)));
    assert!(effects.iter().any(clones), "{effects:?}");
}

/// A promotion begins with a new WAL file. An heir leaves the succession when it has no room for its own.
#[test]
fn an_heir_needs_room_for_wal_files_of_its_own_size() {
    let mut known = begun().groups[&group()].clone();
    known.terms.mode = Mode::Async;
    let trouble = |segment_mib: Option<u64>, left_mib: u64| {
        let mut agent = agent_in("b", &known);
        agent.step(agent::Event::Linked(NodeId(1)), Time::ZERO);
        let (room, wal_segment) = (Some(left_mib << 20), segment_mib.map(|mib| mib << 20));
        let standby = Observation { role: Role::Standby, room, wal_segment, ..Observation::default() };
        let effects = agent.step(agent::Event::Observed(standby), Time::ZERO + agent::REPORT_INTERVAL);
        in_words(&reports(&effects).next().expect("it reports").troubles)
    };
    for (segment_mib, needed) in [(None, 64), (Some(16), 64), (Some(128), 288), (Some(1_024), 2_080)] {
        assert_eq!(trouble(segment_mib, needed), "");
        let left = needed - 1;
        let expected = format!("its disk has {left} MiB left, a promotion needs {needed}");
        assert_eq!(trouble(segment_mib, left), expected);
    }
}

/// The connections count for `max_wal_senders`. An instance must keep room for its standbys and for backups.
#[test]
fn standbys_keep_as_many_connections_as_there_is_room_for() {
    let mut known = begun().groups[&group()].clone();
    // The mode, the succession, `max_wal_senders`, the standby, and its connections.
    type Row = (Mode, &'static [&'static str], u32, &'static str, &'static [&'static str], usize);
    let table: [Row; 8] = [
        (Mode::Async, &["b", "c"], 16, "b", &[], 0),
        (Mode::Sync { count: 1 }, &["b"], 16, "c", &["b"], 2),
        (Mode::Sync { count: 1 }, &["b"], 16, "b", &["c"], 2),
        (Mode::Quorum { count: 1 }, &["b", "c"], 16, "b", &["c"], 2),
        (Mode::Sync { count: 1 }, &["b"], 10, "c", &["b"], 1),
        (Mode::Sync { count: 1 }, &["b"], 8, "c", &[], 0),
        // The primary needs none.
        (Mode::Sync { count: 1 }, &["b"], 16, "a", &[], 0),
        (Mode::Sync { count: 1 }, &["b"], 0, "c", &[], 0),
    ];
    for (mode, succession, senders, me, to, pairs) in table {
        known.terms.mode = mode;
        known.succession = names(succession);
        let mut agent = agent_in(me, &known);
        let setup = Setup { capacity: Capacity([100, 8, senders, 0, 64]), ..Setup::default() };
        let role = if me == "a" { Role::Primary } else { Role::Standby };
        let seen = Observation { role, setup: Some(Box::new(setup)), ..Observation::default() };
        agent.step(agent::Event::Observed(seen), Time::ZERO);
        let found = agent.spares();
        let names: Vec<&str> = found.to.iter().map(|to| to.instance.as_str()).collect();
        assert_eq!((names.as_slice(), found.pairs), (to, pairs), "{me} in {mode}, {senders} connections");
    }
}

#[test]
fn commits_of_a_new_primary_may_wait_for_this_standby() {
    let mut known = begun().groups[&group()].clone();
    for (mode, no_promote, expected) in [
        (Mode::Async, false, false),
        (Mode::Sync { count: 1 }, false, true),
        (Mode::Sync { count: 1 }, true, false),
        (Mode::Quorum { count: 1 }, false, true),
        (Mode::Quorum { count: 1 }, true, true),
        (Mode::Bounded { rpo: Duration::from_millis(100), count: 1 }, false, true),
    ] {
        known.terms.mode = mode;
        known.instances.get_mut(&instance("c")).unwrap().tags.no_promote = no_promote;
        let agent = agent_in("c", &known);
        assert_eq!(agent.may_confirm(), expected, "{mode}, no_promote {no_promote}");
    }
}

/// In `quorum`, an heir may have to fetch commits from another standby before it is promoted.
#[test]
fn an_heir_keeps_its_connections_until_it_is_promoted() {
    let mut known = begun().groups[&group()].clone();
    known.terms.mode = Mode::Quorum { count: 1 };
    let mut agent = agent_in("b", &known);
    let setup = Setup { capacity: Capacity([100, 8, 16, 0, 64]), ..Setup::default() };
    let position = Position { timeline: 3, ..Position::default() };
    let standby =
        Observation { role: Role::Standby, position, setup: Some(Box::new(setup)), ..Observation::default() };
    agent.step(agent::Event::Observed(standby.clone()), Time::ZERO);
    let before = agent.spares();
    assert_eq!(before.to.len(), 1);
    agent.step(decided(&known, 2, "b", 2), Time::ZERO);
    assert_eq!((agent.spares(), agent.timeline()), (before.clone(), Some(3)));
    // The log may have the change before the promotion.
    (known.epoch, known.primary, known.revision) = (Epoch(2), Some(instance("b")), known.revision.next());
    agent.step(knows(&known), Time::ZERO);
    assert_eq!(agent.spares(), before);
    agent.step(agent::Event::Observed(Observation { role: Role::Primary, ..standby }), Time::ZERO);
    assert_eq!(agent.spares().to, []);
}

#[test]
fn a_standby_keeps_its_connections_to_a_new_primary_until_it_follows() {
    let mut logged = begun().groups[&group()].clone();
    (logged.terms.mode, logged.succession) = (Mode::Sync { count: 1 }, names(&["b"]));
    let mut agent = agent_in("c", &logged);
    let [follows_a, follows_b] = ["a", "b"].map(|name| {
        let address = logged.instances[&instance(name)].address.clone();
        let following = Some(agent::Upstream { instance: instance(name), address });
        let setup = Setup { capacity: Capacity([100, 8, 16, 0, 64]), ..Setup::default() };
        agent::Event::Observed(Observation { following, setup: Some(Box::new(setup)), ..standby() })
    });
    agent.step(follows_a, Time::ZERO);
    let before = agent.spares();
    assert_eq!(before.to.len(), 1);
    agent.step(decided(&logged, 2, "b", 2), Time::ZERO);
    assert_eq!(agent.spares(), before);
    (logged.epoch, logged.primary, logged.revision) = (Epoch(2), Some(instance("b")), logged.revision.next());
    logged.succession.clear();
    agent.step(knows(&logged), Time::ZERO);
    assert_eq!(agent.spares(), before, "the log has the change");
    agent.step(follows_b, Time::ZERO);
    assert_eq!(agent.spares().to, []);
}

fn reports_in_a_second(
    round_trip: Duration,
    change: impl FnOnce(&mut regent_core::log::state::Group),
) -> u32 {
    let second = Duration::from_secs(1);
    let (mut agent, _) = in_office(primary());
    let mut known = begun().groups[&group()].clone();
    known.revision = known.revision.next();
    change(&mut known);
    agent.step(knows(&known), Time::ZERO);
    let (mut now, mut answers, mut sent) = (Time::ZERO, VecDeque::new(), 0);
    let link = |node| agent.step(agent::Event::Linked(NodeId(node)), Time::ZERO);
    let mut effects: Vec<_> = (1..=3).flat_map(link).collect();
    while now < Time::ZERO + second * 3 {
        for effect in effects.drain(..) {
            if let agent::Effect::Send(node, ToWitness::Report(report)) = effect {
                sent += u32::from(node == NodeId(1) && now >= Time::ZERO + second * 2);
                answers.push_back((now + round_trip, node, report.seq));
            }
        }
        now = now + Duration::from_millis(10);
        while answers.front().is_some_and(|(at, ..)| *at <= now) {
            let Some((_, node, seq)) = answers.pop_front() else { break };
            effects.extend(agent.step(promised(node, 1, seq), now));
        }
        effects.extend(agent.step(agent::Event::Wake, now));
    }
    sent
}

#[test]
fn a_primary_without_a_standby_renews_a_long_lease_less_often() {
    for (round_trip, ttl, is_alone, expected) in
        [(100, 1000, true, 5), (100, 1000, false, 20), (800, 1000, true, 20), (10, 250, true, 20)]
    {
        let sent = reports_in_a_second(Duration::from_millis(round_trip), |known| {
            known.terms.ttl = Duration::from_millis(ttl);
            known.terms.suspicion = known.terms.ttl * 2;
            known.instances.retain(|name, _| !is_alone || known.primary.as_ref() == Some(name));
        });
        assert_eq!(sent, expected, "{round_trip} ms, ttl {ttl} ms");
    }
}

/// More reports would only make the answers later. Then no lease could begin again on busy nodes.
#[test]
fn an_agent_whose_answers_come_too_late_for_a_lease_reports_less_often() {
    for (round_trip, suspicion, expected) in [(100, 400, 20), (240, 400, 20), (260, 400, 5), (260, 200, 10)] {
        let [there, silence] = [round_trip, suspicion].map(Duration::from_millis);
        assert_eq!(
            reports_in_a_second(there, |known| known.terms.suspicion = silence),
            expected,
            "{round_trip} ms, suspicion {suspicion} ms"
        );
    }
}

/// The pause ends by itself: a witness that ignores an agent has to get reports, so that the agent notices that.
#[test]
fn a_primary_without_a_lease_pauses_its_reports_to_a_witness_that_it_does_not_hear() {
    for (answering, longest_pause_ms) in [(vec![1, 2, 3], 50), (vec![1, 2], 50), (vec![1], 850)] {
        let (mut agent, _) = in_office(primary());
        let mut effects = Vec::new();
        for node in 1..=3 {
            effects.extend(agent.step(agent::Event::Linked(NodeId(node)), Time::ZERO));
        }
        let mut reported = Vec::new();
        for millis in (10..2_000).step_by(10) {
            let now = Time::ZERO + Duration::from_millis(millis);
            for effect in std::mem::take(&mut effects) {
                let agent::Effect::Send(node, ToWitness::Report(report)) = effect else { continue };
                reported.extend((node == NodeId(3)).then_some(millis));
                if answering.contains(&node.0) {
                    effects.extend(agent.step(promised(node, 1, report.seq), now));
                }
            }
            effects.extend(agent.step(agent::Event::Wake, now));
        }
        let pauses = reported.windows(2).map(|pair| pair[1] - pair[0]);
        assert_eq!(pauses.max(), Some(longest_pause_ms), "nodes {answering:?} answer");
    }
}

#[test]
fn a_late_answer_ends_the_pause_of_a_primary_at_once() {
    let (mut agent, _) = in_office(primary());
    agent.step(agent::Event::Linked(NodeId(1)), Time::ZERO);
    let mut report_after = |event, millis| {
        let effects = agent.step(event, Time::ZERO + Duration::from_millis(millis));
        reports(&effects).next().map(|report| report.seq)
    };
    let seq = report_after(agent::Event::Wake, 100).expect("a report");
    assert_eq!(report_after(agent::Event::Wake, 700), None);
    assert!(report_after(promised(NodeId(1), 1, seq), 701).is_some());
}
