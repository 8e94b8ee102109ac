//! How often the leader asks for votes, and for which instance.

use super::*;
use regent_core::agent::REPORT_INTERVAL;

/// How often a leader looks.
const LOOK: Duration = Duration::from_millis(10);

/// A leader outside the electorate hears the heir, and not the primary, which all witnesses hear. Its request
/// is in vain and stays the same for ever, and must not become a storm. Each pause is longer than the last.
#[test]
fn a_wish_in_vain_is_repeated_and_then_made_anew_only_after_a_pause() {
    let state = begun();
    let known = &state.groups[&group()];
    let pause = known.terms.suspicion * 2;
    let mut view = View::default();
    let (mut first, mut again) = (Vec::new(), 0);
    for look in 0..400 {
        let now = Time::ZERO + LOOK * look;
        (1..=3).for_each(|witness| view.standing(&standing(known, witness, 1, "a"), now));
        view.report(&report("b", u64::from(look)), now);
        view.look(&state, now);
        for action in plan(&state, &view, now, 0) {
            match action {
                Action::Solicit(solicit) => {
                    assert_eq!((solicit.epoch, &solicit.named), (Epoch(2), &instance("b")));
                    view.solicited(&solicit, now);
                    first.push(now);
                }
                Action::SolicitAgain(solicit) => {
                    view.solicited_again(&solicit.group, now);
                    again += 1;
                }
                _ => {}
            }
        }
    }
    let pauses: Vec<Duration> = first.windows(2).map(|two| two[1].since(two[0])).collect();
    assert_eq!(pauses, [pause, pause * 2]);
    // The first comes after 3 suspicions, and the last has had an eighth of its time.
    assert_eq!(again, 7 + 15 + 3);
}

/// A repeated vote for an instance that has died would keep its witness from voting for the heir for one more
/// suspicion.
#[test]
fn an_instance_that_is_silent_or_not_ready_is_not_asked_for_again() {
    let state = begun();
    let known = &state.groups[&group()];
    let asked = Time::ZERO + known.terms.suspicion * 4;
    let later = asked + Duration::from_millis(100);
    let claiming = |name: &str| Report { claims: Some(Epoch(1)), ..report(name, 2) };
    let unready = Report { ready: false, ..report("b", 2) };
    let heard = later.since(asked) - REPORT_INTERVAL;
    let table = [
        ("a", Reason::Terms, Some((claiming("a"), heard)), true),
        ("a", Reason::Terms, Some((claiming("a"), Duration::ZERO)), false),
        ("a", Reason::Terms, Some((report("a", 2), heard)), false),
        ("a", Reason::Terms, None, false),
        ("b", Reason::Reaffirmed, Some((report("b", 2), heard)), true),
        ("b", Reason::Reaffirmed, Some((unready, heard)), false),
        ("b", Reason::Reaffirmed, None, false),
    ];
    for (named, reason, report, expected) in table {
        let mut view = View::default();
        view.look(&state, Time::ZERO);
        let (epoch, revision) = (Epoch(2), known.revision);
        let solicit = Solicit { group: group(), epoch, named: instance(named), revision, reason };
        view.solicited(&solicit, asked);
        let what = format!("{reason:?} {report:?}");
        report.into_iter().for_each(|(report, after)| view.report(&report, asked + after));
        let again = plan(&state, &view, later, 0).contains(&Action::SolicitAgain(solicit));
        assert_eq!(again, expected, "{what}");
    }
}
