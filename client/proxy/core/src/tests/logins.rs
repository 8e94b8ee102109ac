use crate::Time;
use crate::logins::{BusySessions, EarlyLogins, lacking_size, next_moves, spares};
use std::collections::BTreeMap;

#[test]
fn many_logins_begin_only_at_the_start_of_an_outage() {
    let mut logins = EarlyLogins::default();
    for (ready, now, asked, expected) in
        [(0, 10, 40, 40), (0, 60, 9, 0), (900, 1200, 40, 16), (2000, 2010, 99, 64)]
    {
        let [ready, now] = [ready, now].map(Time::from_millis);
        assert_eq!((0..asked).filter(|_| logins.admit(Some(ready), now)).count(), expected, "{now:?}");
    }
}

#[test]
fn spares_follow_the_busy_sessions_and_share_the_pool() {
    let mut busy = BusySessions::default();
    [100, 2100, 2500, 2900, 3100].into_iter().for_each(|ms| busy.add(Time::from_millis(ms)));
    assert_eq!([3, 4, 5].map(|second| busy.count(Time::from_secs(second))), [3, 1, 0]);
    assert_eq!([150, 49, 1, 0].map(|own| spares(own, 200, 64)), [48, 15, 1, 0]);
    assert_eq!(spares(5, 9, 64), 5);
}

#[test]
fn the_oldest_transaction_logs_in_next() {
    let mut queue = BTreeMap::from([(1, None), (3, Some("young")), (2, Some("old"))]);
    assert!(next_moves(&mut queue, 1).is_empty());
    queue.remove(&1);
    assert_eq!(next_moves(&mut queue, 1), ["old"]);
    queue.insert(0, Some("in doubt"));
    assert_eq!(next_moves(&mut queue, 1), ["in doubt"]);
}

#[test]
fn only_a_distant_pool_needs_a_connection_for_three_busy_sessions() {
    for (busy, round_trip, expected) in [(60, 140, None), (61, 140, Some(21)), (900, 1, None)] {
        assert_eq!(lacking_size(busy, Time::from_millis(round_trip), 20), expected, "{busy}");
    }
}
