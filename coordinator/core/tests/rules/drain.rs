//! Drained regions: which primaries are moved, how many at once, and which instances stay in a succession
//! meanwhile.

use super::*;
use regent_core::planned::drain::{AT_ONCE, moves, spared};

fn mark(name: &str, drained: bool) -> Command {
    Command::SetDrained { region: region(name), drained }
}

#[test]
fn the_mark_is_kept_once_and_taken_back_and_unknown_regions_are_refused() {
    let mut state = begun();
    let refused = state.apply(&mark("nowhere", true)).expect_err("unknown").to_string();
    assert_eq!(refused, "no region nowhere: known are a, b, c, r1, r2, r3, r4, r5");
    assert_eq!(state.apply(&mark("a", true)), Ok(Applied::Region(region("a"))));
    assert_eq!(state.apply(&mark("a", true)), Ok(Applied::Unchanged));
    assert_eq!(state.drained, BTreeSet::from([region("a")]));
    assert_eq!(state.apply(&mark("a", false)), Ok(Applied::Region(region("a"))));
    assert_eq!(state.apply(&mark("a", false)), Ok(Applied::Unchanged));
}

#[test]
fn a_drained_instance_is_in_a_succession_only_if_no_other_is_there() {
    let state = begun();
    let of = &state.groups[&group()];
    let after = |drained: &[&str]| {
        spared(of, of.succession.clone(), &drained.iter().map(|name| region(name)).collect())
    };
    assert_eq!(after(&[]), [instance("b"), instance("c")]);
    assert_eq!(after(&["a", "b"]), [instance("c")]);
    assert_eq!(after(&["b", "c"]), [instance("b"), instance("c")]);
}

/// Three groups with a primary in the drained region, all well.
#[test]
fn primaries_are_moved_out_a_few_at_a_time() {
    let mut state = begun();
    let pattern = state.groups.remove(&group()).expect("as it should be");
    let mut view = View::default();
    for name in ["g1", "g2", "g3"] {
        let name = GroupName::new(name).expect("as it should be");
        state.groups.insert(name.clone(), Group { name: name.clone(), ..pattern.clone() });
        for member in ["a", "b", "c"] {
            let primary = member == "a";
            let role = if primary { Role::Primary } else { Role::Standby };
            let claims = primary.then_some(Epoch(1));
            let said = Report { group: name.clone(), role, claims, leased: primary, ..report(member, 1) };
            view.report(&said, NOW);
        }
    }
    assert!(moves(&state, &view, NOW).is_empty(), "nothing is drained");
    for place in ["a", "b"] {
        state.apply(&mark(place, true)).expect("as it should be");
    }
    let first = moves(&state, &view, NOW);
    let to: Vec<&InstanceName> = first.iter().map(|(_, wish)| wish.change.target()).collect();
    assert_eq!(to, vec![&instance("c"); AT_ONCE], "out of the region, and not into another that is drained");
    for (group, wish) in first {
        view.ask_hand_over(&group, wish, NOW);
    }
    assert!(moves(&state, &view, NOW).is_empty(), "as many as may are under way");
}
