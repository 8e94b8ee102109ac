//! States that can occur together: those of a random history of one row in three regions.

use crate::State;
use rand::RngExt;
use rand::seq::IndexedRandom;
use std::collections::BTreeMap;

const ELEMENTS: [&str; 3] = ["a", "b", "c"];

/// So many states, in the order in which they were written. The regions have the numbers 11 to 13.
pub fn random_states(random: &mut impl RngExt, count: usize) -> Vec<State> {
    let mut regions = [(1_u64, State::default()), (1, State::default()), (1, State::default())];
    let mut states: Vec<State> = Vec::new();
    while states.len() < count {
        let index = random.random_range(0..regions.len());
        let (timeline, state) = &mut regions[index];
        match random.random_range(0..10) {
            0..4 => *state = states.choose(random).map_or_else(State::default, |other| state.join(other)),
            // A failover: the new primary may have any earlier state.
            4 if *timeline < 9 => {
                (*timeline, *state) = (*timeline + 1, states.choose(random).cloned().unwrap_or_default())
            }
            5 if state.is_alive() => {
                state.deleted = Some(state.vector.clone());
                states.push(state.clone());
            }
            _ => {
                write(state, 11 + index as u64, *timeline, random);
                states.push(state.clone());
            }
        }
    }
    states
}

fn write(state: &mut State, region: u64, timeline: u64, random: &mut impl RngExt) {
    let is_new = !state.is_alive();
    if is_new {
        *state = State { generation: state.generation + 1, max: -100, min: 100, ..State::default() };
    }
    let writer = format!("{region}.{timeline}");
    let event = state.vector.get(&writer).unwrap_or(&0) + 1;
    state.vector.insert(writer.clone(), event);
    // Clocks are wrong in any way.
    let clock: u64 = random.random_range(0..20);
    let stamp = |replaced: u64| clock.max((replaced >> 12) + 1) << 12 | region << 6 | timeline;
    let value = random.random_range(-9..=9);
    if is_new || random.random() {
        state.newest = (stamp(state.newest.0), value);
        (state.max, state.min) = (state.max.max(value), state.min.min(value));
    }
    if random.random() {
        let total = state.counter.get(&writer).map_or(0, |(_, total)| *total);
        state.counter.insert(writer.clone(), (event, total + value));
    }
    let element = ELEMENTS.choose(random).copied().unwrap_or_default().to_owned();
    match random.random_range(0..6) {
        0 | 1 => toggle(&mut state.set, element, &writer, event),
        2 => toggle(&mut state.flag, "on".to_owned(), &writer, event),
        3 => drop(state.map.remove(&element)),
        _ => {
            let replaced =
                state.map.get(&element).and_then(|entries| entries.values().map(|entry| entry.1).max());
            state
                .map
                .insert(element, BTreeMap::from([(writer, (event, stamp(replaced.unwrap_or(0)), value))]));
        }
    }
}

fn toggle(set: &mut crate::Set, element: String, writer: &str, event: u64) {
    if set.remove(&element).is_none() {
        set.insert(element, BTreeMap::from([(writer.to_owned(), (event,))]));
    }
}
