//! The search for the highest rate that a system carries.

const LOWEST_RATE: u32 = 10;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Trial {
    Probe,
    Full,
}

/// Probes find the rate to within a tenth. It is then lowered until most of `runs` full trials pass, so that their median
/// does. Returns it with the results of those trials.
pub async fn find<T>(
    first: u32,
    runs: u32,
    mut attempt: impl AsyncFnMut(u32, Trial) -> Option<T>,
) -> Option<(u32, Vec<T>)> {
    let mut rate = probe(first, &mut attempt).await?;
    let majority = runs as usize / 2 + 1;
    while rate >= LOWEST_RATE {
        let mut passed = Vec::new();
        let mut failures = 0;
        while failures + majority <= runs as usize {
            match attempt(rate, Trial::Full).await {
                Some(result) => passed.push(result),
                None => failures += 1,
            }
            if passed.len() == majority {
                return Some((rate, passed));
            }
        }
        rate -= rate / 10;
    }
    None
}

async fn probe<T>(mut rate: u32, attempt: &mut impl AsyncFnMut(u32, Trial) -> Option<T>) -> Option<u32> {
    let mut carried: Option<u32> = None;
    let mut missed: Option<u32> = None;
    while rate >= LOWEST_RATE {
        // One stall, such as a checkpoint, must not cap the search.
        if attempt(rate, Trial::Probe).await.is_some() || attempt(rate, Trial::Probe).await.is_some() {
            carried = Some(rate);
        } else {
            missed = Some(rate);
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
    use super::{Trial, find};

    #[tokio::test]
    async fn the_peak_is_within_a_tenth_below_what_full_trials_carry() {
        for first in [10, 400, 5_000] {
            for (briefly, steadily) in [(330, 330), (900, 600), (50, 50)] {
                let attempt = async |rate, trial| {
                    (rate <= if trial == Trial::Probe { briefly } else { steadily }).then_some(())
                };
                let found = find(first, 3, attempt).await.map_or(0, |(rate, _)| rate);
                assert!((steadily * 9 / 10..=steadily).contains(&found), "{found} of {steadily}");
            }
        }
        assert!(find(400, 3, async |_, _| None::<()>).await.is_none());
    }

    #[tokio::test]
    async fn one_trial_of_three_decides_nothing() {
        let mut outcomes = [true, false, false, false, true, true].into_iter();
        let attempt = async |rate, trial| match trial {
            Trial::Probe => (rate <= 400).then_some(rate),
            Trial::Full => outcomes.next().unwrap().then_some(rate),
        };
        assert_eq!(find(400, 3, attempt).await, Some((360, vec![360, 360])));
    }
}
