//! What planned changes do about subscribers and about a failing archive, with and without force.

use super::fitness::{said, usual, view};
use super::switchover::{MIB, called_off, closes, reached, running};
use super::*;
use regent_core::planned::restart::How;
use regent_core::planned::switchover::check;
use regent_core::postgres::archive::Archive;
use regent_core::postgres::subscriber::{SlowSubscribers, Subscriber};

const END: u64 = 100 * MIB;
const FAILS: Archive = Archive { waiting: 4, fails: true, takes: None };

fn subscriber(unsent: u64, confirmed: u64) -> Subscriber {
    Subscriber { slot: "shop".into(), unsent, confirmed: Lsn(confirmed), has_failover_slot: false }
}

fn look(subscriber: &Subscriber, archive: Option<Archive>) -> agent::Event {
    let setup = Setup { subscribers: vec![subscriber.clone()], ..Setup::default() };
    agent::Event::Observed(Observation { setup: Some(Box::new(setup)), archive, ..running(END, Some(END)) })
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Change {
    Switchover,
    Forced,
    Restart,
    Shutdown,
}

/// The agent after its checkpoint, with b up to date, and the effects since the checkpoint.
fn prepared(change: Change, look: &agent::Event) -> (Agent, Vec<agent::Effect>) {
    let (mut agent, _) = in_office(primary());
    let is_forced = change == Change::Forced;
    let planned = match change {
        Change::Restart => PlannedChange::Restart { instance: instance("a") },
        _ => PlannedChange::Switchover { to: instance("b") },
    };
    let request = asks_for(HandOver { is_forced, ..hand_over(planned, 7) });
    let checkpoint = starts(&take_up(&mut agent, request, Time::ZERO)).expect("a checkpoint begins");
    if change == Change::Shutdown {
        agent.step(agent::Event::Leaving(agent::Leaving::Shutdown), Time::ZERO);
    }
    agent.step(look.clone(), Time::ZERO);
    let mut effects = agent.step(done(checkpoint, Ok(())), Time::ZERO);
    effects.extend(agent.step(reached(END), Time::ZERO));
    (agent, effects)
}

fn stop(subscribers: SlowSubscribers) -> Option<Task> {
    Some(Task::StopFor { without: [instance("c")].into(), subscribers })
}

#[test]
fn no_commit_waits_for_a_subscriber_that_is_behind() {
    let (awaited, ended) = (stop(SlowSubscribers::Awaited), stop(SlowSubscribers::Ended));
    let (deferred, hangs) = (stop(SlowSubscribers::Deferred), subscriber(0, END - 1));
    for (change, subscriber, archive, expected) in [
        (Change::Switchover, subscriber(MIB, END), None, &awaited),
        (Change::Switchover, subscriber(MIB + 1, END), None, &None),
        (Change::Switchover, hangs.clone(), None, &None),
        (Change::Switchover, Subscriber { has_failover_slot: true, ..hangs.clone() }, None, &deferred),
        (Change::Restart, hangs.clone(), None, &deferred),
        (Change::Shutdown, hangs.clone(), None, &ended),
        (Change::Forced, hangs.clone(), Some(FAILS), &ended),
        (Change::Restart, hangs.clone(), Some(FAILS), &None),
    ] {
        let (_, effects) = prepared(change, &look(&subscriber, archive));
        assert_eq!(
            (&starts(&effects), closes(&effects)),
            (expected, expected.is_some()),
            "{change:?}, {subscriber:?}"
        );
    }
}

#[test]
fn a_switchover_goes_on_when_its_subscriber_has_caught_up_and_names_one_that_has_not() {
    let behind = look(&subscriber(3 * MIB, END - 3 * MIB), None);
    let (mut agent, _) = prepared(Change::Switchover, &behind);
    let effects = agent.clone().step(look(&subscriber(0, END), None), Time::ZERO);
    assert_eq!(starts(&effects), stop(SlowSubscribers::Awaited));
    let effects = agent.step(behind, Time::ZERO + WAIT);
    let why = called_off(&effects).expect("its time is over");
    assert!(why.starts_with("after 5000 ms, the subscriber of slot shop has not confirmed"), "{why}");
}

/// The heir has everything, and would otherwise take over after 1.5 s.
#[test]
fn a_restart_in_place_takes_the_time_that_its_plan_has_counted() {
    let slow = Archive { waiting: 0, fails: false, takes: Some(Duration::from_millis(2_500)) };
    let moves = Subscriber { has_failover_slot: true, ..subscriber(0, END) };
    for (subscriber, archive, patience_ms) in
        [(moves.clone(), None, 1_500), (moves, Some(slow), 4_000), (subscriber(0, END), None, 120_000)]
    {
        let (mut agent, _) = prepared(Change::Restart, &look(&subscriber, archive));
        agent.step(agent::Event::WalEnded(Lsn(END)), Time::ZERO);
        for (ms, has_stepped_down) in [(patience_ms - 1, false), (patience_ms, true)] {
            agent.step(agent::Event::Wake, Time::ZERO + Duration::from_millis(ms));
            assert_eq!(
                agent.durable().release.is_some(),
                has_stepped_down,
                "{subscriber:?}, {archive:?}, {ms} ms"
            );
        }
    }
}

#[test]
fn the_plan_says_what_force_costs() {
    let state = begun();
    let subscribed = Setup { subscribers: vec![subscriber(0, 100)], ..usual() };
    let mut seen = view(&state, [subscribed, usual(), usual()]);
    let position = Position { flushed: Lsn(400), ..said("a", None).position };
    seen.report(&Report { archive: Some(FAILS), position, ..said("a", None) }, NOW);
    for (is_forced, expected) in [
        (
            false,
            &["The subscriber of slot shop is 300 bytes behind, and is waited for while commits pass"][..],
        ),
        (
            true,
            &[
                "The archive may keep a gap of 5 WAL files",
                "The subscriber of slot shop is 300 bytes behind, and does not",
            ],
        ),
    ] {
        let wish = Wish { is_forced, ..wish_for(None) };
        let plan =
            check(&state.groups[&group()], seen.group(&group()), wish, |_| None, NOW).expect("b is fit");
        assert_eq!((plan.wish.is_forced, plan.archive.is_some()), (is_forced, !is_forced));
        let remarks: Vec<String> = plan.remarks.iter().map(ToString::to_string).collect();
        assert_eq!(remarks.len(), expected.len(), "{remarks:?}");
        assert!(remarks.iter().zip(expected).all(|(remark, start)| remark.starts_with(start)), "{remarks:?}");
    }
}

#[test]
fn a_slow_restart_stays_in_place_for_slots_and_for_a_capacity_that_falls() {
    let state = begun();
    let subscribed = |has_failover_slot| Setup {
        subscribers: vec![Subscriber { has_failover_slot, ..subscriber(0, 0) }],
        ..usual()
    };
    for (primary, expected) in [
        (subscribed(false), How::InPlace),
        (subscribed(true), How::AfterSwitchover(instance("b"))),
        (Setup { next_capacity: Capacity([50, 8, 16, 0, 64]), ..usual() }, How::InPlace),
    ] {
        let mut seen = view(&state, [primary, usual(), usual()]);
        seen.report(&Report { started_in: Some(Duration::from_secs(1)), ..said("a", None) }, NOW);
        let plan = plan_restart(&state, &seen, "a", NOW).expect("a can be restarted");
        assert_eq!(plan.how, expected);
        assert_eq!(plan.wish.has_to_stay, expected == How::InPlace);
        let (orders, seen) = (&state.groups[&group()], seen.group(&group()));
        for announced in [How::InPlace, How::AfterSwitchover(instance("b"))] {
            let plan =
                check_restart(orders, seen, &instance("a"), Some(&announced), wish_for(None), |_| None, NOW);
            assert_eq!(plan.is_ok(), announced == expected, "{announced:?}: {plan:?}");
        }
    }
}
