//! What a node notes of a change of primary.

use super::*;
use regent_core::explanation::{
    Chronicle, Condition, Explanation, KEPT, News, Phase, Scene, Silence, Symptom, SymptomKind, Testimony,
};
use regent_core::fitness::Trouble;
use regent_core::message::Release;
use regent_core::status::ProblemKind;

const ME: NodeId = NodeId(1);

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn at(after_ms: u64) -> Time {
    Time::ZERO + ms(60_000 + after_ms)
}

fn writable(name: &str, epoch: u64) -> Report {
    Report { role: Role::Primary, claims: Some(Epoch(epoch)), writable: true, ..report(name, 9) }
}

/// Node 1, which has heard the primary last at 0 ms, and b at 390 ms.
struct Chronicler {
    group: Group,
    view: View,
    chronicle: Chronicle,
}

impl Chronicler {
    fn new() -> Chronicler {
        let mut view = View::default();
        view.report(&writable("a", 1), at(0));
        view.report(&report("b", 1), at(390));
        Chronicler { group: begun().groups[&group()].clone(), view, chronicle: Chronicle::default() }
    }

    fn note(&mut self, after_ms: u64, note: impl FnOnce(&mut Chronicle, Scene<'_>)) {
        let (view, now) = (self.view.group(&group()), at(after_ms));
        note(&mut self.chronicle, Scene { me: ME, group: &self.group, view, now, now_unix_ms: 0 });
    }

    fn hear_vote(&mut self, after_ms: u64, witness: u64, epoch: u64, named: &str) {
        let vote = vote(&self.group, witness, epoch, named, epoch);
        self.note(after_ms, |chronicle, scene| chronicle.voted(scene, &vote));
    }

    fn decide(&mut self, after_ms: u64, voters: [u64; 2], epoch: u64, named: &str) {
        let votes = voters.map(|witness| vote(&self.group, witness, epoch, named, epoch));
        let certificate = Certificate::new(votes.into()).expect("two of three");
        self.note(after_ms, |chronicle, scene| chronicle.decided(scene, &certificate));
    }

    fn changes(&self) -> &[Explanation] {
        self.chronicle.explanations(&group())
    }
}

#[test]
fn the_phases_of_a_failover_count_from_the_last_report_of_the_primary() {
    let mut node = Chronicler::new();
    node.hear_vote(400, 1, 2, "b");
    node.hear_vote(410, 1, 2, "b");
    node.decide(470, [1, 2], 2, "b");
    let of_voter = Silence { lasted: ms(405), limit: ms(400) };
    let testimony = Testimony { group: group(), writable: Epoch(1), silence: Some((Epoch(2), of_voter)) };
    node.chronicle.testified(NodeId(2), &testimony, ME, at(480));
    node.chronicle.reported(&Report { writable: false, ..writable("b", 2) }, ME, at(520));
    assert_eq!(node.chronicle.writable(&group()), Epoch(1));
    node.chronicle.reported(&writable("b", 2), ME, at(600));

    let [change] = node.changes() else { panic!("{:?}", node.changes()) };
    assert_eq!((&change.from, &change.to, change.epoch), (&instance("a"), &Some(instance("b")), Epoch(2)));
    let expected = Phase::ALL.into_iter().zip([400, 70, 50, 80].map(ms));
    assert_eq!(change.moments.phases(), Vec::from_iter(expected));
    let silences = change.ballots.iter().map(|ballot| ballot.silence.map(|silence| silence.lasted));
    assert_eq!(Vec::from_iter(silences), [Some(ms(400)), Some(ms(405))]);
    let candidates = change.candidates.iter().map(|candidate| (candidate.place, candidate.condition));
    assert_eq!(Vec::from_iter(candidates), [(Some(1), Condition::Fit), (Some(2), Condition::Silent)]);
    let failed_over = News::FailedOver(change.moments);
    let news = node.chronicle.take_news();
    assert!(news.contains(&failed_over) && news.contains(&News::Writable(group(), Epoch(2))), "{news:?}");
}

#[test]
fn a_release_gives_the_reason_and_what_the_agent_has_measured() {
    let mut node = Chronicler::new();
    let symptom = Some(Symptom { kind: SymptomKind::Unanswered, lasted: ms(2_600), limit: ms(2_000) });
    let reason = Reason::PostgresHung;
    let release =
        Release { group: group(), instance: instance("a"), epoch: Epoch(1), to: None, reason, symptom };
    for after_ms in [100, 120] {
        node.note(after_ms, |chronicle, scene| chronicle.released(scene, &release));
    }
    node.decide(150, [1, 2], 2, "b");
    node.note(160, |chronicle, scene| chronicle.released(scene, &release));
    let [change] = node.changes() else { panic!("{:?}", node.changes()) };
    assert_eq!((change.reason, change.symptom, change.moments.decided), (reason, symptom, Some(ms(50))));
}

#[test]
fn a_vote_is_needless_if_it_is_the_nodes_own_and_the_primary_stays() {
    for (voter, decided, is_needless) in [(1, "a", true), (1, "b", false), (3, "a", false)] {
        let mut node = Chronicler::new();
        node.hear_vote(400, voter, 2, "b");
        node.decide(900, [2, 3], 3, decided);
        let news = node.chronicle.take_news();
        assert_eq!(news.contains(&News::NeedlessVote), is_needless, "node {voter}, then {decided}");
    }
}

#[test]
fn a_vote_that_decided_nothing_long_ago_is_no_part_of_the_next_failure() {
    for (later_ms, ballots) in [(5_000, 2), (5_001, 1)] {
        let mut node = Chronicler::new();
        node.hear_vote(400, 3, 2, "b");
        node.hear_vote(400 + later_ms, 2, 2, "b");
        assert_eq!((node.changes().len(), node.changes()[0].ballots.len()), (1, ballots));
    }
}

#[test]
fn only_the_last_changes_are_kept() {
    let mut node = Chronicler::new();
    for epoch in 2..=11 {
        node.decide(1_000 * epoch, [1, 2], epoch, ["b", "a"][epoch as usize % 2]);
    }
    let epochs: Vec<u64> = node.changes().iter().map(|change| change.epoch.0).collect();
    assert_eq!(epochs, Vec::from_iter(12 - KEPT as u64..=11));
    assert!(node.changes().iter().all(|change| change.to.as_ref() != Some(&change.from)));
    assert_eq!(node.chronicle.take_unstored(9), [group()]);
    node.chronicle.forget(&group());
    assert_eq!((node.chronicle.take_unstored(9), node.changes()), (vec![group()], &[][..]));
}

#[test]
fn throttling_explains_a_silence_if_the_old_primary_reports_it_before_or_soon_after() {
    for (name, after_ms, is_cause) in
        [("a", 0, true), ("a", 900, true), ("b", 900, false), ("a", 60_000, false)]
    {
        let throttled =
            Report { warnings: vec![Trouble::new(ProblemKind::CpuThrottled, "")], ..report(name, 10) };
        let mut node = Chronicler::new();
        if after_ms == 0 {
            node.view.report(&throttled, at(0));
        }
        node.decide(470, [1, 2], 2, "b");
        if after_ms > 0 {
            node.chronicle.reported(&throttled, ME, at(after_ms));
        }
        let expected = is_cause.then_some(Symptom::sudden(SymptomKind::CpuThrottled));
        assert_eq!(node.changes()[0].symptom, expected, "{name} after {after_ms} ms");
    }
}
