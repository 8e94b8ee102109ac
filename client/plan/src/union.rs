//! Active-active: a primary in each region, and the ways that their writes take.

use crate::design::{Damage, Group, Pair, pair};
use crate::loss::{Gap, Origin, Setting, State, Stop};
use crate::network::Network;
use crate::units::ms;
use regent_core::ids::RegionName;
use serde::Serialize;
use std::time::Duration;

// The next three are figures of `regent-chaos bench union`, as in "Sustained rate" of `docs/benchmarks.md`.

/// The WAL of a shared table, as a multiple of that of a plain one: the ratio of `shop.wal_bytes_per_tx`.
pub const WAL_FACTOR: f64 = 4.4;
/// What a link carries at best, in bytes of a plain table's WAL a second: Regent's `update.rows_per_second` times
/// pglogical's `update.wal_bytes_per_row`.
pub const APPLIED: f64 = 21_200.0 * 307.0;
/// Small transactions a second in each region: `peak.rate`.
pub const PEAK_RATE: u32 = 700;
/// What decoding and applying add to the network latency.
const HOP: Duration = Duration::from_millis(5);
/// On average, a write waits this long for its batch to be sealed, and again for it to be applied.
const POLL: Duration = Duration::from_millis(10);

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Topology {
    Mesh,
    /// Hybrid, if it has direct links.
    Hub {
        hub: RegionName,
        direct: Vec<Pair>,
    },
}

#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct UnionState {
    /// The regions that accept writes.
    pub writers: Vec<RegionName>,
    /// Until a write is in all of them. `None` if some do not reach each other.
    pub lag_ms: Option<f64>,
}

/// One step of a write on its way to all regions.
pub(crate) struct Hop<'a> {
    pub from: &'a RegionName,
    pub to: &'a RegionName,
    /// Since the commit.
    pub lag: Duration,
}

impl Topology {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Topology::Mesh => "mesh",
            Topology::Hub { direct, .. } if direct.is_empty() => "hub-and-spoke",
            Topology::Hub { .. } => "hybrid",
        }
    }

    pub(crate) fn joins(&self, one: &RegionName, other: &RegionName) -> bool {
        match self {
            Topology::Mesh => true,
            Topology::Hub { hub, direct } => hub == one || hub == other || direct.contains(&pair(one, other)),
        }
    }

    /// How the writes of one region reach the others: in the fewest hops, and of such ways by the quickest. Links outside
    /// the topology serve only the regions that it no longer reaches.
    pub(crate) fn spread<'a>(
        &self,
        source: &'a RegionName,
        regions: &[&'a RegionName],
        network: &Network,
        damage: &Damage,
    ) -> Vec<Hop<'a>> {
        let hops = self.extend(Vec::new(), source, regions, network, damage);
        Topology::Mesh.extend(hops, source, regions, network, damage)
    }

    fn extend<'a>(
        &self,
        mut hops: Vec<Hop<'a>>,
        source: &'a RegionName,
        regions: &[&'a RegionName],
        network: &Network,
        damage: &Damage,
    ) -> Vec<Hop<'a>> {
        let mut senders = vec![(source, POLL)];
        senders.extend(hops.iter().map(|hop| (hop.to, hop.lag)));
        while !senders.is_empty() {
            let waiting = regions.iter().filter(|to| **to != source && hops.iter().all(|hop| hop.to != **to));
            let next = waiting.filter_map(|to| {
                let neighbours = senders
                    .iter()
                    .filter(|(from, _)| self.joins(from, to) && network.is_open(from, to, damage));
                let ways = neighbours.map(|(from, lag)| Hop {
                    from,
                    to,
                    lag: *lag + network.round_trip(from, to).unwrap_or_default() / 2 + HOP,
                });
                ways.min_by_key(|hop| hop.lag)
            });
            let next: Vec<Hop> = next.collect();
            senders = next.iter().map(|hop| (hop.to, hop.lag)).collect();
            hops.extend(next);
        }
        hops
    }
}

impl Group {
    /// Whether this is a union whose regions would write faster than a link is known to apply.
    pub(crate) fn outruns_links(&self, writes: f64) -> bool {
        self.topology().is_some() && writes / self.regions().len() as f64 > APPLIED
    }
}

impl<'a> Setting<'a> {
    /// Each region fails over by itself. The union stops only when none of them has a primary.
    pub fn union_after(&self, before: &[usize], damage: Damage) -> Result<(State, Gap), Stop> {
        let mut writers = Vec::new();
        let mut gap = Gap::NONE;
        for writer in before {
            if self.to_majority(*writer, &damage).is_some() {
                writers.push(*writer);
                continue;
            }
            let mut heirs = (0..self.sites.len()).filter(|heir| self.is_fit(*heir));
            if let Some((heir, vote)) =
                heirs.find_map(|heir| Some((heir, self.vote(*writer, heir, &damage)?)))
            {
                let takeover = self.takeover(vote, Duration::ZERO);
                gap = Gap::calculated(
                    takeover.failover(self.terms.suspicion, false).max(gap.most),
                    Origin::Formula,
                );
                writers.push(heir);
            }
        }
        let primary = *writers.first().ok_or(Stop::NoHeir)?;
        let standbys =
            (0..self.sites.len()).filter(|other| *other != primary && self.is_up(*other, &damage)).collect();
        Ok((State { damage, primary, writers, standbys, succession: Vec::new() }, gap))
    }

    fn hops(&self, state: &State, writer: usize) -> Option<Vec<Hop<'a>>> {
        let regions: Vec<&RegionName> = state.writers.iter().map(|writer| self.region(*writer)).collect();
        Some(self.group.topology()?.spread(self.region(writer), &regions, self.network, &state.damage))
    }

    /// `None` for a group with one primary.
    pub fn union_state(&self, state: &State) -> Option<UnionState> {
        let trees: Vec<Vec<Hop>> =
            state.writers.iter().map(|writer| self.hops(state, *writer)).collect::<Option<_>>()?;
        let is_whole = trees.iter().all(|hops| hops.len() + 1 == state.writers.len());
        let lag = trees.iter().flatten().map(|hop| hop.lag + POLL).max().unwrap_or_default();
        Some(UnionState {
            writers: state.writers.iter().map(|writer| self.region(*writer).clone()).collect(),
            lag_ms: is_whole.then(|| ms(lag)),
        })
    }

    /// How long the slowest region waits for a receipt from its nearest neighbor. `None` if one has no neighbor.
    pub fn receipt_time(&self, state: &State) -> Option<Duration> {
        let times =
            state.writers.iter().map(|writer| self.hops(state, *writer)?.iter().map(|hop| hop.lag * 2).min());
        times.collect::<Option<Vec<_>>>()?.into_iter().max()
    }

    /// How long a commit of this primary takes to the first server that survives the damage.
    pub fn time_to_safety(&self, before: &State, writer: usize, damage: &Damage) -> Option<Duration> {
        let survivors = (0..self.sites.len()).filter(|other| self.is_up(*other, damage));
        let regions: Vec<&RegionName> = survivors.map(|other| self.region(other)).collect();
        if regions.contains(&self.region(writer)) {
            return Some(HOP);
        }
        self.hops(before, writer)?.iter().filter(|hop| regions.contains(&hop.to)).map(|hop| hop.lag).min()
    }
}
