//! Entries that the log accepts, certificates, and answers of a majority.

use super::*;

#[test]
fn a_group_is_never_larger_than_a_message_can_carry() {
    let mut state = begun();
    let register = |n: usize| Command::Register {
        group: group(),
        instance: instance(&format!("more-{n}")),
        at: place("a"),
    };
    let refused = (0..MAX_INSTANCES).find_map(|n| state.apply(&register(n)).err());
    assert_eq!(state.groups[&group()].instances.len(), MAX_INSTANCES);
    let full = |group, instance| Rejected::GroupFull { group, instance };
    assert_eq!(refused, Some(full(group(), instance(&format!("more-{}", MAX_INSTANCES - 3)))));
    state.apply(&register(0)).expect("a registered instance may move");
}

/// S2 in `docs/internals/chaos.md`: epochs strictly increase in the log, and an epoch has one primary.
#[test]
fn the_log_refuses_an_epoch_that_is_not_above_its_own() {
    let mut state = begun();
    let before = state.groups[&group()].clone();
    let for_b = record(majority(&before, 3, "b", 2), None);
    assert!(matches!(state.apply(&for_b), Ok(Applied::Group(..))));
    for floor in [2, 3] {
        let late = record(majority(&before, floor, "c", 2), None);
        assert!(matches!(state.apply(&late), Err(Rejected::Stale { .. })), "epoch {floor}");
    }
    assert_eq!(state.groups[&group()].primary, Some(instance("b")));
}

/// S6 in `docs/internals/chaos.md`: a client that returns to a watch is told from the history what it missed.
#[test]
fn every_recorded_change_is_in_the_history() {
    let mut state = begun();
    for (epoch, named) in [(2, "b"), (3, "c"), (5, "a")] {
        let now = state.groups[&group()].clone();
        state.apply(&record(majority(&now, epoch, named, epoch), None)).expect("as it should be");
    }
    let history = &state.groups[&group()].history;
    let told: Vec<_> = history.iter().map(|change| (change.epoch.0, change.primary.as_str())).collect();
    assert_eq!(told, [(1, "a"), (2, "b"), (3, "c"), (5, "a")]);
}

/// S7 in `docs/internals/chaos.md`: what a minority says may be long past.
#[test]
fn a_read_is_answered_by_a_majority() {
    let known = begun().groups[&group()].clone();
    let standing = |id: u64| {
        let mut witness = Witness::new(NodeId(id), [], Time::ZERO);
        witness.step(Event::Applied(Box::new(known.clone())), Time::ZERO);
        witness.standing(&group(), Time::ZERO).expect("it knows the group")
    };
    assert_eq!(decide(&[standing(1)], None), Outcome::TooFew { answered: 1, needed: 2 });
    let decided = Outcome::Decided(Epoch(1), instance("a"));
    assert_eq!(decide(&[standing(1), standing(2)], None), decided);
}

/// One witness at a time, the same primary, and votes cast on the present epoch. Majorities of electorates
/// that are two steps apart need not meet.
#[test]
fn an_electorate_changes_by_one_witness_and_with_the_same_primary_only() {
    let state = begun();
    let now = state.groups[&group()].clone();
    let votes = |named: &str| majority(&now, 2, named, 1);
    for (named, to) in [("a", &[1, 2, 4][..]), ("a", &[1, 2, 3, 4, 5]), ("a", &[]), ("b", &[1, 2, 3, 4])] {
        let refused = state.clone().apply(&record(votes(named), Some(to)));
        assert!(matches!(refused, Err(Rejected::BadElectorate { .. })), "{named} {to:?}: {refused:?}");
    }
    let mut older = votes("a");
    older[0].basis = Epoch(0);
    assert!(state.clone().apply(&record(older, Some(&[1, 2, 3, 4]))).is_err(), "a vote on an older epoch");
    assert!(state.clone().apply(&record(votes("a"), Some(&[1, 2, 3, 4]))).is_ok());
}

/// A certificate of the electorate before the present one is still recorded. One of an older electorate is
/// not.
#[test]
fn the_log_takes_certificates_of_the_present_electorate_and_of_the_one_before() {
    let mut state = begun();
    let first = state.groups[&group()].clone();
    state.apply(&record(majority(&first, 2, "a", 1), Some(&[1, 2, 3, 4]))).expect("as it should be");
    let from_before = record(vec![vote(&first, 2, 9, "b", 2), vote(&first, 3, 9, "b", 2)], None);
    assert!(state.clone().apply(&from_before).is_ok());
    let second = state.groups[&group()].clone();
    let voters = [1, 2, 4].map(|id| vote(&second, id, 3, "a", 1)).to_vec();
    state.apply(&record(voters, Some(&[1, 2, 3, 4, 5]))).expect("as it should be");
    assert!(matches!(state.apply(&from_before), Err(Rejected::WrongElectorate { .. })));
}

#[test]
fn a_certificate_needs_a_majority_of_the_highest_basis_and_one_name() {
    let state = begun();
    let now = state.groups[&group()].clone();
    let new = |votes: Vec<Vote>| Certificate::new(votes).unwrap_err();
    assert_eq!(new(vec![]), NoCertificate::Empty);
    assert_eq!(new(vec![vote(&now, 1, 2, "b", 2), vote(&now, 2, 2, "c", 2)]), NoCertificate::Mixed);
    assert_eq!(new(vec![vote(&now, 1, 2, "b", 2), vote(&now, 2, 3, "b", 2)]), NoCertificate::Mixed);
    assert_eq!(new(vec![vote(&now, 1, 2, "b", 2); 2]), NoCertificate::Twice(NodeId(1)));
    let minority = new(vec![vote(&now, 1, 2, "b", 2), vote(&now, 9, 2, "b", 2)]);
    assert!(matches!(minority, NoCertificate::Minority { .. }), "a stranger does not count");
    // The newer electorate counts, whichever vote comes first.
    for (newer, older) in [(1, 2), (2, 1)] {
        let mut ahead = vote(&now, newer, 2, "b", 2);
        (ahead.basis, ahead.electorate) = (Epoch(1), ids(&[1, 2, 3, 4, 5]));
        let mut behind = vote(&now, older, 2, "b", 2);
        behind.basis = Epoch(0);
        let refused = new(vec![ahead, behind]);
        assert!(matches!(refused, NoCertificate::Minority { .. }), "two of the five of the newer");
    }
}

/// One spurious vote between two epochs of one primary must not make it unfit to go on. If a majority knows
/// of no other primary, no other was decided.
#[test]
fn the_majority_that_knows_of_no_other_primary_says_since_when() {
    let state = begun();
    let now = state.groups[&group()].clone();
    let two = |a, b| {
        Certificate::new(vec![vote(&now, 1, 13, "b", a), vote(&now, 2, 13, "b", b)]).expect("as it should be")
    };
    assert_eq!(two(3, 13).since(), Epoch(13));
    assert_eq!(two(3, 2).since(), Epoch(3));
    let all = [(1, 13), (2, 3), (3, 3)].map(|(id, since)| vote(&now, id, 13, "b", since)).to_vec();
    assert_eq!(Certificate::new(all).expect("as it should be").since(), Epoch(3));
}
