//! An instance and copies of it: which process speaks for the instance, and when another takes its place.

use super::*;
use regent_core::ids::Life;
use regent_core::leader::life::{APART, STAYS_COPY, is_refused, next_change, speaks};

const FIRST: Option<Life> = Some(Life(1));
const OTHER: Option<Life> = Some(Life(2));

fn set_life(state: &mut State, name: &str, life: Option<Life>) {
    let revision = state.groups[&group()].revision;
    let command = Command::SetLife { group: group(), instance: instance(name), life, revision };
    assert!(matches!(state.apply(&command), Ok(Applied::Group(..))));
}

/// All witnesses hear these instances at that time.
fn told(view: &mut View, known: &Group, hears: &[&str], now: Time) {
    for id in 1..=3 {
        let hears = hears.iter().map(|name| (instance(name), 0)).collect();
        view.standing(&Standing { hears, ..standing(known, id, 1, "a") }, now);
    }
}

/// These witnesses hear no instance, and have accepted another process as b.
fn accepted(view: &mut View, known: &Group, witnesses: &[u64], now: Time) {
    for id in witnesses {
        let booted = [(instance("b"), Life(2))].into();
        view.standing(&Standing { booted, ..standing(known, *id, 1, "a") }, now);
    }
}

fn greet(view: &mut View, known: &Group, name: &str, life: Option<Life>, now: Time) {
    view.hello(&group(), instance(name), known.instances[&instance(name)].clone(), life, now);
}

fn late(ms: u64) -> Time {
    Time::ZERO + Duration::from_secs(100) + Duration::from_millis(ms)
}

#[test]
fn a_life_counts_when_every_process_knows_lives() {
    let mut state = begun();
    let known = state.groups[&group()].clone();
    let mut view = View::default();
    for name in ["a", "b"] {
        greet(&mut view, &known, name, FIRST, late(0));
        view.report(&report(name, 1), late(0));
    }
    let early = next_change(&known, view.group(&group()), Level::PRESENT, late(1));
    assert_eq!(early, None, "the agent of c may be an older one");
    greet(&mut view, &known, "c", FIRST, late(0));
    view.report(&report("c", 1), late(0));
    let next = |state: &State, view: &View, nodes| {
        next_change(&state.groups[&group()], view.group(&group()), nodes, late(1))
    };
    assert_eq!(next(&state, &view, Level::THIRD), None, "an old node could not read the log any more");
    assert_eq!(next(&state, &view, Level::FOURTH), Some((instance("a"), FIRST)));
    ["a", "b", "c"].into_iter().for_each(|name| set_life(&mut state, name, FIRST));
    assert_eq!(next(&state, &view, Level::FOURTH), None);
    // An agent that goes back greets without a life. It is not refused, and its reports do not count yet.
    let mut back = view.clone();
    let at = state.groups[&group()].clone();
    assert!(!is_refused(&at, back.group(&group()), &instance("c"), None, late(1)));
    greet(&mut back, &at, "c", None, late(1));
    assert_eq!(next(&state, &back, Level::FOURTH), Some((instance("a"), None)));
    // Its primary would look for the standbys under their plain names.
    view.report(&Report { level: Level::THIRD, ..report("c", 2) }, late(1));
    assert_eq!(next(&state, &view, Level::FOURTH), Some((instance("a"), None)));
}

#[test]
fn a_copy_is_refused_while_the_instance_is_heard_and_after_it_is_lost() {
    let mut state = begun();
    set_life(&mut state, "a", FIRST);
    let known = &state.groups[&group()];
    let mut view = View::default();
    greet(&mut view, known, "a", FIRST, late(0));
    let refused = |view: &View, life, now| is_refused(known, view.group(&group()), &instance("a"), life, now);
    let mut now = late(0);
    while now < late(2_000) {
        view.report(&report("a", 1), now);
        assert!(refused(&view, OTHER, now) && !refused(&view, FIRST, now));
        view.refuse_life(&group(), &instance("a"), OTHER, now);
        now = now + Duration::from_millis(50);
    }
    // The instance is lost. The copy lacks its last commits, and another process may be its next boot.
    let silent = now + APART;
    assert!(refused(&view, OTHER, silent) && !refused(&view, Some(Life(3)), silent));
    assert!(!refused(&view, OTHER, now + STAYS_COPY), "its agent was stopped on purpose");
}

#[test]
fn a_boot_takes_the_place_of_the_life_before_when_no_witness_hears_that_one() {
    let mut state = begun();
    set_life(&mut state, "b", FIRST);
    let known = &state.groups[&group()];
    let mut view = View::default();
    view.report(&report("b", 1), late(0));
    told(&mut view, known, &["a", "b"], late(0));
    // Refused for a moment, until the last reports from before the boot are forgotten.
    view.refuse_life(&group(), &instance("b"), OTHER, late(100));
    let refused = |view: &View, now| is_refused(known, view.group(&group()), &instance("b"), OTHER, now);
    assert!(refused(&view, late(100)));
    let back = late(100) + APART;
    told(&mut view, known, &["a"], back);
    assert!(!refused(&view, back));
    greet(&mut view, known, "b", OTHER, back);
    assert!(!speaks(known, view.group(&group()), &instance("b")), "the log has the former life");
    let next = |view: &View| next_change(known, view.group(&group()), Level::PRESENT, back);
    accepted(&mut view, known, &[1], back);
    assert_eq!(next(&view), None, "the other witnesses may know that it is a copy");
    accepted(&mut view, known, &[1, 2], back);
    assert_eq!(next(&view), Some((instance("b"), OTHER)));
    // It may reach only the other nodes.
    let mut far = view.clone();
    far.leaves(&group(), &instance("b"));
    told(&mut far, known, &["a"], back);
    assert_eq!(next(&far), None);
    accepted(&mut far, known, &[2, 3], back);
    assert_eq!(next(&far), Some((instance("b"), OTHER)));
    // This node may be the only one that is cut off from the instance.
    told(&mut view, known, &["a", "b"], back);
    accepted(&mut view, known, &[1, 2], back);
    assert_eq!(next(&view), None);
    let promised = Standing { promised: Some((instance("b"), Epoch(1))), ..standing(known, 3, 1, "a") };
    view.standing(&promised, back);
    assert_eq!(next(&view), None, "its lease may still run");
}

#[test]
fn the_log_refuses_a_life_that_was_chosen_for_another_state() {
    let mut state = begun();
    let revision = state.groups[&group()].revision;
    set_life(&mut state, "b", FIRST);
    let late = Command::SetLife { group: group(), instance: instance("b"), life: OTHER, revision };
    assert!(matches!(state.apply(&late), Err(Rejected::Stale { .. })));
    assert_eq!(state.groups[&group()].lives[&instance("b")], Life(1));
}

/// The instance may be back for a moment after the leader has decided, and get a promise.
#[test]
fn a_promise_outlasts_the_life_that_it_was_given_to() {
    let mut state = begun();
    set_life(&mut state, "a", FIRST);
    let (mut witness, now) = of_age(&state);
    let claim = |number| Report { claims: Some(Epoch(1)), role: Role::Primary, ..report("a", number) };
    let promised = |effects: &[Effect]| {
        effects.iter().any(|effect| matches!(effect, Effect::Tell(_, ToAgent::Promised { .. })))
    };
    assert!(promised(&witness.step(Event::Report(Box::new(claim(9))), now)));
    set_life(&mut state, "a", OTHER);
    let known = state.groups[&group()].clone();
    let kept = witness.step(Event::Applied(Box::new(known.clone())), now);
    let kept = stored(&kept).last().cloned();
    // The reports of the new process begin at one again.
    assert!(!promised(&witness.step(Event::Report(Box::new(claim(1))), now)));
    assert_eq!(voted(&witness.step(solicit(2, "a", known.revision), now)), None, "a vote is a first lease");
    let over = now + outlived(Terms::default().ttl);
    assert!(promised(&witness.step(Event::Report(Box::new(claim(2))), over)));

    let mut restarted = Witness::new(NodeId(1), kept, now);
    assert!(!promised(&restarted.step(Event::Report(Box::new(claim(1))), now)), "nor after a restart");
}
