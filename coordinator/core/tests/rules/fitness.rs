//! An heir has proved that it can take over: what speaks against a standby, and which one is the heir then.

use super::locked_out::restarted;
use super::*;
use regent_core::agent::{Durable, Effect};
use regent_core::fitness::{Doubt, Fitness, Obstacle, Trouble, doubts, fitness_for_vote};
use regent_core::log::state::Pause;
use regent_core::planned::switchover;
use regent_core::postgres::access::{Access, Rule};
use regent_core::postgres::archive::Archive;

const LOW: Capacity = Capacity([100, 8, 16, 0, 64]);
const HIGH: Capacity = Capacity([300, 8, 16, 0, 64]);

fn rule(line: &str) -> Rule {
    let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
    let [kind, database, user, address, method] = words.try_into().expect("five words");
    Rule { kind, database, user, address: address.into(), method }
}

fn access(clients: &[&str], standbys: bool) -> Option<Access> {
    Some(Access { clients: clients.iter().map(|line| rule(line)).collect(), standbys, ..Access::default() })
}

/// A setup like that of every other instance.
pub fn usual() -> Setup {
    let access = access(&["host all all 10.0.0.0/8 scram-sha-256"], true);
    Setup { capacity: LOW, next_capacity: LOW, access, archive_parameters: [1; 4], ..Setup::default() }
}

/// All instances report. a is the primary.
pub fn view(state: &State, setups: [Setup; 3]) -> View {
    let [a, b, c] = setups.map(Some);
    view_since(state, Time::ZERO, &[said("a", a), said("b", b), said("c", c)])
}

pub fn said(name: &str, setup: Option<Setup>) -> Report {
    Report { setup: setup.map(Box::new), ..report_of(name) }
}

pub fn order(state: &State, view: &View) -> Vec<String> {
    let (names, _) = desired(&state.groups[&group()], view.group(&group()), NOW).expect("no offer is needed");
    names.iter().map(ToString::to_string).collect()
}

/// The text of each doubt, whether the standby comes last for it, and whether a switchover to it is refused.
#[test]
fn what_speaks_against_a_standby_is_named_and_the_best_one_stays_the_heir() {
    let state = begun();
    let known = &state.groups[&group()];
    let held_up = |secs| Replay::HeldUp { by: Some(77), lasts: Duration::from_secs(secs) };
    let app = ["host shop app 10.1.0.0/16 md5", "host all all 10.0.0.0/8 scram-sha-256"];
    for (primary, standby, doubt, last) in [
        (usual(), usual(), None, false),
        (usual(), Setup { replay: Replay::Paused, ..usual() }, Some("its replay is paused"), true),
        (usual(), Setup { replay: held_up(2), ..usual() }, None, false),
        (
            usual(),
            Setup { replay: held_up(42), ..usual() },
            Some("the session of process 77 has held up the replay for 42 s, and a promotion would end it"),
            false,
        ),
        (usual(), Setup { access: access(&[], true), ..usual() }, Some("lets no client in"), true),
        (
            usual(),
            Setup { access: access(&app, false), ..usual() },
            Some("lets no other instance in, so none could be its standby"),
            true,
        ),
        (
            Setup { access: access(&app, true), ..usual() },
            usual(),
            Some("keeps out clients that a lets in: `host shop app 10.1.0.0/16 md5`"),
            true,
        ),
        (usual(), Setup { access: None, ..usual() }, None, false),
        (
            usual(),
            Setup { archive_parameters: [1, 7, 0, 7], ..usual() },
            Some("it has other values than a for archive_command, restore_command"),
            false,
        ),
    ] {
        let seen = view(&state, [primary.clone(), standby, primary]);
        let found = doubts(known, seen.group(&group()), &instance("b"));
        let texts: Vec<String> = found.iter().map(ToString::to_string).collect();
        assert_eq!(texts.len(), usize::from(doubt.is_some()), "{texts:?}");
        assert!(texts.iter().all(|text| doubt.is_some_and(|doubt| text.contains(doubt))), "{texts:?}");
        assert_eq!(found.iter().any(Doubt::weighs), last, "{texts:?}");
        assert_eq!(order(&state, &seen), if last { ["c", "b"] } else { ["b", "c"] }, "{texts:?}");
        assert_eq!(why_not(known, seen.group(&group()), &instance("b"), NOW), None, "it may take over");
        let to = instance("b");
        let wish = wish_for(Some(&to));
        let planned = switchover::check(known, seen.group(&group()), wish, |_| None, NOW);
        assert_eq!(planned.err().map(|why| why.to_string().contains(&texts.concat())), last.then_some(true));
    }
}

/// What is known of b, and for each purpose why it may not be chosen. `-` stands for no reason, and `last` for a place
/// behind the others. The columns: the succession, a confirmation, a failover, a planned change, and the status.
#[test]
fn a_reason_counts_for_its_purposes_alone() {
    let (state, away) = (begun(), BTreeSet::from([region("b")]));
    let none = BTreeSet::new();
    let well = || said("b", Some(usual()));
    let flushed = |lsn: u64| Position { flushed: Lsn(lsn), ..well().position };
    let stream = "it does not stream";
    let stopped = "it stays stopped until `regent instance start g b`";
    let drained = "it is in region b, which is drained; `regent undrain b` ends that";
    let paused = "group g is paused";
    let resume = "its replay is paused; `SELECT pg_wal_replay_resume()` ends that";
    let replays = "it has 20000000 bytes to replay, and at most 16777216 are allowed";
    let outside = "it is not a failover candidate yet; try again in a moment";
    let member = |_: &mut Group| {};
    let leave = |known: &mut Group| known.succession = vec![instance("c")];
    type Change = fn(&mut Group);
    let sync: Change = |known| {
        known.succession = vec![instance("c")];
        known.terms.mode = Mode::Sync { count: 1 };
    };
    let stop: Change = |known| {
        known.stopped.insert(instance("b"));
    };
    let stop_outside: Change = |known| {
        known.succession = vec![instance("c")];
        known.stopped.insert(instance("b"));
    };
    let pause: Change = |known| known.paused = Some(Pause { begun: Revision(1), lasts: None, at_unix_ms: 0 });
    let table: [(Change, &BTreeSet<RegionName>, Report, [&str; 5]); 13] = [
        (member, &none, well(), ["-", "-", "-", "-", "-"]),
        (leave, &none, well(), ["-", "-", "-", outside, "-"]),
        (sync, &none, well(), ["-", "-", "-", "-", "it does not confirm commits"]),
        (member, &away, well(), ["-", "-", "-", drained, "-"]),
        (leave, &away, well(), ["-", "-", "-", drained, drained]),
        (
            sync,
            &away,
            Report { streaming: false, position: flushed(9), ..well() },
            ["-", stream, stream, drained, stream],
        ),
        (stop, &none, well(), ["-", "-", "-", stopped, "-"]),
        (stop_outside, &none, well(), [stopped; 5]),
        (pause, &none, well(), ["-", "-", paused, paused, paused]),
        // The primary has written up to 9.
        (
            member,
            &none,
            Report { streaming: false, position: flushed(9), ..well() },
            ["-", stream, stream, stream, stream],
        ),
        (member, &none, Report { streaming: false, position: flushed(8), ..well() }, [stream; 5]),
        (
            member,
            &none,
            said("b", Some(Setup { replay: Replay::Paused, ..usual() })),
            ["last", "-", "-", resume, "-"],
        ),
        (
            member,
            &none,
            Report { position: Position { received: Lsn(20_000_000), ..flushed(20_000_000) }, ..well() },
            ["-", "-", "-", replays, "-"],
        ),
    ];
    for (change, regions, report, expected) in table {
        let mut known = state.groups[&group()].clone();
        change(&mut known);
        let mut seen = view(&state, [usual(), usual(), usual()]);
        let position = Position { received: Lsn(9), ..said("a", None).position };
        seen.report(&Report { position, ..said("a", None) }, NOW);
        // Earlier reports said that it streams.
        let later = NOW + Duration::from_secs(5);
        seen.report(&Report { position, ..said("a", None) }, later);
        seen.report(&report, later);
        let purposes = [
            Purpose::Succession,
            Purpose::Confirmation,
            Purpose::Failover,
            Purpose::PlannedChange { drained: regions },
            Purpose::Status { drained: regions },
        ];
        for (purpose, expected) in purposes.into_iter().zip(expected) {
            let found = match fitness(&known, seen.group(&group()), &instance("b"), later, purpose) {
                Fitness::Fit => "-".to_owned(),
                Fitness::Later => "later".to_owned(),
                Fitness::Last => "last".to_owned(),
                Fitness::Unfit(obstacle) => obstacle.to_string(),
            };
            assert!(found.starts_with(expected), "{purpose:?}: expected {expected}, got {found}\n{report:?}");
        }
    }
}

/// A witness leaves all else to the leader.
#[test]
fn a_vote_needs_an_heir_that_is_heard_and_ready_and_has_not_declined() {
    let (well, next) = (report("b", 1), Epoch(2));
    let ill = Trouble::from_text("its disk is full");
    for (heard, expected) in [
        (None, Some(Obstacle::Silent)),
        (Some(well.clone()), None),
        (Some(Report { ready: false, ..well.clone() }), Some(Obstacle::NotReady)),
        (Some(Report { declined: Epoch(1), ..well.clone() }), None),
        (Some(Report { declined: next, ..well.clone() }), Some(Obstacle::Declined { up_to: next })),
        (Some(Report { troubles: ill, gate_armed: false, role: Role::Stopped, ..well }), None),
    ] {
        assert_eq!(fitness_for_vote(heard.as_ref(), next).obstacle(), expected, "{heard:?}");
    }
}

/// Every standby keeps clients out, for example after a change of the rules on the primary. One that lets
/// some in is better than none.
#[test]
fn if_all_are_doubtful_the_order_stays_and_none_is_left_out() {
    let state = begun();
    let closed = || Setup { access: access(&[], true), ..usual() };
    assert_eq!(order(&state, &view(&state, [usual(), closed(), closed()])), ["b", "c"]);
}

/// All instances have the same rights, so their order stays.
#[test]
fn a_failing_archive_and_missing_rights_are_named_on_the_primary() {
    let state = begun();
    let grant = vec!["GRANT CONNECT ON DATABASE postgres TO \"r\"".to_owned()];
    let lacks = || Setup { missing_rights: grant.clone(), ..usual() };
    let mut seen = view(&state, [lacks(), lacks(), usual()]);
    let archive = Some(Archive { waiting: 1, fails: true, takes: None });
    seen.report(&Report { archive, ..said("a", None) }, NOW);
    let of = |name: &str| doubts(&state.groups[&group()], seen.group(&group()), &instance(name));
    let on_primary = vec![Doubt::ArchiveFails, Doubt::MissingRights { grant }];
    assert_eq!((of("a"), of("b")), (on_primary, vec![]));
    assert_eq!(order(&state, &seen), ["b", "c"]);
}

/// Agents of an earlier release report no setup. An agent that is replaced by such a one takes its word back.
#[test]
fn what_is_not_reported_is_no_doubt() {
    let state = begun();
    let paused = || Setup { replay: Replay::Paused, ..usual() };
    let mut seen = view(&state, [usual(), paused(), usual()]);
    seen.report(&said("b", None), NOW);
    assert_eq!(order(&state, &seen), ["c", "b"], "most reports do not repeat it");
    let seq = Seq { incarnation: 2, number: 1 };
    seen.report(&Report { seq, ..said("b", None) }, NOW);
    assert_eq!(order(&state, &seen), ["b", "c"]);
}

/// A primary must not start with a parameter that its standbys cannot replay with.
#[test]
fn a_parameter_is_raised_on_the_standbys_first() {
    let state = begun();
    let raised = || Setup { next_capacity: HIGH, ..usual() };
    let has = |capacity| Setup { capacity, ..usual() };
    let plan = |view: &View, of: &str| {
        let plan = plan_restart(&state, view, of, NOW);
        plan.map(|plan| plan.wish.change.target().clone()).map_err(|why| why.to_string())
    };
    for (b, c, raise) in [
        (LOW, LOW, "max_connections = 300 on b; max_connections = 300 on c"),
        (HIGH, LOW, "max_connections = 300 on c"),
    ] {
        let refused = plan(&view(&state, [raised(), has(b), has(c)]), "a").expect_err("they are too low");
        assert!(refused.ends_with(&format!("`regent restart`: {raise}")), "{refused}");
    }
    let mut seen = view(&state, [raised(), has(LOW), has(HIGH)]);
    assert_eq!(plan(&seen, "b"), Ok(instance("b")), "the standbys come first");
    // b has restarted, and its agent has not looked at the new server yet.
    seen.report(&Report { role: Role::Stopped, ..said("b", None) }, NOW);
    seen.report(&said("b", None), NOW);
    assert_eq!(plan(&seen, "a"), Ok(instance("a")));
    // The primary may have less than its standbys.
    assert_eq!(plan(&view(&state, [usual(), has(HIGH), has(HIGH)]), "a"), Ok(instance("a")));
}

/// The agent of b, a standby that follows a, and what it does when it sees this. It may be busy with another
/// task.
fn following(replay: Replay, busy: bool) -> (Agent, Vec<Effect>) {
    let mut agent = restarted("b", Durable { followed: Epoch(1), ..Durable::default() });
    let seen = Observation { role: Role::Standby, streaming: true, ..Observation::default() };
    if busy {
        let effects = agent.step(agent::Event::Observed(seen.clone()), Time::ZERO);
        assert!(matches!(starts(&effects), Some(Task::Follow(_))), "{effects:?}");
    }
    let following = Some(upstream("a"));
    let setup = Some(Box::new(Setup { replay, ..usual() }));
    let effects = agent.step(agent::Event::Observed(Observation { following, setup, ..seen }), NOW);
    (agent, effects)
}

/// Only a start with higher parameters helps a standby whose replay has stopped for them. Until then it
/// neither is the heir nor takes over, although it streams.
#[test]
fn a_standby_that_is_stuck_is_restarted_and_no_heir_until_then() {
    let stuck = Replay::Stuck { needs: HIGH };
    for (replay, busy) in
        [(Replay::Runs, false), (Replay::Paused, false), (stuck.clone(), false), (stuck.clone(), true)]
    {
        let stuck = replay == stuck;
        let (mut agent, effects) = following(replay, busy);
        let stop = (stuck && !busy).then(Task::stop_of_standby);
        assert_eq!(starts(&effects), stop, "{effects:?}");
        let reported = reports(&effects).next().expect("a report is due").clone();
        assert_eq!(reported.ready, !stuck);

        let state = begun();
        let mut seen = view(&state, [usual(), usual(), usual()]);
        let position = Position { timeline: 1, ..Position::default() };
        seen.report(&Report { gate_armed: true, position, ..reported }, NOW);
        let why = "its replay has stopped until it is restarted with higher parameters: max_connections is \
                   100, and 300 is needed";
        let known = &state.groups[&group()];
        let expected = stuck.then(|| why.to_owned());
        assert_eq!(why_not(known, seen.group(&group()), &instance("b"), NOW), expected);
        assert_eq!(order(&state, &seen).contains(&"b".to_owned()), !stuck);

        agent.step(decided(known, 2, "b", 2), NOW);
        assert_eq!(agent.durable().acted, Epoch(if stuck { 0 } else { 2 }));
    }
}

/// Most reports leave the setup out, but none that comes after a change.
#[test]
fn a_setup_is_reported_when_it_changes_and_once_a_second() {
    let (mut agent, effects) = following(Replay::Runs, false);
    let told = |effects: &[Effect]| Vec::from_iter(reports(effects).map(|report| report.setup.is_some()));
    assert_eq!(told(&effects), [true]);
    let later = (1..=40).map(|number| {
        let now = NOW + agent::REPORT_INTERVAL * number;
        told(&agent.step(agent::Event::Wake, now)).into_iter().filter(|told| *told).count()
    });
    assert_eq!(later.sum::<usize>(), 2);
}

/// Plays a script of `tests/scripts` whose transcript does not matter.
fn play(script: &str) {
    begun(); // selects the mutant
    let (transcript, broken) = regent_world::play(script);
    assert!(broken.is_empty(), "{broken:?}\n{transcript}");
}

#[test]
fn the_only_standby_is_stuck_when_the_primary_is_lost_and_takes_over() {
    for between in ["", "> run 350ms\n"] {
        play(&format!(
            "> nodes wa wb wc\n> group g A B\n> settle\n> kill region a\n{between}> replay of B is stuck\n\
             > run 4000ms\n> expect one primary\n"
        ));
    }
}

#[test]
fn a_paused_standby_takes_over_only_if_there_is_no_other() {
    for (paused, heir) in [(&["B"][..], "C"), (&["C"], "B"), (&["B", "C"], "C")] {
        let pause: String = paused.iter().map(|name| format!("> replay of {name} is paused\n")).collect();
        play(&format!(
            "> nodes wa wb wc\n> group g A B C\n> settle\n{pause}> run 2000ms\n> kill region a\n\
             > run 2000ms\n> expect primary {heir} in 2\n"
        ));
    }
}

#[test]
fn a_stream_between_two_reports_keeps_an_heir_through_a_short_interruption() {
    let state = begun();
    let mut ahead = report_of("a");
    ahead.position.received = Lsn(100);
    let interrupted = Report { streaming: false, ..report_of("b") };
    for (followed, expected) in [(Epoch(0), names(&["b"])), (Epoch(1), names(&[]))] {
        let reports = [ahead.clone(), Report { followed, ..interrupted.clone() }, interrupted.clone()];
        let view = view_since(&state, Time::ZERO, &reports);
        assert_eq!(desired(&state.groups[&group()], view.group(&group()), NOW), Some((expected, None)));
    }
}
