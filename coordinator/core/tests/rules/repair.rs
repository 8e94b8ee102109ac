//! Reinitialized standbys, restores and major upgrades.

use super::*;
use regent_core::agent::Job;
use regent_core::fitness::in_words;
use regent_core::log::repair::{Database, Outcome, Plan, Progress, Request, Stage, Step};
use regent_core::log::review::{Consent, Difference, Review};
use regent_core::postgres::recovered::{ArchiveEnd, Live, Wal};

const UPGRADE: Plan = Plan::Upgrade { major: 18, is_check: false };

fn restore() -> Plan {
    Plan::Restore { directory: Some("/backup".to_owned()), target_time: None, is_rehearsal: false }
}

fn logged(state: &State) -> Group {
    state.groups[&group()].clone()
}

fn stage(state: &State) -> Stage {
    logged(state).repairs.replacement.expect("one was begun").stage
}

fn apply(state: &mut State, step: Step) -> Result<Applied, Rejected> {
    state.apply(&Command::Repair { group: group(), step, at_unix_ms: 0 })
}

fn replace(state: &mut State, source: &str, plan: Plan) -> Result<Applied, Rejected> {
    apply(state, Step::Request(Request::Replace { source: instance(source), plan }))
}

fn progress(state: &State, name: &str, outcome: Outcome) -> Step {
    let ticket = logged(state).repairs.replacement.expect("one was begun").ticket;
    Step::Progress(Progress { instance: instance(name), ticket, outcome })
}

fn tell(state: &mut State, name: &str, outcome: Outcome) {
    let step = progress(state, name, outcome);
    apply(state, step).expect("progress is never refused");
}

fn with_database() -> State {
    let mut state = begun();
    state.apply(&Command::SetSystem { group: group(), system_id: 7, timeline_base: 0 }).expect("the first");
    state
}

pub fn sealed() -> State {
    let mut state = with_database();
    replace(&mut state, "b", restore()).expect("nothing else is under way");
    tell(&mut state, "b", Outcome::Prepared);
    state
}

fn reopening(state: &State) -> Step {
    Step::Reopen {
        revision: logged(state).revision,
        highest: Epoch(9),
        database: Database { system_id: 7, timeline: 30 },
    }
}

pub fn restored() -> State {
    let mut state = sealed();
    let step = reopening(&state);
    apply(&mut state, step).expect("it is sealed");
    state
}

pub fn upgrading() -> State {
    let mut state = with_database();
    replace(&mut state, "a", UPGRADE).expect("nothing else is under way");
    for name in ["a", "a", "b", "c"] {
        assert_eq!((stage(&state), logged(&state).paused), (Stage::Checking, None));
        tell(&mut state, name, Outcome::Checked);
    }
    assert!(stage(&state) == Stage::Preparing && logged(&state).paused.is_some());
    state
}

fn stopped() -> agent::Event {
    agent::Event::Observed(Observation { role: Role::Stopped, system_id: Some(7), ..Observation::default() })
}

#[test]
fn a_witness_casts_no_vote_in_a_sealed_group() {
    for (state, votes) in [(with_database(), true), (sealed(), false)] {
        let (mut witness, now) = of_age(&state);
        assert_eq!(voted(&witness.step(solicit(2, "b", logged(&state).revision), now)).is_some(), votes);
    }
}

#[test]
fn a_restored_group_begins_above_its_old_epochs_and_timelines() {
    let before = logged(&with_database());
    let mut state = restored();
    let after = logged(&state);
    assert_eq!((after.epoch, after.timeline_of(after.epoch)), (Epoch(10), Some(31)));
    assert_eq!(
        (after.primary.clone(), after.succession.len(), after.history.len()),
        (Some(instance("b")), 0, 2)
    );
    assert!(!after.counts_vote(&vote(&before, 3, 12, "c", 2)));
    assert!(matches!(state.apply(&record(majority(&before, 9, "c", 2), None)), Err(Rejected::Stale { .. })));
    assert!(apply(&mut state, Step::Request(Request::CancelReinit(instance("c")))).is_err());
}

#[test]
fn only_a_finished_replacement_ends_a_seal() {
    let mut state = sealed();
    let late = reopening(&state);
    assert_eq!(replace(&mut state, "b", restore()), Ok(Applied::Unchanged), "the command is run again");
    assert!(apply(&mut state, Step::Request(Request::CancelReplacement)).is_err());
    tell(&mut state, "b", Outcome::Failed("read-only file system".to_owned()));
    assert_eq!(stage(&state), Stage::Installing);

    replace(&mut state, "c", restore()).expect("b may be lost");
    let of_canceled = progress(&state, "c", Outcome::Prepared);
    apply(&mut state, Step::Request(Request::CancelReplacement)).expect("c has not begun to install");
    assert!(logged(&state).repairs.is_sealed && replace(&mut state, "a", UPGRADE).is_err());
    replace(&mut state, "c", restore()).expect("another attempt");
    assert_eq!(apply(&mut state, of_canceled), Ok(Applied::Unchanged));
    tell(&mut state, "c", Outcome::Prepared);
    assert!(apply(&mut state, late).is_err(), "it is about the data of b");
}

#[test]
fn an_upgrade_is_void_once_the_group_may_have_taken_writes() {
    let failover = record(majority(&logged(&with_database()), 2, "b", 2), None);
    for command in [Command::Resume { group: group(), begun: None }, failover] {
        let mut state = upgrading();
        state.apply(&command).expect("as it should be");
        tell(&mut state, "a", Outcome::Prepared);
        assert_eq!(
            (stage(&state), logged(&state).paused, logged(&state).repairs.is_sealed),
            (Stage::Failed, None, false)
        );
    }
    let known = logged(&upgrading());
    let calm = standing(&known, 1, 1, "a");
    let lagging = Standing { revision: Revision(1), ..standing(&known, 2, 1, "a") };
    assert!(!known.is_undisputed(&[calm.clone(), lagging, standing(&known, 3, 2, "b")]));
    assert!(known.is_undisputed(&[calm, standing(&known, 2, 1, "a")]));
}

#[test]
fn an_outdated_instance_copies_once_even_if_its_agent_restarts() {
    let known = logged(&restored());
    let mut agent = agent_in("c", &known);
    let copy = Task::Clone(upstream("b"));
    assert_eq!(starts(&agent.step(stopped(), Time::ZERO)), Some(copy.clone()));
    assert_eq!((agent.restorable(), agent.duty()), (None, None));
    agent.step(done(copy, Ok(())), Time::ZERO);

    let (mut agent, _) = Agent::new(identity("c", &known), Some(agent.durable().clone()), Time::ZERO);
    agent.step(knows(&known), Time::ZERO);
    assert_eq!(starts(&agent.step(stopped(), Time::ZERO)), Some(Task::StartStandby(Some(upstream("b")))));
    assert_eq!(agent.duty().map(|duty| duty.job), Some(Job::ReportCopy));
}

#[test]
fn a_copy_that_began_before_a_restore_does_not_count() {
    let mut agent = agent_in("c", &logged(&with_database()));
    let early =
        starts(&agent.step(agent::Event::Observed(Observation::default()), Time::ZERO)).expect("a copy");
    agent.step(knows(&logged(&restored())), Time::ZERO);
    agent.step(stopped(), Time::ZERO);
    assert_eq!(starts(&agent.step(done(early, Ok(())), Time::ZERO)), Some(Task::Clone(upstream("b"))));
}

#[test]
fn a_source_does_not_follow_the_old_primary_whatever_a_lagging_witness_says() {
    let known = logged(&sealed());
    let mut agent = agent_in("b", &known);
    assert_eq!(starts(&agent.step(stopped(), Time::ZERO)), None);
    assert_eq!(agent.duty().map(|duty| duty.job), Some(Job::Install(restore())));

    let (mut agent, _) = Agent::new(identity("b", &known), Some(agent.durable().clone()), Time::ZERO);
    agent.step(knows(&logged(&with_database())), Time::ZERO);
    assert_eq!(starts(&agent.step(stopped(), Time::ZERO)), None);
}

#[test]
fn nobody_is_advised_to_move_the_database_aside_that_a_restore_has_just_installed() {
    for (name, state, is_advised) in
        [("b", sealed(), false), ("c", sealed(), true), ("b", with_database(), true)]
    {
        let mut agent = agent_in(name, &logged(&state));
        agent.step(agent::Event::Linked(NodeId(1)), Time::ZERO);
        let other = Observation { role: Role::Stopped, system_id: Some(8), ..Observation::default() };
        let effects = agent.step(agent::Event::Observed(other), Time::ZERO + agent::REPORT_INTERVAL);
        let troubles = in_words(&reports(&effects).next().expect("a report is due").troubles);
        assert_eq!(
            (troubles.contains("move it aside"), starts(&effects)),
            (is_advised, None),
            "{name}: {troubles}"
        );
    }
}

#[test]
fn a_restore_ends_when_its_source_is_given_up_or_a_failover_is_forced() {
    use regent_core::log::state::RecoveryStep;
    for is_forced in [false, true] {
        let mut state = with_database();
        replace(&mut state, "b", restore()).expect("nothing else is under way");
        let command = if is_forced {
            state
                .apply(&Command::Recover { group: group(), step: RecoveryStep::Seal })
                .expect("as it should be");
            let step = RecoveryStep::Force {
                operator: String::new(),
                sealed: logged(&state).revision,
                epoch: Epoch(5),
                primary: instance("c"),
                positions: BTreeMap::new(),
                at_unix_ms: 0,
            };
            Command::Recover { group: group(), step }
        } else {
            Command::SetRemoved { group: group(), instance: instance("b"), removed: true }
        };
        state.apply(&command).expect("as it should be");
        tell(&mut state, "b", Outcome::Prepared);
        assert_eq!((stage(&state), logged(&state).repairs.is_sealed), (Stage::Failed, false));
    }
}

/// The source `a` has reviewed the plan, and all checks of an upgrade have passed.
fn reviewed(plan: Plan, consent: Consent, found: &[Difference]) -> State {
    let mut state = with_database();
    let request = Request::Propose { source: instance("a"), plan: plan.clone(), consent };
    apply(&mut state, Step::Request(request)).expect("nothing else is under way");
    assert_eq!(agent_in("a", &logged(&state)).duty().map(|duty| duty.job), Some(Job::Compare(plan)));
    let unexpected = found.iter().map(|kind| (*kind, "why".to_owned())).collect();
    tell(&mut state, "a", Outcome::Compared(Review { unexpected, ..Review::default() }));
    for name in ["a", "b", "c"] {
        tell(&mut state, name, Outcome::Checked);
    }
    state
}

fn answer(state: &State, is_yes: bool) -> Step {
    Step::Request(Request::Answer {
        ticket: logged(state).repairs.replacement.expect("one was begun").ticket,
        is_yes,
    })
}

/// Whether writes stop if the source reports all that it can.
fn goes_on(mut state: State) -> bool {
    tell(&mut state, "a", Outcome::Checked);
    tell(&mut state, "a", Outcome::Prepared);
    logged(&state).repairs.is_sealed || logged(&state).paused.is_some()
}

#[test]
fn an_unanswered_question_replaces_nothing() {
    for (plan, is_yes) in [(restore(), true), (restore(), false), (UPGRADE, true), (UPGRADE, false)] {
        let mut state = reviewed(plan, Consent::default(), &[]);
        assert!(!goes_on(state.clone()));
        assert!(logged(&state).repairs.active().is_some_and(|active| active.is_asking()));
        let step = answer(&state, is_yes);
        apply(&mut state, step.clone()).expect("it was asked");
        assert_eq!(apply(&mut state, step), Ok(Applied::Unchanged));
        assert!(
            !logged(&state).repairs.is_sealed && logged(&state).paused.is_none(),
            "the source may be lost"
        );
        assert_eq!((logged(&state).repairs.active().is_some(), goes_on(state)), (is_yes, is_yes));
    }
}

#[test]
fn a_question_that_is_taken_up_again_needs_a_new_comparison() {
    let mut state = reviewed(restore(), Consent::default(), &[]);
    let late = answer(&state, true);
    let consent = Consent { is_confirmed: true, ..Consent::default() };
    apply(&mut state, Step::Request(Request::Propose { source: instance("a"), plan: restore(), consent }))
        .expect("the same plan");
    assert!(apply(&mut state, late).is_err());
    assert!(!goes_on(state.clone()), "as with an agent of 1.0.0, which compares nothing");
    tell(&mut state, "a", Outcome::Compared(Review::default()));
    assert!(goes_on(state));
}

#[test]
fn a_confirmation_covers_no_unexpected_difference() {
    for (plan, found) in [(restore(), Difference::OF_RESTORE), (UPGRADE, Difference::OF_UPGRADE)] {
        for count in 0..=found.len() {
            let consent = Consent { is_confirmed: true, allowed: found[..count].iter().copied().collect() };
            assert_eq!(goes_on(reviewed(plan.clone(), consent, &found)), count == found.len());
        }
    }
}

#[test]
fn canceling_a_restore_leaves_an_upgrade_alone() {
    let mut state = upgrading();
    let refusal = apply(&mut state, Step::Request(Request::Cancel { is_upgrade: false }))
        .expect_err("it is no restore");
    assert!(refusal.to_string().contains("regent upgrade") && agent_in("a", &logged(&state)).may_need_copy());
    apply(&mut state, Step::Request(Request::Cancel { is_upgrade: true })).expect("pg_upgrade still runs");
    assert!(stage(&state) == Stage::Failed && !agent_in("a", &logged(&state)).may_need_copy());
}

#[test]
fn a_group_remembers_its_former_databases_once_all_nodes_do() {
    let new = reviewed(UPGRADE, Consent { is_confirmed: true, ..Consent::default() }, &[]);
    for (mut state, expected) in [(upgrading(), vec![]), (new, vec![7])] {
        tell(&mut state, "a", Outcome::Prepared);
        let database = Database { system_id: 8, timeline: 1 };
        let step = Step::Reopen { revision: logged(&state).revision, highest: Epoch(1), database };
        apply(&mut state, step).expect("it is sealed");
        assert_eq!(logged(&state).repairs.former_systems, expected);
    }
}

#[test]
fn a_recovery_into_discarded_wal_has_not_reached_the_end_of_the_archive() {
    let wal = Wal { timelines: vec![(1, Lsn(0)), (4, Lsn(250))], end: Lsn(280) };
    let live = Live { instance: "a".to_owned(), is_primary: true, wal, archived: Lsn(200) };
    for (end, is_short) in [(100, true), (200, false), (300, true)] {
        let found = ArchiveEnd {
            file: String::new(),
            wanted: Lsn(end),
            live: Some(live.clone()),
            has_later: false,
            listed: None,
            is_unverified: false,
        };
        assert_eq!(
            found.shortfall(&Wal { timelines: vec![(1, Lsn(0))], end: Lsn(end) }).is_some(),
            is_short,
            "{end}"
        );
    }
}

#[test]
fn wal_that_was_archived_during_the_recovery_is_not_missing() {
    for (listed, is_short) in [
        (Some("00000002000000000000000C"), false),
        (Some("00000002000000000000000D"), true),
        (Some("000000020000000100000000"), true),
        (Some("00000001000000000000000F"), true),
        (Some("00000003000000000000000A"), true),
        (Some(""), true),
        (None, true),
    ] {
        let found = ArchiveEnd {
            file: "00000002000000000000000D".to_owned(),
            wanted: Lsn(13 << 24),
            live: None,
            has_later: true,
            listed: listed.map(str::to_owned),
            is_unverified: false,
        };
        let reached = Wal { timelines: vec![(1, Lsn(0)), (2, Lsn(100))], end: found.wanted };
        assert_eq!(found.shortfall(&reached).is_some(), is_short, "{listed:?}");
    }
}

#[test]
fn a_rehearsal_replaces_nothing_and_gives_way_to_a_restore() {
    let plan = Plan::Restore { directory: None, target_time: None, is_rehearsal: true };
    let consent = Consent { is_confirmed: true, ..Consent::default() };
    for (found, end) in [(&[][..], Stage::Done), (&[Difference::MissingWal][..], Stage::Failed)] {
        let state = reviewed(plan.clone(), consent.clone(), found);
        assert_eq!(stage(&state), end);
        assert!(!goes_on(state));
    }
    let mut state = with_database();
    assert!(replace(&mut state, "a", plan.clone()).is_err(), "without a review, nothing would end it");
    let step = Step::Request(Request::Propose { source: instance("a"), plan, consent });
    assert!(apply(&mut sealed(), step.clone()).is_err());
    apply(&mut state, step.clone()).expect("nothing else is under way");
    assert!(!goes_on(state.clone()), "as with an agent of 1.0.0");
    replace(&mut state, "b", restore()).expect("a rehearsal gives way");
    assert!(apply(&mut state, step).is_err());
}
