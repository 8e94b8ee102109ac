//! What an agent may do while it waits for a flush.

use super::*;
use regent_core::agent::Renewal;

fn at(millis: u64) -> Time {
    Time::ZERO + Duration::from_millis(millis)
}

/// A primary whose step for this event has reached its `Persist`.
fn flushing(event: agent::Event) -> (Agent, Renewal) {
    let (mut agent, mut effects) = in_office(primary());
    effects.extend(agent.step(agent::Event::Linked(NodeId(1)), at(50)));
    let mut last = agent.step(event, at(60));
    let persist = last.iter().position(|effect| matches!(effect, agent::Effect::Persist(_)));
    last.truncate(persist.expect("the event changes durable state"));
    let mut renewal = Renewal::default();
    effects.iter_mut().chain(&mut last).for_each(|effect| renewal.follow(effect));
    (agent, renewal)
}

fn declines() -> agent::Event {
    agent::Event::Heard(NodeId(1), ToAgent::Decline { group: group(), up_to: Epoch(5) })
}

#[test]
fn a_report_during_a_flush_says_only_what_is_stored() {
    let (mut agent, renewal) = flushing(declines());
    let effects = renewal.renew(&mut agent, &[], at(60), at(120));
    let report = reports(&effects).next().expect("a report");
    assert_eq!((report.claims, report.declined), (Some(Epoch(1)), Epoch(0)));
}

#[test]
fn an_effect_that_has_waited_does_not_shorten_the_renewed_lease() {
    let (mut agent, mut renewal) = flushing(declines());
    let seq = reports(&renewal.renew(&mut agent, &[], at(60), at(120))).next().unwrap().seq;
    assert!(renewal.hear(&mut agent, &promised(NodeId(1), 1, seq), at(121)));
    assert!(!opens(&renewal.renew(&mut agent, &[], at(60), at(121))), "one promise is no majority");
    assert!(renewal.hear(&mut agent, &promised(NodeId(2), 1, seq), at(122)));
    let mut renewed = renewal.renew(&mut agent, &[], at(60), at(122)).remove(0);
    renewal.follow(&mut renewed);
    let agent::Effect::Open { epoch, deadline, confirm, rpo, durability } = renewed else {
        panic!("{renewed:?}")
    };
    assert!((at(300)..at(370)).contains(&deadline), "{deadline:?}");
    let mut older = agent::Effect::Open { epoch, deadline: at(240), confirm, rpo, durability };
    renewal.follow(&mut older);
    assert!(matches!(older, agent::Effect::Open { deadline: kept, .. } if kept == deadline));
}

#[test]
fn a_lease_that_is_given_up_is_not_renewed() {
    let overtaken = decided(&begun().groups[&group()], 2, "b", 2);
    for event in [agent::Event::Exited, overtaken] {
        let (mut agent, renewal) = flushing(declines());
        assert!(renewal.renew(&mut agent, &[&event], at(60), at(120)).is_empty(), "{event:?} waits");
        let (mut agent, renewal) = flushing(event);
        assert!(renewal.renew(&mut agent, &[], at(60), at(120)).is_empty());
    }
}

#[test]
fn a_primary_whose_postgres_hangs_during_a_flush_falls_silent() {
    let (mut agent, renewal) = flushing(declines());
    assert!(renewal.renew(&mut agent, &[], at(60), at(2_000)).is_empty());
    let answered = agent::Event::Answered { began: at(2_000), answer: agent::Answer::Answered };
    assert!(renewal.hear(&mut agent, &answered, at(2_000)));
    assert!(reports(&renewal.renew(&mut agent, &[], at(60), at(2_000))).next().is_some());
}

#[test]
fn a_repeated_report_has_the_present_position() {
    let (mut agent, renewal) = flushing(declines());
    let mut seen = primary();
    seen.position.received = Lsn(1 << 40);
    let effects = renewal.renew(&mut agent, &[&agent::Event::Observed(seen)], at(60), at(120));
    assert_eq!(reports(&effects).next().unwrap().position.received, Lsn(1 << 40));
}
