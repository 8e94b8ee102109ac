//! The recovery time that applications see: the write gap of the database, and their way to the new primary.
//! `docs/internals/planner.md` compares it with measurements.

use crate::design::Member;
use crate::loss::{Gap, Setting, State};
use regent_core::ids::RegionName;
use std::time::Duration;

/// The proxy's default `region_timeout`.
const REGION_TIMEOUT: Duration = Duration::from_millis(300);
/// How long it then waits for the last writes of the lost region.
const TOKEN_WAIT: Duration = Duration::from_millis(200);

#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Clients {
    pub route: Route,
    /// Where applications run. Without any, beside each instance and each edge.
    pub regions: Vec<Member>,
    /// Machines for proxies in each of these regions, edges excepted. With none, they run beside the applications.
    pub proxies: u8,
}

/// How an application finds the primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Route {
    #[default]
    Proxy,
    Haproxy,
    /// A list of hosts in the connection string.
    Libpq,
    /// A client beside the new primary that has a session there already.
    Direct,
}

pub const ROUTES: [(&str, Route); 5] = [
    ("regent-proxy", Route::Proxy),
    ("haproxy", Route::Haproxy),
    ("libpq", Route::Libpq),
    ("direct", Route::Direct),
    ("proxy", Route::Proxy),
];

/// How long applications cannot write.
#[derive(Clone, Copy, Debug, Default)]
pub struct Recovery {
    /// In the slowest region that survives.
    pub time: Duration,
    /// Of the surviving regions with applications, from 0 to 1.
    pub share: f64,
}

impl Route {
    pub(crate) fn name(self) -> &'static str {
        ROUTES[self as usize].0
    }

    /// From the first possible commit of a new primary to that of an application.
    fn delay(self, round_trip: Duration) -> Duration {
        let (notice_ms, round_trips) = match self {
            // It has logged in ahead of the promotion.
            Route::Proxy => (85, 1),
            // Health checks, and then a login.
            Route::Haproxy => (500, 5),
            // TCP gives up on the old session, and then on a connection to the lost host.
            Route::Libpq => (7_500, 5),
            Route::Direct => (0, 0),
        };
        Duration::from_millis(notice_ms) + round_trip * round_trips
    }
}

/// The proxy needs no vote to leave a region of a union. A session that had a commit in flight must reconnect.
fn move_between_regions(round_trip: Duration) -> Duration {
    // The connection and the verifier are fetched during the timeout, which leaves SCRAM.
    let login = round_trip * 2;
    REGION_TIMEOUT + login.max(TOKEN_WAIT) + round_trip
}

impl Setting<'_> {
    /// The primary that applications in a region write to, and their round trip.
    fn nearest_writer(&self, region: &RegionName, state: &State) -> Option<(usize, Duration)> {
        let writers = state
            .writers
            .iter()
            .filter(|writer| self.network.is_open(region, self.region(**writer), &state.damage));
        let trips =
            writers.filter_map(|writer| Some((*writer, self.distance(region, self.region(*writer))?)));
        trips.min_by_key(|(_, round_trip)| *round_trip)
    }

    /// The surviving regions whose applications reach no primary.
    pub fn stranded(&self, state: &State) -> Vec<&RegionName> {
        let surviving =
            self.applications.iter().copied().filter(|region| !state.damage.lost.contains(region));
        surviving
            .filter(|region| {
                state
                    .writers
                    .iter()
                    .all(|writer| !self.network.is_open(region, self.region(*writer), &state.damage))
            })
            .collect()
    }

    /// Applications that are lost or cut off themselves do not count.
    pub fn recovery(&self, before: &State, after: &State, gap: Gap) -> Recovery {
        let mut times: Vec<Duration> = self
            .applications
            .iter()
            .filter_map(|region| self.recovery_in(region, before, after, gap))
            .collect();
        // If all of them are lost, they start again beside the primary.
        if times.is_empty() {
            times.extend(self.recovery_in(self.region(after.primary), before, after, gap));
        }
        let affected = times.iter().filter(|time| !time.is_zero()).count();
        Recovery {
            share: affected as f64 / times.len().max(1) as f64,
            time: times.into_iter().max().unwrap_or(gap.most),
        }
    }

    fn recovery_in(&self, region: &RegionName, before: &State, after: &State, gap: Gap) -> Option<Duration> {
        let (old, _) = self.nearest_writer(region, before)?;
        let (new, round_trip) = self.nearest_writer(region, after)?;
        let route = self.design.clients.route;
        let is_union = self.group.topology().is_some();
        Some(if old == new {
            if is_union { Duration::ZERO } else { gap.most }
        } else if is_union && self.region(old) != self.region(new) {
            match route {
                Route::Proxy => move_between_regions(round_trip),
                _ => gap.most.max(self.terms.suspicion) + route.delay(round_trip),
            }
        } else {
            gap.most + route.delay(round_trip)
        })
    }
}
