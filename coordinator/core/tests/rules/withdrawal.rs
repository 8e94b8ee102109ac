//! In `sync` and `bounded`: a standby falls silent, and commits stop waiting for it before the log has that.

use super::confirm::{Office, offer, set_mode};
use super::*;

/// The log takes an offer, or takes it again after something else has changed.
fn take(state: &mut State, version: u64, member: &str) -> Event {
    let tightened = state.groups[&group()].tightened;
    set_succession(state, &[member], Some(Offer { tightened, ..offer(version, member) }))
        .expect("as offered");
    Event::Applied(Box::new(state.groups[&group()].clone()))
}

fn may_name(witness: &Witness, now: Time) -> Vec<InstanceName> {
    witness.standing(&group(), now).expect("it knows the group").may_name
}

#[test]
fn a_witness_names_a_withdrawn_standby_again_only_after_a_later_offer() {
    let mut state = begun();
    set_mode(&mut state, Mode::Sync { count: 1 }).expect("two standbys are enough");
    let (mut witness, mut now) = of_age(&state);
    witness.step(take(&mut state, 1, "b"), now);
    assert_eq!(may_name(&witness, now), names(&["b", "a"]));

    let tightened = state.groups[&group()].tightened;
    let claim = |number| Report {
        claims: Some(Epoch(1)),
        role: Role::Primary,
        offer: Some(Offer { tightened, ..offer(2, "c") }),
        ..report("a", number)
    };
    let silent = |effects: &[Effect]| {
        effects.iter().find_map(|effect| match effect {
            Effect::Tell(_, ToAgent::Silent { instances, offered, .. }) => {
                Some((instances.clone(), *offered))
            }
            _ => None,
        })
    };
    let heard = witness.step(Event::Report(Box::new(claim(1))), now);
    assert_eq!(silent(&heard), None, "b has just reported");
    now = now + Terms::default().suspicion;
    witness.step(Event::Report(Box::new(report("c", 2))), now);
    let heard = witness.step(Event::Report(Box::new(claim(2))), now);
    assert_eq!(silent(&heard), Some((names(&["b"]).into_iter().collect(), 2)));
    assert_eq!(may_name(&witness, now), names(&["c", "a"]));

    let durable = stored(&heard).last().cloned().expect("it is stored first");
    assert_eq!(durable.level(), Level::THIRD, "an older node would forget it");
    let mut witness = Witness::new(NodeId(1), [durable], now);
    assert_eq!(may_name(&witness, now), names(&["c", "a"]), "after a restart");
    set_mode(&mut state, Mode::Sync { count: 2 }).expect("two standbys are enough");
    witness.step(take(&mut state, 1, "b"), now);
    assert_eq!(may_name(&witness, now), names(&["c", "a"]), "the log has taken an older offer late");
    witness.step(take(&mut state, 3, "b"), now);
    assert_eq!(may_name(&witness, now), names(&["b", "a"]), "commits wait for it again");
}

#[test]
fn commits_stop_waiting_for_a_silent_standby_when_a_majority_names_it_no_more() {
    let mut office = Office::with_b();
    let silence = |office: &mut Office, offered: [u64; 2]| {
        for (node, offered) in [1, 2].into_iter().zip(offered) {
            let instances = names(&["b"]).into_iter().collect();
            office.hear(node, ToAgent::Silent { group: group(), epoch: Epoch(1), instances, offered });
        }
        office.look(&[("b", 99), ("c", 100)]);
    };
    silence(&mut office, [1, 1]);
    assert_eq!(office.offer().members, names(&["b"]).into_iter().collect(), "it may only be slow");
    silence(&mut office, [1, 1]);
    silence(&mut office, [1, 1]);
    let offer = office.offer();
    assert_eq!(offer.members, names(&["c"]).into_iter().collect());
    assert_eq!(office.confirm, [3, 0]);
    silence(&mut office, [offer.version, 1]);
    assert_eq!(office.confirm, [3, 0], "the other witness may still name b, with a third one");
    silence(&mut office, [1, offer.version]);
    assert_eq!(office.confirm, [2, 0]);
    office.pass(Duration::from_secs(1), |_| vec![agent::Event::Wake]);
    office.look(&[("b", 99), ("c", 100)]);
    assert_eq!(office.confirm, [2, 0], "b has not gone on since");
}

/// Nothing depends on a standby that was not offered yet.
#[test]
fn a_new_primary_is_alone_again_when_its_first_standby_is_gone_before_the_offer() {
    let mut office = Office::new();
    office.learn(|known| known.terms.policy = Policy::Proceed);
    let now = office.known.revision;
    office.look_once(&[("b", 100)], [now; 2]);
    office.look_once(&[("b", 99)], [now; 2]);
    assert_eq!((office.confirm, office.offer().version), ([1, 0], 0));
    for _ in 0..6 {
        office.look(&[]);
    }
    assert_eq!((office.confirm, office.offer().version), ([0, 0], 0));
}
