//! Which primary is replaced because it does not serve its clients, and which is not.

use super::confirm::Office;
use super::*;
use regent_core::agent::{Answer, Filed, PROBE_TIMEOUT, Probe, Waits};
use regent_core::fitness::in_words;

#[test]
fn a_refused_file_counts_until_one_is_written_or_none_can_be_tried() {
    let refused = || Filed::Refused("no space left".to_owned());
    let slow = Filed::Since(Time::ZERO);
    for (first, then, hangs) in [
        (refused(), refused(), true),
        (refused(), slow.clone(), true),
        (refused(), Filed::Written, false),
        (refused(), Filed::Untried, false),
        (refused(), Filed::Denied("permission denied".to_owned()), false),
        (Filed::Written, slow, false),
    ] {
        let (mut agent, _) = in_office(primary());
        agent.set_probe_timeout(Duration::from_millis(80));
        // The gate is open for longer than that.
        let gave_up = (1..=12).find_map(|n: u64| {
            let now = Time::ZERO + Duration::from_millis(10 * n);
            let filed = if n == 1 { &first } else { &then };
            let answered = agent::Event::Answered { began: now, answer: Answer::Answered };
            let probed = agent::Event::Probed { began: now, probe: Probe::Committed(filed.clone()) };
            [answered, probed].into_iter().find_map(|event| released(&agent.step(event, now)))
        });
        assert_eq!(gave_up, hangs.then_some(Reason::PostgresHung), "{first:?}, then {then:?}");
    }
}

/// What the agent finds at every look.
#[derive(Clone, Debug)]
struct Looks {
    answer: Answer,
    /// The test commit succeeds.
    commits: bool,
    /// What the gate tells of a client's commit.
    client: Option<Client>,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Client {
    Idle,
    Served,
    WaitsForDisk,
    WaitsForStandby,
}

#[test]
fn slow_locked_out_and_waiting_are_not_dead() {
    use Client::*;
    let locked_out = || Answer::LockedOut("no pg_hba.conf entry".to_owned());
    let silent = || Answer::Failed("connection closed".to_owned());
    for (answer, commits, client, dead) in [
        (Answer::Answered, true, Some(WaitsForDisk), false),
        (Answer::Answered, false, Some(Idle), false),
        (Answer::Answered, false, Some(Served), false),
        (Answer::Answered, false, Some(WaitsForStandby), false),
        (Answer::Answered, false, Some(WaitsForDisk), true),
        // An older gate tells nothing: the test commit has to do.
        (Answer::Answered, false, None, true),
        (locked_out(), false, None, false),
        (locked_out(), false, Some(Idle), false),
        (locked_out(), false, Some(WaitsForDisk), true),
        (silent(), true, Some(Served), true),
    ] {
        let looks = Looks { answer, commits, client };
        let (gave_up, troubles) = play(&looks);
        assert_eq!(gave_up, dead.then_some(Reason::PostgresHung), "{looks:?}");
        if let Answer::LockedOut(why) | Answer::Failed(why) = &looks.answer {
            assert!(troubles.iter().any(|trouble| trouble.contains(why)), "{looks:?}: {troubles:?}");
        }
    }
}

/// A locked-out agent no longer sees which commits the standbys have. In `sync` a client's commit may wait
/// for them. In `bounded` only the gate waits, and it has told of the commit before.
#[test]
fn a_commit_that_may_wait_for_unseen_standbys_is_not_dead() {
    let bounded = Mode::Bounded { rpo: Duration::from_millis(100), count: 1 };
    for (mode, dead) in [(Mode::Sync { count: 1 }, false), (bounded, true), (Mode::Async, true)] {
        let mut office = Office::new();
        office.learn(|known| (known.terms.mode, known.succession) = (mode, names(&["b"])));
        office.look(&[("b", 100)]);
        office.pass(2 * PROBE_TIMEOUT, |now| {
            let locked_out = Answer::LockedOut("no pg_hba.conf entry".to_owned());
            let answered = agent::Event::Answered { began: now, answer: locked_out };
            vec![answered, agent::Event::Commits { flushed: Time::ZERO, waiting: true }]
        });
        let why = office.agent.durable().release.as_ref().map(|(_, reason)| *reason);
        assert_eq!(why, dead.then_some(Reason::PostgresHung), "{mode}");
    }
}

/// The place of a standby that the primary has let go of stays empty. No commit waits for it, so it excuses
/// no disk that hangs.
#[test]
fn a_commit_waits_only_for_the_standbys_that_still_confirm() {
    for (flushed, dead) in [(100, true), (99, false)] {
        let mut office = Office::new();
        for standby in ["b", "c"] {
            office.look_long(&[(standby, 100)]);
            office.take_offer();
            office.look(&[(standby, 100)]);
        }
        let waits = office.waits();
        assert_eq!(waits.places, [None, Some(instance("c"))]);
        office.pass(2 * PROBE_TIMEOUT, |now| {
            let seen = Observation {
                at: now,
                position: Position { flushed: Lsn(100), ..Position::default() },
                standbys: BTreeMap::from([(instance("c"), Lsn(flushed))]),
                waits: Some(waits.clone()),
                ..primary()
            };
            let answered = agent::Event::Answered { began: now, answer: Answer::Answered };
            let commits = agent::Event::Commits { flushed: Time::ZERO, waiting: true };
            vec![agent::Event::Observed(seen), answered, commits]
        });
        let why = office.agent.durable().release.as_ref().map(|(_, reason)| *reason);
        assert_eq!(why, dead.then_some(Reason::PostgresHung), "c has flushed {flushed} of 100");
    }
}

/// When the agent steps down, in milliseconds, if it has these events every 50 ms for 30 s.
fn steps_down_at(events: impl Fn(u64, Time) -> Vec<agent::Event>) -> Option<u64> {
    let mut office = Office::new();
    office.learn(|known| (known.terms.mode, known.succession) = (Mode::Async, names(&["b"])));
    office.look(&[("b", 100)]);
    (0..30_000).step_by(50).find(|ms| {
        office.pass(Duration::from_millis(50), |now| events(*ms, now));
        office.agent.durable().release.is_some()
    })
}

#[test]
fn a_stall_is_waited_out_while_postgres_answers() {
    // How long the disk stalls, whether PostgreSQL answers, whether the gate tells, and when the agent steps down.
    for (stall_ms, answers, gate_tells, expected) in [
        (3_000, true, true, None),
        (3_000, true, false, None),
        (3_000, false, true, Some(1_500..2_000)),
        (30_000, true, true, Some(3_250..4_000)),
        (30_000, true, false, Some(3_250..4_000)),
    ] {
        let end = steps_down_at(|ms, now| {
            let is_stalled = ms < stall_ms;
            let mut events = vec![agent::Event::Observed(Observation { at: now, ..primary() })];
            if answers || !is_stalled {
                events.push(agent::Event::Answered { began: now, answer: Answer::Answered });
            }
            if gate_tells {
                let flushed = if is_stalled { Time::ZERO } else { now };
                events.push(agent::Event::Commits { flushed, waiting: true });
            }
            if !is_stalled {
                events.push(agent::Event::Probed { began: now, probe: Probe::Committed(Filed::Written) });
            }
            events
        });
        let is_expected = expected.map_or(end.is_none(), |range| end.is_some_and(|ms| range.contains(&ms)));
        assert!(is_expected, "{stall_ms} ms, answers: {answers}, gate tells: {gate_tells}: {end:?}");
    }
}

/// No client commits. The cause ends after 15 s, and the next test commit takes half a second.
#[test]
fn only_a_test_that_fails_as_every_commit_would_counts() {
    let why = || "it says why".to_owned();
    for (answer, probe, is_dead) in [
        (Answer::LockedOut(why()), None, false),
        (Answer::Answered, Some(Probe::Denied(why())), false),
        (Answer::Answered, Some(Probe::Committed(Filed::Denied(why()))), false),
        (Answer::Answered, Some(Probe::Failed(why())), true),
        (Answer::Answered, None, true),
    ] {
        for gate_tells in [true, false] {
            let end = steps_down_at(|ms, now| {
                let (answer, probe) = match ms {
                    ..15_000 => (answer.clone(), probe.clone()),
                    15_000..15_500 => (Answer::Answered, None),
                    _ => (Answer::Answered, Some(Probe::Committed(Filed::Written))),
                };
                let mut events = vec![agent::Event::Answered { began: now, answer }];
                events.extend(probe.map(|probe| agent::Event::Probed { began: now, probe }));
                if gate_tells {
                    events.push(agent::Event::Commits { flushed: Time::ZERO, waiting: false });
                }
                events
            });
            assert_eq!(end.is_some(), is_dead, "{answer:?}, {probe:?}, gate tells: {gate_tells}: {end:?}");
        }
    }
}

/// Lasts longer than twice the timeout, while the gate is open. Returns why the agent steps down, if it does, and
/// what it reports.
fn play(looks: &Looks) -> (Option<Reason>, Vec<String>) {
    let (mut agent, _) = in_office(primary());
    agent.set_probe_timeout(Duration::from_millis(60));
    agent.step(agent::Event::Linked(NodeId(1)), Time::ZERO);
    let mut troubles = Vec::new();
    let gave_up = (1..=12).find_map(|n: u64| {
        let now = Time::ZERO + Duration::from_millis(10 * n);
        let mut events = vec![agent::Event::Answered { began: now, answer: looks.answer.clone() }];
        if looks.commits {
            events.push(agent::Event::Probed { began: now, probe: Probe::Committed(Filed::Written) });
        }
        if let Some(client) = looks.client {
            let behind = client == Client::WaitsForStandby;
            let waits = Waits { places: vec![Some(instance("b")); usize::from(behind)], any: None };
            events.push(agent::Event::Observed(Observation { at: now, waits: Some(waits), ..primary() }));
            let flushed = if client == Client::Served { now } else { Time::ZERO };
            let waiting = !matches!(client, Client::Idle | Client::Served);
            events.push(agent::Event::Commits { flushed, waiting });
        }
        events.into_iter().find_map(|event| {
            let effects = agent.step(event, now);
            troubles.extend(reports(&effects).map(|report| in_words(&report.troubles)));
            released(&effects)
        })
    });
    (gave_up, troubles)
}
