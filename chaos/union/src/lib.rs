//! The joins of a union in Rust, for one row with a column of each rule. They are written from
//! `docs/internals/protocol/union.md`, not from the SQL, and `tests/merging` compares both.

mod history;
#[cfg(test)]
mod schema_history;

pub use history::random_states;

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The highest event of each writer.
pub type Vector = BTreeMap<String, u64>;
/// The event and the total of each writer.
pub type Counter = BTreeMap<String, (u64, i64)>;
/// For each element, the entry of each writer that has added it.
pub type Entries<Entry> = BTreeMap<String, BTreeMap<String, Entry>>;
/// An entry of a set has its event.
pub type Set = Entries<(u64,)>;
/// An entry of a map has its event, its stamp and its value.
pub type Map = Entries<(u64, u64, i64)>;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct State {
    /// 0 before the first insert.
    pub generation: u32,
    pub vector: Vector,
    /// What deletes have seen.
    pub deleted: Option<Vector>,
    /// A stamp and its value.
    pub newest: (u64, i64),
    pub max: i64,
    pub min: i64,
    pub counter: Counter,
    pub set: Set,
    pub flag: Set,
    pub map: Map,
}

impl State {
    pub fn join(&self, other: &State) -> State {
        if self.generation != other.generation {
            return if self.generation > other.generation { self.clone() } else { other.clone() };
        }
        let vectors = (&self.vector, &other.vector);
        State {
            generation: self.generation,
            vector: highest(&self.vector, &other.vector),
            deleted: match (&self.deleted, &other.deleted) {
                (Some(ours), Some(theirs)) => Some(highest(ours, theirs)),
                (ours, theirs) => ours.clone().or(theirs.clone()),
            },
            newest: self.newest.max(other.newest),
            max: self.max.max(other.max),
            min: self.min.min(other.min),
            counter: highest(&self.counter, &other.counter),
            set: join_entries(&self.set, &other.set, vectors, |entry| entry.0),
            flag: join_entries(&self.flag, &other.flag, vectors, |entry| entry.0),
            map: join_entries(&self.map, &other.map, vectors, |entry| entry.0),
        }
    }

    /// Whether it has an event that no delete has seen.
    pub fn is_alive(&self) -> bool {
        self.vector
            .iter()
            .any(|(writer, event)| !self.deleted.as_ref().is_some_and(|seen| has_seen(seen, writer, *event)))
    }

    pub fn total(&self) -> i64 {
        self.counter.values().map(|(_, total)| total).sum()
    }

    pub fn elements(&self) -> BTreeSet<&str> {
        self.set.keys().map(String::as_str).collect()
    }

    /// For each key, the value with the highest stamp.
    pub fn object(&self) -> BTreeMap<&str, i64> {
        let newest = self.map.iter().filter_map(|(key, entries)| {
            Some((key.as_str(), entries.values().max_by_key(|entry| entry.1)?.2))
        });
        newest.collect()
    }
}

fn has_seen(vector: &Vector, writer: &str, event: u64) -> bool {
    vector.get(writer).is_some_and(|highest| *highest >= event)
}

fn highest<T: Ord + Copy>(ours: &BTreeMap<String, T>, theirs: &BTreeMap<String, T>) -> BTreeMap<String, T> {
    let mut joined = ours.clone();
    for (writer, value) in theirs {
        joined.entry(writer.clone()).and_modify(|ours| *ours = (*ours).max(*value)).or_insert(*value);
    }
    joined
}

/// An entry stays if both sides have it, or if the side without it has not seen its event.
fn join_entries<T: Copy + PartialEq>(
    ours: &Entries<T>,
    theirs: &Entries<T>,
    (our_vector, their_vector): (&Vector, &Vector),
    event: fn(&T) -> u64,
) -> Entries<T> {
    let mut joined = Entries::new();
    for (side, other, other_vector) in [(ours, theirs, their_vector), (theirs, ours, our_vector)] {
        for (element, entries) in side {
            for (writer, entry) in entries {
                let is_in_both = other.get(element).and_then(|entries| entries.get(writer)) == Some(entry);
                if is_in_both || !has_seen(other_vector, writer, event(entry)) {
                    joined.entry(element.clone()).or_default().insert(writer.clone(), *entry);
                }
            }
        }
    }
    joined
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    #[test]
    fn a_join_is_idempotent_commutative_and_associative() {
        for seed in 0..200 {
            let states = random_states(&mut StdRng::seed_from_u64(seed), 12);
            for (first, second) in
                states.iter().flat_map(|first| states.iter().map(move |second| (first, second)))
            {
                let both = first.join(second);
                assert_eq!(first.join(first), *first, "seed {seed}");
                assert_eq!(both, second.join(first), "seed {seed}");
                let third = &states[seed as usize % states.len()];
                assert_eq!(both.join(third), first.join(&second.join(third)), "seed {seed}");
            }
        }
    }
}
