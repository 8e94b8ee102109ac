//! Judges a good ordinary day, and the same day with damage for each rule.

use super::super::testing::{EAST, MS, S, WEST, good_day};
use super::super::{Outcome, judge as verdict};
use super::*;
use crate::flushes::Slow;
use crate::invariants::testing::{change, event};
use crate::record::{Call, PlannedRecord, ProblemRecord};

fn damaged(damage: impl FnOnce(&mut Record)) -> Record {
    let mut record = good_day();
    damage(&mut record);
    record
}

fn day(record: &mut Record) -> &mut DayRecord {
    record.end.day.as_mut().unwrap()
}

fn broken(record: &Record) -> Vec<&'static str> {
    let findings = verdict(record).findings;
    findings.iter().filter(|finding| !finding.holds()).map(|finding| finding.theorem).collect()
}

/// Nobody writes to the group between these moments.
fn silence(record: &mut Record, caller: Option<Caller>, from_ns: u64, to_ns: u64) {
    let is_silent = |at: u64| (from_ns..to_ns).contains(&at);
    match caller {
        Some(caller) => {
            day(record).calls.retain(|call| call.caller != caller || !is_silent(call.to_ns));
        }
        None => record.writes.retain(|write| !write.receipt().is_some_and(|row| is_silent(row.at_ns))),
    }
}

#[test]
fn a_day_on_which_every_client_is_served_again_holds() {
    let judged = verdict(&good_day());
    assert_eq!(judged.outcome, Outcome::Holds, "{judged:?}");
    assert_eq!(judged.false_alarm, None);
}

#[test]
fn a_change_needs_an_event_or_clients_that_are_not_served() {
    let without_event = |record: &mut Record| day(record).event.event = DayEvent::None;
    assert_eq!(broken(&damaged(without_event)), ["no needless change"]);
    let late = damaged(|record| {
        without_event(record);
        silence(record, Some(Caller::Plain), 8 * S, 12 * S);
        silence(record, Some(Caller::Tls), 8 * S, 12 * S);
        silence(record, Some(Caller::OwnDatabase), 8 * S, 12 * S);
    });
    assert_eq!(broken(&late), [""; 0], "no new connection was served");
    let twice = damaged(|record| {
        record.end.log.push(change(3, EAST));
        record.events.push(event(16 * S, "regent-agent-a", "gate_open", 3, EAST));
        record.events.push(event(16 * S - 1, "regent-agent-b", "gate_closed", 2, WEST));
        record.events.push(crate::invariants::testing::vote(16 * S - 2, 2, 3, EAST));
        record.events.push(crate::invariants::testing::vote(16 * S - 2, 3, 3, EAST));
    });
    assert!(broken(&twice).contains(&"no needless change"), "an event moves it once: {:?}", broken(&twice));
}

#[test]
fn a_client_that_waits_for_longer_than_the_forecast_breaks_it_unless_the_status_has_warned() {
    const RULE: &str = "the forecast comes true";
    let late = |record: &mut Record| silence(record, Some(Caller::Tls), 10 * S, 12 * S);
    assert_eq!(broken(&damaged(late)), [RULE]);
    let never_served = damaged(|record| silence(record, Some(Caller::Tls), 0, 20 * S));
    assert_eq!(broken(&never_served), [""; 0], "it was not served before the loss either");
    for (instance, is_broken) in [(WEST, false), (EAST, true)] {
        let warned = damaged(|record| {
            late(record);
            let instance = Some(instance.to_owned());
            day(record).forecast.problems = vec![ProblemRecord { instance, ..ProblemRecord::default() }];
        });
        assert_eq!(broken(&warned).contains(&RULE), is_broken, "{instance}");
    }
}

fn warn_of_heir(record: &mut Record) {
    let instance = Some(WEST.to_owned());
    day(record).forecast.problems = vec![ProblemRecord { instance, ..ProblemRecord::default() }];
}

#[test]
fn a_client_that_no_new_primary_serves_breaks_the_forecast_after_every_event() {
    const RULE: &str = "the forecast comes true";
    for (event, _) in DayEvent::ALL {
        let mut record = damaged(|record| day(record).event.event = event);
        silence(&mut record, Some(Caller::Tls), 10 * S, 13 * S);
        assert_eq!(broken(&record).contains(&RULE), event == DayEvent::RegionLost, "{event}, served late");
        silence(&mut record, Some(Caller::Tls), 10 * S, 20 * S);
        assert!(broken(&record).contains(&RULE), "{event}");
        warn_of_heir(&mut record);
        assert!(!broken(&record).contains(&RULE), "{event}, with a warning");
    }
}

#[test]
fn a_forecast_that_commits_wait_counts_only_when_the_region_ends() {
    for (event, _) in DayEvent::ALL {
        let mut record = damaged(|record| day(record).event.event = event);
        silence(&mut record, Some(Caller::Tls), 10 * S, 20 * S);
        day(&mut record).forecast.waits = true;
        assert_eq!(broken(&record).contains(&"the forecast comes true"), !event.ends_region(), "{event}");
    }
}

#[test]
fn a_planned_change_is_late_if_it_is_late_for_one_client_unless_the_status_has_warned() {
    let mut record = damaged(|record| {
        day(record).event.event = DayEvent::Switchover;
        day(record).event.planned =
            Some(PlannedRecord { announced_ms: Some(200.0), ..PlannedRecord::default() });
        silence(record, Some(Caller::Tls), 10 * S, 12 * S);
    });
    assert_eq!(broken(&record), ["announced is done"]);
    warn_of_heir(&mut record);
    assert_eq!(broken(&record), [""; 0]);
}

#[test]
fn a_client_waits_from_its_first_call_after_a_row() {
    let call = |from_ms: u64, error: Option<&str>| {
        let error = error.map(str::to_owned);
        Call { caller: Caller::Plain, from_ns: from_ms * MS, to_ns: (from_ms + 50) * MS, error }
    };
    let calls = vec![call(0, None), call(300, Some("no")), call(600, Some("no")), call(900, None)];
    let times = times_of(&DayRecord { calls, ..DayRecord::default() }, Caller::Plain);
    assert_eq!(times, [50 * MS, 300 * MS, 950 * MS]);
}

#[test]
fn a_busy_machine_excuses_a_change_only_if_it_held_up_a_client() {
    let mut record = damaged(|record| {
        day(record).event.event = DayEvent::None;
        record.end.busy = vec![Slow { from_ns: 0, to_ns: 20 * S }];
        record.events.push(event(9_800 * MS, "regent-agent-a", "gate_closed", 1, EAST));
    });
    assert_eq!(verdict(&record).outcome, Outcome::Broken);
    silence(&mut record, Some(Caller::Plain), 9 * S, 9_500 * MS);
    assert_eq!(verdict(&record).outcome, Outcome::Safe);
}

#[test]
fn a_gate_that_opened_again_before_the_event_is_not_the_end_of_its_primary() {
    let record = damaged(|record| {
        record.events.push(event(6 * S, "regent-agent-a", "gate_closed", 1, EAST));
        record.events.push(event(6_100 * MS, "regent-agent-a", "gate_open", 1, EAST));
    });
    assert!(!broken(&record).contains(&"no needless change"));
}

#[test]
fn nothing_acknowledged_is_lost_by_the_promise_of_the_mode() {
    let vanished = damaged(|record| assert!(record.end.rows.as_mut().unwrap().0.remove(&2000)));
    assert!(broken(&vanished).contains(&"S4/S5 every row accounted for"), "{:?}", broken(&vanished));
    let in_sync = damaged(|record| record.run.mode = regent_core::log::replication::Mode::Sync { count: 1 });
    assert_eq!(broken(&in_sync), ["S4/S5 lost within the mode's bound"]);
}

#[test]
fn a_warning_without_need_is_a_false_alarm() {
    let warn = |record: &mut Record| {
        let (instance, text) = (Some(WEST.to_owned()), "it has no TLS".to_owned());
        day(record).forecast.problems = vec![ProblemRecord { instance, text, ..ProblemRecord::default() }];
    };
    assert_eq!(verdict(&damaged(warn)).false_alarm.as_deref(), Some("it has no TLS"));
    let late = damaged(|record| {
        warn(record);
        silence(record, Some(Caller::Tls), 10 * S, 12 * S);
    });
    assert_eq!(verdict(&late).false_alarm, None);
}

#[test]
fn a_false_alarm_needs_an_heir_that_serves_every_earlier_client() {
    // The event begins at 10 s.
    for (case, from_s, to_s, is_false) in [
        ("held up before the event, and then served", 5, 10, true),
        ("held up before the event, and then refused", 5, 20, false),
        ("never served by any primary", 0, 20, true),
    ] {
        let mut record = damaged(warn_of_heir);
        silence(&mut record, Some(Caller::Tls), from_s * S, to_s * S);
        assert_eq!(verdict(&record).false_alarm.is_some(), is_false, "{case}");
    }
}

#[test]
fn a_takeover_after_the_event_shows_no_false_alarm() {
    let mut record = damaged(warn_of_heir);
    let event = &mut day(&mut record).event;
    event.event = DayEvent::AgentRestarted;
    event.from_ns = 4 * S;
    event.to_ns = 8 * S;
    assert_eq!(verdict(&record).false_alarm, None);
}

#[test]
fn another_archive_is_neither_an_excuse_nor_a_false_alarm() {
    let mut record = damaged(warn_of_heir);
    day(&mut record).forecast.problems[0].kind = "other_archive".to_owned();
    assert_eq!(verdict(&record).false_alarm, None);
    silence(&mut record, Some(Caller::Tls), 10 * S, 12 * S);
    assert_eq!(broken(&record), ["the forecast comes true"]);
}

#[test]
fn a_planned_change_keeps_what_was_announced() {
    let refused =
        |has_cause| PlannedRecord { refused: Some("no".to_owned()), has_cause, ..PlannedRecord::default() };
    let done = |announced_ms| PlannedRecord { announced_ms: Some(announced_ms), ..PlannedRecord::default() };
    // No client at all writes between 10 and 10.5 s. The longer silence ends at 12 s.
    for (planned, is_longer, is_broken) in [
        (done(200.0), false, false),
        (done(200.0), true, true),
        (done(1200.0), true, false),
        (refused(true), false, true),
        (refused(true), true, true),
    ] {
        let record = damaged(|record| {
            day(record).event.event = DayEvent::Switchover;
            day(record).event.planned = Some(planned.clone());
            if is_longer {
                for caller in [None, Some(Caller::Plain), Some(Caller::Tls), Some(Caller::OwnDatabase)] {
                    silence(record, caller, 10 * S, 12 * S);
                }
            }
        });
        let is_found = broken(&record).contains(&"announced is done");
        assert_eq!(is_found, is_broken, "{planned:?}, longer {is_longer}: {:?}", broken(&record));
    }
    let moved = damaged(|record| {
        day(record).event.event = DayEvent::Restart;
        day(record).event.planned = Some(refused(true));
        record.end.busy = vec![Slow { from_ns: 0, to_ns: 20 * S }];
    });
    assert_eq!(verdict(&moved).outcome, Outcome::Broken, "a busy machine is no excuse if the primary moved");
    let calm = |has_cause| {
        damaged(|record| {
            let at = [4 * S, 8 * S];
            (day(record).event.from_ns, day(record).event.to_ns) = (at[0], at[1]);
            day(record).event.event = DayEvent::Switchover;
            day(record).event.planned = Some(refused(has_cause));
        })
    };
    assert!(!broken(&calm(true)).contains(&"announced is done"), "refused at once, with a cause");
    assert!(broken(&calm(false)).contains(&"announced is done"), "refused without a cause");
}

#[test]
fn all_instances_come_back_and_nothing_else_is_touched() {
    let never = damaged(|record| record.end.whole_ns = None);
    assert_eq!(broken(&never), ["everything comes back"]);
    let unserved = damaged(|record| record.end.served_ns = None);
    assert_eq!(broken(&unserved), ["everything comes back"]);
    let ended = damaged(|record| silence(record, Some(Caller::Neighbour), 15 * S, 30 * S));
    assert_eq!(broken(&ended), ["nothing else is touched"]);
    let no_way_back = damaged(|record| day(record).no_way_back = Some("it is refused".to_owned()));
    assert_eq!(broken(&no_way_back), ["everything comes back"]);
    let lacking = damaged(|record| day(record).lacking.push("the restore lacks rows".to_owned()));
    assert_eq!(broken(&lacking), ["everything comes back"]);
    let changed = damaged(|record| day(record).neighbour.push("pg_hba.conf has changed".to_owned()));
    assert_eq!(broken(&changed), ["nothing else is touched"]);
    let stopped = |record: &mut Record| silence(record, Some(Caller::Neighbour), 5 * S, 7 * S);
    assert_eq!(broken(&damaged(stopped)), ["nothing else is touched"]);
    for (slow_ms, expected) in [(1500, &[][..]), (500, &["nothing else is touched"])] {
        let slow = damaged(|record| {
            stopped(record);
            record.end.slow_flushes = vec![Slow { from_ns: 5 * S, to_ns: 5 * S + slow_ms * MS }];
        });
        assert_eq!(broken(&slow), expected, "the disk of the machine was slow for {slow_ms} ms");
    }
}
