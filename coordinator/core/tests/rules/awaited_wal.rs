//! How long a promotion waits for the WAL of other standbys.

use super::*;
use regent_core::agent::{AwaitedWal, WalProgress};

/// When the promotion goes on, in ms after the first request. The standby has WAL up to 100, and room up to 200.
/// Each answer has its time, the end of the source's WAL, and a number of bytes.
fn promoted_at(vote: u64, primary_end: u64, answers: &[(u64, u64, u64)]) -> u64 {
    #[cfg(feature = "mutants")]
    switch_off();
    let zero = Time::ZERO;
    let mut progress = WalProgress::default();
    progress.hear_of_primary(primary_end);
    progress.ask(zero);
    let mut awaited = AwaitedWal::since(zero + Duration::from_millis(vote));
    let mut end = 100;
    for ms in 0..5000 {
        let now = zero + Duration::from_millis(ms);
        for &(_, held, length) in answers.iter().filter(|answer| answer.0 == ms) {
            let source = names(&["c"]).remove(0);
            progress.add(&source, held, length > 0, now);
            end += length;
        }
        if ms >= vote && !awaited.goes_on(&progress, 1, end..200, now) {
            return ms;
        }
    }
    panic!("the wait does not end");
}

#[test]
fn the_usual_failover_does_not_wait() {
    assert_eq!(promoted_at(0, 100, &[]), 0, "it has all WAL of the primary");
    assert_eq!(promoted_at(300, 150, &[]), 300, "the source is lost too");
    assert_eq!(promoted_at(300, 150, &[(140, 0, 0)]), 300, "the source has no more");
    assert_eq!(promoted_at(300, 150, &[(140, 110, 10)]), 300, "all has arrived");
    assert_eq!(promoted_at(300, 150, &[(140, 201, 10)]), 300, "the source is beyond the bound");
}

#[test]
fn wal_that_is_arriving_is_awaited_within_limits() {
    assert_eq!(promoted_at(300, 0, &[(140, 200, 10), (420, 200, 30), (560, 200, 60)]), 560);
    assert_eq!(promoted_at(300, 0, &[(140, 120, 10), (420, 190, 10)]), 420, "the target stays");
    assert_eq!(promoted_at(300, 0, &[(140, 120, 10), (420, 120, 0)]), 540, "the source stalls");
    assert_eq!(promoted_at(300, 0, &[200, 500, 800, 1100].map(|ms| (ms, 200, 1))), 1300);
}

#[test]
fn without_a_silence_a_standby_that_is_behind_awaits_the_answers() {
    assert_eq!(promoted_at(0, 150, &[(140, 150, 0), (280, 150, 50)]), 280);
    assert_eq!(promoted_at(0, 150, &[(2, 0, 0)]), 2);
    assert_eq!(promoted_at(0, 150, &[]), 250);
}
