//! A deleted group, and a new one with its name.

use super::*;

fn create() -> Command {
    Command::CreateGroup { group: group(), terms: Terms::default(), electorate: ids(&[1, 2, 3]), first: None }
}

fn begin(primary: &str) -> Command {
    Command::Begin { group: group(), primary: instance(primary), at_unix_ms: 0 }
}

/// Deletes the group. Returns the entry that frees its name, as found out now.
fn delete(state: &mut State, highest: u64) -> Command {
    state.apply(&Command::DeleteGroup { group: group() }).expect("as it should be");
    let revision = state.deleted[&group()].last.revision;
    Command::FreeName { group: group(), revision, highest: Epoch(highest) }
}

/// Makes the group anew, with the same instance as its first primary.
fn begin_again(state: &mut State, primary: &str, at: &Instance) {
    state.apply(&create()).expect("the name is free");
    let register = Command::Register { group: group(), instance: instance(primary), at: at.clone() };
    for command in [register, begin(primary)] {
        state.apply(&command).expect("as it should be");
    }
}

#[test]
fn a_group_with_the_name_of_a_deleted_one_begins_above_its_epochs() {
    let mut state = begun();
    let before = state.groups[&group()].clone();
    state.apply(&Command::DeleteGroup { group: group() }).expect("as it should be");
    assert!(matches!(state.group(&group()), Err(Rejected::UnknownGroup { .. })));
    assert_eq!(state.apply(&create()), Err(Rejected::NameNotFree(group())));

    let last = state.deleted[&group()].last.clone();
    let told = |witness, floor, revision| Standing { revision, ..standing(&last, witness, floor, "b") };
    let highest = |told: &[Standing]| last.highest_decided(told);
    assert_eq!(
        highest(&[told(1, 9, last.revision), told(2, 4, before.revision)]),
        None,
        "one may still vote"
    );
    let all = [told(1, 4, last.revision), told(2, 9, last.revision)];
    assert_eq!(highest(&all), Some(Epoch(9)), "wb and another may have decided it");

    let free = Command::FreeName { group: group(), revision: last.revision, highest: Epoch(9) };
    state.apply(&free).expect("as it should be");
    state.apply(&create()).expect("the name is free");
    assert!(state.groups[&group()].revision > last.revision, "a witness ignores older revisions");
    let at = before.instances[&instance("b")].clone();
    state.apply(&Command::Register { group: group(), instance: instance("b"), at }).expect("as it should be");
    let old = record(majority(&before, 9, "b", 2), None);
    assert!(matches!(state.apply(&old), Err(Rejected::Stale { .. })), "decided in the deleted group");
    state.apply(&begin("b")).expect("as it should be");
    assert_eq!(state.groups[&group()].epoch, Epoch(10));
}

/// Each attempt to create the group looks for its last epoch. One of them may end when the next group is
/// deleted already: its witnesses have not been asked, and its primary still has its lease.
#[test]
fn a_name_is_not_free_by_what_was_found_out_about_an_earlier_group() {
    let mut state = begun();
    let at = state.groups[&group()].instances[&instance("a")].clone();
    let first = delete(&mut state, 1);
    state.apply(&first).expect("as it should be");
    begin_again(&mut state, "a", &at);
    let second = delete(&mut state, 5);
    assert!(matches!(state.apply(&first), Err(Rejected::Stale { .. })), "it comes late");
    assert_eq!(state.apply(&create()), Err(Rejected::NameNotFree(group())));
    state.apply(&second).expect("as it should be");
    begin_again(&mut state, "a", &at);
    assert_eq!(state.groups[&group()].epoch, Epoch(6));
}

#[test]
fn a_witness_casts_no_vote_in_a_deleted_group() {
    let mut state = begun();
    let (mut witness, now) = of_age(&state);
    state.apply(&Command::DeleteGroup { group: group() }).expect("as it should be");
    let last = state.deleted[&group()].last.clone();
    let revision = last.revision;
    witness.step(Event::Applied(Box::new(last)), now);
    assert_eq!(voted(&witness.step(solicit(2, "b", revision), now)), None);
}

/// Without a primary there were no votes, so a mistyped group can be made anew at once.
#[test]
fn the_name_of_a_group_without_a_primary_is_free_at_once() {
    let mut state = begun();
    let name = GroupName::new("typo").expect("as it should be");
    let again = || Command::CreateGroup {
        group: name.clone(),
        terms: Terms::default(),
        electorate: ids(&[1]),
        first: None,
    };
    state.apply(&again()).expect("as it should be");
    state.apply(&Command::DeleteGroup { group: name.clone() }).expect("as it should be");
    state.apply(&again()).expect("as it should be");
    assert!(state.deleted.is_empty());
}

/// The group as it was, and the log after the group was deleted and made anew. Its primary is a again, and
/// its heir b.
fn made_anew() -> (Group, State) {
    let mut state = begun();
    let before = state.groups[&group()].clone();
    let at = |name: &str| before.instances[&instance(name)].clone();
    let free = delete(&mut state, 1);
    state.apply(&free).expect("as it should be");
    begin_again(&mut state, "a", &at("a"));
    let register = Command::Register { group: group(), instance: instance("b"), at: at("b") };
    state.apply(&register).expect("as it should be");
    set_succession(&mut state, &["b"], None).expect("as it should be");
    (before, state)
}

/// It may be for a later epoch than the first one of the new group: only a majority has told its floors. Its
/// witness drops it when it applies the new group, and may name other instances then.
#[test]
fn a_vote_from_a_deleted_group_does_not_count_in_the_next() {
    let (before, state) = made_anew();
    let after = &state.groups[&group()];
    // Its witness has not applied the first primary yet, and votes on a certificate that it was shown.
    let created = Group { epoch: Epoch(0), revision: after.first_revision, ..after.clone() };
    let joins = Some((Epoch(12), instance("b")));
    for (cast_in, joined) in [(&before, None), (&created, joins.clone()), (after, joins)] {
        let (mut witness, start) = of_age(&state);
        // The primary is silent. This witness has never heard it, and only joins the votes of others.
        for ms in (0..1_000).step_by(50) {
            witness.step(Event::Wake, start + Duration::from_millis(ms));
        }
        let heard = Event::Node(ToNode::Vote(vote(cast_in, 3, 12, "b", 2)));
        assert_eq!(voted(&witness.step(heard, start + Duration::from_secs(1))), joined);
    }
}

/// Its witness may vote for another instance soon. So the heir does not take over on it, and no agent accepts
/// a certificate with it.
#[test]
fn an_agent_counts_no_vote_from_a_deleted_group() {
    let (before, state) = made_anew();
    let after = &state.groups[&group()];
    for (cast_in, acted, seen) in [(&before, Epoch(0), after.epoch), (after, Epoch(12), Epoch(12))] {
        let mut agent = new_agent("b", after);
        agent.step(agent::Event::Observed(standby()), Time::ZERO);
        let (late, fresh) = (vote(cast_in, 3, 12, "b", 12), vote(after, 1, 12, "b", 12));
        let both = Certificate::new(vec![fresh.clone(), late.clone()]).expect("a majority");
        // The vote comes before the agent knows of the new group, and once more after that.
        for message in [
            ToAgent::Vote(late.clone()),
            ToAgent::Known(Box::new(after.clone())),
            ToAgent::Vote(fresh),
            ToAgent::Vote(late),
            ToAgent::Decided(both),
        ] {
            agent.step(agent::Event::Heard(NodeId(1), message), Time::ZERO);
        }
        assert_eq!((agent.durable().acted, agent.durable().seen()), (acted, seen));
    }
}
