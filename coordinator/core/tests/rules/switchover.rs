//! Switchovers: when commits begin to wait, when the primary steps down, when all is called off, and which
//! requests are refused.

use super::*;
use regent_core::fitness::Trouble;
use regent_core::leader::plan::HAND_OVER_PATIENCE;
use regent_core::message::{Progress, Step};
use regent_core::planned::switchover::check;
use regent_core::postgres::archive::{self, Archive};
use regent_core::postgres::subscriber::SlowSubscribers;

pub const MIB: u64 = 1 << 20;

fn request(ticket: u64) -> agent::Event {
    asks_for(hand_over(PlannedChange::Switchover { to: instance("b") }, ticket))
}

/// The primary with the end of its WAL, and how far b has flushed, if it streams.
pub fn running(end: u64, b: Option<u64>) -> Observation {
    let position = Position { received: Lsn(end), flushed: Lsn(end), replayed: Lsn(end), timeline: 1 };
    let standbys = b.map(|at| (instance("b"), Lsn(at))).into_iter().collect();
    Observation { position, standbys, ..primary() }
}

fn seen(end: u64, b: Option<u64>) -> agent::Event {
    agent::Event::Observed(running(end, b))
}

/// The answer of b itself on how far it has flushed.
pub fn reached(end: u64) -> agent::Event {
    agent::Event::Reached { instance: instance("b"), flushed: Lsn(end) }
}

/// The stop for b, which does not wait for c.
fn stop() -> Task {
    Task::StopFor { without: [instance("c")].into(), subscribers: SlowSubscribers::Awaited }
}

/// PostgreSQL after a clean stop, with the end of its WAL.
fn at_rest(end: u64) -> agent::Event {
    agent::Event::Observed(Observation { role: Role::Stopped, ..running(end, None) })
}

pub fn closes(effects: &[agent::Effect]) -> bool {
    effects.contains(&agent::Effect::Close)
}

pub fn called_off(effects: &[agent::Effect]) -> Option<&str> {
    effects.iter().find_map(|effect| match effect {
        agent::Effect::Note(agent::Note::CalledOff(_, why)) => Some(why.as_str()),
        _ => None,
    })
}

/// The agent of a primary that was asked for a switchover, and makes its checkpoint.
fn asked() -> (Agent, Task) {
    let (mut agent, _) = in_office(primary());
    let effects = take_up(&mut agent, request(7), Time::ZERO);
    let task = starts(&effects).expect("a checkpoint begins");
    assert_eq!((&task, closes(&effects)), (&Task::Checkpoint { within: WAIT }, false));
    (agent, task)
}

/// The same, with the checkpoint done while b lacks that many bytes.
fn with_b_behind(bytes: u64) -> (Agent, Vec<agent::Effect>) {
    let (mut agent, task) = asked();
    agent.step(seen(100 * MIB, Some(100 * MIB - 1)), Time::ZERO);
    let effects = agent.step(done(task, Ok(())), Time::ZERO);
    assert!(!closes(&effects), "b has not flushed yet what proves that it receives: {effects:?}");
    let effects = agent.step(seen(100 * MIB + bytes, Some(100 * MIB)), Time::ZERO);
    assert!(!closes(&effects), "b has not said itself how far it is: {effects:?}");
    let effects = agent.step(reached(100 * MIB), Time::ZERO);
    (agent, effects)
}

/// The same, with PostgreSQL stopped 100 bytes later. Of these, b has said to have that many.
fn stopped_with_b_at(bytes: u64) -> (Agent, Vec<agent::Effect>) {
    let (mut agent, effects) = with_b_behind(0);
    assert_eq!((starts(&effects), closes(&effects)), (Some(stop()), true));
    assert_eq!(released(&agent.step(reached(100 * MIB + bytes), Time::ZERO)), None);
    assert_eq!(released(&agent.step(agent::Event::Exited, Time::ZERO)), None);
    agent.step(at_rest(100 * MIB + 100), Time::ZERO);
    let effects = agent.step(done(stop(), Ok(())), Time::ZERO);
    (agent, effects)
}

/// A lease that outlasts a test.
fn promised_for_long(agent: &mut Agent, now: Time) -> Vec<agent::Effect> {
    let promise = ToAgent::Promised {
        group: group(),
        epoch: Epoch(1),
        seq: Seq { incarnation: agent.durable().incarnation, number: 2 },
        ttl: Duration::from_secs(60),
        revision: Revision(1),
    };
    let heard = |node| agent::Event::Heard(NodeId(node), promise.clone());
    [1, 2].into_iter().flat_map(|node| agent.step(heard(node), now)).collect()
}

#[test]
fn proxies_neither_call_a_switchover_off_nor_wait_for_one_that_is() {
    let withdrawal = agent::Effect::Moving { until: None };
    for still_streams in [true, false] {
        let (mut agent, task) = asked();
        let busy = Observation { proxied: agent::Proxied::Busy, ..running(MIB, Some(MIB)) };
        agent.step(agent::Event::Observed(busy), Time::ZERO);
        agent.step(done(task, Ok(())), Time::ZERO);
        agent.set_probe_timeout(WAIT * 10);
        promised_for_long(&mut agent, Time::ZERO);
        let effects = agent.step(reached(MIB), Time::ZERO + (WAIT - Duration::from_millis(10)));
        assert!(effects.iter().any(|effect| matches!(effect, agent::Effect::Moving { until: Some(_) })));
        assert!(!closes(&effects), "{effects:?}");
        let event = if still_streams { agent::Event::Wake } else { seen(MIB, None) };
        let effects = agent.step(event, Time::ZERO + WAIT);
        let withdrawn_at = effects.iter().position(|effect| *effect == withdrawal).expect("a withdrawal");
        assert_eq!(closes(&effects[..withdrawn_at]), still_streams, "{effects:?}");
        assert_eq!(called_off(&effects).is_none(), still_streams, "{effects:?}");
    }
}

/// Only a PostgreSQL that stopped cleanly has sent everything. Any other end during a switchover is a death,
/// and after a stop that had to be hard the primary does not step down.
#[test]
fn the_office_is_handed_over_after_a_clean_stop_only() {
    let (_, effects) = stopped_with_b_at(100);
    assert_eq!(released(&effects), Some(Reason::Switchover));
    assert!(effects.contains(&agent::Effect::Ask(None)), "b is asked no more: {effects:?}");

    let (mut agent, _) = with_b_behind(0);
    agent.step(agent::Event::Exited, Time::ZERO);
    let effects = agent.step(done(stop(), Err("had to be hard")), Time::ZERO);
    assert_eq!(released(&effects), None);
    assert!(called_off(&effects).is_some_and(|why| why.contains("had to be hard")), "{effects:?}");
    assert_eq!(starts(&effects), Some(Task::StartPrimary), "it goes on as what it was");
}

/// A stream that breaks in the last moment makes the stop no less clean. What counts is the successor's own
/// answer that it has everything. Without it in time, this PostgreSQL goes on as what it was.
#[test]
fn a_successor_that_does_not_say_that_it_has_everything_is_handed_nothing() {
    let (mut agent, effects) = stopped_with_b_at(99);
    assert_eq!((released(&effects), starts(&effects)), (None, None), "it waits, at rest: {effects:?}");
    let other = agent::Event::Reached { instance: instance("c"), flushed: Lsn(200 * MIB) };
    assert_eq!(released(&agent.step(other, Time::ZERO)), None, "c has not been asked for");
    let effects = agent.step(reached(100 * MIB + 100), Time(299 * MS));
    assert_eq!(released(&effects), Some(Reason::Switchover), "late, and in time");

    let (mut agent, _) = stopped_with_b_at(99);
    promised_for_long(&mut agent, Time::ZERO);
    let effects = agent.step(agent::Event::Wake, Time(300 * MS));
    let why = "after 300 ms, b has not confirmed that it has all WAL";
    assert_eq!(
        (called_off(&effects), starts(&effects)),
        (Some(why), Some(Task::StartPrimary)),
        "{effects:?}"
    );
    let effects = agent.step(reached(100 * MIB + 100), Time(301 * MS));
    assert_eq!(released(&effects), None, "what was called off stays so");
}

/// Otherwise the group would have no primary before the end of the pause.
#[test]
fn a_switchover_that_is_called_off_in_a_pause_leaves_a_primary_that_runs() {
    let (mut agent, _) = stopped_with_b_at(99);
    promised_for_long(&mut agent, Time::ZERO);
    let mut state = begun();
    state.apply(&Command::Pause { group: group(), lasts: None, at_unix_ms: 0 }).expect("a group that runs");
    agent.step(knows(&state.groups[&group()]), Time::ZERO);
    let effects = agent.step(agent::Event::Wake, Time(300 * MS));
    assert!(called_off(&effects).is_some(), "{effects:?}");
    assert_eq!(starts(&effects), Some(Task::StartPrimary));

    // From then on it is left alone.
    agent.step(seen(101 * MIB, None), Time(400 * MS));
    agent.step(done(Task::StartPrimary, Ok(())), Time(400 * MS));
    agent.step(agent::Event::Exited, Time(500 * MS));
    assert_eq!(starts(&agent.step(at_rest(101 * MIB), Time(50_000 * MS))), None);
}

/// A successor that cannot be asked could not take over in the end: no commit waits for that.
#[test]
fn no_commit_waits_for_a_successor_that_cannot_be_asked() {
    let (mut agent, task) = asked();
    agent.step(seen(MIB, Some(MIB)), Time::ZERO);
    assert!(!closes(&agent.step(done(task, Ok(())), Time::ZERO)));
    let why = "permission denied for database \"postgres\"".to_owned();
    for (of, expected) in [("c", "its PostgreSQL has to accept"), ("b", why.as_str())] {
        let mut agent = agent.clone();
        let refused = agent::Event::NotReached { instance: instance(of), why: why.clone() };
        agent.step(refused, Time::ZERO);
        let effects = agent.step(seen(MIB, Some(MIB)), Time(5_001 * MS));
        let said = format!("b has not told its position to this agent: {expected}");
        assert!(called_off(&effects).is_some_and(|why| why.contains(&said)), "{effects:?}");
        assert!(!closes(&effects), "{effects:?}");
    }
}

/// PostgreSQL archives WAL before it stops, and commits would wait for that.
#[test]
fn no_commit_waits_for_an_archive_that_is_slow_or_fails() {
    let second = Some(Duration::from_secs(1));
    for (archive, holds) in [
        (Archive { waiting: 0, fails: false, takes: second }, true),
        (Archive { waiting: 2, fails: false, takes: second }, true),
        (Archive { waiting: 3, fails: false, takes: second }, false),
        (Archive { waiting: 1, fails: true, takes: None }, false),
    ] {
        let look =
            || agent::Event::Observed(Observation { archive: Some(archive), ..running(MIB, Some(MIB)) });
        let (mut agent, task) = asked();
        agent.step(look(), Time::ZERO);
        agent.step(done(task, Ok(())), Time::ZERO);
        assert_eq!(closes(&agent.step(reached(MIB), Time::ZERO)), holds, "{archive:?}");
        if !holds {
            let effects = agent.step(look(), Time(5_000 * MS));
            let why = format!("after 5000 ms, {archive}. `regent switchover --force` does not wait for that");
            assert_eq!((called_off(&effects), closes(&effects)), (Some(why.as_str()), false), "{effects:?}");
        }
        // The machine shuts down, whatever the archive has left to do.
        let (mut agent, task) = asked();
        agent.step(agent::Event::Leaving(agent::Leaving::Shutdown), Time::ZERO);
        agent.step(look(), Time::ZERO);
        agent.step(done(task, Ok(())), Time::ZERO);
        assert!(closes(&agent.step(reached(MIB), Time::ZERO)), "{archive:?}");
    }
}

/// The successor does not wait until PostgreSQL has ended. The old primary does: its next task would disturb the archive.
#[test]
fn a_primary_hands_over_at_its_last_wal_and_starts_again_when_it_has_ended() {
    let (mut agent, _) = with_b_behind(0);
    let end = 100 * MIB + 100;
    assert_eq!(released(&agent.step(reached(end - 1), Time::ZERO)), None);
    assert_eq!(released(&agent.step(agent::Event::WalEnded(Lsn(end)), Time::ZERO)), None, "b lacks a byte");
    let effects = agent.step(reached(end), Time::ZERO);
    assert!(released(&effects).is_some(), "{effects:?}");
    // Its processes are still there.
    let effects = agent.step(seen(100 * MIB, None), Time::ZERO);
    assert_eq!((starts(&effects), released(&effects)), (None, None), "{effects:?}");
}

/// The standbys that commits wait for were set by hand, and cannot be set back. So neither the checkpoint nor
/// the stop can begin.
#[test]
fn a_step_that_cannot_begin_is_called_off() {
    let (mut agent, _) = in_office(primary());
    let set = Some(agent::Waits { places: vec![Some(instance("c"))], any: None });
    let other =
        |at| agent::Event::Observed(Observation { waits: set.clone(), at, ..running(MIB, Some(MIB)) });
    let synchronise = starts(&agent.step(other(Time::ZERO), Time::ZERO)).expect("it is set back");
    assert!(matches!(synchronise, Task::Synchronise(_)), "{synchronise:?}");
    take_up(&mut agent, request(7), Time::ZERO);
    let effects = agent.step(done(synchronise, Err("permission denied")), Time::ZERO);
    assert_eq!((starts(&effects), called_off(&effects)), (None, None), "it may succeed yet: {effects:?}");
    let effects = agent.step(other(Time(5_000 * MS)), Time(5_000 * MS));
    assert_eq!(called_off(&effects), Some("after 5000 ms, no checkpoint was made (permission denied)"));
    assert!(!closes(&effects), "{effects:?}");

    // The same after the checkpoint: commits wait for no longer than for a successor that falls back.
    let (mut agent, task) = asked();
    agent.step(seen(MIB, Some(MIB)), Time::ZERO);
    agent.step(done(task, Ok(())), Time::ZERO);
    let synchronise = starts(&agent.step(other(Time::ZERO), Time::ZERO));
    assert!(matches!(synchronise, Some(Task::Synchronise(_))), "{synchronise:?}");
    let effects = agent.step(reached(MIB), Time::ZERO);
    assert_eq!((starts(&effects), closes(&effects)), (None, true), "one task at a time: {effects:?}");
    let effects = agent.step(agent::Event::Wake, Time(500 * MS));
    let why = "after 500 ms of waiting commits, PostgreSQL could not begin to stop";
    assert_eq!(called_off(&effects), Some(why), "{effects:?}");
}

/// A primary that stops for a switchover is not overdue, however long it was primary: it was there all the
/// time.
#[test]
fn an_old_primary_that_stops_to_hand_over_is_not_overdue() {
    let (mut agent, _) = in_office(primary());
    let later = Time(1_000_000 * MS);
    let task = starts(&take_up(&mut agent, request(7), later)).expect("a checkpoint");
    agent.step(seen(MIB, Some(MIB)), later);
    agent.step(reached(MIB), later);
    assert_eq!(starts(&agent.step(done(task, Ok(())), later)), Some(stop()));
    let effects = agent.step(agent::Event::Exited, later);
    assert_eq!(released(&effects), None, "{effects:?}");
}

/// Commits wait for a short time only. If the successor falls back then, the switchover is called off and the
/// gate opens again.
#[test]
fn commits_wait_for_the_successor_only_for_a_moment() {
    let (_, effects) = with_b_behind(20 * MIB);
    assert!(!closes(&effects), "b is not close: {effects:?}");
    let (mut agent, effects) = with_b_behind(10 * MIB);
    assert_eq!((starts(&effects), closes(&effects)), (None, true), "b is close, and has to come near");
    let late = Time(501 * MS);
    let effects = agent.step(seen(110 * MIB, Some(100 * MIB)), late);
    assert!(called_off(&effects).is_some_and(|why| why.contains("lacks 10485760 bytes")), "{effects:?}");
    assert!(opens(&promised_for_long(&mut agent, late)), "{effects:?}");
    // The leader has not heard of it, and repeats its request. A new request is another matter.
    let again = take_up(&mut agent, request(7), late);
    assert_eq!(starts(&again), None);
    let anew = take_up(&mut agent, request(8), late);
    assert!(matches!(starts(&anew), Some(Task::Checkpoint { .. })), "{anew:?}");
}

#[test]
fn a_successor_that_does_not_come_close_in_time_delays_no_commit() {
    let (mut agent, task) = asked();
    agent.step(seen(MIB, None), Time::ZERO);
    agent.step(done(task, Ok(())), Time::ZERO);
    let effects = agent.step(seen(MIB, None), Time(5_001 * MS));
    assert_eq!(called_off(&effects), Some("after 5000 ms, b does not stream from a"));
    assert!(!closes(&effects), "{effects:?}");
    let (mut agent, task) = asked();
    let effects = agent.step(done(task, Err("it took too long")), Time::ZERO);
    assert!(called_off(&effects).is_some_and(|why| why.contains("it took too long")), "{effects:?}");
    assert_eq!((released(&effects), closes(&effects)), (None, false));
}

/// A long checkpoint leaves much to write for the stop, so that a short one follows.
#[test]
fn a_long_checkpoint_is_followed_by_another() {
    let (mut agent, task) = asked();
    agent.step(seen(MIB, Some(MIB)), Time(1_500 * MS));
    let effects = agent.step(done(task, Ok(())), Time(1_500 * MS));
    let second = starts(&effects).expect("another begins");
    assert_eq!(second, Task::Checkpoint { within: WAIT - Duration::from_millis(1_500) });
    agent.step(reached(MIB), Time(1_600 * MS));
    let effects = agent.step(done(second, Ok(())), Time(1_600 * MS));
    assert_eq!(starts(&effects), Some(stop()));
}

/// A primary that was overtaken is stopped at once, whatever a checkpoint still has to write.
#[test]
fn fencing_does_not_wait_for_the_checkpoint() {
    let (mut agent, task) = asked();
    let mut state = begun();
    let of = state.groups[&group()].clone();
    state
        .apply(&record(vec![vote(&of, 2, 2, "b", 2), vote(&of, 3, 2, "b", 2)], None))
        .expect("as it should be");
    let effects = agent.step(knows(&state.groups[&group()]), Time::ZERO);
    assert_eq!((starts(&effects), closes(&effects)), (Some(Task::StopImmediately), true));
    let effects = agent.step(done(task, Err("the server was stopped")), Time::ZERO);
    assert_eq!(starts(&effects), None, "the stop is still under way: {effects:?}");
}

/// PostgreSQL dies during the checkpoint. That is a death like any other, and no switchover.
#[test]
fn a_postgres_that_dies_before_it_stops_is_replaced_by_the_heir() {
    let (mut agent, _) = asked();
    let effects = agent.step(agent::Event::Exited, Time::ZERO);
    assert_eq!(released(&effects), Some(Reason::PostgresDied));
}

#[test]
fn an_instance_that_cannot_take_over_is_refused_with_the_reason() {
    let state = begun();
    let of = &state.groups[&group()];
    let mut view = View::default();
    let ask = |view: &View, to: Option<&str>| {
        let to = to.map(instance);
        check(of, view.group(&group()), wish_for(to.as_ref()), |_| None, NOW)
    };
    assert!(matches!(ask(&view, None), Err(Refused::NoPrimary(_))));
    for name in ["a", "b", "c"] {
        view.report(&report_of(name), NOW);
    }
    for (to, expected) in [(None, "b"), (Some("b"), "b"), (Some("c"), "c")] {
        assert_eq!(ask(&view, to).expect("as it should be").wish.change.target().clone(), instance(expected));
    }
    assert_eq!(ask(&view, Some("a")), Err(Refused::AlreadyPrimary(instance("a"))));
    let unknown = ask(&view, Some("nowhere")).expect_err("unknown").to_string();
    assert_eq!(unknown, "no instance or region nowhere in group g: known are a in a, b in b, c in c");

    let position = Position { timeline: 1, flushed: Lsn(20 * MIB), ..Position::default() };
    view.report(&Report { position, ..report_of("b") }, NOW);
    let lagging = ask(&view, Some("b")).expect_err("it would have to replay").to_string();
    assert_eq!(
        lagging,
        "b cannot take over now: it has 20971520 bytes to replay, and at most 16777216 are allowed"
    );
    assert_eq!(
        ask(&view, None).expect("the next in the succession").wish.change.target().clone(),
        instance("c")
    );

    // The reason is a clause of its own, whatever it is about.
    let ill = "pg_rewind failed: no space left".to_owned();
    for (bad, reason) in [
        (Report { role: Role::Stopped, ..report_of("b") }, "its PostgreSQL is stopped"),
        (Report { gate_armed: false, ..report_of("b") }, "its gate is not armed"),
        (Report { streaming: false, ..report_of("b") }, "it does not stream"),
        (Report { troubles: Trouble::from_text(ill.clone()), ..report_of("b") }, ill.as_str()),
    ] {
        let mut view = view.clone();
        view.report(&bad, NOW);
        let refused = ask(&view, Some("b")).expect_err(reason).to_string();
        assert_eq!(refused, format!("b cannot take over now: {reason}"));
    }

    // The second request is told of the first, whether the first was only asked for or taken up.
    let first = ask(&view, Some("c")).expect("as it should be").wish;
    view.ask_hand_over(&group(), first.clone(), NOW);
    let second = ask(&view, Some("b")).expect_err("under way").to_string();
    assert_eq!(second, "a switchover of group g to c is already under way; see `regent status`");
    let progress =
        |step| Progress { ticket: first.ticket, to: first.change.target().clone(), step, why: String::new() };
    view.report(&Report { hand_over: Some(progress(Step::Stopping)), ..report_of("a") }, NOW);
    assert!(matches!(ask(&view, Some("c")), Err(Refused::UnderWay { .. })));
    view.report(&Report { hand_over: Some(progress(Step::CalledOff)), ..report_of("a") }, NOW);
    assert!(ask(&view, Some("c")).is_ok(), "a change that was called off blocks no other");
}

/// An agent that is restarted does not know what its predecessor had begun. The caller is told, and the
/// status says that it is over. If the old agent had already stepped down, the next vote ends the switchover.
#[test]
fn what_a_restarted_agent_does_not_know_is_called_off() {
    let (now, ticket) = (Time(60_000 * MS), 7);
    let said = |claims, to: &str, step| {
        let progress = Progress { ticket, to: instance(to), step, why: String::new() };
        Report { claims, hand_over: Some(progress), ..report("a", 1) }
    };
    let (leads, left) = (Some(Epoch(1)), None);
    for (what, begun, anew, off) in [
        ("a switchover", said(leads, "b", Step::Stopping), leads, true),
        ("a switchover whose primary stepped down", said(leads, "b", Step::Stopping), left, false),
        ("a switchover that was done", said(left, "b", Step::Released), left, false),
        ("a restart of the primary", said(leads, "a", Step::Starting), leads, true),
        ("a restart of a standby", said(left, "a", Step::Stopping), left, true),
        ("a restart that was done", said(leads, "a", Step::Restarted), leads, false),
    ] {
        let (mut view, group) = (View::default(), group());
        let to = begun.hand_over.as_ref().expect("it was begun").to.as_str();
        view.report(&said(begun.claims, to, Step::Checkpoint), now);
        view.report(&begun, now);
        assert_eq!(view.group(&group).called_off(&instance("a"), ticket, now), None, "{what}");
        view.report(&Report { claims: anew, ..report("a", 2) }, now);
        let view = view.group(&group);
        let why = off.then(|| "its agent was restarted meanwhile".to_owned());
        assert_eq!(view.called_off(&instance("a"), ticket, now), why, "{what}");
        assert_eq!(view.switching().expect("it was begun").step == Step::CalledOff, off, "{what}");
    }
}

/// The leader asks for ten seconds. After that, no agent will ever begin.
#[test]
fn a_request_that_no_agent_takes_up_is_called_off() {
    let (mut view, asked) = (View::default(), Time(60_000 * MS));
    let wish = hand_over(PlannedChange::Switchover { to: instance("b") }, 7);
    view.ask_hand_over(&group(), wish, asked);
    for (later, off) in [(HAND_OVER_PATIENCE - Duration::from_nanos(1), false), (HAND_OVER_PATIENCE, true)] {
        let why = view.group(&group()).called_off(&instance("a"), 7, asked + later);
        assert_eq!(why.is_some(), off, "{why:?} after {later:?}");
    }
}

/// What the archive adds to the pause is in the plan. It is named if an operator would notice it.
#[test]
fn the_archive_is_planned_with() {
    let ms = Duration::from_millis;
    for (archive, pause, noticed) in [
        (None, 0, false),
        (Some(Archive { waiting: 0, fails: false, takes: Some(ms(99)) }), 99, false),
        (Some(Archive { waiting: 1, fails: false, takes: Some(ms(50)) }), 100, true),
        (Some(Archive { waiting: 9, fails: false, takes: Some(ms(1_000)) }), 3_000, true),
        (Some(Archive { waiting: 1, fails: true, takes: None }), 0, true),
    ] {
        let mut view = View::default();
        view.report(&Report { archive, ..report("a", 1) }, Time::ZERO);
        let of = view.group(&group());
        assert_eq!(archive::pause(of, &instance("a")), ms(pause), "{archive:?}");
        assert_eq!(archive::noticed(of, &instance("a")), archive.filter(|_| noticed));
    }
}

/// A region as the target means the first instance there in the succession.
#[test]
fn a_region_stands_for_its_first_standby() {
    let mut state = begun();
    let of = state.groups.get_mut(&group()).expect("as it should be");
    let there = region("west");
    for name in ["b", "c"] {
        of.instances.get_mut(&instance(name)).expect("as it should be").region = there.clone();
    }
    of.succession = vec![instance("c"), instance("b")];
    let mut view = View::default();
    let primary = Report { role: Role::Primary, claims: Some(Epoch(1)), leased: true, ..report("a", 1) };
    for report in [primary, report("b", 1), report("c", 1)] {
        view.report(&report, NOW);
    }
    let (west, home) = (instance("west"), instance("a"));
    let ask = |to| check(of, view.group(&group()), wish_for(Some(to)), |_| None, NOW);
    assert_eq!(ask(&west).expect("as it should be").wish.change.target().clone(), instance("c"));
    assert_eq!(ask(&home), Err(Refused::AlreadyPrimary(home.clone())));
}
