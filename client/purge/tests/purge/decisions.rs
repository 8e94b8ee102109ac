use regent_purge::decide::changes::Commit;
use regent_purge::decide::outbox::{Limits, Next, Outbox};
use regent_purge::decide::schedule::{Schedule, Snapshot};
use regent_purge::decide::tags::Tags;
use regent_purge::decide::view::{Replay, View};
use std::time::Duration;

const LIMITS: Limits = Limits {
    tags_per_request: 100,
    bytes_per_request: 7000,
    backlog: 200,
    request_cost: ms(200),
    tag_cost: ms(0),
    burst: ms(0),
};

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

fn rows(keys: impl IntoIterator<Item = u64>) -> Tags {
    let mut tags = Tags::default();
    keys.into_iter().for_each(|key| tags.add("products", Some(key.to_string())));
    tags
}

fn schedule() -> Schedule {
    Schedule::new(Tags::of_tables([&"products".to_owned()]), 1, ms(2000))
}

/// When row 7 is purged after its commit, if the primary and two standbys show it after these times.
fn purges(primary: u64, standbys: [u64; 2]) -> Vec<u64> {
    let mut schedule = schedule();
    schedule.due(ms(0));
    schedule.due(ms(2000));
    schedule.commit(&Commit { xid: u32::MAX, lsn: 100, tags: rows([7]) });
    let mut times = Vec::new();
    for time in (0..60_000).step_by(100) {
        let now = ms(10_000 + time);
        let replayed = standbys.map(|lag| (lag.to_string(), if time < lag { 99 } else { 100 }));
        schedule.observe_standbys(replayed.into(), now);
        if schedule.due(now).list() == ["products", "products:7"] {
            times.push(time);
        }
        // The 32-bit IDs have wrapped around since.
        let running = if time < primary { "4294967295" } else { "" };
        schedule.observe_primary(&Snapshot::parse(&format!("4294967290:4294967300:{running}")).unwrap(), now);
    }
    times
}

#[test]
fn a_tag_is_purged_at_once_and_again_after_each_server_shows_the_commit() {
    assert_eq!(purges(0, [100, 500]), [0, 2500], "near repeats are merged");
    assert_eq!(purges(0, [500, 30_000]), [0, 2500, 32_000], "nothing waits for a standby that is cut off");
    assert_eq!(purges(0, [100, 1900]), [0, 3000, 3900]);
    assert_eq!(purges(9000, [0, 0]), [0, 2000, 11_000], "the commit waits for a synchronous standby");
}

#[test]
fn a_standby_with_a_long_constant_lag_still_gets_its_purges() {
    const LAG: u64 = 1000;
    let mut schedule = schedule();
    let mut last_purge = 0;
    for tick in 1..1400 {
        schedule.commit(&Commit { xid: 5, lsn: tick, tags: rows([tick]) });
        schedule.observe_standbys([("b".to_owned(), tick.saturating_sub(LAG))].into(), ms(tick * 100));
        if schedule.due(ms(tick * 100)).list().contains(&"products:300".to_owned()) {
            last_purge = tick;
        }
        schedule.observe_primary(&Snapshot::parse("9:9:").unwrap(), ms(tick * 100));
    }
    assert!((320 + LAG..330 + LAG).contains(&last_purge), "{last_purge}");
}

#[test]
fn a_standby_that_goes_back_causes_a_full_purge_once_it_has_caught_up() {
    let mut schedule = schedule();
    let purges = [(0, 1), (2000, 1), (3000, 0), (9000, 1), (11_000, 1), (20_000, 1)].map(|(time, lsn)| {
        schedule.observe_standbys([("b".to_owned(), lsn)].into(), ms(time));
        !schedule.due(ms(time)).is_empty()
    });
    assert_eq!(purges, [true, true, false, false, true, false]);
}

#[test]
fn older_news_and_other_timelines_do_not_count() {
    let mut view = View::default();
    for (epoch, lsn, heard) in [(5, 70, 2), (5, 60, 1), (4, 90, 3)] {
        let standbys = [("b".to_owned(), Replay { timeline: 5, lsn, heard: ms(heard) })].into();
        view.update(View { epoch, standbys, ..View::default() });
    }
    assert_eq!([view.replayed_on(5)["b"], view.replayed_on(6)["b"]], [70, 0]);
}

#[test]
fn an_outbox_keeps_to_its_limits_and_widens_a_backlog() {
    let mut outbox = Outbox::default();
    let tags = rows(0..150).list();
    outbox.add(&rows(0..150), ms(0));
    assert_eq!(outbox.next(&LIMITS, ms(0)), Next::Send(tags[..100].to_vec()));
    outbox.confirm(100, &LIMITS);
    assert_eq!(outbox.next(&LIMITS, ms(50)), Next::Wait(ms(150)));
    assert_eq!(outbox.next(&LIMITS, ms(200)), Next::Send(tags[100..].to_vec()));

    outbox.fail(Some(ms(7000)), ms(200));
    outbox.add(&rows(0..500), ms(300));
    assert_eq!((outbox.next(&LIMITS, ms(7000)), outbox.age(ms(7000))), (Next::Wait(ms(200)), ms(7000)));
    assert_eq!(outbox.next(&LIMITS, ms(7200)), Next::Send(tags[100..].to_vec()));
    outbox.confirm(51, &LIMITS);
    assert_eq!(outbox.next(&LIMITS, ms(7400)), Next::Send(vec!["products".into(), "products:*".into()]));
    outbox.confirm(2, &LIMITS);
    assert_eq!((outbox.next(&LIMITS, ms(7400)), outbox.age(ms(7400))), (Next::Idle, ms(0)));
}

#[test]
fn a_spent_quota_of_tags_widens_purges_instead_of_delaying_them() {
    let limits = Limits { request_cost: ms(0), tag_cost: ms(36), burst: ms(60_000), ..LIMITS };
    let mut outbox = Outbox::default();
    let mut sent = 0;
    for tick in 0..3000 {
        let now = ms(tick * 100);
        outbox.add(&rows(tick * 5..tick * 5 + 5), now);
        if let Next::Send(tags) = outbox.next(&limits, now) {
            sent += tags.len();
            outbox.confirm(tags.len(), &limits);
        }
        assert!(outbox.age(now) <= ms(1000), "at tick {tick}");
    }
    assert!(sent <= 361_000 / 36, "{sent}");
}

#[test]
fn old_tags_for_a_standby_that_is_down_are_widened() {
    let mut schedule = Schedule::new(Tags::default(), 0, ms(2000));
    schedule.observe_standbys([("b".to_owned(), 0)].into(), ms(0));
    let tags = rows(0..1900);
    for lsn in 1..60 {
        schedule.change(&tags, lsn);
        schedule.due(ms(0));
    }
    let replayed = schedule.observe_standbys([("b".to_owned(), 1)].into(), ms(5000));
    assert_eq!(replayed.list(), ["products", "products:*"]);
}
