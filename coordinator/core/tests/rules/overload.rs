//! What nodes and agents do when a node cannot keep up.

use super::*;
use regent_core::process::overload::{COHORTS, MANY_AGENTS, Overload};
use regent_core::witness::Load;

/// After how many milliseconds a witness votes against a primary that has reported once.
fn votes_after(load: Load) -> Option<u64> {
    let (mut witness, start) = of_age(&begun());
    witness.set_load(load);
    witness.step(Event::Report(Box::new(report_of("a"))), start);
    (50..5_000).step_by(50).find(|ms| {
        let now = start + Duration::from_millis(*ms);
        voted(&witness.step(Event::Report(Box::new(report("b", *ms))), now)).is_some()
    })
}

#[test]
fn backlog_and_overload_delay_a_vote_but_do_not_prevent_it() {
    assert_eq!(votes_after(Load::default()), Some(400));
    assert_eq!(votes_after(Load { backlog: Duration::from_millis(700), is_overloaded: false }), Some(1_100));
    assert_eq!(votes_after(Load { backlog: Duration::ZERO, is_overloaded: true }), Some(1_600));
}

/// An agent whose witnesses answer every report with a promise.
struct Renewals {
    agent: Agent,
    now: Time,
    answers: Vec<(Time, NodeId, Seq)>,
    /// This witness does not answer.
    lost: Option<NodeId>,
}

impl Renewals {
    fn of(name: &str, seen: Observation) -> Renewals {
        let mut state = begun();
        // Without an heir, a primary needs no probes to stay in office.
        set_succession(&mut state, &[], None).expect("as it should be");
        let mut agent = agent_in(name, &state.groups[&group()]);
        agent.step(agent::Event::Observed(standby()), Time::ZERO);
        agent.step(agent::Event::Observed(seen), Time::ZERO);
        for node in 1..=3 {
            agent.step(agent::Event::Linked(NodeId(node)), Time::ZERO);
        }
        Renewals { agent, now: Time::ZERO, answers: Vec::new(), lost: None }
    }

    fn overload(&mut self, nodes: &[u64]) {
        for node in 1..=3 {
            self.agent.step(
                agent::Event::Load { node: NodeId(node), is_overloaded: nodes.contains(&node) },
                self.now,
            );
        }
    }

    /// The reports that each witness gets in 4 s, after 8 s with this round trip.
    fn count(&mut self, round_trip_ms: u64) -> [u32; 3] {
        self.run(8_000, round_trip_ms);
        self.run(4_000, round_trip_ms)
    }

    fn run(&mut self, lasts_ms: u64, round_trip_ms: u64) -> [u32; 3] {
        let mut counts = [0; 3];
        for _ in (0..lasts_ms).step_by(10) {
            let now = self.now + Duration::from_millis(10);
            self.now = now;
            let mut effects = self.agent.step(agent::Event::Wake, now);
            for (_, node, seq) in self.answers.extract_if(.., |(due, ..)| *due <= now) {
                if self.lost != Some(node) {
                    effects.extend(self.agent.step(promised(node, 1, seq), now));
                }
            }
            for effect in effects {
                if let agent::Effect::Send(node, ToWitness::Report(report)) = effect {
                    self.answers.push((now + Duration::from_millis(round_trip_ms), node, report.seq));
                    counts[node.0 as usize - 1] += 1;
                }
            }
        }
        counts
    }
}

#[test]
fn only_overloaded_witnesses_get_fewer_reports() {
    for (name, seen, slowed) in [("a", primary(), 40), ("b", standby(), 5)] {
        let mut renewals = Renewals::of(name, seen);
        renewals.overload(&[2]);
        assert_eq!(renewals.count(60), [80, slowed, 80], "{name}");
        renewals.overload(&[1, 2, 3]);
        assert_eq!(renewals.count(60), [slowed; 3], "{name}");
        renewals.overload(&[]);
        assert_eq!(renewals.count(60), [80; 3], "{name}");
    }
}

#[test]
fn a_thin_margin_gets_more_reports_only_after_a_loss_and_as_the_nodes_allow() {
    for (what, is_lost, round_trip_ms, agents, overloaded, expected) in [
        ("a distant majority is left", true, 140, 3, vec![], [80, 400, 400]),
        ("a near majority is left", true, 80, 3, vec![], [80; 3]),
        ("all witnesses answer", false, 140, 3, vec![], [80; 3]),
        ("many agents", true, 140, 3 * MANY_AGENTS, vec![], [50, 100, 100]),
        ("too many agents", true, 140, 4 * MANY_AGENTS, vec![], [80; 3]),
        ("an overloaded node", true, 180, 3, vec![3], [80; 3]),
        ("answers are too late", true, 260, 3, vec![], [20; 3]),
    ] {
        let mut renewals = Renewals::of("a", primary());
        let interval = Duration::from_millis(Overload::default().shortest_interval_ms(agents).into());
        for node in ids(&[1, 2, 3]) {
            renewals.agent.step(agent::Event::Capacity { node, interval }, Time::ZERO);
        }
        renewals.run(1_000, round_trip_ms);
        renewals.lost = is_lost.then_some(NodeId(1));
        renewals.overload(&overloaded);
        assert_eq!(renewals.count(round_trip_ms), expected, "{what}");
    }
}

#[test]
fn a_distant_primary_keeps_the_pace_that_its_lease_needs() {
    let mut renewals = Renewals::of("a", primary());
    renewals.overload(&[1, 2, 3]);
    assert_eq!(renewals.count(180), [80; 3]);
}

#[test]
fn a_primary_that_lost_its_lease_gives_way_until_the_queues_are_short() {
    let mut renewals = Renewals::of("a", primary());
    renewals.count(60);
    renewals.overload(&[1, 2, 3]);
    assert_eq!(renewals.count(130), [40; 3], "its lease holds");
    assert_eq!(renewals.count(200), [5; 3], "its lease has ended");
    assert_eq!(renewals.count(130), [5; 3], "others need the nodes");
    assert_eq!(renewals.count(60), [40; 3]);
}

#[test]
fn a_regained_lease_is_not_given_up_for_a_moderate_delay() {
    let mut renewals = Renewals::of("a", primary());
    renewals.count(60);
    renewals.overload(&[1, 2, 3]);
    renewals.count(200);
    renewals.run(2_000, 60);
    assert_eq!(renewals.count(120), [40; 3]);
}

#[test]
fn a_slowed_standby_reports_in_its_slot_whenever_the_overload_began() {
    let slots = [100, 400].map(|begins_ms| {
        let mut renewals = Renewals::of("b", standby());
        renewals.run(begins_ms, 60);
        renewals.overload(&[1, 2, 3]);
        renewals.run(2_000 - begins_ms, 60);
        (0..16).position(|_| renewals.run(50, 60) == [1; 3]).expect("a report within 800 ms")
    });
    assert_eq!(slots[0], slots[1]);
}

#[test]
fn an_overloaded_leader_leaves_a_waiting_primary_in_its_epoch() {
    let state = begun();
    for (is_overloaded, floor, asks) in [(false, 1, true), (true, 1, false), (true, 2, true)] {
        let mut view = view_since(&state, Time::ZERO, &[Report { leased: false, ..report_of("a") }]);
        view.set_overloaded(is_overloaded);
        for witness in [1, 2] {
            view.standing(&standing(&state.groups[&group()], witness, floor, "a"), NOW);
        }
        view.look(&state, NOW);
        let actions = plan(&state, &view, NOW, 0);
        assert_eq!(
            actions.iter().any(|action| matches!(action, Action::Solicit(_))),
            asks,
            "{is_overloaded}, {floor}"
        );
    }
}

#[test]
fn overload_needs_many_agents_and_lasting_delay_and_ends_gradually() {
    let mut overload = Overload::default();
    let mut now = Time::ZERO;
    for (what, turns, turn_ms, delay_ms, agents, expected) in [
        ("a starved node with one group", 20, 100, 100, 3, (0, false)),
        ("one stall", 1, 5_000, 5_000, MANY_AGENTS, (0, false)),
        ("after the stall", 4, 100, 1, MANY_AGENTS, (0, false)),
        ("lasting delay", 5, 100, 100, MANY_AGENTS, (COHORTS, true)),
        ("calm for 4 s", 40, 100, 1, MANY_AGENTS, (COHORTS - 4, true)),
        ("one stall while it releases", 2, 100, 100, MANY_AGENTS, (COHORTS - 4, true)),
        ("a third late turn", 1, 100, 20, MANY_AGENTS, (COHORTS, true)),
        ("no new attempt for 30 s", 297, 100, 1, MANY_AGENTS, (COHORTS, true)),
        ("the next attempt", 35, 100, 1, MANY_AGENTS, (COHORTS - 4, true)),
        ("the last agents may not know yet", 130, 100, 1, MANY_AGENTS, (0, true)),
        ("over", 30, 100, 1, MANY_AGENTS, (0, false)),
    ] {
        for _ in 0..turns {
            now = now + Duration::from_millis(turn_ms);
            overload.sample(Duration::from_millis(delay_ms), agents, now);
        }
        assert_eq!((overload.slowed_cohorts(), overload.is_active()), expected, "{what}");
    }
}
