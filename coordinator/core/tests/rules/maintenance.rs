//! Paused groups, and instances that stay stopped.

use super::confirm::set_mode;
use super::*;
use regent_core::log::state::Pause;
use regent_core::message::Release;
use regent_core::planned::switchover::check;

fn pause(lasts: Option<Duration>) -> Command {
    Command::Pause { group: group(), lasts, at_unix_ms: 0 }
}

fn resume(begun: Option<Revision>) -> Command {
    Command::Resume { group: group(), begun }
}

fn stay_stopped(name: &str, stopped: bool) -> Command {
    Command::SetStopped { group: group(), instance: instance(name), stopped }
}

fn at(ms: u64) -> Time {
    Time(ms * 1_000_000)
}

/// An agent with its group as the log has it.
struct Member {
    agent: Agent,
    known: Group,
}

impl Member {
    fn new(name: &str) -> Member {
        let known = begun().groups[&group()].clone();
        let mut member = Member { agent: new_agent(name, &known), known };
        member.step(agent::Event::Linked(NodeId(1)), 0);
        member.learn(|_| {}, 0);
        member
    }

    fn learn(&mut self, change: impl FnOnce(&mut Group), ms: u64) -> Vec<agent::Effect> {
        change(&mut self.known);
        self.known.revision = self.known.revision.next();
        self.step(knows(&self.known), ms)
    }

    /// Takes one step. Two witnesses promise what the agent asks for then.
    fn step(&mut self, event: agent::Event, ms: u64) -> Vec<agent::Effect> {
        let mut effects = self.agent.step(event, at(ms));
        let reported = reports(&effects).next().map(|report| report.seq);
        if let Some(seq) = reported {
            effects.extend(promise(&mut self.agent, 1, seq, at(ms)));
        }
        effects
    }

    fn wait(&mut self, from: u64, to: u64) -> Vec<agent::Effect> {
        (from..to).step_by(50).flat_map(|ms| self.step(agent::Event::Wake, ms)).collect()
    }
}

fn paused(known: &mut Group) {
    known.paused = Some(Pause { begun: known.revision, lasts: None, at_unix_ms: 0 });
}

#[test]
fn a_pause_ends_when_its_time_is_over_whichever_node_leads() {
    let hour = Duration::from_secs(3_600);
    let mut state = begun();
    state.apply(&pause(None)).expect("a group that runs");
    let first = state.groups[&group()].revision;
    state.apply(&pause(Some(hour))).expect("it lasts longer, or less long");
    let second = state.groups[&group()].revision;
    let mut view = View::default();
    // This node did not lead then.
    view.applied(&state.groups[&group()], Time::ZERO);
    for (now, ends) in [(at(3_599_999), false), (at(3_600_000), true)] {
        view.begin_to_lead(now);
        view.look(&state, now);
        let ended = plan(&state, &view, now, 0).contains(&Action::Propose(resume(Some(second))));
        assert_eq!(ended, ends, "{now:?}");
    }
    assert!(matches!(state.apply(&resume(Some(first))), Err(Rejected::Stale { .. })), "an old plan");
    assert!(matches!(state.apply(&resume(Some(second))), Ok(Applied::Group(..))));
    assert_eq!(state.apply(&resume(None)), Ok(Applied::Unchanged));
}

#[test]
fn a_witness_votes_in_a_pause_only_for_the_successor_that_the_primary_names() {
    let mut state = begun();
    state.apply(&pause(None)).expect("a group that runs");
    let (mut witness, start) = of_age(&state);
    // b reports, and a is silent.
    let votes = |witness: &mut Witness, from: u64, to: u64| {
        (from..to).step_by(50).find(|ms| {
            let said = Event::Report(Box::new(report("b", 2 + ms)));
            voted(&witness.step(said, start + Duration::from_millis(*ms))).is_some()
        })
    };
    assert_eq!(votes(&mut witness, 0, 10_000), None);

    let (to, reason) = (Some(instance("b")), Reason::Switchover);
    let release =
        Release { group: group(), instance: instance("a"), epoch: Epoch(1), to, reason, symptom: None };
    let later = start + Duration::from_secs(10);
    let followed = voted(&witness.clone().step(Event::Release(release), later));
    assert_eq!(followed, Some((Epoch(2), instance("b"))), "a switchover that had begun");

    state.apply(&resume(None)).expect("it is paused");
    witness.step(Event::Applied(Box::new(state.groups[&group()].clone())), later);
    let suspicion = Terms::default().suspicion.as_millis() as u64;
    assert_eq!(votes(&mut witness, 10_000, 20_000), Some(10_000 + suspicion), "from then on silence counts");
}

#[test]
fn the_leader_names_only_the_primary_again_in_a_pause() {
    for (silent, named) in [("a", None), ("c", Some("a"))] {
        let mut state = begun();
        state.apply(&pause(None)).expect("a group that runs");
        let known = &state.groups[&group()];
        let late = Time::ZERO + known.terms.suspicion * 4;
        let mut view = View::default();
        view.look(&state, Time::ZERO);
        for witness in [1, 2] {
            view.standing(&standing(known, witness, 2, "a"), late);
        }
        for name in ["a", "b", "c"].into_iter().filter(|name| *name != silent) {
            let claims = (name == "a").then_some(Epoch(1));
            view.report(&Report { claims, ..report(name, 1) }, late);
        }
        let asked = plan(&state, &view, late, 0).into_iter().find_map(|action| match action {
            Action::Solicit(solicit) => Some(solicit.named),
            _ => None,
        });
        assert_eq!(asked, named.map(instance), "{silent} is silent");
    }
}

#[test]
fn a_primary_that_dies_in_a_pause_is_started_when_the_pause_ends() {
    let mut a = Member::new("a");
    let promotion = starts(&a.step(agent::Event::Observed(standby()), 0)).expect("it is the first primary");
    assert!(opens(&a.step(agent::Event::Observed(primary()), 0)));
    a.step(agent::Event::Done(promotion, Ok(())), 0);
    a.learn(paused, 0);
    let mut effects = a.step(agent::Event::Exited, 0);
    assert!(effects.contains(&agent::Effect::Close), "{effects:?}");
    effects.extend(a.wait(50, 200_000));
    assert_eq!((released(&effects), starts(&effects)), (None, None));
    let mut effects = a.learn(|known| known.paused = None, 200_000);
    effects.extend(a.wait(200_050, 201_000));
    assert_eq!((released(&effects), starts(&effects)), (None, Some(Task::StartPrimary)));
}

#[test]
fn a_postgres_without_a_working_gate_is_stopped_even_in_a_pause() {
    let mut a = Member::new("a");
    a.learn(paused, 0);
    let bare = Observation { gate_armed: false, ..primary() };
    assert_eq!(starts(&a.step(agent::Event::Observed(bare), 0)), Some(Task::StopImmediately));
}

#[test]
fn a_paused_group_refuses_planned_changes() {
    let mut state = begun();
    state.apply(&stay_stopped("c", true)).expect("c is a standby");
    state.apply(&pause(None)).expect("a group that runs");
    let wish = wish_for(None);
    let known = &state.groups[&group()];
    let refused = check(known, &Default::default(), wish, |_| None, Time::ZERO);
    assert_eq!(refused, Err(Refused::Rejected(Rejected::Paused(group()))));
    for command in [stay_stopped("b", true), stay_stopped("c", false)] {
        assert_eq!(state.clone().apply(&command), Err(Rejected::Paused(group())), "{command:?}");
    }
    assert_eq!(state.apply(&stay_stopped("c", true)), Ok(Applied::Unchanged));
}

#[test]
fn a_pause_is_the_reason_why_an_heir_cannot_take_over_and_it_stays_the_heir() {
    let mut state = begun();
    let view = view_since(&state, Time::ZERO, &["a", "b", "c"].map(|name| report(name, 1)));
    let seen = view.group(&group());
    let look = |state: &State| {
        let known = &state.groups[&group()];
        (why_not(known, seen, &instance("b"), NOW), desired(known, seen, NOW))
    };
    let (before, succession) = look(&state);
    assert_eq!(before, None);
    state.apply(&pause(None)).expect("a group that runs");
    let why = "group g is paused, and nothing changes before `regent resume g`".to_owned();
    assert_eq!(look(&state), (Some(why), succession));
}

#[test]
fn an_instance_stays_stopped_until_it_may_start_or_takes_over() {
    let mut state = begun();
    let why = |state: &mut State, name: &str| {
        state.apply(&stay_stopped(name, true)).expect_err("it is needed").to_string()
    };
    assert!(why(&mut state, "a").contains("move the primary first, with `regent switchover g`"));
    set_mode(&mut state, Mode::Sync { count: 2 }).expect("two standbys are there");
    assert!(why(&mut state, "c").contains("sync 2, and c is one of the standbys that it needs"));
    set_mode(&mut state, Mode::Sync { count: 1 }).expect("two standbys are there");
    state.apply(&stay_stopped("c", true)).expect("b is left");
    assert!(why(&mut state, "b").contains("sync 1, and b is one of the standbys that it needs"));

    let known = state.groups[&group()].clone();
    state.apply(&record(majority(&known, 2, "c", 2), None)).expect("it was still in the succession");
    assert!(state.groups[&group()].stopped.is_empty());
}

#[test]
fn a_standby_stops_when_nothing_depends_on_it_and_its_agent_does_not_start_it() {
    let following = Some(upstream("a"));
    let streams = Observation { role: Role::Standby, following, streaming: true, ..Observation::default() };
    let stopped = |known: &mut Group| {
        known.stopped.insert(instance("b"));
    };
    let mut b = Member::new("b");
    b.step(agent::Event::Observed(streams), 0);
    assert_eq!(starts(&b.learn(stopped, 0)), None, "it is still the heir");
    let stop = Task::stop_of_standby();
    assert_eq!(starts(&b.learn(|known| known.succession = names(&["c"]), 0)), Some(stop));

    let mut restarted = Member::new("b");
    let at_rest = Observation { role: Role::Stopped, ..Observation::default() };
    restarted.known = b.known.clone();
    restarted.learn(|_| {}, 0);
    restarted.step(agent::Event::Observed(at_rest), 0);
    assert_eq!(starts(&restarted.wait(50, 60_000)), None);
    let started = starts(&restarted.learn(|known| known.stopped.clear(), 60_000));
    assert!(matches!(started, Some(Task::StartStandby(Some(_)))), "{started:?}");
}
