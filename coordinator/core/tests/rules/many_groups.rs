//! What many groups cost: only those that are due, or of which something new is heard, are looked at.

use super::*;

#[test]
fn a_group_without_a_primary_rests_while_the_others_are_told_often() {
    let mut state = begun();
    let (quiet, electorate) = (GroupName::new("quiet").expect("as it should be"), ids(&[1, 2, 3]));
    let create =
        Command::CreateGroup { group: quiet.clone(), terms: Terms::default(), electorate, first: None };
    state.apply(&create).expect("as it should be");
    let mut witness = Witness::new(NodeId(1), [], Time::ZERO);
    for known in state.groups.values() {
        witness.step(Event::Applied(Box::new(known.clone())), Time::ZERO);
    }
    let (mut told, mut now) = (BTreeMap::<GroupName, usize>::new(), Time::ZERO);
    while now < Time::ZERO + Duration::from_secs(4) {
        for effect in witness.step(Event::Wake, now) {
            if let Effect::Nodes(ToNode::Standing(standing)) = effect {
                *told.entry(standing.group).or_default() += 1;
            }
        }
        let next = witness.wake_at().expect("it has groups");
        assert!(now < next && next <= now + Duration::from_millis(100), "a longer rest would be a stall");
        now = next;
    }
    assert_eq!((told[&group()], told[&quiet]), (40, 1));
}

#[test]
fn a_standing_holds_while_its_witness_is_heard_and_tells_each_change() {
    let state = begun();
    let known = &state.groups[&group()];
    let late = Time::ZERO + known.terms.suspicion;
    let mut view = View::default();
    (1..=3).for_each(|witness| view.standing(&standing(known, witness, 1, "a"), Time::ZERO));
    let hold = |view: &View| view.group(&group()).standings(known, late).count();
    assert_eq!(hold(&view), 0);
    view.set_attentive(NodeId(2), true);
    assert_eq!(hold(&view), 1);
    view.set_attentive(NodeId(2), false);
    assert_eq!(hold(&view), 0);
}

#[test]
fn mere_progress_of_wal_is_no_news() {
    let mut view = View::default();
    let mut is_news = |report: Report| {
        view.report(&report, Time::ZERO);
        view.take_news().contains(&group())
    };
    assert!(is_news(report("a", 1)));
    let position = Position { timeline: 7, ..Default::default() };
    assert!(!is_news(Report { position, rtt_us: 9, ..report("a", 2) }));
    assert!(is_news(Report { ready: false, ..report("a", 3) }));
}
