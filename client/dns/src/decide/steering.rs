//! Which regions a user gets.

use super::latency::{Latencies, Measurements};
use super::{Network, Time};
use regent_client::{RegionName, UnionName};
use std::net::IpAddr;

const EARTH_RADIUS_KM: f32 = 6371.0;
const UNKNOWN: f32 = f32::MAX;
/// The distance of a region without samples, where the map says nothing. A network with worse samples tries it.
const UNMEASURED_MS: f32 = 100.0;
/// A network changes its region only for one that is nearer by both of these.
const MARGIN_MS: f32 = 10.0;
const MARGIN_SHARE: f32 = 0.2;

/// A unit vector from the centre of the earth.
#[derive(Clone, Copy)]
pub struct Place([f32; 3]);

impl Place {
    pub fn from_degrees(latitude: f64, longitude: f64) -> Option<Place> {
        let (z, radius) = (latitude as f32).to_radians().sin_cos();
        let (y, x) = (longitude as f32).to_radians().sin_cos();
        (latitude.abs() <= 90.0 && longitude.abs() <= 180.0).then_some(Place([radius * x, radius * y, z]))
    }

    /// 5 ms, and 1 ms for each 100 km of the great circle.
    fn round_trip_ms(self, other: Place) -> f32 {
        let cosine: f32 = self.0.iter().zip(other.0).map(|(own, other)| own * other).sum();
        5.0 + cosine.clamp(-1.0, 1.0).acos() * EARTH_RADIUS_KM / 100.0
    }
}

pub struct User {
    pub network: Network,
    pub place: Option<Place>,
}

/// A name with entry points in several regions.
#[derive(Clone)]
pub struct Service {
    pub name: String,
    /// Its position in the configuration.
    pub index: usize,
    /// How many regions an answer has.
    pub answers: usize,
    /// The union whose home region it prefers to the nearest one.
    pub home_of: Option<UnionName>,
    pub regions: Vec<Region>,
}

#[derive(Clone)]
pub struct Region {
    pub name: RegionName,
    pub place: Option<Place>,
    pub entry_points: Vec<EntryPoint>,
    /// How many answers it has led.
    pub answered: u64,
}

#[derive(Clone)]
pub struct EntryPoint {
    pub address: IpAddr,
    pub is_up: bool,
}

impl Region {
    fn is_up(&self) -> bool {
        self.entry_points.iter().any(|entry| entry.is_up)
    }

    fn estimate(&self, user: &User) -> Option<f32> {
        Some(user.place?.round_trip_ms(self.place?))
    }

    /// Only the regions with the lowest rank are given out. So a drained region beats a dead one, and if all look
    /// dead, none counts as dead: probably this server is the one that is cut off.
    fn rank(&self, drained: &[RegionName]) -> (bool, bool, bool) {
        // Many users have no IPv6, so a region that has lost its IPv4 addresses is nearly dead.
        let ipv4 = self.entry_points.iter().filter(|entry| entry.address.is_ipv4());
        let has_lost_ipv4 = ipv4.map(|entry| entry.is_up).max() == Some(false);
        let is_dead = !self.is_up();
        (is_dead, has_lost_ipv4 && !is_dead, drained.contains(&self.name))
    }

    /// Those that are up, or all if none is.
    fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        let is_up = self.is_up();
        self.entry_points.iter().filter(move |entry| entry.is_up == is_up).map(|entry| entry.address)
    }
}

impl Service {
    /// All regions but this one, if it has this one and it is up.
    pub fn others_than(&self, preferred: &RegionName) -> Option<Vec<RegionName>> {
        let region = self.regions.iter().find(|region| region.name == *preferred)?;
        let others = self.regions.iter().map(|other| other.name.clone()).filter(|name| name != preferred);
        region.is_up().then(|| others.collect())
    }

    /// Addresses of both families, nearest first. Regions of unknown distance follow in the configured order. The
    /// choice ignores the family: clients prefer IPv6, and a distant AAAA record would beat a near A record. But many
    /// have only IPv4, so the next region supplies that if the chosen ones lack it.
    pub fn steer(
        &mut self,
        user: &User,
        latencies: &mut Latencies,
        drained: &[RegionName],
        now: Time,
    ) -> Vec<IpAddr> {
        let best = self.regions.iter().map(|region| region.rank(drained)).min().unwrap_or_default();
        let eligible = self.regions.iter().filter(|region| region.rank(drained) == best).count();
        let regions = self.regions.iter_mut();
        let mut candidates: Vec<_> =
            regions.map(|region| (region.estimate(user).unwrap_or(UNKNOWN), region)).collect();
        candidates.sort_by(|one, other| {
            one.1.rank(drained).cmp(&other.1.rank(drained)).then(one.0.total_cmp(&other.0))
        });
        // Without measurements, distances do not vary, and nothing has to be remembered.
        if let Some(measurements) = latencies.networks.get_mut(&user.network) {
            let last_mile = apply_samples(&mut candidates, measurements, user, now);
            let choices = &mut measurements.choices;
            choices.resize(choices.len().max(self.index + 1), None);
            reorder(&mut candidates[..eligible], &mut choices[self.index], last_mile);
        }
        if let Some((_, nearest)) = candidates.first_mut() {
            nearest.answered += 1;
        }
        let (chosen, others) = candidates.split_at(self.answers.min(eligible));
        let mut addresses: Vec<_> = chosen.iter().flat_map(|(_, region)| region.addresses()).collect();
        let (is_all_dead, ..) = best;
        for (_, region) in others {
            if !addresses.iter().any(IpAddr::is_ipv4) && (region.is_up() || is_all_dead) {
                addresses.extend(region.addresses().filter(IpAddr::is_ipv4));
            }
        }
        addresses
    }

    /// The regions without an address of a family that another region has.
    pub fn lacking(&self, is_of_family: fn(&IpAddr) -> bool) -> Vec<&RegionName> {
        let regions = self.regions.iter();
        let lacking =
            regions.filter(|region| !region.entry_points.iter().any(|entry| is_of_family(&entry.address)));
        let names: Vec<_> = lacking.map(|region| &region.name).collect();
        if names.len() == self.regions.len() { Vec::new() } else { names }
    }
}

/// Corrects the distances. Returns the last mile, which they now include.
fn apply_samples(
    candidates: &mut [(f32, &mut Region)],
    measurements: &Measurements,
    user: &User,
    now: Time,
) -> f32 {
    let estimates = candidates.iter().filter_map(|(_, region)| Some((&region.name, region.estimate(user)?)));
    let unmeasured = if estimates.clone().next().is_some() { UNKNOWN } else { UNMEASURED_MS };
    let last_mile = measurements.last_mile(estimates, now);
    for (distance, region) in candidates {
        let estimate = region.estimate(user).map(|estimate| estimate + last_mile);
        *distance = measurements.distance(&region.name, estimate, now).unwrap_or(unmeasured);
    }
    last_mile
}

/// Sorts by distance, in favour of the last `choice`. Before the first sample, that was the first candidate.
/// The margin leaves out the last mile, or a slow network would never return from a distant region.
fn reorder(candidates: &mut [(f32, &mut Region)], choice: &mut Option<RegionName>, last_mile: f32) {
    let Some((_, first)) = candidates.first() else { return };
    let last = choice.take().unwrap_or_else(|| first.name.clone());
    candidates.sort_by(|one, other| one.0.total_cmp(&other.0));
    if let Some(index) = candidates.iter().position(|(_, region)| region.name == last) {
        let distance = candidates[index].0;
        if distance - candidates[0].0 < MARGIN_MS.max(MARGIN_SHARE * (distance - last_mile)) {
            candidates[..=index].rotate_right(1);
        }
    }
    *choice = Some(candidates[0].1.name.clone());
}
