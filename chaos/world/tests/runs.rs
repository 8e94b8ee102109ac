//! Seeds do something, and shrink to the faults that matter. `./deploy/test proofs` shows that those of every
//! profile are sound, and give the same result twice.

use regent_core::log::replication::{DEFAULT_RPO, Mode};
use regent_world::{Fault, Planned, Profile, faults_of, replay, run, shrink_by, trace};

fn profile(name: &str) -> Profile {
    Profile::named(name).expect("a profile of that name")
}

#[test]
fn writing_it_down_changes_nothing() {
    let profile = profile("small");
    for seed in 0..5 {
        let (quiet, told) = (run(seed, &profile), trace(seed, &profile));
        assert!(told.trace.is_some_and(|lines| lines.len() > 20), "seed {seed} tells too little");
        assert_eq!((quiet.events, quiet.violations), (told.events, told.violations), "seed {seed}");
    }
}

#[test]
fn runs_do_something() {
    for profile in Profile::ALL {
        let runs: Vec<_> = (0..6).map(|seed| run(seed, &profile)).collect();
        assert!(
            runs.iter().all(|run| run.acknowledged > 100 && run.reads > 20),
            "{profile} writes or reads too little"
        );
        let failovers: u64 = runs.iter().map(|run| run.failovers).sum();
        assert_eq!(failovers > 0, profile.name != "calm", "{profile}: {failovers} failovers");
    }
}

#[test]
fn worlds_change_to_every_mode() {
    let faults = Profile::ALL.iter().flat_map(|profile| (0..20).flat_map(|seed| faults_of(seed, profile)));
    let mut missing = Mode::one_of_each(DEFAULT_RPO);
    for planned in faults {
        if let Fault::Mode(_, drawn) = planned.fault {
            missing.retain(|mode| mode.kind() != drawn.kind());
        }
    }
    assert_eq!(missing, [], "draw them in schedule.rs, and give them a profile in topology.rs");
}

#[test]
fn a_schedule_without_faults_is_calm() {
    let run = replay(3, &profile("small"), &[], false);
    assert_eq!((run.violations, run.failovers, run.lost), (Vec::new(), 0, 0));
}

#[test]
fn shrinking_leaves_what_the_failure_needs() {
    // This test treats a change of primary as a failure. In this profile every region comes back, and that
    // alone causes no change.
    let profile = profile("isolation");
    let seed = (0..).find(|seed| run(*seed, &profile).failovers > 0).expect("one of them fails over");
    let all = faults_of(seed, &profile);
    let few: Vec<Planned> = shrink_by(all.clone(), |part| replay(seed, &profile, part, false).failovers > 0);
    assert!(!few.is_empty() && few.len() <= 3 && few.len() < all.len(), "{few:?}");
    assert!(few.iter().all(|planned| all.contains(planned)));
    for left_out in 0..few.len() {
        let mut fewer = few.clone();
        fewer.remove(left_out);
        assert_eq!(replay(seed, &profile, &fewer, false).failovers, 0, "{few:?} without {left_out}");
    }
}
