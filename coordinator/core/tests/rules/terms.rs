//! Terms that change while the group works.

use super::*;

fn set(ttl_ms: Option<u64>, suspicion_ms: Option<u64>, first: Option<&str>) -> Command {
    let [ttl, suspicion] = [ttl_ms, suspicion_ms].map(|ms| ms.map(Duration::from_millis));
    Command::SetTerms { group: group(), ttl, suspicion, max_promotion_lag: None, first: first.map(instance) }
}

#[test]
fn terms_that_are_not_named_stay_and_impossible_ones_are_refused() {
    let mut state = begun();
    let before = state.groups[&group()].terms.clone();
    state.apply(&set(Some(300), None, None)).expect("the suspicion time is longer");
    let expected = before.clone().with_ttl(Duration::from_millis(300));
    assert_eq!(state.groups[&group()].terms, expected);
    assert_eq!(state.apply(&set(Some(300), None, None)), Ok(Applied::Unchanged));
    let refused = state.apply(&set(Some(500), None, None)).expect_err("above the suspicion time").to_string();
    assert!(refused.contains("suspicion must not be shorter than ttl (500 ms), got 400 ms"), "{refused}");
    assert!(matches!(state.apply(&set(None, None, Some("b"))), Err(Rejected::Begun { .. })));
    assert_eq!(state.groups[&group()].terms, expected);
}

/// The primary counts on the promise that ends last, whatever ttl the next one has.
#[test]
fn a_shorter_ttl_ends_no_promise() {
    let mut state = begun();
    state.apply(&set(Some(1_000), Some(1_000), None)).expect("as it should be");
    let (mut witness, begun_at) = of_age(&state);
    let at = |ms: u64| begun_at + Duration::from_millis(ms);
    let claim = |number| {
        let claims = Some(Epoch(1));
        Event::Report(Box::new(Report { role: Role::Primary, claims, leased: true, ..report("a", number) }))
    };
    witness.step(claim(1), at(0));
    state.apply(&set(Some(100), Some(100), None)).expect("as it should be");
    let known = state.groups[&group()].clone();
    let revision = known.revision;
    witness.step(Event::Applied(Box::new(known)), at(5));
    witness.step(claim(2), at(10));
    assert_eq!(
        voted(&witness.step(solicit(2, "b", revision), at(200))),
        None,
        "the first promise still runs"
    );
    assert_eq!(voted(&witness.step(solicit(3, "b", revision), at(1_000))), Some((Epoch(3), instance("b"))));
}

/// A lease may rest on witnesses that have left. A new witness learns from the log how long it can last.
#[test]
fn a_new_witness_waits_for_the_longest_ttl() {
    let mut state = begun();
    for ms in [1_000, 100] {
        state.apply(&set(Some(ms), Some(ms), None)).expect("as it should be");
    }
    let before = state.groups[&group()].clone();
    state.apply(&record(majority(&before, 2, "a", 1), Some(&[1, 2, 3, 4]))).expect("as it should be");
    let known = state.groups[&group()].clone();
    let (revision, over) = (known.revision, outlived(Duration::from_secs(1)));
    let mut witness = Witness::new(NodeId(4), [], Time::ZERO);
    witness.step(Event::Applied(Box::new(known)), Time::ZERO);
    let early = Time::ZERO + Duration::from_millis(900);
    assert_eq!(voted(&witness.step(solicit(3, "c", revision), early)), None);
    assert_eq!(
        voted(&witness.step(solicit(3, "c", revision), Time::ZERO + over)),
        Some((Epoch(3), instance("c")))
    );
}
