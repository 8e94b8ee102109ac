//! The search for the highest rate that a system carries.

const LOWEST_RATE: u32 = 10;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Trial {
    Probe,
    Full,
}

/// A trial whose lag has stayed under the limit.
pub trait Passed {
    /// The rate that the clients have reached, if that is below the offered one.
    fn saturated_at(&self) -> Option<u32>;
}

/// Probes raise the offered rate until the clients are saturated, or find to within a tenth where the lag gets too long.
/// The rate is then lowered until most of `runs` full trials pass. Returns those that did.
pub async fn find<T: Passed>(
    first: u32,
    runs: usize,
    mut attempt: impl AsyncFnMut(u32, Trial) -> Option<T>,
) -> Option<Vec<T>> {
    let mut rate = probe(first, &mut attempt).await?;
    while rate >= LOWEST_RATE {
        let mut passed = Vec::new();
        let mut failures = 0;
        while 2 * failures < runs {
            if passed.len() + failures == runs {
                return Some(passed);
            }
            match attempt(rate, Trial::Full).await {
                Some(result) => passed.push(result),
                None => failures += 1,
            }
        }
        rate -= rate / 10;
    }
    None
}

async fn probe<T: Passed>(
    mut rate: u32,
    attempt: &mut impl AsyncFnMut(u32, Trial) -> Option<T>,
) -> Option<u32> {
    let mut carried: Option<u32> = None;
    let mut missed: Option<u32> = None;
    while rate >= LOWEST_RATE {
        let mut outcome = attempt(rate, Trial::Probe).await;
        // One stall, such as a checkpoint, must not cap the search.
        if outcome.is_none() {
            outcome = attempt(rate, Trial::Probe).await;
        }
        match outcome.map(|passed| passed.saturated_at()) {
            Some(Some(reached)) => return Some(reached * 5 / 4),
            Some(None) => carried = Some(rate),
            None => missed = Some(rate),
        }
        rate = match (carried, missed) {
            (Some(low), Some(high)) if high - low <= low.div_ceil(10) => break,
            (Some(low), Some(high)) => low.midpoint(high),
            (Some(_), None) => rate * 7 / 5,
            (None, _) => rate * 5 / 7,
        };
    }
    carried
}

#[cfg(test)]
mod tests {
    use super::{Passed, Trial, find};

    /// No clients reach more.
    const CAPACITY: u32 = 1_000;

    impl Passed for u32 {
        fn saturated_at(&self) -> Option<u32> {
            (*self > CAPACITY).then_some(CAPACITY)
        }
    }

    #[tokio::test]
    async fn the_peak_is_within_a_tenth_below_what_full_trials_carry() {
        for first in [10, 400, 5_000] {
            for (briefly, steadily) in [(330, 330), (900, 600), (9_000, 800)] {
                let attempt = async |rate: u32, trial| {
                    (rate <= if trial == Trial::Probe { briefly } else { steadily }).then_some(rate)
                };
                let found = find(first, 3, attempt).await.unwrap()[0];
                assert!((steadily * 9 / 10..=steadily).contains(&found), "{found} of {steadily}");
            }
        }
        assert_eq!(find(400, 3, async |rate, _| Some(rate)).await, Some(vec![1_250; 3]));
        assert_eq!(find(400, 3, async |_, _| None::<u32>).await, None);
    }

    #[tokio::test]
    async fn one_trial_of_three_decides_nothing() {
        let mut outcomes = [true, false, false, false, true, true].into_iter();
        let attempt = async |rate: u32, trial| match trial {
            Trial::Probe => (rate <= 400).then_some(rate),
            Trial::Full => outcomes.next().unwrap().then_some(rate),
        };
        assert_eq!(find(400, 3, attempt).await, Some(vec![360, 360]));
    }
}
