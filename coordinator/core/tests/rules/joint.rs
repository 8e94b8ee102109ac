//! `quorum`: what a primary holds to while one configuration follows another, and what an heir has to know
//! and to have.

use super::confirm::{Office, set_mode};
use super::*;
use regent_core::agent::{Upstream, Waits};
use regent_core::log::replication::Configuration;

fn any(count: u64, places: u64) -> u64 {
    count << 56 | places
}

/// The primary is a, in `quorum 1`. The log has no configuration yet.
fn in_quorum() -> Office {
    let mut office = Office::new();
    office.learn(|known| known.terms.mode = Mode::Quorum { count: 1 });
    office
}

fn of(members: &[&str], count: u8) -> Configuration {
    Configuration { members: names(members).into_iter().collect(), count }
}

#[test]
fn a_configuration_is_offered_when_it_holds_for_what_came_before() {
    let mut office = in_quorum();
    office.look(&[("b", 99), ("c", 1)]);
    assert_eq!(office.offer(), Offer::default(), "neither has what was flushed here");
    office.look(&[("b", 100), ("c", 1)]);
    let offer = office.offer();
    assert_eq!((offer.version, offer.configuration()), (1, of(&["b", "c"], 1)), "one of two has it");
    let places = [instance("b"), instance("c")].map(Some).into();
    assert_eq!(office.waits(), Waits { places, any: Some(1) });
    assert_eq!(office.confirm, [any(1, 3), 0]);
}

#[test]
fn the_old_configuration_is_held_to_until_a_majority_carries_the_new_one() {
    let mut office = in_quorum();
    office.look(&[("b", 100), ("c", 100)]);
    office.take_offer();
    let carried = office.known.revision;
    office.look_long(&[("c", 100)]);
    assert_eq!(office.offer().configuration(), of(&["c"], 1), "b is gone");
    assert_eq!(office.confirm, [any(1, 3), any(1, 2)]);
    office.take_offer();
    let now = office.known.revision;
    office.look_with(&[("c", 100)], [now, carried]);
    assert_eq!(office.confirm, [any(1, 3), any(1, 2)], "one witness of three may still go by both");
    office.look(&[("c", 100)]);
    assert_eq!(office.confirm, [any(1, 2), 0]);
}

/// The region of b falls silent. PostgreSQL goes on with its connection for seconds, and all standbys have to
/// confirm.
#[test]
fn a_silent_standby_counts_only_while_no_other_could_take_over() {
    for (no_promote, left) in [(false, of(&["c"], 1)), (true, of(&["b", "c"], 2))] {
        let mut office = Office::new();
        office.learn(|known| {
            known.terms.mode = Mode::Quorum { count: 2 };
            known.instances.get_mut(&instance("c")).expect("it is there").tags.no_promote = no_promote;
        });
        office.look(&[("b", 100), ("c", 100)]);
        office.take_offer();
        office.look(&[("b", 100), ("c", 100)]);
        assert_eq!((office.offer().configuration(), office.confirm), (of(&["b", "c"], 2), [any(2, 3), 0]));
        for _ in 0..3 {
            for node in [1, 2] {
                let instances = names(&["b"]).into_iter().collect();
                office.hear(node, ToAgent::Silent { group: group(), epoch: Epoch(1), instances, offered: 1 });
            }
            office.look(&[("b", 99), ("c", 100)]);
        }
        assert_eq!(office.offer().configuration(), left, "no_promote: {no_promote}");
        if no_promote {
            continue;
        }
        assert_eq!(office.confirm, [any(2, 3), any(1, 2)], "an heir may still go by the old one");
        office.take_offer();
        office.look(&[("b", 99), ("c", 100)]);
        assert_eq!(office.confirm, [any(1, 2), 0]);
    }
}

#[test]
fn a_change_between_the_modes_lets_go_of_nothing_on_its_way() {
    let mut office = in_quorum();
    office.look(&[("b", 100), ("c", 100)]);
    office.take_offer();
    office.look(&[("b", 100), ("c", 100)]);
    office.learn(|known| known.terms.mode = Mode::Sync { count: 1 });
    office.look(&[("b", 100), ("c", 100)]);
    assert_eq!(office.confirm, [any(1, 3), 1], "b confirms all, and is beside any of the two");
    office.take_offer();
    office.look(&[("b", 100), ("c", 100)]);
    assert_eq!(office.confirm, [1, 0]);
    assert_eq!(office.known.configuration, Some(of(&["b"], 1)));
}

/// Otherwise an offer in an old report, from before the group was in `async`, could pass for a new one.
#[test]
fn a_version_never_starts_again() {
    for mode in [Mode::Sync { count: 1 }, Mode::Quorum { count: 1 }] {
        let mut office = in_quorum();
        office.learn(|known| known.terms.mode = mode);
        office.look(&[("b", 100), ("c", 100)]);
        office.take_offer();
        let first = office.offer().version;
        let turn = |known: &mut Group, to: Mode| {
            (known.terms.mode, known.configuration) = (to, None);
            known.mode_since = known.revision.next();
        };
        office.learn(|known| turn(known, Mode::Async));
        office.look(&[("b", 100), ("c", 100)]);
        assert_eq!(office.agent.durable().confirmers, None);
        office.learn(|known| turn(known, mode));
        office.look(&[("b", 100), ("c", 100)]);
        assert!(office.offer().version > first, "{mode}: {} after {first}", office.offer().version);
    }
}

#[test]
fn the_log_keeps_the_last_version_over_a_change_of_the_mode() {
    let mut state = begun();
    set_mode(&mut state, Mode::Quorum { count: 1 }).expect("two standbys are enough");
    let set = |state: &mut State, version: u64, count: u8| {
        let members = names(&["b", "c"]).into_iter().collect();
        let tightened = state.groups[&group()].tightened;
        let offer = Some(Offer { version, members, tightened, count: Some(count) });
        set_succession(state, &["b", "c"], offer)
    };
    set(&mut state, 7, 1).expect("offered");
    assert_eq!(state.groups[&group()].configuration, Some(of(&["b", "c"], 1)));
    set_mode(&mut state, Mode::Async).expect("always");
    assert_eq!(state.groups[&group()].configuration, None);
    set_mode(&mut state, Mode::Quorum { count: 2 }).expect("two standbys are enough");
    assert!(matches!(set(&mut state, 6, 1), Err(Rejected::NotOffered { expected: 7, got: 6, .. })));
    set(&mut state, 8, 2).expect("a later one");
    for (count, range) in [(3, "a quorum count must be between 1 and 2, got 3"), (0, "between 1 and 15, the")]
    {
        let before = state.clone();
        let refused = set_mode(&mut state, Mode::Quorum { count }).expect_err("out of range").to_string();
        assert!(refused.contains(range), "{refused}");
        assert_eq!(state, before);
    }
}

/// The agent of a standby, in a group with that configuration in the log. The primary is a, and b was voted
/// for.
struct Standby {
    agent: Agent,
    seen: Observation,
    now: Time,
}

impl Standby {
    fn new(who: &str, configuration: Configuration) -> Standby {
        let mut known = begun().groups[&group()].clone();
        known.terms.mode = Mode::Quorum { count: 1 };
        known.terms.policy = Policy::Block;
        known.configuration = Some(configuration);
        known.system_id = Some(7);
        let mut agent = new_agent(who, &known);
        let now = Time(1);
        agent.step(agent::Event::Linked(NodeId(1)), now);
        let position = Position { timeline: 1, flushed: Lsn(100), ..Position::default() };
        let seen = Observation {
            role: Role::Standby,
            gate_armed: true,
            following: Some(upstream("a")),
            position,
            ..Observation::default()
        };
        agent.step(knows(&known), now);
        agent.step(agent::Event::Observed(seen.clone()), now);
        agent.step(decided(&known, 2, "b", 2), now);
        Standby { agent, seen, now }
    }

    fn see(&mut self, change: impl FnOnce(&mut Observation)) -> Vec<agent::Effect> {
        change(&mut self.seen);
        self.now = self.now + Duration::from_millis(60);
        let mut effects = self.agent.step(agent::Event::Observed(self.seen.clone()), self.now);
        // A witness promises at once.
        let sent: Vec<Report> = reports(&effects).cloned().collect();
        for report in sent.iter().filter(|report| report.claims.is_some()) {
            for node in [1, 2] {
                let (seq, epoch, ttl) = (report.seq, Epoch(2), Terms::default().ttl);
                let promised = ToAgent::Promised { group: group(), epoch, seq, ttl, revision: Revision(9) };
                effects.extend(self.agent.step(agent::Event::Heard(NodeId(node), promised), self.now));
            }
        }
        effects
    }

    /// The task that it begins after it has heard the positions of these instances.
    fn hears(&mut self, others: &[(&str, u64, u32, u64)]) -> Option<Task> {
        for (name, epoch, timeline, flushed) in others {
            let position = Position { timeline: *timeline, flushed: Lsn(*flushed), ..Position::default() };
            let (instance, epoch) = (instance(name), Epoch(*epoch));
            let word = ToAgent::Detached { group: group(), instance, epoch, position };
            self.agent.step(agent::Event::Heard(NodeId(1), word), self.now);
        }
        starts(&self.see(|_| ()))
    }
}

#[test]
fn an_heir_is_promoted_when_it_has_what_enough_others_have() {
    let all = || of(&["b", "c", "d"], 1);
    // No answer; too few; one of them attached to an earlier epoch; one of them no member; enough, and none
    // has more.
    for (heard, promoted) in [
        (&[][..], false),
        (&[("c", 2, 1, 100)][..], false),
        (&[("c", 2, 1, 100), ("d", 1, 1, 100)][..], false),
        (&[("c", 2, 1, 100), ("x", 2, 1, 100)][..], false),
        (&[("c", 2, 1, 100), ("d", 2, 1, 90)][..], true),
        (&[("c", 3, 1, 100), ("d", 2, 1, 90)][..], true),
    ] {
        let mut heir = Standby::new("b", all());
        let task = heir.hears(heard);
        assert_eq!(task.is_some(), promoted, "{heard:?}: {task:?}");
        let report = reports(&heir.see(|_| ())).last().cloned().expect("every 50 ms");
        assert_eq!(report.troubles.is_empty(), promoted, "{:?}", report.troubles);
    }
    let mut alone = Standby::new("b", of(&["b", "c"], 2));
    assert!(alone.hears(&[]).is_some(), "each of two has every commit: no other has to be asked");
}

#[test]
fn an_heir_that_is_behind_fetches_from_the_furthest() {
    let mut heir = Standby::new("b", of(&["b", "c"], 1));
    let from = upstream("c");
    assert_eq!(heir.hears(&[("c", 2, 1, 101)]), Some(Task::Follow(from.clone())));
    heir.see(|seen| seen.following = Some(from.clone()));
    let began = |effects: Vec<agent::Effect>| starts(&effects).is_some();
    let done = agent::Event::Done(Task::Follow(from), Ok(()));
    assert!(!began(heir.agent.step(done, heir.now)), "it does not have it yet");
    assert!(!began(heir.see(|_| ())), "nor a moment later");
    assert!(began(heir.see(|seen| seen.position.flushed = Lsn(101))));
    // A later timeline is further, whatever the place.
    let mut heir = Standby::new("b", of(&["b", "c"], 1));
    assert!(matches!(heir.hears(&[("c", 2, 2, 50)]), Some(Task::Follow(_))));
}

/// Here the heir has every commit, as in `sync`.
#[test]
fn an_heir_fetches_wal_that_it_does_not_need_only_on_its_timeline_and_for_a_second() {
    for (timeline, flushed) in [(1, 100), (1, 99), (2, 101)] {
        let task = Standby::new("b", of(&["b"], 1)).hears(&[("c", 1, timeline, flushed)]);
        assert!(matches!(task, Some(Task::Promote { .. })), "{flushed} on timeline {timeline}: {task:?}");
    }
    // How far the heir gets, and after how many steps of 60 ms it is promoted.
    for (flushed, expected) in [(101, 0), (100, 14)] {
        let mut heir = Standby::new("b", of(&["b"], 1));
        assert_eq!(heir.hears(&[("c", 1, 1, 101)]), Some(Task::Follow(upstream("c"))));
        heir.see(|seen| seen.following = Some(upstream("c")));
        heir.agent.step(agent::Event::Done(Task::Follow(upstream("c")), Ok(())), heir.now);
        let steps = (0..20).position(|_| {
            let task = starts(&heir.see(|seen| seen.position.flushed = Lsn(flushed)));
            matches!(task, Some(Task::Promote { .. }))
        });
        assert_eq!(steps, Some(expected));
    }
}

#[test]
fn an_heir_that_cannot_fetch_is_promoted_at_once_only_if_it_has_every_commit() {
    for (members, expected) in [(&["b"][..], true), (&["b", "c"][..], false)] {
        let mut heir = Standby::new("b", of(members, 1));
        let follow = heir.hears(&[("c", 2, 1, 101)]).expect("it turns to c");
        let task = starts(&heir.agent.step(agent::Event::Done(follow, Err("refused".to_owned())), heir.now));
        assert_eq!(matches!(task, Some(Task::Promote { .. })), expected, "{members:?}: {task:?}");
    }
}

#[test]
fn a_standby_answers_when_it_receives_from_the_heir_alone() {
    let mut other = Standby::new("c", of(&["b", "c"], 1));
    let heir = upstream("b");
    let old = Upstream { instance: instance("a"), ..heir.clone() };
    let detached = |effects: Vec<agent::Effect>| reports(&effects).last().map(|report| report.detached);
    for (following, turned, answers) in
        [(None, true, 0), (Some(old), true, 0), (Some(heir.clone()), false, 0), (Some(heir.clone()), true, 2)]
    {
        let said = detached(other.see(|seen| (seen.following, seen.turned) = (following, turned)));
        assert_eq!(said, Some(Epoch(answers)));
    }
    assert_eq!(detached(other.see(|seen| seen.role = Role::Stopped)), Some(Epoch(0)));
}
