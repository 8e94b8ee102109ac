//! Availability as a range. The downtime of a year is the sum of rate times length over its causes, and each of these
//! numbers is uncertain. `docs/internals/planner.md` has the basis of each.

use crate::units::rounded;
use serde::Serialize;

const DRAWS: usize = 20_000;
/// Lengths are in hours.
const YEAR: f64 = 8_760.0;
const MINUTE: f64 = 1.0 / 60.0;
const SECOND: f64 = 1.0 / 3_600.0;

/// A low, a usual and a high value. Low and high are the 5th and the 95th percentile.
type Range = [f64; 3];

/// A year.
const MACHINES_LOST: Range = [0.3, 1.0, 4.0];
const ZONES_LOST: Range = [0.02, 0.1, 0.5];
const REGIONS_LOST: Range = [0.005, 0.03, 0.5];
const MAJOR_MISTAKES: Range = [0.1, 0.17, 0.5];
const SMALL_MISTAKES: Range = [0.5, 2.0, 6.0];
const PROVIDER_FAILURES: Range = [0.02, 0.1, 0.3];
/// Shares.
const WITH_SECOND_REGION: Range = [0.01, 0.05, 0.3];
const GONE_WRONG: Range = [0.002, 0.01, 0.05];
const REACHES_MACHINES: Range = [0.05, 0.2, 1.0];
/// Lengths.
const CLIENTS_NOTICE: Range = [0.5 * SECOND, 5.0 * SECOND, 60.0 * SECOND];
const BY_HAND: Range = [5.0 * MINUTE, 15.0 * MINUTE, 60.0 * MINUTE];
const REGION_RETURNS: Range = [1.0, 6.0, 48.0];
const REPAIR: Range = [0.5, 2.0, 24.0];
const MAJOR_MISTAKE: Range = [1.0, 3.0, 12.0];
const SMALL_MISTAKE: Range = [2.0 * MINUTE, 6.0 * MINUTE, 20.0 * MINUTE];
const PROVIDER_RETURNS: Range = [0.5, 2.5, 7.5];

const CAUSES: [&str; 7] = [
    "your own changes and mistakes",
    "failovers",
    "two regions at once",
    "a failover that goes wrong",
    "the provider",
    "a region without which writes stop",
    "planned restarts",
];

/// What the model needs of a design.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Exposure {
    /// How long writes stop when the primary is lost, in seconds. `None` if an operator has to act.
    pub failover: Option<f64>,
    /// The regions beside that of the primary whose loss stops writes.
    pub fatal_regions: usize,
    /// Seconds a year in switchovers.
    pub planned: f64,
}

#[derive(Clone, Debug, Serialize)]
pub struct Availability {
    /// Nine years in ten are above the first, and one in ten is above the last.
    pub percent: [f64; 3],
    pub percent_without_own_mistakes: [f64; 3],
    /// The chance in percent that a year meets the aim.
    pub chance: Option<f64>,
    pub chance_without_own_mistakes: Option<f64>,
    /// The largest first.
    pub causes: Vec<Cause>,
    /// Always `estimate`.
    pub origin: &'static str,
}

#[derive(Clone, Debug, Serialize)]
pub struct Cause {
    pub cause: &'static str,
    pub percent: f64,
}

/// `aim` is in percent.
pub fn availability(exposure: Exposure, aim: Option<f64>) -> Availability {
    let mut dice = Dice(1);
    let years: Vec<[f64; 7]> = (0..DRAWS).map(|_| year(&mut dice, exposure)).collect();
    let totals: Vec<f64> = years.iter().map(|year| year.iter().sum()).collect();
    let others: Vec<f64> = years.iter().map(|year| year[1..].iter().sum()).collect();
    let sum: f64 = totals.iter().sum();
    let causes = CAUSES.into_iter().enumerate().map(|(index, cause)| Cause {
        cause,
        percent: (years.iter().map(|year| year[index]).sum::<f64>() / sum * 100.0).round(),
    });
    let mut causes: Vec<Cause> = causes.filter(|cause| cause.percent > 0.0).collect();
    causes.sort_by(|one, other| other.percent.total_cmp(&one.percent));
    Availability {
        chance: aim.map(|aim| chance(&totals, aim)),
        chance_without_own_mistakes: aim.map(|aim| chance(&others, aim)),
        percent: percentiles(totals),
        percent_without_own_mistakes: percentiles(others),
        causes,
        origin: "estimate",
    }
}

/// The hours without writes, in the order of [`CAUSES`].
fn year(dice: &mut Dice, exposure: Exposure) -> [f64; 7] {
    let regions = dice.draw(REGIONS_LOST);
    let losses = dice.draw(MACHINES_LOST) + dice.draw(ZONES_LOST) + regions;
    let failover =
        exposure.failover.map_or(BY_HAND, |gap| CLIENTS_NOTICE.map(|notice| notice + gap * SECOND));
    [
        dice.draw(MAJOR_MISTAKES) * dice.draw(MAJOR_MISTAKE)
            + dice.draw(SMALL_MISTAKES) * dice.draw(SMALL_MISTAKE),
        losses * dice.draw(failover),
        regions * dice.draw(WITH_SECOND_REGION).min(1.0) * dice.draw(REGION_RETURNS),
        losses * dice.draw(GONE_WRONG).min(1.0) * dice.draw(REPAIR),
        dice.draw(PROVIDER_FAILURES) * dice.draw(REACHES_MACHINES).min(1.0) * dice.draw(PROVIDER_RETURNS),
        exposure.fatal_regions as f64 * dice.draw(REGIONS_LOST) * dice.draw(REGION_RETURNS),
        exposure.planned * SECOND,
    ]
}

fn chance(hours: &[f64], aim: f64) -> f64 {
    let good = hours.iter().filter(|hours| in_percent(**hours) >= aim).count();
    (good as f64 / DRAWS as f64 * 100.0).round()
}

fn percentiles(mut hours: Vec<f64>) -> [f64; 3] {
    hours.sort_by(f64::total_cmp);
    [9, 5, 1].map(|tenths| rounded(in_percent(hours[DRAWS * tenths / 10]), 4))
}

fn in_percent(hours: f64) -> f64 {
    100.0 * (1.0 - hours / YEAR)
}

/// SplitMix64. It is written out, so that no update of a library changes an answer.
struct Dice(u64);

impl Dice {
    /// Above 0 and at most 1.
    fn uniform(&mut self) -> f64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (((mixed ^ (mixed >> 31)) >> 11) + 1) as f64 / (1_u64 << 53) as f64
    }

    /// Log-normal on either side of the usual value.
    fn draw(&mut self, [low, usual, high]: Range) -> f64 {
        /// The 95th percentile of the standard normal distribution.
        const HIGH: f64 = 1.645;
        let normal = (-2.0 * self.uniform().ln()).sqrt() * (std::f64::consts::TAU * self.uniform()).cos();
        usual * (if normal < 0.0 { usual / low } else { high / usual }).powf(normal / HIGH)
    }
}
