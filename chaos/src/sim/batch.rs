//! Runs many seeds at once, each world on one thread, and reports each failure immediately.

use super::report;
use crate::clock::thread_time;
use regent_world::{Profile, Run, faults_of, numbers_of, run, shrink};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// How many failures of a batch are shrunk. Each takes hundreds of runs, and later failures rarely have
/// another cause.
const SHRUNK: usize = 3;

#[derive(Default)]
pub struct Tally {
    pub worlds: u64,
    /// Worlds in which a theorem was broken.
    pub failed: u64,
    /// Of these, worlds that ended in a panic.
    pub panicked: u64,
    /// The simulated time of all worlds together.
    pub simulated: Duration,
    /// The processor time for them, over all threads.
    pub worked: Duration,
    /// Changes of the primary.
    pub failovers: u64,
    pub events: u64,
    pub acknowledged: u64,
    /// Of these, writes that only an old primary had.
    pub lost: u64,
    /// How often an heir brought back what an earlier change of the primary had lost.
    pub returns: u64,
    /// Answered linearizable reads.
    pub reads: u64,
    /// Worlds in which every group had to recover.
    pub demanded: u64,
}

/// Runs the seeds until none are left, or the time is over.
pub fn run_all(
    seeds: impl Iterator<Item = (Profile, u64)> + Send,
    jobs: usize,
    limit: Option<Duration>,
) -> Tally {
    let (seeds, tally, begun) = (Mutex::new(seeds), Mutex::new(Tally::default()), Instant::now());
    let failures = AtomicUsize::new(0);
    let next = || {
        let in_time = limit.is_none_or(|limit| begun.elapsed() < limit);
        in_time.then(|| seeds.lock().unwrap_or_else(|poisoned| poisoned.into_inner()).next()).flatten()
    };
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                while let Some((profile, seed)) = next() {
                    let part = one(&profile, seed, &failures);
                    tally.lock().unwrap_or_else(|poisoned| poisoned.into_inner()).add(&part);
                }
            });
        }
    });
    tally.into_inner().unwrap_or_else(|poisoned| poisoned.into_inner())
}

fn one(profile: &Profile, seed: u64, failures: &AtomicUsize) -> Tally {
    let begun = thread_time();
    let Some(run) = catch_panic(|| run(seed, profile)) else {
        println!("a world panicked; {}", report::again(seed, profile, None));
        return Tally { worlds: 1, failed: 1, panicked: 1, ..Tally::default() };
    };
    let worked = thread_time() - begun;
    if let Some(violation) = run.violations.first() {
        let few = failures.fetch_add(1, Ordering::Relaxed) < SHRUNK;
        let only = few.then(|| fewest_faults(seed, profile)).flatten();
        println!("{violation}; {}", report::again(seed, profile, only.as_deref()));
    }
    Tally::of(&run, worked)
}

/// The numbers of few faults with which a seed still fails as it does with all. `None` if a part of them
/// panics.
pub fn fewest_faults(seed: u64, profile: &Profile) -> Option<Vec<usize>> {
    catch_panic(|| numbers_of(&faults_of(seed, profile), &shrink(seed, profile)))
}

/// Returns `None` if the work panics.
pub fn catch_panic<T>(work: impl FnOnce() -> T) -> Option<T> {
    catch_unwind(AssertUnwindSafe(work)).ok()
}

impl Tally {
    /// The results of one run. `worked` is the processor time that it took.
    pub fn of(run: &Run, worked: Duration) -> Tally {
        Tally {
            worlds: 1,
            failed: u64::from(!run.violations.is_empty()),
            panicked: 0,
            simulated: run.simulated,
            worked,
            failovers: run.failovers,
            events: run.events,
            acknowledged: run.acknowledged,
            lost: run.lost,
            returns: run.returns,
            reads: run.reads,
            demanded: u64::from(run.demanded),
        }
    }

    fn add(&mut self, part: &Tally) {
        self.worlds += part.worlds;
        self.failed += part.failed;
        self.panicked += part.panicked;
        self.simulated += part.simulated;
        self.worked += part.worked;
        self.failovers += part.failovers;
        self.events += part.events;
        self.acknowledged += part.acknowledged;
        self.lost += part.lost;
        self.returns += part.returns;
        self.reads += part.reads;
        self.demanded += part.demanded;
    }
}
