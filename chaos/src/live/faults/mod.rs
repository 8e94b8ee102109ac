//! Makes and ends faults. Those of links, callers and reports are here, those of one region in [`region`].

mod region;

use std::time::{Duration, Instant};

use super::testbed::{Electorate, Testbed, straighten_one};
use crate::cluster::hold_up::{self, Report};
use crate::cluster::ways::Ways;
use crate::half_dead::Injected;
use crate::hostile::{self, Hostile};
use crate::scenario::fault::{Fault, Kind};
use crate::scenario::place::{Place, Roles};

/// A fault that has begun, with everything that its end needs.
pub struct Ongoing {
    kind: Kind,
    regions: Vec<usize>,
    ways: Vec<Ways>,
    injected: Vec<Injected>,
    reports: Vec<Report>,
    hostile: Option<Hostile>,
    flap: Option<Flap>,
}

/// Links that are cut and healed in turn.
struct Flap {
    period: Duration,
    turn: Instant,
    cut: bool,
}

/// Makes a fault. `epoch` is the one that holds now.
pub async fn inject(
    testbed: &mut Testbed,
    fault: &Fault,
    place: &Place,
    roles: &Roles,
    epoch: u64,
) -> anyhow::Result<Ongoing> {
    let (kind, regions) = (fault.kind, roles.regions(place));
    let ways = roles.ways(place).into_iter().map(|(from, to)| Ways::OneWay(from, to)).collect();
    let (injected, reports) = (Vec::new(), Vec::new());
    let mut ongoing = Ongoing { kind, regions, ways, injected, reports, hostile: None, flap: None };
    let cluster = &mut testbed.cluster;
    match kind {
        Kind::Cut => ongoing.ways.iter().try_for_each(|ways| cluster.cut(ways))?,
        Kind::Link => ongoing.ways.iter().try_for_each(|ways| cluster.change(ways, fault.link))?,
        Kind::Flap => ongoing.flap = Some(Flap { period: fault.by, turn: Instant::now(), cut: false }),
        Kind::Electorate => {
            testbed.electorate = None; // otherwise the old request could be repeated after the new one
            testbed.electorate = Some(Electorate::ask(&testbed.cluster, ongoing.regions.clone())?);
        }
        Kind::Report => {
            for region in &ongoing.regions {
                ongoing.reports.push(hold_up::begin(cluster, roles.home, *region).await?);
            }
        }
        _ if hostile::is(kind) => {
            ongoing.hostile = Some(hostile::begin(cluster, fault, &ongoing.regions, epoch)?);
        }
        _ => {
            for region in ongoing.regions.clone() {
                ongoing.injected.extend(region::inject(cluster, fault, region).await?);
            }
        }
    }
    Ok(ongoing)
}

impl Ongoing {
    /// Cuts or heals flapping links when it is time.
    pub fn tick(&mut self, testbed: &Testbed) -> anyhow::Result<()> {
        let Some(flap) = self.flap.as_mut().filter(|flap| flap.turn <= Instant::now()) else { return Ok(()) };
        (flap.turn, flap.cut) = (Instant::now() + flap.period, !flap.cut);
        let cluster = &testbed.cluster;
        match flap.cut {
            true => self.ways.iter().try_for_each(|ways| cluster.cut(ways)),
            false => self.ways.iter().try_for_each(|ways| cluster.heal(ways)),
        }
    }

    /// Whether the end of one fault would end the other as well, or a part of it. This is so if both affect
    /// the same links, or both kill or stop processes in the same region.
    pub fn is_tangled_with(&self, other: &Ongoing) -> bool {
        let links = |kind| matches!(kind, Kind::Cut | Kind::Flap | Kind::Link | Kind::KillRegion);
        let both = |of: &dyn Fn(Kind) -> bool| of(self.kind) && of(other.kind);
        let same_links = both(&links) && self.ways.iter().any(|way| other.ways.contains(way));
        let same_region = self.regions.iter().any(|region| other.regions.contains(region));
        same_links || same_region && both(&region::ends_or_stops)
    }

    /// Ends the fault: killed processes start again, stopped ones continue.
    pub fn end(self, testbed: &mut Testbed) -> anyhow::Result<()> {
        let cluster = &mut testbed.cluster;
        if let Some(hostile) = self.hostile {
            hostile.end()?;
        }
        for injected in self.injected {
            injected.end()?;
        }
        drop(self.reports);
        match self.kind {
            Kind::Cut | Kind::Flap => self.ways.iter().try_for_each(|ways| cluster.heal(ways))?,
            Kind::Link => {
                let usual = testbed.links;
                for ways in &self.ways {
                    let Ways::OneWay(from, to) = *ways else { continue };
                    straighten_one(cluster, from, to, usual)?;
                }
            }
            _ => {}
        }
        self.regions.iter().try_for_each(|region| region::undo(cluster, self.kind, *region))
    }
}
