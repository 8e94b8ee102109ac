//! Tags: which instances never take over, which ones come first, and how a standby counts that receives
//! through another.

use super::confirm::set_mode;
use super::*;
use regent_core::agent::Upstream;
use regent_core::leader::succession::CALM;

/// Registers that instance anew with those tags.
fn tagged(state: &mut State, who: &str, tags: Tags) {
    let at = Instance { tags, ..state.groups[&group()].instances[&instance(who)].clone() };
    let register = Command::Register { group: group(), instance: instance(who), at };
    assert!(matches!(state.apply(&register), Ok(Applied::Group(..))), "other tags are news");
    assert_eq!(state.apply(&register), Ok(Applied::Unchanged));
}

fn replicates_from(who: &str) -> Tags {
    Tags { replicate_from: Some(instance(who)), ..Tags::default() }
}

/// All instances report, every 50 ms for so long; `also` changes what they say.
fn reported(state: &State, lasts: Duration, also: impl Fn(Report) -> Report) -> (View, Time) {
    let (mut view, mut now) = (View::default(), Time(60_000_000_000));
    let end = now + lasts;
    view.look(state, now);
    while now <= end {
        for name in ["a", "b", "c"] {
            view.report(&also(report(name, 1)), now);
        }
        now = now + Duration::from_millis(50);
    }
    (view, end)
}

fn order(state: &State, view: &View, now: Time) -> Vec<String> {
    let (names, _) = desired(&state.groups[&group()], view.group(&group()), now).expect("no offer is needed");
    names.iter().map(ToString::to_string).collect()
}

#[test]
fn an_instance_that_is_never_promoted_leaves_the_succession_and_says_why() {
    let mut state = begun();
    tagged(&mut state, "b", Tags { no_promote: true, ..Tags::default() });
    // The primary's own tag counts when it is primary no longer.
    tagged(&mut state, "a", Tags { no_promote: true, ..Tags::default() });
    assert_eq!(state.groups[&group()].succession, [instance("b"), instance("c")], "the leader takes it out");
    let (view, now) = reported(&state, Duration::ZERO, |said| said);
    assert_eq!(order(&state, &view, now), ["c"]);
    let known = &state.groups[&group()];
    let why = |name: &str| why_not(known, view.group(&group()), &instance(name), now);
    assert_eq!(why("b").as_deref(), Some("it is tagged no_promote"));
    assert_eq!(why("a").as_deref(), Some("it is the primary"));
    assert_eq!(why("c"), None);
}

#[test]
fn a_standby_with_a_higher_priority_moves_ahead_when_it_has_been_fit_for_long_enough() {
    let mut state = begun();
    tagged(&mut state, "c", Tags { priority: 5, ..Tags::default() });
    let cases = [(CALM - Duration::from_millis(50), ["b", "c"]), (CALM, ["c", "b"])];
    for (lasts, expected) in cases {
        let (view, now) = reported(&state, lasts, |said| said);
        assert_eq!(order(&state, &view, now), expected, "fit for {lasts:?}");
    }
    // Once it is ahead, a moment without a stream does not cost it its place.
    let (mut view, now) = reported(&state, CALM, |said| said);
    set_succession(&mut state, &["c", "b"], None).expect("as it should be");
    view.report(&Report { streaming: false, ..report("c", 2) }, now);
    assert_eq!(order(&state, &view, now), ["c", "b"]);
}

/// A standby may receive through another that has not turned to the primary. It streams, and knows nothing of
/// that primary.
#[test]
fn a_cascading_standby_has_turned_only_when_its_upstream_has() {
    let mut state = begun();
    let before = state.groups[&group()].clone();
    state.apply(&record(majority(&before, 2, "b", 2), None)).expect("a decision");
    let through_a = |followed: u64| {
        move |said: Report| match said.instance.as_str() {
            "a" => Report { followed: Epoch(followed), ..said },
            "c" => Report { through: Some(instance("a")), followed: Epoch(1), ..said },
            _ => said,
        }
    };
    let since = Duration::from_secs(10); // longer than the time to turn to a new primary
    let (view, now) = reported(&state, since, through_a(1));
    assert_eq!(order(&state, &view, now), Vec::<String>::new());
    let why = why_not(&state.groups[&group()], view.group(&group()), &instance("c"), now);
    assert!(
        why.as_deref().is_some_and(|why| why.contains("receives from a, which has not followed")),
        "{why:?}"
    );
    let (view, now) = reported(&state, since, through_a(2));
    assert_eq!(order(&state, &view, now), ["c", "a"]);
    // In a circle, no standby has turned.
    let circle = |said: Report| match said.instance.as_str() {
        "a" => Report { through: Some(instance("c")), followed: Epoch(2), ..said },
        "c" => Report { through: Some(instance("a")), followed: Epoch(2), ..said },
        _ => said,
    };
    let (view, now) = reported(&state, since, circle);
    assert_eq!(order(&state, &view, now), Vec::<String>::new());
}

#[test]
fn in_sync_a_cascading_standby_confirms_nothing() {
    let mut state = begun();
    let through = |said: Report| match said.instance.as_str() {
        "c" => Report { through: Some(instance("b")), ..said },
        _ => said,
    };
    let (view, now) = reported(&state, Duration::ZERO, through);
    let why = |state: &State| why_not(&state.groups[&group()], view.group(&group()), &instance("c"), now);
    assert_eq!(why(&state), None, "in async it may take over");
    set_mode(&mut state, Mode::Sync { count: 1 }).expect("as it should be");
    assert!(why(&state).is_some_and(|why| why.contains("does not see it confirm")));
}

/// The agent of c, which shall receive through b. The primary is a.
struct Cascading {
    agent: Agent,
    known: Group,
    seen: Observation,
    now: Time,
}

impl Cascading {
    fn new(mode: Mode, succession: &[&str]) -> Cascading {
        let mut state = begun();
        tagged(&mut state, "c", replicates_from("b"));
        let mut known = state.groups[&group()].clone();
        known.terms.mode = mode;
        known.succession = names(succession);
        let (mut agent, _) = Agent::new(identity("c", &known), None, Time(1));
        agent.step(agent::Event::Linked(NodeId(1)), Time(1));
        agent.step(knows(&known), Time(1));
        let seen =
            Observation { role: Role::Standby, asks: true, gate_armed: true, ..Observation::default() };
        Cascading { agent, known, seen, now: Time(1) }
    }

    fn learn(&mut self, primary: &str, succession: &[&str]) {
        let known = &mut self.known;
        if known.primary.replace(instance(primary)) != known.primary {
            known.epoch.0 += 1;
            known.since = known.epoch;
        }
        known.revision.0 += 1;
        known.succession = names(succession);
        self.agent.step(knows(known), self.now);
    }

    /// Looks every 50 ms for so long. Returns the instances that it is told to follow, in order. It streams
    /// from those in `up`.
    fn look(&mut self, lasts: Duration, up: &[&str]) -> Vec<String> {
        let end = self.now + lasts;
        let mut told = Vec::new();
        while self.now <= end {
            let from = self.seen.following.as_ref().map(|of: &Upstream| of.instance.to_string());
            self.seen.streaming = from.is_some_and(|from| up.contains(&from.as_str()));
            for effect in self.agent.step(agent::Event::Observed(self.seen.clone()), self.now) {
                if let agent::Effect::Start(task @ Task::Follow(_)) = effect {
                    let Task::Follow(of) = &task else { continue };
                    told.push(of.instance.to_string());
                    self.seen.following = Some(of.clone());
                    // The shell looks at the result of a task before it reports its end.
                    self.seen.streaming = false;
                    self.agent.step(agent::Event::Observed(self.seen.clone()), self.now);
                    self.agent.step(agent::Event::Done(task, Ok(())), self.now);
                }
            }
            self.now = self.now + Duration::from_millis(50);
        }
        told
    }
}

#[test]
fn a_standby_that_nothing_comes_from_is_given_up_for_the_primary_and_tried_again() {
    let second = Duration::from_secs(1);
    let mut c = Cascading::new(Mode::Async, &["b", "c"]);
    assert_eq!(c.look(second, &["a", "b"]), ["b"]);
    assert_eq!(c.look(second, &["a"]), [""; 0], "not at once");
    assert_eq!(c.look(2 * second, &["a"]), ["a"]);
    assert_eq!(c.look(8 * second, &["a", "b"]), [""; 0], "not at once again");
    assert_eq!(c.look(second * 3 / 2, &["a"]), ["b"]);
    assert_eq!(c.look(3 * second, &["a"]), ["a"], "in vain");
    assert_eq!(c.look(15 * second, &["a", "b"]), [""; 0], "ever more rarely");
    assert_eq!(c.look(6 * second, &["a", "b"]), ["b"]);
}

/// A standby asks for nothing before it has replayed what it has. It would have to replay all of it again for
/// each upstream that it turned to.
#[test]
fn a_standby_that_replays_late_stays_with_its_upstream() {
    let second = Duration::from_secs(1);
    let mut c = Cascading::new(Mode::Async, &["b", "c"]);
    assert_eq!(c.look(second, &[]), ["b"]);
    c.seen.asks = false;
    assert_eq!(c.look(60 * second, &[]), [""; 0], "b is not silent: it was not asked");
    c.seen.asks = true;
    assert_eq!(c.look(3 * second, &["a"]), ["a"]);
    c.seen.asks = false;
    assert_eq!(c.look(60 * second, &["a", "b"]), [""; 0], "it receives from a");
    c.seen.asks = true;
    assert_eq!(c.look(second, &["a", "b"]), ["b"]);
}

#[test]
fn a_deposed_upstream_is_left_at_once_until_it_is_a_candidate_or_five_minutes_have_passed() {
    let second = Duration::from_secs(1);
    for (succession, wait) in [(&["b"][..], second), (&[], 20 * second)] {
        let mut c = Cascading::new(Mode::Async, &["b"]);
        c.learn("b", &["a"]);
        assert_eq!(c.look(second, &["a", "b"]), ["b"]);
        c.learn("a", &[]);
        assert_eq!(c.look(Duration::ZERO, &["a", "b"]), ["a"], "although the stream seems alive");
        assert_eq!(c.look(290 * second, &["a"]), [""; 0]);
        c.learn("a", succession);
        assert_eq!(c.look(wait, &["a", "b"]), ["b"]);
    }
}

#[test]
fn an_upstream_that_sends_wal_is_kept_outside_the_succession() {
    let second = Duration::from_secs(1);
    let mut c = Cascading::new(Mode::Async, &["b"]);
    assert_eq!(c.look(second, &["a", "b"]), ["b"]);
    c.learn("a", &[]);
    c.seen.position.received.0 += 1;
    assert_eq!(c.look(10 * second, &["a", "b"]), [""; 0]);
    assert_eq!(c.look(2 * second, &["a"]), ["a"]);
    assert_eq!(c.look(11 * second, &["a", "b"]), ["b"], "after the usual interval");
}

#[test]
fn a_standby_that_commits_wait_for_stays_with_the_primary() {
    let second = Duration::from_secs(1);
    let sync = Mode::Sync { count: 1 };
    assert_eq!(Cascading::new(sync, &["c"]).look(second, &["a", "b"]), ["a"]);
    assert_eq!(Cascading::new(sync, &["b"]).look(second, &["a", "b"]), ["b"]);
}

/// An operator changes the tags of a running agent.
#[test]
fn changed_tags_are_told_over_the_open_streams_and_the_last_ones_are_registered() {
    let state = begun();
    let before = state.groups[&group()].instances[&instance("a")].clone();
    let after = Instance { tags: Tags { priority: 3, ..Tags::default() }, ..before.clone() };
    let me = Identity { group: group(), instance: instance("a"), at: before.clone() };
    let (mut agent, _) = Agent::new(me, None, Time::ZERO);
    for node in [1, 2] {
        agent.step(agent::Event::Linked(NodeId(node)), Time::ZERO);
    }
    assert!(agent.set_place(before.clone()).is_empty());
    let hello = ToWitness::Hello { group: group(), instance: instance("a"), at: after.clone(), life: None };
    let greetings = [1, 2].map(|node| agent::Effect::Send(NodeId(node), hello.clone()));
    assert_eq!(agent.set_place(after.clone()), greetings);

    let mut view = View::default();
    for at in [before, after.clone()] {
        view.hello(&group(), instance("a"), at, None, Time(1));
    }
    let register = Command::Register { group: group(), instance: instance("a"), at: after };
    assert!(plan(&state, &view, Time(1), 0).contains(&Action::Propose(register)));
}
