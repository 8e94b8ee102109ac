//! Measured round trips from networks to regions. Only samples add a network, so queries cannot push any out.

use super::{Network, Time};
use regent_client::RegionName;
use std::collections::{BTreeMap, BTreeSet};

const MOST_NETWORKS: usize = 100_000;
const MOST_SAMPLES: usize = 20;
const LIFETIME_SECONDS: u32 = 86_400;
/// The estimate from the map counts as this many samples.
const ESTIMATE_WEIGHT: f32 = 3.0;
/// Enough for a mobile network. More is likely a bad route, until a second region shows the same.
const USUAL_LAST_MILE_MS: f32 = 150.0;

pub struct Sample {
    pub network: Network,
    pub region: RegionName,
    pub ms: f32,
}

impl Sample {
    /// Like `198.51.100.0/24 eu-west 23.5`. An address stands for its network, and the unit may be `ms` or `us`.
    pub fn parse(line: &str, regions: &[RegionName]) -> Result<Sample, &'static str> {
        let [network, region, time] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            return Err("expected an address, a region and milliseconds, like \"198.51.100.7 eu-west 23.5\"");
        };
        let address = match network.parse::<ipnet::IpNet>() {
            Ok(network) if network.prefix_len() >= Network::prefix_length(network.addr()) => network.addr(),
            _ => network.parse().map_err(|_| "expected an IP address, a /24 of IPv4 or a /48 of IPv6")?,
        };
        let region =
            regions.iter().find(|known| known.as_str() == region).ok_or("no name has this region")?;
        let ms = match time.strip_suffix("us") {
            Some(micros) => micros.parse().map(|micros: f32| micros / 1e3),
            None => time.trim_end_matches("ms").parse(),
        };
        match ms {
            Ok(ms @ 0.0..=10_000.0) => {
                Ok(Sample { network: Network::of(address), region: region.clone(), ms })
            }
            _ => Err("expected a round trip from 0 to 10000 ms"),
        }
    }
}

/// Lists instead of maps: a B-tree node would be larger than what a typical network has.
#[derive(Default)]
pub(super) struct Measurements {
    /// For each region, the seconds at which its samples expire and their milliseconds, oldest first.
    series: Vec<(RegionName, Vec<(u32, f32)>)>,
    /// The last answer for each name, by its position in the configuration.
    pub choices: Vec<Option<RegionName>>,
    updated: Time,
}

impl Measurements {
    /// The median of the samples, drawn toward the `estimate` while they are few.
    pub fn distance(&self, region: &RegionName, estimate: Option<f32>, now: Time) -> Option<f32> {
        let Some((median, count)) = self.median(region, now) else { return estimate };
        Some((count * median + ESTIMATE_WEIGHT * estimate.unwrap_or(median)) / (count + ESTIMATE_WEIGHT))
    }

    /// The delay that this network has to every region, and that samples include but `estimates` do not: the least by
    /// which a region is slower than the map says.
    pub fn last_mile<'a>(&self, estimates: impl Iterator<Item = (&'a RegionName, f32)>, now: Time) -> f32 {
        let excesses = estimates.filter_map(|(region, estimate)| {
            self.median(region, now).map(|(median, count)| ((median - estimate).max(0.0), count))
        });
        match excesses.collect::<Vec<_>>().as_slice() {
            [(excess, count)] if *count >= ESTIMATE_WEIGHT => excess.min(USUAL_LAST_MILE_MS),
            all => all.iter().map(|(excess, _)| *excess).reduce(f32::min).unwrap_or(0.0),
        }
    }

    /// With the number of samples.
    fn median(&self, region: &RegionName, now: Time) -> Option<(f32, f32)> {
        let (_, series) = self.series.iter().find(|(name, _)| name == region)?;
        let fresh = series.iter().filter(|(expiry, _)| now.as_secs() < u64::from(*expiry));
        let mut values: Vec<f32> = fresh.map(|(_, ms)| *ms).collect();
        values.sort_unstable_by(f32::total_cmp);
        Some((*values.get(values.len() / 2)?, values.len() as f32))
    }

    fn record(&mut self, sample: Sample, now: Time) {
        let value = (now.as_secs() as u32 + LIFETIME_SECONDS, sample.ms);
        self.updated = now;
        let Some((_, series)) = self.series.iter_mut().find(|(name, _)| *name == sample.region) else {
            return self.series.push((sample.region, vec![value]));
        };
        if series.len() == MOST_SAMPLES {
            series.remove(0);
        }
        series.push(value);
    }
}

#[derive(Default)]
pub struct Latencies {
    pub(super) networks: BTreeMap<Network, Measurements>,
    by_age: BTreeSet<(Time, Network)>,
}

impl Latencies {
    pub fn record(&mut self, sample: Sample, now: Time) {
        let measurements = self.networks.entry(sample.network).or_default();
        self.by_age.remove(&(measurements.updated, sample.network));
        self.by_age.insert((now, sample.network));
        measurements.record(sample, now);
        if self.networks.len() > MOST_NETWORKS
            && let Some((_, oldest)) = self.by_age.pop_first()
        {
            self.networks.remove(&oldest);
        }
    }

    pub fn network_count(&self) -> usize {
        self.networks.len()
    }
}
