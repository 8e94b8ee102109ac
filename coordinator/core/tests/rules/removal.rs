//! How an instance leaves its group, and what keeps it there.

use super::confirm::{Office, set_mode};
use super::*;
use regent_core::planned::switchover::check;

fn mark(name: &str, removed: bool) -> Command {
    Command::SetRemoved { group: group(), instance: instance(name), removed }
}

fn drop_at(name: &str, revision: Revision) -> Command {
    Command::DropInstance { group: group(), instance: instance(name), revision }
}

/// All instances report. a is the primary.
fn heard(state: &State) -> View {
    let primary = Report { role: Role::Primary, claims: Some(Epoch(1)), leased: true, ..report("a", 1) };
    view_since(state, NOW, &[primary, report("b", 1), report("c", 1)])
}

#[test]
fn a_removed_instance_stays_away_until_its_name_is_allowed_again() {
    let mut state = begun();
    let why = |state: &mut State, name: &str| state.apply(&mark(name, true)).expect_err(name).to_string();
    assert!(why(&mut state, "a").contains("move the primary first, with `regent switchover g`"));
    assert!(why(&mut state, "x").contains("known are a, b, c"));
    set_mode(&mut state, Mode::Sync { count: 2 }).expect("two standbys are there");
    assert!(why(&mut state, "c").contains("sync 2, and c is one of the standbys that it needs"));
    set_mode(&mut state, Mode::Async).expect("needs no standby");

    let at = state.groups[&group()].instances[&instance("c")].clone();
    let register = Command::Register { group: group(), instance: instance("c"), at };
    assert!(matches!(state.apply(&mark("c", true)), Ok(Applied::Group(..))));
    assert_eq!(state.apply(&mark("c", true)), Ok(Applied::Unchanged), "asked again");
    let revision = state.groups[&group()].revision;
    assert!(matches!(state.apply(&drop_at("c", revision)), Err(Rejected::Stale { .. })), "it may take over");
    set_succession(&mut state, &["b"], None).expect("as it should be");
    assert!(matches!(state.apply(&drop_at("c", revision)), Err(Rejected::Stale { .. })), "an old plan");
    state.apply(&drop_at("c", revision.next())).expect("nothing depends on it");

    let removed = Rejected::InstanceRemoved { group: group(), instance: instance("c") };
    assert_eq!(state.apply(&register), Err(removed));
    state.apply(&mark("c", false)).expect("as it should be");
    state.apply(&register).expect("allowed again");
}

#[test]
fn an_instance_that_takes_over_while_it_is_being_removed_stays() {
    let mut state = begun();
    state.apply(&mark("b", true)).expect("b is a standby");
    let now = state.groups[&group()].clone();
    state.apply(&record(majority(&now, 2, "b", 2), None)).expect("it was still in the succession");
    assert!(state.groups[&group()].removed.is_empty());
}

/// It may be the only standby that has every commit. So it can take over until another one has its place.
#[test]
fn an_instance_that_leaves_stays_an_heir_for_a_while_but_no_switchover_goes_to_it() {
    let mut state = begun();
    state.apply(&mark("b", true)).expect("b is a standby");
    let leaves = "it is being removed";
    for (succession, why) in [(&["b", "c"][..], None), (&["c"], Some(leaves))] {
        set_succession(&mut state, succession, None).expect("as it should be");
        let (known, seen, b) = (&state.groups[&group()], heard(&state), instance("b"));
        let view = seen.group(&group());
        assert_eq!(why_not(known, view, &b, NOW).as_deref(), why);
        let wish = wish_for(Some(&b));
        let refused = check(known, view, wish, |_| None, NOW).expect_err(leaves).to_string();
        assert_eq!(refused, format!("b cannot take over now: {leaves}"));
    }
}

/// By then its agent may be gone, or run in another region.
#[test]
fn an_instance_that_is_allowed_again_joins_when_its_agent_asks() {
    let mut state = begun();
    let at = state.groups[&group()].instances[&instance("c")].clone();
    let mut view = heard(&state);
    view.hello(&group(), instance("c"), at.clone(), None, NOW);
    state.apply(&mark("c", true)).expect("c is a standby");
    set_succession(&mut state, &["b"], None).expect("as it should be");
    let revision = state.groups[&group()].revision;
    state.apply(&drop_at("c", revision)).expect("nothing depends on it");
    view.forget_refused(&state.groups[&group()]);
    state.apply(&mark("c", false)).expect("as it should be");
    let joins = |view: &View| {
        let registers = |action: &Action| matches!(action, Action::Propose(Command::Register { .. }));
        plan(&state, view, NOW, 0).iter().any(registers)
    };
    assert!(!joins(&view), "its agent has not come back");
    view.hello(&group(), instance("c"), at, None, NOW);
    assert!(joins(&view));
}

/// The witnesses and what they said last, as `(witness, floor, revisions behind, may name b)`.
#[test]
fn an_instance_is_dropped_when_no_majority_can_name_it() {
    let mut state = begun();
    state.apply(&mark("b", true)).expect("b is a standby");
    let dropped = |state: &State, said: &[(u64, u64, u64, bool)]| {
        let (mut view, known) = (heard(state), &state.groups[&group()]);
        for (witness, floor, behind, names_b) in said {
            let may_name = names(if *names_b { &["a", "b", "c"][..] } else { &["a", "c"] });
            let revision = Revision(known.revision.0 - behind);
            let said = Standing { revision, may_name, ..standing(known, *witness, *floor, "a") };
            view.standing(&said, NOW);
        }
        let drops = |action: &Action| matches!(action, Action::Propose(Command::DropInstance { .. }));
        plan(state, &view, NOW, 0).iter().any(drops)
    };
    let clear = [(1, 1, 0, false), (2, 1, 0, false)];
    assert!(!dropped(&state, &clear), "it is in the succession");
    set_succession(&mut state, &["c"], None).expect("as it should be");
    assert!(dropped(&state, &clear));
    for (other, why) in [
        ((2, 1, 1, false), "an older log"),
        ((2, 2, 0, false), "a vote above the log"),
        ((2, 1, 0, true), "it may name b"),
        ((1, 1, 0, false), "one witness of three"),
    ] {
        assert!(!dropped(&state, &[clear[0], other]), "{why}");
    }
}

#[test]
fn commits_let_go_of_a_removed_or_stopped_standby_when_another_one_confirms() {
    let members = |offer: Offer| offer.members.into_iter().collect::<Vec<_>>();
    let marks: [fn(&mut Group) -> bool; 2] =
        [|known| known.removed.insert(instance("b")), |known| known.stopped.insert(instance("b"))];
    for mark in marks {
        let mut office = Office::new();
        office.look(&[("b", 100), ("c", 100)]);
        assert_eq!(members(office.offer()), names(&["b"]));
        office.take_offer();
        office.learn(|known| assert!(mark(known)));
        office.look(&[("b", 100)]);
        assert_eq!(members(office.offer()), names(&["b"]), "no other standby has every commit");
        office.look(&[("b", 100), ("c", 100)]);
        assert_eq!(members(office.offer()), names(&["c"]));
        office.take_offer();
        office.look(&[("b", 100), ("c", 100)]);
        assert_eq!(office.confirm, [0b10, 0], "only c, at the second place");
    }
}

#[test]
fn an_agent_leaves_postgres_alone_when_a_majority_says_that_it_was_removed() {
    let known = begun().groups[&group()].clone();
    let mut agent = agent_in("b", &known);
    let noted = |effects: Vec<agent::Effect>| effects.contains(&agent::Effect::Note(agent::Note::Dismissed));
    assert!(!noted(agent.step(agent::Event::Dismissed(NodeId(2)), Time::ZERO)), "one of three");
    assert!(noted(agent.step(agent::Event::Dismissed(NodeId(3)), Time::ZERO)));

    let stopped = Observation { role: Role::Stopped, ..Observation::default() };
    let later = Time::ZERO + Duration::from_secs(60);
    assert_eq!(starts(&agent.step(agent::Event::Observed(stopped), later)), None, "it is left alone");
    assert!(starts(&agent.step(knows(&known), later)).is_some(), "its name was allowed again");
}

/// Its name may be allowed again for another server, and commits would count on that one.
#[test]
fn a_removed_standby_receives_nothing_more_until_a_witness_accepts_it() {
    let known = begun().groups[&group()].clone();
    let follows = |following: Option<&agent::Upstream>| {
        let following = following.cloned();
        agent::Event::Observed(Observation { role: Role::Standby, following, ..Observation::default() })
    };
    let a = upstream("a");
    let mut agent = agent_in("b", &known);
    assert_eq!(starts(&agent.step(follows(Some(&a)), Time::ZERO)), None);
    assert_eq!(starts(&agent.step(agent::Event::Dismissed(NodeId(2)), Time::ZERO)), None, "one of three");
    let detach = starts(&agent.step(agent::Event::Dismissed(NodeId(3)), Time::ZERO));
    assert_eq!(detach, Some(Task::Detach));
    agent.step(follows(None), Time::ZERO);
    assert_eq!(starts(&agent.step(agent::Event::Done(Task::Detach, Ok(())), Time::ZERO)), None);
    assert_eq!(starts(&agent.step(follows(None), Time::ZERO)), None, "it is told once");
    assert_eq!(starts(&agent.step(knows(&known), Time::ZERO)), Some(Task::Follow(a)));

    // The agent did not run when the instance was removed, and PostgreSQL did.
    let mut later = new_agent("b", &known);
    assert_eq!(starts(&later.step(follows(None), Time::ZERO)), None, "it has heard nothing yet");
    assert_eq!(starts(&later.step(agent::Event::Dismissed(NodeId(2)), Time::ZERO)), Some(Task::Detach));
}
