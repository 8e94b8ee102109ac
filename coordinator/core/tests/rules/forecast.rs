//! The forecast of a loss: how long the outage is, and whether commits then wait until an instance comes
//! back.

use super::*;
use regent_core::budget::{Standby, first_commit};
use regent_core::leader::forecast::{TooFar, forecast, needs_old_primary, pause, too_far};

/// A node in each region, a to c. The round trips are 60 ms from a to b, 80 ms from a to c, and 140 ms from b
/// to c.
fn hears(witness: u64) -> Standing {
    let hears = match witness {
        1 => vec![(instance("a"), 0), (instance("b"), 60_000), (instance("c"), 80_000)],
        2 => vec![(instance("a"), 60_000), (instance("b"), 300), (instance("c"), 140_000)],
        _ => vec![(instance("a"), 80_000), (instance("b"), 140_000), (instance("c"), 0)],
    };
    let usual = standing(&begun().groups[&group()], witness, 1, "a");
    Standing { named: None, revision: Revision(1), may_name: names(&["b", "c"]), hears, ..usual }
}

fn region_of(id: NodeId) -> Option<RegionName> {
    ["a", "b", "c"].get(id.0 as usize - 1).map(|name| region(name))
}

/// What a node knows that hears all witnesses, and these instances with changed reports.
fn view_of(state: &State, heard: &[&str], change: impl Fn(&mut Report)) -> View {
    let mut view = View::default();
    view.look(state, NOW);
    for name in heard {
        let mut report = report(name, 1);
        change(&mut report);
        view.report(&report, NOW);
    }
    (1..=3).for_each(|witness| view.standing(&hears(witness), NOW));
    view
}

/// The outage in ms, and whether commits then wait. The instances in `heard` report.
fn foretold(mode: Mode, policy: Policy, heard: &[&str]) -> (u128, bool) {
    foretold_by(mode, policy, heard, |_| ())
}

/// The same with changed reports.
fn foretold_by(mode: Mode, policy: Policy, heard: &[&str], change: impl Fn(&mut Report)) -> (u128, bool) {
    let state = begun();
    let mut known = state.groups[&group()].clone();
    (known.terms.mode, known.terms.policy) = (mode, policy);
    let view = view_of(&state, heard, change);
    let found = forecast(&known, view.group(&group()), region_of, Some(region("a")), NOW);
    let found = found.expect("b would take over");
    assert_eq!(found.heir, instance("b"));
    (found.outage.as_millis(), found.waits)
}

#[test]
fn the_forecast_includes_the_wait_for_a_confirming_standby() {
    let all = ["a", "b", "c"];
    let alone = foretold(Mode::Async, Policy::Block, &all);
    // Suspicion, a flush, half a round trip from c, promotion, reconnecting.
    assert_eq!(alone, (400 + 5 + 70 + 70 + 20, false));
    let on_disk = Setup { promotion_io: Duration::from_millis(45), ..Setup::default() };
    let slower = foretold_by(Mode::Async, Policy::Block, &all, |report| {
        report.setup = Some(Box::new(on_disk.clone()))
    });
    assert_eq!(slower, (alone.0 + 45, false));
    let sync = Mode::Sync { count: 1 };
    let confirmed = alone.0 + Duration::from_millis(12 * 140).as_millis();
    let table = [
        (sync, Policy::Block, &all[..], (confirmed, false)),
        (sync, Policy::Degrade, &all[..], alone),
        // c is not heard, so that no standby is left to confirm.
        (sync, Policy::Block, &all[..2], (alone.0, true)),
        (sync, Policy::Degrade, &all[..2], alone),
        (Mode::Async, Policy::Block, &all[..2], alone),
    ];
    for (mode, policy, heard, expected) in table {
        assert_eq!(foretold(mode, policy, heard), expected, "{mode} {policy} {heard:?}");
    }
    // With a connection that has a login already.
    let expected = (alone.0 + Duration::from_millis(2 * 140).as_millis(), false);
    assert_eq!(
        foretold_by(sync, Policy::Block, &all, |report| report.connected = vec![instance("b")]),
        expected
    );
    // The WAL file that is being written is sent from its start. For 370 kB, four and a half more round trips
    // were measured.
    for (written, wal_segment, more) in [
        (5 << 24, None, 0),
        ((5 << 24) + 370_000, None, 4),
        ((6 << 24) - 1, None, 10),
        ((6 << 24) - 1, Some(128 << 20), 12),
    ] {
        let expected = (confirmed + more * 140, false);
        let found = foretold_by(sync, Policy::Block, &all, |report| {
            (report.position.flushed, report.position.replayed) = (Lsn(written), Lsn(written));
            report.wal_segment = wal_segment;
        });
        assert_eq!(found, expected, "{written} bytes in files of {wal_segment:?}");
    }
}

/// The agent of c reports in each case. The primary and b go on by 100 bytes a second.
#[test]
fn a_standby_that_could_not_turn_to_the_heir_is_not_counted_on() {
    type Change = fn(&mut Report);
    let state = begun();
    let mut known = state.groups[&group()].clone();
    (known.terms.mode, known.terms.policy) = (Mode::Sync { count: 1 }, Policy::Block);
    let table: [(&str, Change, bool); 6] = [
        ("is well", |_| (), false),
        ("is stopped", |report| report.role = Role::Stopped, true),
        ("has no stream", |report| report.streaming = false, true),
        ("stores nothing", |report| report.position = Position::default(), true),
        ("replays nothing", |report| report.position.replayed = Lsn(0), true),
        (
            "is paused",
            |report| report.setup = Some(Box::new(Setup { replay: Replay::Paused, ..Setup::default() })),
            true,
        ),
    ];
    for (what, change, waits) in table {
        let (mut view, mut now) = (view_of(&state, &[], |_| ()), NOW);
        for second in 1..10 {
            now = NOW + Duration::from_secs(second);
            let end = Lsn(second * 100);
            let position = Position { received: end, flushed: end, replayed: end, ..Position::default() };
            let mut reports = ["a", "b", "c"].map(|name| Report { position, ..report(name, second) });
            (reports[0].role, reports[0].claims, reports[0].leased) = (Role::Primary, Some(Epoch(1)), true);
            reports[2].setup = Some(Box::default());
            change(&mut reports[2]);
            for report in &reports {
                view.report(report, now);
            }
        }
        (1..=3).for_each(|witness| view.standing(&hears(witness), now));
        let seen = view.group(&group());
        let found = forecast(&known, seen, region_of, Some(region("a")), now).expect("b would take over");
        assert_eq!(found.waits, waits, "c {what}");
        assert_eq!(needs_old_primary(&known, seen, &instance("a"), &instance("b"), now), waits, "c {what}");
    }
}

/// Rule 3 of `log/replication.rs`. In `sync 1` no standby follows the heir.
#[test]
fn a_first_commit_waits_for_all_that_follow_or_else_for_the_nearest() {
    let terms = Terms::default().with_mode(Mode::Quorum { count: 1 });
    for (follow, expected) in [([false; 3], 10), ([false, true, false], 20), ([true; 3], 30)] {
        let standbys = [10, 20, 30].into_iter().zip(follow);
        let standbys =
            standbys.map(|(ms, follows)| Standby { confirms_after: Duration::from_millis(ms), follows });
        assert_eq!(
            first_commit(&terms, &standbys.collect::<Vec<_>>()),
            Some(Duration::from_millis(expected))
        );
    }
    assert_eq!(first_commit(&terms, &[]), None);
}

/// Only then it is promoted.
#[test]
fn the_forecast_and_the_pause_include_what_the_heir_has_to_replay() {
    let (state, all) = (begun(), ["a", "b", "c"]);
    for (flushed, replayed, more) in [
        (0, 0, 0),
        (150_000_000, 150_000_000, 0),
        (150_000_000, 125_000_000, 500),
        (150_000_000, 50_000_000, 2_000),
        (150_000_000, 150_000_001, 0),
    ] {
        let change = |report: &mut Report| {
            (report.position.flushed, report.position.replayed) = (Lsn(flushed), Lsn(replayed));
        };
        let (outage, _) = foretold_by(Mode::Async, Policy::Block, &all, change);
        let view = view_of(&state, &all, change);
        let (known, seen) = (&state.groups[&group()], view.group(&group()));
        let held = pause(known, seen, &instance("a"), &instance("b"), region_of, NOW);
        let held = held.expect("the round trips are known").as_millis();
        assert_eq!((outage, held), (565 + more, 235 + more), "{flushed} bytes, {replayed} of them replayed");
    }
}

#[test]
fn the_pause_includes_the_start_of_an_old_primary_that_has_to_confirm() {
    let state = begun();
    let mut synchronous = state.groups[&group()].clone();
    (synchronous.terms.mode, synchronous.terms.policy) = (Mode::Sync { count: 1 }, Policy::Block);
    for (heard, more) in [(&["a", "b", "c"][..], 0), (&["a", "b"], 900)] {
        let [quick, slow] = [100, 1_000].map(|start| {
            let view =
                view_of(&state, heard, |report| report.started_in = Some(Duration::from_millis(start)));
            pause(&synchronous, view.group(&group()), &instance("a"), &instance("b"), region_of, NOW)
                .expect("the round trips are known")
        });
        assert_eq!((slow - quick).as_millis(), more, "{heard:?}");
    }
}

/// After the loss of one region, the loss of another leaves no majority. Then no instance is promoted.
#[test]
fn a_witness_that_is_not_heard_any_more_does_not_vote_in_the_forecast() {
    let state = begun();
    let later = NOW + Duration::from_secs(22);
    // Witness 1 is lost together with a.
    let table: [(&[u64], Option<&str>); 4] =
        [(&[1, 2, 3], Some("b")), (&[2, 3], Some("b")), (&[1, 3], None), (&[1, 2], None)];
    for (heard, heir) in table {
        let mut view = View::default();
        view.look(&state, NOW);
        (1..=3).for_each(|witness| view.standing(&hears(witness), NOW));
        heard.iter().for_each(|witness| view.standing(&hears(*witness), later));
        ["a", "b", "c"].iter().for_each(|name| view.report(&report(name, 1), later));
        let found =
            forecast(&state.groups[&group()], view.group(&group()), region_of, Some(region("a")), later);
        assert_eq!(found.map(|found| found.heir), heir.map(instance), "{heard:?} are heard");
    }
}

#[test]
fn a_majority_that_answers_after_its_promise_is_over_is_said_to_be_too_far() {
    let state = begun();
    let mut known = state.groups[&group()].clone();
    let mut view = View::default();
    view.look(&state, NOW);
    let mut far = |view: &View, ttl_ms: u64, now: Time| {
        known.terms.ttl = Duration::from_millis(ttl_ms);
        let millis = |far: TooFar| (far.round_trip.as_millis() as u64, far.enough.as_millis() as u64);
        too_far(&known, view.group(&group()), &instance("b"), now).map(millis)
    };
    assert_eq!(far(&view, 50, NOW), None, "nothing is known");
    (1..=3).for_each(|witness| view.standing(&hears(witness), NOW));
    // b is beside witness 2, 60 ms from 1, and 140 ms from 3. No majority needs 3 while 1 and 2 are there.
    for (ttl_ms, expected) in [(250, None), (112, None), (110, Some((60, 162))), (60, Some((60, 162)))] {
        assert_eq!(far(&view, ttl_ms, NOW), expected, "ttl {ttl_ms}");
    }
    let later = NOW + Duration::from_secs(1);
    assert_eq!(far(&view, 110, later), None, "no witness is heard");
    [2, 3].into_iter().for_each(|witness| view.standing(&hears(witness), later));
    let [without_1, enough] = [150, 243].map(|ttl_ms| far(&view, ttl_ms, later));
    assert_eq!((without_1, enough), (Some((140, 243)), None));
}
