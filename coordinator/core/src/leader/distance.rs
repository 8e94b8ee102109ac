//! How far standbys are from their primary. Instances measure round trips only to witnesses, so a witness beside the
//! primary stands in for it.

use crate::ids::{InstanceName, NodeId};
use crate::message::Standing;
use crate::mutant::{self, Mutant};
use std::collections::BTreeMap;

/// Round trips that differ by less than this many microseconds count as equal.
const TOLERANCE_US: u32 = 10_000;

/// The shortest round trip between each instance and each witness, in microseconds. Load cannot raise it.
#[derive(Clone, Debug, Default)]
pub(super) struct Distances(BTreeMap<InstanceName, BTreeMap<NodeId, u32>>);

impl Distances {
    pub fn note(&mut self, standing: &Standing) {
        // Agents report zero until they have measured the round trip.
        for (instance, micros) in standing.hears.iter().filter(|(_, micros)| *micros > 0) {
            let round_trips = self.0.entry(instance.clone()).or_default();
            let shortest = round_trips.entry(standing.witness).or_insert(*micros);
            if *micros < *shortest || mutant::on(Mutant::DelayIsDistance) {
                *shortest = *micros;
            }
        }
    }

    /// An instance that connects again may have moved.
    pub fn forget(&mut self, instance: &InstanceName) {
        self.0.remove(instance);
    }

    /// Whether `one` is known to be clearly nearer to the primary than `other`.
    pub fn is_nearer(&self, primary: &InstanceName, one: &InstanceName, other: &InstanceName) -> bool {
        let distances = self.between(primary, one).zip(self.between(primary, other));
        distances.is_some_and(|(one, other)| other.saturating_sub(one) >= TOLERANCE_US)
    }

    fn between(&self, primary: &InstanceName, standby: &InstanceName) -> Option<u32> {
        let beside = self.0.get(primary)?.iter().filter(|(_, micros)| **micros < TOLERANCE_US);
        let (witness, _) = beside.min_by_key(|(_, micros)| **micros)?;
        self.0.get(standby)?.get(witness).copied()
    }
}
