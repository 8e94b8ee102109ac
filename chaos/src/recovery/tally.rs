//! How often each command was completed and interrupted.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use anyhow::ensure;

use super::episode::{Command, Goal};

/// The guess for a command that has not been completed yet.
const FIRST_DURATION: Duration = Duration::from_secs(3);

#[derive(Default)]
pub struct Tally {
    counts: BTreeMap<Goal, usize>,
    durations: BTreeMap<Command, Duration>,
    /// Commands that the status advised. They count for no goal.
    pub advised: usize,
}

impl Tally {
    pub fn add(&mut self, goal: Goal) {
        *self.counts.entry(goal).or_default() += 1;
    }

    pub fn add_completed(&mut self, command: Command, duration: Duration) {
        self.add(Goal::Complete(command));
        self.durations.insert(command, duration);
    }

    pub fn count(&self, goal: Goal) -> usize {
        self.counts.get(&goal).copied().unwrap_or(0)
    }

    pub fn last_duration(&self, command: Command) -> Duration {
        self.durations.get(&command).copied().unwrap_or(FIRST_DURATION)
    }

    pub fn expect_at_least(&self, quota: usize) -> anyhow::Result<()> {
        for goal in Goal::all() {
            ensure!(
                self.count(goal) >= quota,
                "{goal} happened {} times, expected {quota}",
                self.count(goal)
            );
        }
        Ok(())
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "command   completed  interrupted")?;
        for command in Command::ALL {
            let completed = self.count(Goal::Complete(command));
            let interrupted = self.count(Goal::Interrupt(command));
            writeln!(f, "{:8}  {completed:9}  {interrupted:11}", command.name())?;
        }
        write!(
            f,
            "other faults: {}; commands advised by the status: {}",
            self.count(Goal::Fault),
            self.advised
        )
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::super::episode::round;
    use super::*;

    #[test]
    fn three_rounds_reach_the_quota_and_nothing_less_does() {
        let mut chance = StdRng::seed_from_u64(1);
        let mut tally = Tally::default();
        for episode in (0..3).flat_map(|number| round(number, &mut chance)) {
            assert!(tally.expect_at_least(3).is_err());
            tally.add(episode.goal);
        }
        tally.expect_at_least(3).unwrap();
    }
}
