//! The simulated world as a level: seeds of the profiles in turn, until a theorem is broken.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::bail;
use regent_core::mutant::{Mutant, select};
use regent_world::{Profile, Theorem, run};

use crate::levels::{Broke, Caught, Level};

/// How many seeds of each profile are tried before a mutant counts as missed.
const SEEDS: u64 = 40;

/// How many seeds are tried with a mutant that is aimed at a theorem.
const AIMED_SEEDS: u64 = 400;

pub struct Worlds;

impl Level for Worlds {
    fn name(&self) -> &'static str {
        "world"
    }

    fn catch(&self, mutant: Option<Mutant>) -> anyhow::Result<Option<Caught>> {
        // With all rules in force, `search` plays only the worlds that have noticed something.
        let Some(mutant) = mutant else { return Ok(None) };
        // For each seed, the small worlds come first: with their faults close together they find the most.
        // The profile that takes longest comes last.
        let profiles = "small terms sync quorum bounded absences swarm leaderless calm isolation failover restarts neighbours";
        let profiles: Vec<Profile> = profiles.split(' ').filter_map(Profile::named).collect();
        let worlds: Vec<(Profile, u64)> =
            (0..SEEDS).flat_map(|seed| profiles.iter().map(move |profile| (profile.clone(), seed))).collect();
        search(mutant, &worlds, |broke| broke != Broke::Panic)
    }
}

/// For each theorem, a mutant that breaks it before any other theorem, and a profile in which it does. They
/// are tried separately, because the quicker levels leave the worlds little to notice.
pub const AIMED: [(Theorem, Mutant, &str); Theorem::ALL.len()] = [
    (Theorem::PersistBeforeSend, Mutant::VoteNotDurable, "small"),
    (Theorem::Epochs, Mutant::AppliedGoesBack, "small"),
    (Theorem::PromotedOnlyAfterVotes, Mutant::NoDriftMargin, "small"),
    (Theorem::LinearizableAssignment, Mutant::MinorityRead, "small"),
    (Theorem::HungGivesUp, Mutant::HungKeepsOffice, "isolation"),
    (Theorem::NoNeedlessPromotion, Mutant::StallIsDead, "calm"),
    (Theorem::LossIsAccounted, Mutant::RewoundUnkept, "small"),
    (Theorem::Subscriptions, Mutant::PublisherToldAtOnce, "sync"),
    (Theorem::Watch, Mutant::ChangeForgotten, "leaderless"),
    (Theorem::LeaderCostsNothing, Mutant::HeirAwaitsLog, "leaderless"),
    (Theorem::Isolation, Mutant::OneGroupAtATime, "isolation"),
    (Theorem::OneWritablePrimary, Mutant::ReleasedClaimedAgain, "isolation"),
    (Theorem::Heals, Mutant::PendingForgotten, "small"),
    (Theorem::HandedOverWhole, Mutant::HandsOverUnasked, "small"),
    (Theorem::BoundedQueues, Mutant::NeverBacksOff, "small"),
];

/// Searches a profile for a world in which that mutant breaks that theorem first.
pub fn aimed(theorem: Theorem, mutant: Mutant, profile: &str) -> anyhow::Result<Option<Caught>> {
    let worlds: Vec<_> = Profile::named(profile)
        .into_iter()
        .flat_map(|profile| (0..AIMED_SEEDS).map(move |seed| (profile.clone(), seed)))
        .collect();
    let wanted = Broke::Theorem(theorem);
    Ok(search(mutant, &worlds, |broke| broke == wanted)?.filter(|found| found.broke == wanted))
}

/// The first of these worlds in which something wanted is broken first. Worlds that panicked are reported
/// only if there is no such world. Fails if this world also breaks something while all rules are in force.
fn search(
    mutant: Mutant,
    worlds: &[(Profile, u64)],
    wanted: impl Fn(Broke) -> bool + Sync,
) -> anyhow::Result<Option<Caught>> {
    select(Some(mutant));
    let panicked = AtomicUsize::new(0);
    let found = first(worlds.len(), |number| {
        let (profile, seed) = &worlds[number];
        let (broke, seen) = broken(profile, *seed)?;
        if broke == Broke::Panic {
            panicked.fetch_add(1, Ordering::Relaxed);
        }
        wanted(broke).then(|| (broke, format!("{profile} {seed}: {seen}")))
    });
    select(None);
    if let Some((number, _)) = &found {
        let (profile, seed) = &worlds[*number];
        if let Some((_, seen)) = broken(profile, *seed) {
            bail!("world {profile} {seed} objects to the rules as they are: {seen}");
        }
    }
    let panicked = panicked.into_inner();
    let panics = || Caught {
        by: format!("{panicked} worlds"),
        broke: Broke::Panic,
        seen: "these worlds could not go on".to_owned(),
    };
    Ok(found
        .map(|(before, (broke, seen))| Caught { by: format!("{} worlds", before + 1), broke, seen })
        .or_else(|| (panicked > 0).then(panics)))
}

/// The lowest number for which `tell` returns something. Two threads search for it.
fn first<T: Send + Ord>(end: usize, tell: impl Fn(usize) -> Option<T> + Sync) -> Option<(usize, T)> {
    let (next, lowest) = (AtomicUsize::new(0), AtomicUsize::new(end));
    let look = || {
        let mut found = None;
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= lowest.load(Ordering::Relaxed) {
                return found;
            }
            if let Some(told) = tell(number) {
                lowest.fetch_min(number, Ordering::Relaxed);
                found = Some((number, told));
            }
        }
    };
    let (one, other) = std::thread::scope(|scope| {
        let other = scope.spawn(look);
        (look(), other.join().unwrap_or_default())
    });
    one.into_iter().chain(other).min()
}

/// What a world breaks first, and the sentence that describes it.
fn broken(profile: &Profile, seed: u64) -> Option<(Broke, String)> {
    match catch_unwind(AssertUnwindSafe(|| run(seed, profile))) {
        Ok(run) => run.violations.first().map(|first| (Broke::Theorem(first.theorem), first.to_string())),
        Err(_) => Some((Broke::Panic, "the world could not go on".to_owned())),
    }
}
