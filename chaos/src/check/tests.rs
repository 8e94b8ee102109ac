//! Judges a correct record of a lost region, and the same record with each kind of damage.

use regent_core::log::replication::Mode;
use regent_world::history::linearizable_assignment::Operation;

use super::testing::{EAST, MS, S, good};
use super::*;
use crate::flushes::Slow;
use crate::history::Outcome as WriteOutcome;
use crate::invariants::testing::{vote, write};
use crate::timeline::Event;

/// The theorems that a damaged record breaks.
fn broken(damage: impl FnOnce(&mut Record)) -> Vec<&'static str> {
    let mut record = good();
    damage(&mut record);
    let verdict = judge(&record);
    let broken: Vec<_> = verdict.findings.iter().filter(|finding| !finding.holds()).collect();
    assert_eq!(verdict.outcome == Outcome::Broken, !broken.is_empty(), "{verdict:?}");
    broken.into_iter().map(|finding| finding.theorem).collect()
}

#[test]
fn a_region_that_is_lost_as_it_should_holds() {
    let verdict = judge(&good());
    assert_eq!(verdict.outcome, Outcome::Holds, "{verdict:?}");
    assert_eq!(verdict.gap_ms, 521.0);
    assert_eq!(verdict.acknowledged, 321);
}

#[test]
fn each_theorem_fails_for_a_record_that_breaks_it() {
    let late = broken(|record| record.writes.push(write(2000, 0, 1, 12 * S, 13 * S)));
    assert!(late.contains(&"S1 one writable primary"), "{late:?}");
    let s2 = broken(|record| record.events.push(vote(10_450 * MS, 2, 2, EAST)));
    assert_eq!(s2, ["S2 epochs"]);
    let s3 = broken(|record| drop(record.events.remove(1)));
    assert_eq!(s3, ["S3 promoted only after votes"]);
    let s3 = broken(|record| {
        record.events[0].promised.as_mut().unwrap().until_ns = 10_401 * MS;
    });
    assert_eq!(s3, ["S3 promoted only after votes"]);
    let s3 = broken(|record| {
        record.events.retain(|event| !matches!(event.event.as_str(), "promoted" | "gate_open"))
    });
    assert_eq!(s3, ["S3 promoted only after votes"]);
    let rows = broken(|record| record.end.tails.clear());
    assert_eq!(rows, ["S4/S5 every row accounted for"]);
    let ghost = broken(|record| {
        record.end.rows.as_mut().unwrap().0.insert(5000);
    });
    assert_eq!(ghost, ["S4/S5 every row accounted for"]);
    let late = broken(|record| {
        record.end.rows.as_mut().unwrap().0.insert(5000);
        record.end.unanswered.0.insert(5000);
    });
    assert_eq!(late, [""; 0], "of an earlier run, and never answered");
    let gone = broken(|record| record.end.before.0 = [0].into());
    assert_eq!(gone, ["S4/S5 every row accounted for"]);
    let sync = broken(|record| record.run.mode = Mode::Sync { count: 1 });
    assert_eq!(sync, ["S4/S5 lost within the mode's bound"]);
    let old = broken(|record| {
        record.run.mode = Mode::Bounded { rpo: Duration::from_millis(100), count: 1 };
        record.writes.push(write(998, 0, 1, 9_000 * MS, 9_010 * MS));
        record.end.tails[0].commits.insert(998 + 700, 99_800);
    });
    assert_eq!(old, ["S4/S5 lost within the mode's bound"]);
    let stale = broken(|record| {
        let answer = record.reads.iter().find_map(|read| match read {
            Operation::Read { answer, .. } => Some(answer.clone()),
            _ => None,
        });
        record.reads.push(Operation::Read { begun: 13 * S, at: 14 * S, answer: answer.unwrap() });
    });
    assert_eq!(stale, ["S6/S7 watches and reads"]);
    let silent = broken(|record| drop(record.watched[0].pop()));
    assert_eq!(silent, ["S6/S7 watches and reads"]);
    let never = broken(|record| record.end.whole_ns = None);
    assert_eq!(never, ["heals"]);
    let needless = broken(|record| record.run.promotions = [0, 0]);
    assert_eq!(needless, ["promotions"]);
    let missing = broken(|record| record.run.promotions = [2, 2]);
    assert_eq!(missing, ["promotions"]);
    let silent = broken(|record| record.run.gap_within_ms = Some(520));
    assert_eq!(silent, ["write gap"]);
}

#[test]
fn a_verdict_names_the_raft_leader_at_the_fault_and_not_a_later_one() {
    let mut record = good();
    assert_eq!(judge(&record).leader.as_deref(), Some("us-east"), "since the start");
    let leads = |t_ns: u64, region: &str| {
        let (event, region) = ("leader".to_owned(), region.to_owned());
        Event { t_ns, event, region, ..Event::default() }
    };
    record.events.extend([leads(9_500 * MS, "eu-west"), leads(10_300 * MS, "us-west")]);
    assert_eq!(leader(&record).as_deref(), Some("eu-west"));
}

#[test]
fn a_slow_machine_does_not_excuse_a_primary_that_stepped_down() {
    for (reason, outcome) in [(Reason::Silent, Outcome::Safe), (Reason::PostgresDied, Outcome::Broken)] {
        let mut record = good();
        record.run.promotions = [0, 0];
        record.end.slow_flushes = vec![Slow { from_ns: 10 * S, to_ns: 11 * S }];
        record.end.log.last_mut().unwrap().reason = reason;
        assert_eq!(judge(&record).outcome, outcome, "{reason}");
    }
}

#[test]
fn a_silence_that_nothing_ended_counts_to_the_end() {
    let mut record = good();
    record.end.served_ns = None;
    let last = record.writes.iter().filter_map(|write| Some(write.receipt()?.at_ns)).max().unwrap();
    assert_eq!(gap(&record), Some((last, record.end.ended_ns)));
}

#[test]
fn a_slow_machine_excuses_only_delays_and_idle_clients_make_a_run_invalid() {
    let outcome = |damage: fn(&mut Record)| {
        let mut record = good();
        damage(&mut record);
        judge(&record).outcome
    };
    let late: fn(&mut Record) = |record| record.end.lateness.as_mut().unwrap().p999_ms = 2.1;
    assert_eq!(outcome(late), Outcome::Holds, "in time all the same");
    let unlike = |record: &mut Record| record.end.lateness.as_mut().unwrap().p999_ms = 50.1;
    assert_eq!(outcome(unlike), Outcome::Invalid, "over other links");
    let flushed =
        |from_ns, to_ns| move |record: &mut Record| record.end.slow_flushes = vec![Slow { from_ns, to_ns }];
    // The write gap is from 9.99 to 10.511 s, and the run ends at 20 s.
    for (timed, slow, not_slow) in [
        (
            (|record| record.run.promotions = [0, 0]) as fn(&mut Record),
            flushed(10 * S, 11 * S),
            flushed(12 * S, 13 * S),
        ),
        (
            |record| record.run.gap_within_ms = Some(520),
            flushed(10_500 * MS, 11 * S),
            flushed(10_511 * MS, 11 * S),
        ),
        (|record| record.run.heals_within_ms = 4_500, flushed(15 * S, 16 * S), flushed(19 * S, 20 * S)),
    ] {
        assert_eq!(outcome(timed), Outcome::Broken);
        let with = |excuse: &dyn Fn(&mut Record)| {
            let mut both = good();
            excuse(&mut both);
            timed(&mut both);
            judge(&both).outcome
        };
        assert_eq!(with(&slow), Outcome::Safe);
        assert_eq!(with(&not_slow), Outcome::Broken, "a disk that was slow at another time");
    }
    for always in [
        |record: &mut Record| record.end.tails.clear(),
        |record: &mut Record| record.run.promotions = [2, 2],
        |record: &mut Record| record.end.whole_ns = None,
    ] {
        let mut both = good();
        late(&mut both);
        always(&mut both);
        assert_eq!(judge(&both).outcome, Outcome::Broken);
    }
    let idle = outcome(|record| {
        record.writes.iter_mut().take(250).for_each(|write| {
            write.outcome = WriteOutcome::Unknown("gone".into());
        })
    });
    assert_eq!(idle, Outcome::Invalid);
}

#[test]
fn a_slow_machine_excuses_no_more_than_the_delay_that_it_caused() {
    fn links(record: &mut Record, p999_ms: f64, max_ms: f64) {
        record.end.lateness =
            record.end.lateness.map(|links| wan::LatenessReport { p999_ms, max_ms, ..links });
    }
    fn minute_without_writes(record: &mut Record) {
        record.writes.push(write(2000, 1, 2, 70 * S, 71 * S));
        record.end.rows.as_mut().unwrap().0.insert(2000);
        record.end.served_ns = Some(71 * S);
        record.end.ended_ns = 72 * S;
    }
    type Damage = fn(&mut Record);
    let failures: [Damage; 5] = [
        |record| record.run.gap_within_ms = Some(500),
        |record| record.run.gap_within_ms = Some(200),
        |record| record.run.promotions = [0, 0],
        |record| record.run.heals_within_ms = 1_000,
        minute_without_writes,
    ];
    // Whether the machine explains each failure. The gap of the first two is 521 ms.
    let machines: [(Damage, [bool; 5]); 5] = [
        (|record| links(record, 2.1, 5.0), [true, false, false, false, false]),
        (|record| links(record, 2.1, 400.0), [true, true, true, false, false]),
        (|record| links(record, 60.0, 80.0), [true, true, false, false, false]),
        (
            |record| record.end.slow_flushes = vec![Slow { from_ns: 10 * S, to_ns: 10_101 * MS }],
            [true, false, false, false, false],
        ),
        (
            |record| record.end.busy = vec![Slow { from_ns: 0, to_ns: 72 * S }],
            [true, false, true, false, false],
        ),
    ];
    for (row, (machine, expected)) in machines.into_iter().enumerate() {
        let excused = failures.map(|failure| {
            assert_eq!(broken(failure).len(), 1);
            let mut record = good();
            machine(&mut record);
            failure(&mut record);
            judge(&record).outcome != Outcome::Broken
        });
        assert_eq!(excused, expected, "row {row}");
    }
}
