//! A migration has at most one side that takes writes.

#![allow(clippy::unwrap_used)] // clippy.toml allows it in tests, but not in their helpers

use super::*;
use regent_core::agent::Proxied;
use regent_core::migration::{Door, Phase, Proof, Step, Writers};

fn target() -> GroupName {
    GroupName::new("h").unwrap()
}

fn step(state: &mut State, step: Step) -> Result<Applied, Rejected> {
    state.apply(&Command::Migrate { group: target(), step })
}

fn since(state: &State) -> Revision {
    state.groups[&target()].migration.as_ref().unwrap().since
}

fn writers(state: &State) -> [Writers; 2] {
    [group(), target()].map(|name| state.groups[&name].writers())
}

/// From `g` into `h`, which has the same instances and the candidate `b`.
fn following() -> State {
    let mut state = begun();
    state.apply(&Command::NoteDurability { group: group() }).unwrap();
    let other = Group { name: target(), succession: names(&["b"]), ..state.groups[&group()].clone() };
    state.groups.insert(target(), other);
    step(&mut state, Step::Begin { source: Some(group()) }).unwrap();
    state
}

fn fence(state: &mut State) {
    let since = since(state);
    step(state, Step::Fence { since }).unwrap();
}

fn proof() -> Proof {
    Proof { closed: Epoch(1), opening: Epoch(1), complete: names(&["b", "c"]).into_iter().collect() }
}

fn conclude(state: &mut State, proof: Proof) -> Result<Applied, Rejected> {
    let since = since(state);
    step(state, Step::Decide { since, proof })
}

#[test]
fn every_order_of_steps_leaves_one_writer_and_names_whose_epochs_rise() {
    let mut states = vec![following()];
    let mut phases = BTreeSet::new();
    for _ in 0..5 {
        let mut next = Vec::new();
        for state in &states {
            let since = since(state);
            let steps = [
                Step::Begin { source: Some(group()) },
                Step::Fence { since },
                Step::Decide { since, proof: proof() },
                Step::CallOff { since },
                Step::Resume,
                Step::Finish,
                Step::Cancel,
            ];
            for one in steps {
                let mut after = state.clone();
                if !matches!(step(&mut after, one), Ok(Applied::Group(..))) {
                    assert_eq!(after, *state);
                    continue;
                }
                let open = [group(), target()]
                    .into_iter()
                    .filter(|name| after.groups[name].writers() != Writers::None);
                let [route, before] = [&after, state].map(|state| &state.routes[&group()]);
                assert_eq!(Vec::from_iter(open), std::slice::from_ref(&route.serving));
                assert!(route.version > before.version);
                assert_eq!(route.shown(Epoch(1)) > before.shown(Epoch(1)), route.serving != before.serving);
                phases.insert(after.groups[&target()].migration.as_ref().unwrap().phase.word());
                next.push(after);
            }
        }
        states = next;
    }
    assert_eq!(phases.len(), Phase::ALL.len() - 1, "all but released: {phases:?}");
}

#[test]
fn a_decision_needs_its_own_switch_both_primaries_and_every_candidate() {
    let mut state = following();
    fence(&mut state);
    let earlier = since(&state);
    step(&mut state, Step::Resume).unwrap();
    assert_eq!(writers(&state), [Writers::RowsOnly, Writers::None]);
    fence(&mut state);
    assert!(step(&mut state, Step::Decide { since: earlier, proof: proof() }).is_err());
    assert!(conclude(&mut state, Proof { complete: BTreeSet::new(), ..proof() }).is_err());
    assert!(conclude(&mut state, Proof { opening: Epoch(2), ..proof() }).is_err());
    let votes = majority(&state.groups[&group()], 2, "b", 2);
    state.apply(&record(votes, None)).unwrap();
    assert!(conclude(&mut state, proof()).is_err());
    conclude(&mut state, Proof { closed: Epoch(2), ..proof() }).unwrap();
    assert_eq!(writers(&state), [Writers::None, Writers::RowsOnly]);
}

#[test]
fn a_fence_counts_once_a_majority_knows_it_that_has_not_voted() {
    let mut state = following();
    let before = state.groups[&group()].clone();
    fence(&mut state);
    let source = &state.groups[&group()];
    let is_known =
        |other: Standing| source.is_phase_known(Epoch(1), [standing(source, 1, 1, "a"), other].iter());
    assert!(is_known(standing(source, 2, 1, "a")));
    assert!(!is_known(standing(&before, 2, 1, "a")));
    assert!(!is_known(standing(source, 2, 2, "b")));
}

#[test]
fn a_new_primary_waits_for_the_log_of_its_voters_and_opens_closed() {
    let mut state = following();
    let before = state.groups[&group()].clone();
    fence(&mut state);
    let source = &state.groups[&group()];
    let mut door = Door::default();
    assert_eq!(door.step(&before, false, Time::ZERO).0, Writers::RowsOnly);
    door.hear(&decided(source, 2, "b", 2));
    assert!(!door.may_open(Some(&before)));
    assert!(door.may_open(Some(source)));
    assert!(Door::keeps_word(&before, source.revision, true), "after a restart of the agent");
    assert!(!Door::keeps_word(source, source.revision, true));
    assert_eq!(door.step(source, false, Time::ZERO).0, Writers::None);
}

#[test]
fn an_open_primary_lets_the_transactions_of_proxies_end_and_then_stays_closed() {
    let mut state = following();
    let before = state.groups[&group()].clone();
    fence(&mut state);
    for (proxied, closes_ms) in
        [(Proxied::None, 50), (Proxied::Idle, 200), (Proxied::Busy, 400), (Proxied::Draining, 900)]
    {
        let mut door = Door::default();
        door.step(&before, true, Time::ZERO);
        for ms in (0..1_200).step_by(50) {
            let at = Time::ZERO + Duration::from_millis(ms);
            door.hear(&agent::Event::Observed(Observation { at, proxied, ..primary() }));
            let expected = if ms < closes_ms { Writers::Last } else { Writers::None };
            assert_eq!(door.step(&state.groups[&group()], true, at).0, expected, "{proxied:?} after {ms} ms");
        }
    }
}

#[test]
fn the_old_name_outlives_its_group_until_it_is_released() {
    let mut state = following();
    let delete = Command::DeleteGroup { group: group() };
    assert!(state.apply(&delete).is_err());
    fence(&mut state);
    conclude(&mut state, proof()).unwrap();
    step(&mut state, Step::Finish).unwrap();
    let back = Command::Migrate { group: group(), step: Step::Begin { source: Some(target()) } };
    assert!(state.apply(&back).is_err(), "the source's data would be replaced");
    state.apply(&delete).unwrap();
    let revision = state.deleted[&group()].last.revision;
    state.apply(&Command::FreeName { group: group(), revision, highest: Epoch(1) }).unwrap();
    let create =
        Command::CreateGroup { group: group(), terms: Terms::default(), electorate: ids(&[1]), first: None };
    assert!(state.apply(&create).is_err());
    assert_eq!(state.routes[&group()].serving, target());
    state.apply(&Command::Migrate { group: group(), step: Step::Release }).unwrap();
    state.apply(&create).unwrap();
    assert_eq!(state.routes[&group()].serving, group());
}
