//! An agent that starts while PostgreSQL refuses its login keeps a primary, and changes nothing. `confirm` has
//! what this means for the standbys that commits wait for.

use super::*;
use regent_core::agent::Durable;
use regent_core::fitness::in_words;

const WHY: &str = "too many clients";
/// The first report is due by then.
const LATER: Time = Time(100_000_000);

/// The agent of that instance, with what an earlier run has made durable. It has heard of its group.
pub fn restarted(name: &str, durable: Durable) -> Agent {
    let known = begun().groups[&group()].clone();
    let (mut agent, _) = Agent::new(identity(name, &known), Some(durable), Time::ZERO);
    agent.step(agent::Event::Linked(NodeId(1)), Time::ZERO);
    agent.step(knows(&known), Time::ZERO);
    agent
}

/// A gate that is not known to be armed counts as one that is not.
#[test]
fn a_new_agent_keeps_the_lease_of_a_primary_that_refuses_its_login() {
    let (before, _) = in_office(primary());
    for (gate_armed, task) in [(true, None), (false, Some(Task::StopImmediately))] {
        let mut agent = restarted("a", before.durable().clone());
        let seen = Observation { gate_armed, locked_out: Some(WHY.to_owned()), ..primary() };
        let mut effects = agent.step(agent::Event::Observed(seen), LATER);
        let Report { claims, seq, troubles, .. } = reports(&effects).next().expect("a report is due").clone();
        let trouble = in_words(&troubles);
        assert!(claims == Some(Epoch(1)) && trouble.contains(WHY), "{claims:?}, {trouble}");
        effects.extend(promise(&mut agent, 1, seq, LATER));
        assert_eq!((starts(&effects), opens(&effects)), (task, gate_armed), "{effects:?}");
    }
}

#[test]
fn a_standby_that_refuses_its_agents_login_is_left_alone_and_is_no_heir() {
    let known = begun().groups[&group()].clone();
    for locked_out in [Some(WHY.to_owned()), None] {
        let free = locked_out.is_none();
        let mut agent = restarted("b", Durable { followed: Epoch(1), ..Durable::default() });
        let seen = Observation { role: Role::Standby, locked_out, ..Observation::default() };
        let effects = agent.step(agent::Event::Observed(seen), LATER);
        let report = reports(&effects).next().expect("a report is due");
        assert_eq!((starts(&effects).is_some(), report.ready), (free, free), "{effects:?}");
        let trouble = in_words(&report.troubles);
        assert_eq!(trouble.contains(WHY), !free, "{trouble}");
        agent.step(decided(&known, 2, "b", 2), LATER);
        assert_eq!(agent.durable().acted, Epoch(if free { 2 } else { 0 }));
    }
}
