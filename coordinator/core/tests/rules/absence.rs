//! How witnesses wait for the agent of a primary that restarts, and when the agent relies on that.

use super::*;
use regent_core::agent::{Leaving, Left};
use regent_core::majority::lease::ABSENCE;
use regent_core::time::held;

/// A claim of the primary, by that run of its agent.
fn claims(incarnation: u64, number: u64) -> Report {
    let seq = Seq { incarnation, number };
    Report { seq, role: Role::Primary, claims: Some(Epoch(1)), leased: true, ..report("a", 1) }
}

/// A witness that has promised to wait for the agent of a, when it did so, and what it has stored.
fn waiting(state: &State) -> (Witness, Time, Durable) {
    let (mut witness, now) = of_age(state);
    let asks = Report { away: Some(ABSENCE), ..claims(1, 2) };
    let effects = witness.step(Event::Report(Box::new(asks)), now);
    let kept = effects.iter().position(|effect| matches!(effect, Effect::Persist(_)));
    let told = effects.iter().position(|effect| match effect {
        Effect::Tell(_, ToAgent::Promised { ttl, .. }) => *ttl == ABSENCE,
        _ => false,
    });
    assert!(kept.is_some() && kept < told, "it is stored before the agent hears of it: {effects:?}");
    (witness, now, stored(&effects).next().cloned().expect("found above"))
}

#[test]
fn a_witness_that_waits_casts_no_vote_even_if_it_restarts() {
    let state = begun();
    let revision = state.groups[&group()].revision;
    let (witness, now, kept) = waiting(&state);
    let later = now + Duration::from_secs(3);
    let restarted = Witness::new(NodeId(1), [kept], later);
    for (mut witness, over) in [(witness, now + ABSENCE), (restarted, later + outlived(ABSENCE))] {
        // With a vote for a itself, the electorate could change. The new witnesses would not wait.
        for named in ["a", "c"] {
            let effects = witness.step(solicit(2, named, revision), later + ABSENCE / 2);
            assert_eq!(voted(&effects), None, "{named}");
        }
        assert_eq!(voted(&witness.step(solicit(2, "c", revision), over)), Some((Epoch(2), instance("c"))));
    }
}

/// An older release would start with the rest of the record, and vote at once.
#[test]
fn only_a_node_that_knows_the_wait_starts_with_its_record() {
    let (mut witness, now, kept) = waiting(&begun());
    assert_eq!(kept.level(), Level::SECOND);
    let effects = witness.step(Event::Wake, now + ABSENCE);
    let after = stored(&effects).next().map(Durable::level);
    assert_eq!(after, Some(Level::FIRST), "the wait is over");
}

#[test]
fn the_wait_ends_when_the_agent_is_back_and_has_written_its_gate() {
    let state = begun();
    let renewed = |report: Report| Report { gate_renewed: true, ..report };
    for (report, ends, what) in [
        (renewed(claims(1, 1)), false, "a report from before the request that comes late"),
        (claims(2, 1), false, "the agent is back, and its gate still has the old deadline"),
        (renewed(claims(2, 2)), true, "it has written its gate"),
        (renewed(Report { claims: None, ..claims(2, 2) }), true, "it has closed its gate"),
        (renewed(report("b", 9)), false, "another instance"),
    ] {
        let (_, now, kept) = waiting(&state);
        let mut witness = Witness::new(NodeId(1), [kept], now);
        witness.step(Event::Report(Box::new(report)), now);
        let waits = witness.standing(&group(), now).is_some_and(|standing| standing.awaits.is_some());
        assert_eq!(waits, !ends, "{what}");
    }
}

/// The agent of a has to restart. `answers` are the lengths of the promises that it gets from two witnesses.
/// Returns after how many milliseconds it ends, and what it does last.
fn leaves(answers: [Duration; 2]) -> (u64, Vec<agent::Effect>) {
    let (mut agent, _) = in_office(primary());
    agent.step(agent::Event::Linked(NodeId(1)), Time::ZERO);
    let mut event = agent::Event::Leaving(Leaving::Restart);
    for ms in (0..=5_000).step_by(50) {
        let now = Time(ms * 1_000_000);
        let mut effects = agent.step(std::mem::replace(&mut event, agent::Event::Wake), now);
        let reported = reports(&effects).next().cloned();
        if let Some(report) = reported {
            assert_eq!((report.away, report.gate_renewed), (Some(ABSENCE), false));
            for (node, ttl) in [1, 2].into_iter().zip(answers) {
                assert!(!effects.contains(&agent::Effect::Leave), "before a majority has answered");
                let (epoch, seq, revision) = (Epoch(1), report.seq, Revision(1));
                let promised = ToAgent::Promised { group: group(), epoch, seq, ttl, revision };
                effects.extend(agent.step(agent::Event::Heard(NodeId(node), promised), now));
            }
        }
        if effects.contains(&agent::Effect::Leave) {
            return (ms, effects);
        }
    }
    panic!("it never ends");
}

#[test]
fn an_agent_relies_on_the_wait_of_a_majority() {
    let left = |left| agent::Effect::Note(agent::Note::Leaves(Epoch(1), left));
    let (ms, effects) = leaves([ABSENCE; 2]);
    let end = Time::ZERO + held(ABSENCE);
    let opens =
        |effect: &agent::Effect| matches!(effect, agent::Effect::Open { deadline, .. } if *deadline == end);
    assert!(effects.iter().any(opens) && effects.contains(&left(Left::Awaited)), "{effects:?}");
    assert_eq!((ms, effects.last()), (0, Some(&agent::Effect::Leave)));
    // One of the witnesses is of a release that does not know the request.
    let (ms, effects) = leaves([ABSENCE, Terms::default().ttl]);
    assert!(ms == 1_000 && effects.contains(&left(Left::Unawaited)), "{ms} ms: {effects:?}");
}

#[test]
fn a_primary_hands_over_before_its_machine_ends_and_a_standby_leaves_at_once() {
    let (mut agent, _) = in_office(primary());
    let effects = agent.step(agent::Event::Leaving(Leaving::Shutdown), Time::ZERO);
    let hands_over = agent::Effect::Note(agent::Note::HandingOver(Epoch(1), instance("b")));
    assert!(effects.contains(&hands_over) && !effects.contains(&agent::Effect::Leave), "{effects:?}");

    let agent = agent_in("b", &begun().groups[&group()]);
    for why in [Leaving::Shutdown, Leaving::Restart] {
        let effects = agent.clone().step(agent::Event::Leaving(why), Time::ZERO);
        assert_eq!(effects.last(), Some(&agent::Effect::Leave), "{why:?}");
    }
}

/// Otherwise it would ask for votes that raise the floors of witnesses that do not wait.
#[test]
fn the_leader_does_not_replace_a_primary_that_is_waited_for() {
    let state = begun();
    let known = &state.groups[&group()];
    let late = Time::ZERO + known.terms.suspicion * 4;
    for awaits in [None, Some(ABSENCE)] {
        let mut view = View::default();
        view.look(&state, Time::ZERO);
        for witness in [1, 2] {
            view.standing(&Standing { awaits, ..standing(known, witness, 1, "a") }, late);
        }
        view.report(&report("b", 1), late);
        view.look(&state, late);
        let asks = plan(&state, &view, late, 0).iter().any(|action| matches!(action, Action::Solicit(_)));
        assert_eq!(asks, awaits.is_none(), "{awaits:?}");
    }
}
