//! When an agent numbers its reports anew, because a witness ignores them.

use super::{group, report};
use regent_core::agent::{Event, REPORT_INTERVAL, Unanswered};
use regent_core::ids::{Epoch, Lsn, NodeId, Seq};
use regent_core::message::{ToAgent, ToWitness};
use std::time::Duration;

const OWN: u64 = 7;
const NODE: NodeId = NodeId(1);

/// A message by which the node shows that it knows the group.
fn known(node: NodeId) -> Event {
    Event::Heard(node, ToAgent::Decline { group: group(), up_to: Epoch(0) })
}

fn answer(incarnation: u64) -> Event {
    let seq = Seq { incarnation, number: 1 };
    let (refused, promoted, ahead) = (None, Epoch(0), Lsn(0));
    Event::Heard(
        NODE,
        ToAgent::Heard { group: group(), seq, refused, promoted, ahead, is_primary_late: false },
    )
}

/// Reports to the same node for that long.
fn report_for(span: Duration, unanswered: &mut Unanswered) {
    let message = ToWitness::Report(Box::new(report("a", 1)));
    for _ in 0..span.as_millis() / REPORT_INTERVAL.as_millis() {
        unanswered.sent(NODE, &message);
    }
}

/// An agent after these events, and then reports for that many milliseconds.
fn after(events: &[Event], ms: u64) -> Unanswered {
    let mut unanswered = Unanswered::default();
    events.iter().for_each(|event| unanswered.follow(event, OWN));
    report_for(Duration::from_millis(ms), &mut unanswered);
    unanswered
}

#[test]
fn a_witness_that_knows_the_group_and_answers_no_report_for_5_s_ignores_the_agent() {
    let other = known(NodeId(2));
    for (events, ms, ignored, why) in [
        (vec![known(NODE)], 5_000, true, "it knows the group, and does not answer"),
        (vec![known(NODE)], 4_950, false, "it may still answer"),
        (vec![known(NODE), answer(OWN - 1)], 5_000, true, "that was an answer to an earlier agent"),
        (vec![known(NODE), other], 5_000, true, "another node answers for itself only"),
        (vec![Event::Linked(NODE)], 5_000, false, "the node may not have the group yet"),
        (vec![known(NODE), Event::Unlinked(NODE)], 5_000, false, "the stream is gone"),
    ] {
        assert_eq!(after(&events, ms).raise(false).is_some(), ignored, "{why}");
    }
}

#[test]
fn an_answer_counts_for_the_reports_before_it() {
    let mut unanswered = after(&[known(NODE)], 4_950);
    unanswered.follow(&answer(OWN), OWN);
    report_for(REPORT_INTERVAL, &mut unanswered);
    assert_eq!(unanswered.raise(false), None);
}

/// Promises that answer reports of before the raise count no more, and a lease rests on them.
#[test]
fn an_agent_that_holds_a_lease_keeps_its_numbers() {
    let mut unanswered = after(&[known(NODE)], 5_000);
    assert_eq!(unanswered.raise(true), None);
    assert!(unanswered.raise(false).is_some(), "the lease is over");
}

#[test]
fn a_raise_is_given_time_and_gets_ahead_of_every_wall_clock() {
    let mut unanswered = after(&[known(NODE)], 5_000);
    let by = unanswered.raise(false).expect("it is ignored");
    assert_eq!(unanswered.raise(false), None);
    let year_2100_unix_ms = 4_102_444_800_000;
    assert!(by > year_2100_unix_ms, "{by}");
}
